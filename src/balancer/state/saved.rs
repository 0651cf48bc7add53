//! Passes what a node has learnt about speeds and distances on to its successor in a hot restart.
//!
//! The successor's clock has no past, so it takes all samples as recent. Health is not passed on:
//! a target that has failed lately merely starts with one request at a time.

use std::num::NonZeroU16;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;
use tradewind_model::reports::estimates::{LocalityEstimates, TargetEstimates, TrafficEstimates};
use tradewind_model::rule::sets::SetNumber;

use super::cell::TargetCell;
use super::selector::Selector;
use crate::estimate::locality::{Locality, LocalityKey};
use crate::estimate::shared::millis;
use crate::estimate::{MAX_MS, MIN_MS, TTL};

impl TargetCell {
    /// The estimates for a successor, or `None` if the target was neither measured nor considered.
    pub fn save(&self, identity: u64, now: Moment) -> Option<TargetEstimates> {
        let address = &self.address;
        let is_measured = address.is_sampled(now) && !self.is_from_peers();
        let round_trip_ms = address.distance.of_connections();
        let is_known =
            is_measured || round_trip_ms.is_some() || address.joined.load() > Moment::START;

        is_known.then(|| TargetEstimates {
            identity,
            round_trip_ms: round_trip_ms.map(|ms| ms as f32),
            mean_ms: is_measured.then(|| address.mean_ms.load() as f32),
            was_unhealthy: self.was_unhealthy(now) || self.hangs(now),
            ..address.slowness.save()
        })
    }

    /// Starts from the estimates of a predecessor, unless the target has a sample. Pass the same
    /// moment for all targets and rules, so that no target looks newer than its locality.
    pub fn restore(&self, estimates: &TargetEstimates, at: Moment) {
        let address = &self.address;
        if address.is_sampled(at) {
            return;
        }

        address.joined.store(at);
        address.slowness.restore(estimates);
        if let Some(ms) = estimates.round_trip_ms {
            address.distance.connected(time_ms(ms), at);
        }

        if estimates.was_unhealthy {
            address.health.restart(at);
        } else if let Some(ms) = estimates.mean_ms {
            address.start_from(time_ms(ms), at);
        }
    }
}

impl Selector {
    /// When the rule last had a sampled request, if that was recently enough to be saved.
    pub fn last_sampled(&self, now: Moment) -> Option<Moment> {
        self.history.get()?;
        let age_ms = self.measured.age_ms(now);
        (age_ms < millis(TTL).max(self.request_interval_ms() * 2.0)).then(|| self.measured.load())
    }

    /// The estimates for a successor.
    pub fn save(&self, now: Moment) -> TrafficEstimates {
        let of_locality = |locality: &Locality| {
            let LocalityKey { set, region, is_own_zone, net } = locality.location;
            LocalityEstimates {
                set: set.map_or(0, |set| set.0.get()),
                region,
                is_own_zone,
                round_trip_ms: net,
                samples: locality.history.save(net.into(), self.memory_ms(), now),
                backoff_ms: locality.backoff_ms.load() as f32,
                early_shots: locality.earned.early_shots.load(Relaxed),
            }
        };

        TrafficEstimates {
            heads: self.history().durations.save(),
            responses: self.total_durations().save(),
            request_interval_ms: self.request_interval_ms() as f32,
            localities: self.localities().iter().map(|it| of_locality(it)).collect(),
        }
    }

    /// Starts a new rule from the estimates of a predecessor.
    pub fn restore(&self, estimates: &TrafficEstimates, at: Moment) {
        self.history().durations.restore(&estimates.heads, at);
        self.total_durations().restore(&estimates.responses, at);
        self.resume(time_ms(estimates.request_interval_ms), at);

        for saved in &estimates.localities {
            let location = LocalityKey {
                set: NonZeroU16::new(saved.set).map(SetNumber),
                region: saved.region,
                is_own_zone: saved.is_own_zone,
                net: time_ms(saved.round_trip_ms) as f32,
            };
            let locality = self.add_locality(location, at);
            locality.history.restore(&saved.samples, at);
            locality.backoff_ms.store(f64::from(saved.backoff_ms).clamp(0.0, MAX_MS));
            locality.earned.early_shots.store(saved.early_shots, Relaxed);
        }
    }
}

fn time_ms(saved: f32) -> f64 {
    f64::from(saved).clamp(MIN_MS, MAX_MS)
}
