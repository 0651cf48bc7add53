//! What a node knows about one relay or detour from its own probes and requests, and when it probes next.
//!
//! Invariant: only a successful probe makes an unreachable relay reachable again.
//!
//! Cost at a relay that all of 4,000 nodes know: nodes that send it no requests cause 70 to 90 TLS
//! handshakes a second together, and keep no connection. Each node that does send it requests keeps one
//! connection for probes, and uses it about every two seconds: with 1.5 kB each way if a request was sent
//! since the last probe, and with a few bytes otherwise.

use std::collections::VecDeque;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::protocol::relay::{ProbeSize, RelayState};

/// The health of one relay.
#[derive(Clone, Debug)]
pub(super) struct Health {
    reach: Reach,
    is_draining: bool,
    /// Failures since it last worked for `STABLE_AFTER`.
    failures: u32,
    /// The interval until the next probe begins here.
    checked: Moment,
    first_probe_delay: Duration,
    probing_since: Option<Moment>,
    /// The successful probes that it still needs after a failure, before it is trusted again.
    probation: u8,
    /// How often it has failed again soon after it seemed to work.
    relapses: u8,
    /// Those of the last probes, the oldest first.
    round_trips: VecDeque<Duration>,
    last_request: Option<Moment>,
    /// When there was last a reason to probe it often, such as a request.
    last_watched: Option<Moment>,
    /// Whether there was such a reason since its last probe began.
    is_newly_watched: bool,
    /// Whether the connection of its last successful probe is kept for the next one.
    has_connection: bool,
    /// That of the last probe.
    probe_size: ProbeSize,
    /// Intervals are multiplied by this, so that the nodes of a fleet probe at different times.
    jitter: f64,
}

#[derive(Clone, Copy, Debug)]
enum Reach {
    Unknown,
    Reached { since: Moment },
    Failed { since: Moment, cause: &'static str },
}

impl Health {
    /// A relay that is first probed within `spread`; `unit` is a random number from 0 to 1.
    pub(super) fn new(spread: Duration, unit: f64, now: Moment) -> Health {
        Health {
            reach: Reach::Unknown,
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
            Reach::Failed { .. } => RelayState::Unreachable,
            _ if self.is_draining => RelayState::Draining,
            Reach::Unknown => RelayState::Unprobed,
            Reach::Reached { .. } => RelayState::Serving,
        }
    }

    /// Whether it has answered its last probe, in service or not.
    pub(super) fn is_reached(&self) -> bool {
        matches!(self.reach, Reach::Reached { .. })
    }

    /// Whether it is not known to fail, and has not failed lately. A link that loses packets answers
    /// some probes.
    pub(super) fn is_trusted(&self) -> bool {
        self.probation == 0
    }

    /// The least of the last round trips: jitter and a busy process only add to them.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trips.iter().min().copied()
    }

    /// Whether it seemed to work, and its present probe takes clearly longer than so many round trips.
    pub(super) fn is_late(&self, round_trips: u32, now: Moment) -> bool {
        let expected = (self.round_trip().unwrap_or_default() * round_trips).min(LONGEST_PROBE);
        let is_late = |begun| now.since(begun) > expected + LATE_AFTER;
        self.failure().is_none() && self.probing_since.is_some_and(is_late)
    }

    /// Whether no probe is under way, and the last one has ended at least so long ago.
    pub(super) fn has_rested(&self, interval: Duration, now: Moment) -> bool {
        self.probing_since.is_none() && now.since(self.checked) >= interval.mul_f64(self.jitter)
    }

    /// Since when and why it is unreachable.
    pub(super) fn failure(&self) -> Option<(Moment, &'static str)> {
        match self.reach {
            Reach::Failed { since, cause } => Some((since, cause)),
            Reach::Unknown | Reach::Reached { .. } => None,
        }
    }

    /// Whether it got a request lately.
    pub(super) fn is_in_use(&self, now: Moment) -> bool {
        self.last_request.is_some_and(|at| now.since(at) < IN_USE_PERIOD)
    }

    /// Whether it is probed often.
    pub(super) fn is_watched(&self, now: Moment) -> bool {
        self.last_watched.is_some_and(|at| now.since(at) < IN_USE_PERIOD)
    }

    /// Whether a probe needs no new connection.
    pub(super) fn has_connection(&self, now: Moment) -> bool {
        self.has_connection && self.is_reached() && self.is_watched(now)
    }

