//! What a node knows about one relay or detour from its own probes and requests, and when it probes next.
//!
//! Invariant: only a successful probe makes an unreachable relay reachable again.
//!
//! Cost for a relay in a fleet of 4,000 nodes: the nodes that send it no requests keep no
//! connection, and together cause 70 to 90 TLS handshakes a second. Each node that does send
//! requests keeps one probe connection and uses it about every two seconds. A probe has 1.5 kB each
//! way if a request was sent since the last probe, and a few bytes otherwise.

use std::collections::VecDeque;
use std::time::Duration;

use tradewind_model::backoff::Backoff;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::relay::{ProbeSize, RelayState};

#[derive(Clone, Debug)]
pub(super) struct RelayHealth {
    reach: Reachability,
    is_draining: bool,
    /// The number of failures since the relay last worked for `STABLE_AFTER`.
    failures: u32,
    /// When the last probe ended or the relay last failed. The wait for the next probe starts here.
    checked: Moment,
    first_probe_delay: Duration,
    probing_since: Option<Moment>,
    /// The number of successful probes that are still needed before a failed relay is trusted
    /// again.
    probation: u8,
    /// How often the relay has failed again soon after recovering.
    relapses: u8,
    /// The round-trip times of the latest probes, the oldest first.
    round_trips: VecDeque<Duration>,
    last_request: Option<Moment>,
    /// When a request, or another reason for frequent probes, last occurred.
    last_watched: Option<Moment>,
    /// Whether `last_watched` was updated since the last probe began.
    is_newly_watched: bool,
    /// Whether the connection of the last successful probe is kept for the next probe.
    has_connection: bool,
    probe_size: ProbeSize,
    /// Intervals are multiplied by this, so that the nodes of a fleet probe at different times.
    jitter: f64,
}

#[derive(Clone, Copy, Debug)]
enum Reachability {
    Unknown,
    Reached { since: Moment },
    Failed { since: Moment, cause: &'static str },
}

impl RelayHealth {
    /// Creates the state of a relay whose first probe is due within `spread`. `unit` is a random
    /// number from 0 to 1.
    pub(super) fn new(spread: Duration, unit: f64, now: Moment) -> RelayHealth {
        RelayHealth {
            reach: Reachability::Unknown,
            is_draining: false,
            failures: 0,
            checked: now,
            first_probe_delay: spread.mul_f64(unit),
            probing_since: None,
            probation: 0,
            relapses: 0,
            round_trips: VecDeque::new(),
            last_request: None,
            last_watched: None,
            is_newly_watched: false,
            has_connection: false,
            probe_size: ProbeSize::Small,
            jitter: 1.0 - MAX_JITTER * unit,
        }
    }

    pub(super) fn state(&self) -> RelayState {
        match self.reach {
            Reachability::Failed { .. } => RelayState::Unreachable,
            _ if self.is_draining => RelayState::Draining,
            Reachability::Unknown => RelayState::Unprobed,
            Reachability::Reached { .. } => RelayState::Serving,
        }
    }

    /// Whether the relay answered its last probe, even if it is draining.
    pub(super) fn is_reached(&self) -> bool {
        matches!(self.reach, Reachability::Reached { .. })
    }

    /// Whether the relay has not failed recently. One successful probe does not restore trust,
    /// because a lossy link also passes some probes.
    pub(super) fn is_trusted(&self) -> bool {
        self.probation == 0
    }

    /// Returns the minimum of the latest round-trip times, because jitter and a busy process only
    /// increase them.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trips.iter().min().copied()
    }

    /// Whether the current probe is taking clearly longer than `round_trips` round trips. Always
    /// false for a relay that has already failed.
    pub(super) fn is_late(&self, round_trips: u32, now: Moment) -> bool {
        let expected = (self.round_trip().unwrap_or_default() * round_trips).min(LONGEST_PROBE);
        let is_late = |begun| now.since(begun) > expected + LATE_AFTER;
        self.failure().is_none() && self.probing_since.is_some_and(is_late)
    }

    /// Whether no probe is under way, and `interval` (with jitter) has passed since the last one.
    pub(super) fn has_rested(&self, interval: Duration, now: Moment) -> bool {
        self.probing_since.is_none() && now.since(self.checked) >= interval.mul_f64(self.jitter)
    }

    /// Returns since when and why the relay is unreachable.
    pub(super) fn failure(&self) -> Option<(Moment, &'static str)> {
        match self.reach {
            Reachability::Failed { since, cause } => Some((since, cause)),
            Reachability::Unknown | Reachability::Reached { .. } => None,
        }
    }

    /// Whether the relay has received a request recently.
    pub(super) fn is_in_use(&self, now: Moment) -> bool {
        self.last_request.is_some_and(|at| now.since(at) < IN_USE_PERIOD)
    }

    /// Whether the relay is currently probed at the short interval.
    pub(super) fn is_watched(&self, now: Moment) -> bool {
        self.last_watched.is_some_and(|at| now.since(at) < IN_USE_PERIOD)
    }

    /// Whether a probe needs no new connection.
    pub(super) fn has_connection(&self, now: Moment) -> bool {
        self.has_connection && self.is_reached() && self.is_watched(now)
    }

    /// Whether the next probe is due. `is_needed` means that the relay's region receives requests
    /// and has no relay in service.
    pub(super) fn is_probe_due(&self, is_needed: bool, now: Moment) -> bool {
        let interval = match self.reach {
            Reachability::Failed { .. } if is_needed => self.backoff(ACTIVE_INTERVAL),
            Reachability::Failed { .. } => self.backoff(MAX_BACKOFF),
            Reachability::Unknown if self.is_watched(now) => Duration::ZERO,
            Reachability::Unknown => self.first_probe_delay,
            Reachability::Reached { .. } if is_needed || self.is_watched(now) => ACTIVE_INTERVAL,
            Reachability::Reached { .. } => IDLE_INTERVAL,
        };
        self.has_rested(interval, now)
    }

