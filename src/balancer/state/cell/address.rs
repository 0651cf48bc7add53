//! What all rules of a node know about one target: its distance, its mean latency, its load, and
//! whether it accepts connections.
//!
//! The mean latency is a moving average that decays with both samples and time (`mean_weight`). Its
//! initial value may come from peers (`AddressState::import`).
//!
//! Counters are exact under every interleaving. The estimates may lose a sample when two threads
//! finish at once.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::LatencySource;

use super::TargetCell;
use super::ages::Ages;
use super::health::PassiveHealth;
use crate::estimate::distance::Distance;
use crate::estimate::errors::RecentErrors;
use crate::estimate::locality::Locality;
use crate::estimate::shared::{DecayingCount, Float, SharedMoment, ms_between};
use crate::estimate::slowness::Slowness;
use crate::estimate::{MIN_MS, TTL};
use crate::state::departures::Departures;
use crate::state::prior::Prior;
use crate::state::readings::Readings;

/// What `evidence/overload.rs` knows about a target.
#[derive(Debug, Default)]
pub(crate) struct OverloadSigns {
    /// The clients that have given up while the target was late to accept their connections.
    pub(crate) unaccepted: Departures,
    /// When a late connection last found that the target had not answered for a while.
    pub(crate) seen_silent: SharedMoment,
    /// When the target last accepted a test connection while a request's connection was late.
    pub(crate) accepted_test: SharedMoment,
    /// When the overload ends, unless further connections are late.
    pub(crate) until: SharedMoment,
    /// How many connections in a row have opened promptly during the overload.
    pub(crate) prompt_connections: AtomicU32,
}

/// The shared state of one target.
#[derive(Debug, Default)]
pub(crate) struct AddressState {
    pub(crate) distance: Distance,
    /// A hash of the region's name, or 0 if the target has no region.
    pub(crate) region: AtomicU32,
    /// A hash of the zone's name, or 0 if no rule has given the target a zone.
    pub(crate) zone: AtomicU32,
    /// Whether the target is in the node's zone.
    pub(crate) is_in_own_zone: AtomicBool,
    pub(crate) health: PassiveHealth,
    /// The cell of the host name, if the target is a replica.
    pub(super) name: Option<TargetCell>,
    /// The round-robin counter for the replicas, if the target is a host name.
    pub(super) turn: AtomicU32,
    /// How many rules have begun to fail since the last response that was not a failure.
    pub(crate) failing_rules: AtomicU32,
    /// When a health check that had failed passed again.
    pub(crate) recovered: SharedMoment,
    /// When a connection first took too long to open, since the target's last response.
    pub(crate) unreached_since: SharedMoment,
    /// When a connection last took too long to open.
    pub(crate) last_unreached: SharedMoment,
    pub(crate) overload: OverloadSigns,
    /// Response bodies and tunnels that are open.
    pub(crate) bodies: AtomicU32,
    pub(crate) ages: Ages,
    /// The recent requests of all rules that choose by latency.
    pub(crate) requests: DecayingCount,
    /// The moving average of the time to the response head, over all rules. It is shown to
    /// operators and reported to peers.
    pub(crate) mean_ms: Float,
    pub(crate) failures: RecentErrors,
    samples: AtomicU64,
    /// When the latest sample was taken, by this node or by the peer that reported it.
    pub(crate) sampled: SharedMoment,
    /// Whether `mean_ms` comes from peers and includes no local sample yet.
    pub(crate) imported: AtomicBool,
    pub(crate) slowness: Slowness,
    /// The good responses that rules with the latency policy have timed.
    responses: AtomicU32,
    /// When the target last seemed to restart: it accepted no connection, or passed a failed check.
    restarted: SharedMoment,
    /// When the target was first a candidate in a choice by latency or among replicas.
    pub(crate) joined: SharedMoment,
    /// When the last exploration began. That is a request which tests whether an avoided target is
    /// better than its estimate.
    pub(crate) explored: SharedMoment,
    /// The latency that was expected of the last exploration.
    pub(crate) explored_ms: Float,
}

impl AddressState {
    /// The number of the target's responses, if it was added to `locality` after that was created.
    pub(crate) fn responses_if_added(&self, locality: &Locality) -> Option<u32> {
        (self.joined.load() > locality.created.load()).then(|| self.responses.load(Relaxed))
    }

    pub(crate) fn count_response(&self) {
        self.responses.store(self.responses.load(Relaxed).saturating_add(1), Relaxed);
    }

    /// Whether the target recently joined an existing locality.
    pub(crate) fn is_new(&self, locality: &Locality, now: Moment) -> bool {
        self.responses_if_added(locality).is_some_and(|count| is_young(&self.joined, count, now))
    }

    /// Whether the target is new or may have just restarted, and so needs requests even if it is slow.
    pub(crate) fn is_warming_up(&self, locality: &Locality, now: Moment) -> bool {
        let has_restarted = self.restarted.load() > Moment::START;
        self.is_new(locality, now)
            || has_restarted && is_young(&self.restarted, self.slowness.samples(), now)
            || self.slowness.may_be_cold(now)
    }

    /// Whether the target's times are left out of the estimate of its locality, because it is new.
    /// If all targets are new, only the first minute and the first response of each are left out.
    pub(crate) fn is_cold(&self, locality: &Locality, now: Moment) -> bool {
        self.is_new(locality, now)
            && (self.joined.age_ms(now) < COLD_MS
                || self.responses.load(Relaxed) == 0
                || !locality.has_only_new_targets.load(Relaxed))
    }

