//! What all rules of a node know about one target: its distance, its mean latency, its load, and
//! whether it accepts connections.
//!
//! Counters are exact under every interleaving. The estimates may lose a sample when two threads
//! finish at once.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::LatencySource;

use super::TargetCell;
use super::ages::Ages;
use super::health::Health;
use crate::balance::estimate::distance::Distance;
use crate::balance::estimate::errors::Errors;
use crate::balance::estimate::place::Place;
use crate::balance::estimate::shared::{Float, SharedMoment, Tally, ms_between};
use crate::balance::estimate::{MIN_MS, TTL};
use crate::balance::state::prior::Prior;
use crate::balance::state::readings::Readings;

/// The shared state of one target.
#[derive(Debug, Default)]
pub(crate) struct Address {
    pub(crate) distance: Distance,
    /// A hash of the name of its region; 0 without one.
    pub(crate) region: AtomicU32,
    pub(crate) health: Health,
    /// The cell of its name, if it is a replica.
    pub(super) name: Option<TargetCell>,
    /// Counts the turns of its replicas, if it is a name.
    pub(super) turn: AtomicU32,
    /// How many rules have begun to fail since the last response that was no failure.
    pub(crate) failing_rules: AtomicU32,
    /// When a health check that had failed passed again.
    pub(crate) recovered: SharedMoment,
    /// When a connection was first late after the last answer, and when one last was.
    pub(crate) unreached_since: SharedMoment,
    pub(crate) last_unreached: SharedMoment,
    /// Response bodies and tunnels that are open.
    pub(crate) bodies: AtomicU32,
    pub(crate) ages: Ages,
    /// Those of all rules that choose by latency.
    pub(crate) requests: Tally,
    /// The mean time to the response head and the failures of all rules, for people and peers.
    pub(crate) mean_ms: Float,
    pub(crate) failures: Errors,
    samples: AtomicU64,
    pub(crate) sampled: SharedMoment,
    /// The mean was reported by peers, not measured.
    pub(crate) imported: AtomicBool,
    /// The mean logarithm of its last service times, each divided by the median of its rule.
    pub(crate) slowness: Float,
    /// When a choice by latency, or among replicas, first included it.
    pub(crate) joined: SharedMoment,
    /// When the last exploration began, and how long its response was expected to take.
    pub(crate) explored: SharedMoment,
    pub(crate) explored_ms: Float,
}

impl Address {
    /// Whether it has joined an existing place lately, and may still be warming up.
    pub(crate) fn is_cold(&self, place: &Place, now: Moment) -> bool {
        self.joined.load() > place.created.load()
            && (self.joined.age_ms(now) < COLD_MS || self.samples.load(Relaxed) < COLD_RESPONSES)
    }

    /// A response took this time, where its rule has this median.
    pub(crate) fn compare(&self, service_ms: f64, median_ms: f64, place: &Place) {
        let ratio = if median_ms > 0.0 { service_ms / median_ms } else { 1.0 };
        for slowness in [&self.slowness, &place.slowness] {
            slowness.blend(ratio.ln().clamp(-MAX_SLOWNESS, MAX_SLOWNESS), SLOWNESS_WEIGHT);
        }
    }

    /// Whether the request that begins at this moment is an exploration.
    pub(crate) fn is_exploration(&self, begun: Moment) -> bool {
        self.explored.load() == begun && begun != Moment::START
    }

    pub(crate) fn is_sampled(&self, now: Moment) -> bool {
        self.samples.load(Relaxed) > 0 && now < self.sampled.load() + TTL
    }

    pub(crate) fn add_to_mean(&self, took: f64, now: Moment) {
        if !self.is_sampled(now) {
            // What was known too long ago counts no more.
            self.samples.store(0, Relaxed);
            self.health.ejection.slow_start(2);
        }
        let idle = ms_between(self.sampled.load(), now) / 1e3;
        self.mean_ms.blend(took, mean_weight(idle, self.samples.fetch_add(1, Relaxed)));
        self.sampled.store(now);
        self.imported.store(false, Relaxed);
    }

    /// A connection took this long to open. An imported mean follows the distance, because a peer's slow
    /// connection would otherwise turn into a slow service.
    pub(crate) fn connected(&self, ms: f64, now: Moment) {
        let service_ms = self.mean_ms.load() - self.distance.ms();
        self.distance.connected(ms, now);
        if self.imported.load(Relaxed) {
            self.mean_ms.store(self.distance.ms() + service_ms);
        }
    }

    pub(crate) fn import(&self, prior: &Prior, now: Moment) -> bool {
        if self.is_sampled(now) {
            return false;
        }
        let reported = now - prior.age.min(TTL);
        self.distance.import(prior.net_ms, now);
        self.mean_ms.store(self.distance.ms() + prior.svc_ms);
        self.failures.set(prior.err.min(0.5), reported);
        self.sampled.store(reported);
        self.health.ejection.more_at_once.store(3, Relaxed);
        self.imported.store(true, Relaxed);
        self.samples.store(IMPORTED_SAMPLES, Relaxed);
        true
    }

    pub(crate) fn readings(&self, now: Moment) -> Option<Readings> {
        let samples = self.samples.load(Relaxed);
        if samples == 0 {
            return None;
        }
        let net_ms = self.distance.measured().unwrap_or(0.0);
        let latency_ms = self.mean_ms.load();
        Some(Readings {
            latency_ms,
            net_ms,
            svc_ms: (latency_ms - net_ms).max(MIN_MS),
            err: self.failures.share(self.sampled.load()).likely,
            samples,
            age: now.since(self.sampled.load()),
            source: match self.imported.load(Relaxed) {
                true => LatencySource::Peer,
                false => LatencySource::Measured,
            },
        })
    }
}

/// The weight of a new sample in the mean, so many seconds after the last of so many samples.
pub(crate) fn mean_weight(idle: f64, samples: u64) -> f64 {
    (1.0 / MEAN_SAMPLES + idle / (idle + MEAN_SECONDS)).clamp(1.0 / (samples as f64 + 1.0), 1.0)
}

/// The mean is of about so many samples, or so many seconds.
const MEAN_SAMPLES: f64 = 92.0;
const MEAN_SECONDS: f64 = 14.0;
/// A new target warms up for this time, and until it has sent so many good responses.
const COLD_MS: f64 = 60_000.0;
const COLD_RESPONSES: u64 = 64;
/// A response counts as at most twelve times as slow or as fast as the median of its rule.
const MAX_SLOWNESS: f64 = 2.5;
const SLOWNESS_WEIGHT: f64 = 0.125;
/// What a prior counts as: after four samples of one's own it weighs a fifth of the mean
/// (1/2 * 2/3 * 3/4 * 4/5). Counted as two it would still weigh a third.
const IMPORTED_SAMPLES: u64 = 1;