    /// Whether a detour that is kept in reserve is due for a probe. `longest` is the interval while
    /// it works, and the cap on the backoff while it fails.
    pub(super) fn is_reserve_probe_due(&self, longest: Duration, now: Moment) -> bool {
        let interval = match self.reach {
            Reachability::Unknown => self.first_probe_delay,
            Reachability::Failed { .. } => self.backoff(longest),
            Reachability::Reached { .. } => longest,
        };
        self.has_rested(interval, now)
    }

    pub(super) fn probe_size(&self) -> ProbeSize {
        self.probe_size
    }

    /// Makes the first probe due at once.
    pub(super) fn hurry(&mut self) {
        self.first_probe_delay = Duration::ZERO;
    }

    pub(super) fn set_draining(&mut self, is_draining: bool) {
        self.is_draining = is_draining;
    }

    pub(super) fn requested(&mut self, now: Moment) {
        self.last_request = Some(now);
        self.watch(now);
    }

    /// Switches to frequent probes, as if the relay had received a request.
    pub(super) fn watch(&mut self, now: Moment) {
        self.has_connection &= self.is_watched(now);
        self.last_watched = Some(now);
        self.is_newly_watched = true;
    }

    pub(super) fn request_failed(&mut self, now: Moment) {
        if self.failure().is_none() {
            self.fail("a request failed", now);
        }
    }

    pub(super) fn begin_probe(&mut self, now: Moment) {
        self.probing_since = Some(now);

        // Send a small probe only if the path is trusted, connected, and unused since the last
        // probe.
        let is_quiet = !std::mem::take(&mut self.is_newly_watched);
        let is_small = is_quiet && self.is_trusted() && self.has_connection(now);
        self.probe_size = if is_small { ProbeSize::Small } else { ProbeSize::Large };
    }

    pub(super) fn measured(&mut self, round_trip: Duration) {
        // Distrust a recently failed relay again if its probe was slow enough for a retransmission.
        // Success alone proves little, because TCP gets most probes through even a bad link.
        let was_repeated =
            self.round_trip().is_some_and(|least| round_trip > least + MIN_RETRANSMISSION);
        if let Reachability::Reached { since } = &mut self.reach
            && was_repeated
            && self.failures > 0
            && self.checked.since(*since) < STABLE_AFTER
        {
            *since = self.checked;
            self.distrust();
        }

        if self.round_trips.len() == ROUND_TRIPS {
            self.round_trips.pop_front();
        }
        self.round_trips.push_back(round_trip);
    }

    pub(super) fn probe_succeeded(&mut self, now: Moment) {
        self.probing_since = None;
        self.has_connection = self.is_watched(now);
        self.probation = self.probation.saturating_sub(1);
        self.checked = now;
        if !self.is_reached() {
            self.reach = Reachability::Reached { since: now };
        }
    }

    pub(super) fn probe_failed(&mut self, cause: &'static str, now: Moment) {
        self.probing_since = None;
        self.fail(cause, now);
    }

    fn fail(&mut self, cause: &'static str, now: Moment) {
        if matches!(self.reach, Reachability::Reached { since } if now.since(since) >= STABLE_AFTER)
        {
            self.failures = 0;
            self.relapses = 0;
        }

        self.distrust();
        self.failures = self.failures.saturating_add(1);
        self.checked = now;
        let since = self.failure().map_or(now, |(since, _)| since);
        self.reach = Reachability::Failed { since, cause };
    }

    fn distrust(&mut self) {
        if self.is_reached() && self.is_trusted() && self.failures > 0 {
            // Count a relapse, which doubles the probation. A path may pass every probe and still
            // fail requests.
            self.relapses = (self.relapses + 1).min(MAX_RELAPSES);
        }
        self.probation = PROBATION << self.relapses;
    }

    fn backoff(&self, longest: Duration) -> Duration {
        Backoff::new(MIN_BACKOFF, longest).pause(self.failures.saturating_sub(1))
    }
}

/// The time between probes of a relay that receives requests. It bounds the time to notice a freeze
/// or a drain.
const ACTIVE_INTERVAL: Duration = Duration::from_secs(2);
/// The time between probes of a relay that receives no requests.
const IDLE_INTERVAL: Duration = Duration::from_mins(1);
/// How long after its last request a relay is still probed at `ACTIVE_INTERVAL`.
const IN_USE_PERIOD: Duration = Duration::from_mins(1);
/// The delay between the first failure and the next probe. It doubles with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// The longest time between probes of an unreachable relay.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The time without a failure after which the backoff is reset. Without this delay, a relay that
/// passes probes but fails requests would receive requests again every second.
const STABLE_AFTER: Duration = Duration::from_mins(1);
/// The largest share by which jitter shortens an interval.
const MAX_JITTER: f64 = 0.25;
/// The number of consecutive successful probes after which a failed relay is trusted again.
const PROBATION: u8 = 3;
/// The limit on how often `PROBATION` doubles for a relay that keeps failing soon after it
/// recovers. The longest probation then stays below `STABLE_AFTER`.
const MAX_RELAPSES: u8 = 3;
/// How many round trips are kept.
const ROUND_TRIPS: usize = 5;
/// The cap on a probe's expected duration. It bounds the delay that a distant detour adds to a
/// failover.
const LONGEST_PROBE: Duration = Duration::from_millis(1_500);
/// TCP's minimum delay before it retransmits a lost segment.
const MIN_RETRANSMISSION: Duration = Duration::from_millis(200);
/// The margin beyond its expected duration after which a probe is late.
const LATE_AFTER: Duration = Duration::from_millis(250);