    /// Whether the target's times represent its locality. A new target needs requests to warm up,
    /// and the choice by load already avoids a single slow target.
    pub(crate) fn is_typical(&self, locality: &Locality, now: Moment) -> bool {
        !self.is_cold(locality, now) && !self.slowness.is_slow()
    }

    /// Forgets how slow the target was, because its process has probably been replaced.
    pub(crate) fn restart(&self, now: Moment) {
        self.restarted.store(now);
        self.slowness.clear();
    }

    pub(crate) fn is_exploration(&self, begun: Moment) -> bool {
        self.explored.load() == begun && begun != Moment::START
    }

    pub(crate) fn is_sampled(&self, now: Moment) -> bool {
        self.samples.load(Relaxed) > 0 && now < self.sampled.load() + TTL
    }

    /// Adds a latency of `took` milliseconds to the moving average.
    pub(crate) fn add_to_mean(&self, took: f64, now: Moment) {
        if !self.is_sampled(now) {
            // An expired mean is discarded, so this sample replaces it.
            self.samples.store(0, Relaxed);
            self.health.ejection.slow_start(2);
        }

        let idle_seconds = ms_between(self.sampled.load(), now) / 1e3;
        let earlier_samples = self.samples.fetch_add(1, Relaxed);
        self.mean_ms.blend(took, mean_weight(idle_seconds, earlier_samples));

        self.sampled.store(now);
        self.imported.store(false, Relaxed);
    }

    /// Records the time that a connection took to open.
    ///
    /// A mean from peers is shifted by the change of the round trip. Otherwise a peer's slow
    /// connection would be mistaken for a slow service.
    pub(crate) fn connected(&self, ms: f64, now: Moment) {
        let service_ms = self.mean_ms.load() - self.distance.ms();
        self.distance.connected(ms, now);

        if self.imported.load(Relaxed) {
            self.mean_ms.store(self.distance.ms() + service_ms);
        }
    }

    /// Initialises the estimate from the reports of peers, unless the target has a valid sample.
    /// Returns whether `prior` was used.
    pub(crate) fn import(&self, prior: &Prior, now: Moment) -> bool {
        if self.is_sampled(now) {
            return false;
        }

        // Backdate the estimate, so that it expires when the peer's measurement does.
        let reported = now - prior.age.min(TTL);
        self.distance.import(prior.net_ms, now);
        self.failures.set(prior.err.min(0.5), reported);
        self.start_from(self.distance.ms() + prior.svc_ms, reported);
        self.imported.store(true, Relaxed);
        true
    }

    /// Starts from a mean latency that another process has measured at the given moment.
    pub(crate) fn start_from(&self, mean_ms: f64, measured: Moment) {
        self.mean_ms.store(mean_ms);
        self.sampled.store(measured);
        self.samples.store(IMPORTED_SAMPLES, Relaxed);

        // Let the slow start begin with four concurrent requests (the first plus three), as the
        // target is known to work.
        self.health.ejection.more_at_once.store(3, Relaxed);
    }

    pub(crate) fn readings(&self, now: Moment) -> Option<Readings> {
        let samples = self.samples.load(Relaxed);
        if samples == 0 {
            return None;
        }

        let net_ms = self.distance.measured().unwrap_or(0.0);
        let latency_ms = self.mean_ms.load();
        let source =
            if self.imported.load(Relaxed) { LatencySource::Peer } else { LatencySource::Measured };

        Some(Readings {
            latency_ms,
            net_ms,
            svc_ms: (latency_ms - net_ms).max(MIN_MS),
            err: self.failures.share(self.sampled.load()).likely,
            samples,
            age: now.since(self.sampled.load()),
            source,
        })
    }
}

/// Whether a target that started at `since`, and has sent so many `responses`, may still be cold.
fn is_young(since: &SharedMoment, responses: u32, now: Moment) -> bool {
    since.age_ms(now) < COLD_MS || responses < COLD_RESPONSES
}

/// Returns the weight of a new sample in the moving average, from 0 to 1.
///
/// `idle` is the time in seconds since the previous sample: the older the mean is, the more of it
/// is replaced. `samples` is the number of earlier samples.
fn mean_weight(idle: f64, samples: u64) -> f64 {
    let decay_by_count = 1.0 / MEAN_SAMPLES;
    let decay_by_time = idle / (idle + MEAN_SECONDS);

    // While there are few samples, each weighs at least as much as in an arithmetic mean.
    let min_weight = 1.0 / (samples as f64 + 1.0);
    (decay_by_count + decay_by_time).clamp(min_weight, 1.0)
}

/// Under heavy traffic, the moving average covers about this many samples.
const MEAN_SAMPLES: f64 = 92.0;
/// Under light traffic, the moving average covers about this many seconds.
const MEAN_SECONDS: f64 = 14.0;
/// A new target is considered cold for this time, and until it has sent `COLD_RESPONSES` good
/// responses.
const COLD_MS: f64 = 60_000.0;
const COLD_RESPONSES: u32 = 64;
/// How many samples an estimate from peers is worth. After four local samples, it makes up at most
/// a fifth of the mean (1/2 * 2/3 * 3/4 * 4/5). With a value of 2 it would still make up a third.
const IMPORTED_SAMPLES: u64 = 1;