    /// `is_needed` says that its region gets requests and has no relay in service.
    pub(super) fn is_probe_due(&self, is_needed: bool, now: Moment) -> bool {
        let interval = match self.reach {
            Reach::Failed { .. } if is_needed => self.backoff(ACTIVE_INTERVAL),
            Reach::Failed { .. } => self.backoff(MAX_BACKOFF),
            Reach::Unknown if self.is_watched(now) => Duration::ZERO,
            Reach::Unknown => self.first_probe_delay,
            Reach::Reached { .. } if is_needed || self.is_watched(now) => ACTIVE_INTERVAL,
            Reach::Reached { .. } => IDLE_INTERVAL,
        };
        self.has_rested(interval, now)
    }

    /// The same for a way in reserve, whose probes slow down to this interval.
    pub(super) fn is_reserve_probe_due(&self, longest: Duration, now: Moment) -> bool {
        let interval = match self.reach {
            Reach::Unknown => self.first_probe_delay,
            Reach::Failed { .. } => self.backoff(longest),
            Reach::Reached { .. } => longest,
        };
        self.has_rested(interval, now)
    }

    /// The size of the probe that has begun.
    pub(super) fn probe_size(&self) -> ProbeSize {
        self.probe_size
    }

    /// Has it probed at once if it has never been.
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

    /// Has it probed as if it had got a request.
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
        // Small probes only keep a good opinion of a way that nothing uses at the moment.
        let is_quiet = !std::mem::take(&mut self.is_newly_watched);
        let is_small = is_quiet && self.is_trusted() && self.has_connection(now);
        self.probe_size = if is_small { ProbeSize::Small } else { ProbeSize::Large };
    }

    pub(super) fn measured(&mut self, round_trip: Duration) {
        // TCP repeats what a bad link loses, so most probes succeed. After a failure they must be timely too.
        let was_repeated =
            self.round_trip().is_some_and(|least| round_trip > least + MIN_RETRANSMISSION);
        if let Reach::Reached { since } = &mut self.reach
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
            self.reach = Reach::Reached { since: now };
        }
    }

    pub(super) fn probe_failed(&mut self, cause: &'static str, now: Moment) {
        self.probing_since = None;
        self.fail(cause, now);
    }

    fn fail(&mut self, cause: &'static str, now: Moment) {
        if matches!(self.reach, Reach::Reached { since } if now.since(since) >= STABLE_AFTER) {
            (self.failures, self.relapses) = (0, 0);
        }
        self.distrust();
        self.failures = self.failures.saturating_add(1);
        self.checked = now;
        let since = self.failure().map_or(now, |(since, _)| since);
        self.reach = Reach::Failed { since, cause };
    }

    fn distrust(&mut self) {
        if self.is_reached() && self.is_trusted() && self.failures > 0 {
            // A way may pass every probe and still fail requests.
            self.relapses = (self.relapses + 1).min(MAX_RELAPSES);
        }
        self.probation = PROBATION << self.relapses;
    }

    fn backoff(&self, longest: Duration) -> Duration {
        let factor = 2_u32.saturating_pow(self.failures.saturating_sub(1));
        MIN_BACKOFF.saturating_mul(factor).min(longest)
    }
}

/// Between probes of a relay that gets requests: bounds the time to notice a freeze or a drain.
const ACTIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Between probes of a relay that gets no requests.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// For so long after its last request, a relay is probed at `ACTIVE_INTERVAL`.
const IN_USE_PERIOD: Duration = Duration::from_secs(60);
/// From the first failure to the next probe; doubles with each further failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// The longest time between probes of an unreachable relay.
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The backoff starts over only after so long without a failure. Otherwise a relay that answers probes
/// but fails requests would get requests again every second.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// The share by which an interval may be shorter.
const MAX_JITTER: f64 = 0.25;
/// The successful probes in a row after which a relay that has failed is trusted again.
const PROBATION: u8 = 3;
/// Each relapse doubles them, up to a time below `STABLE_AFTER`.
const MAX_RELAPSES: u8 = 3;
/// How many round trips are kept.
const ROUND_TRIPS: usize = 5;
/// No probe is expected to take longer, which bounds what a far detour adds to the time of a failover.
const LONGEST_PROBE: Duration = Duration::from_millis(1_500);
/// TCP waits at least so long before it sends a lost segment again.
const MIN_RETRANSMISSION: Duration = Duration::from_millis(200);
/// A probe is late if it takes this much longer.
const LATE_AFTER: Duration = Duration::from_millis(250);
