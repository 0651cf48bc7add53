//! Whether a path reaches a target: the direct path, a relay, a detour or a parent.
//!
//! Each target has one `PathHealth`, which is empty while nothing fails. It does not track the
//! health of the target itself. Nor does it track whether this node reaches a relay at all, which
//! probes decide for all targets together.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use tradewind_model::moment::Moment;

/// How long a failed relay is avoided. One request then tries it again, which may delay that
/// request by `timeouts.connect`.
const TRIAL_INTERVAL: Duration = Duration::from_mins(1);
/// How long a parent is avoided for a target that it failed to serve.
const UNSERVED_TTL: Duration = Duration::from_secs(30);
/// How long reports show that all relays refused a request. Failed requests are shown for the same
/// time.
const REFUSAL_TTL: Duration = Duration::from_secs(10);
/// A failed path is forgotten if no request tries it for this long after its avoidance ends,
/// because its node may be gone.
const FORGET_AFTER: Duration = Duration::from_hours(1);
/// How long failures of relays and parents are not logged after one has recovered, so that a
/// flapping target cannot fill the log. The direct path needs no pause, because it changes only
/// with its probes.
const LOG_PAUSE: Duration = Duration::from_secs(10);
/// The most failed paths of one target. Beyond this, the entry whose avoidance ends first is
/// evicted.
const MAX_ENTRIES: usize = 1_024;

/// A way from this node to a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ForwardingPath {
    /// This node connects to the target.
    Direct,
    /// The relay at this address connects to the target.
    Relay(SocketAddr),
    /// A tunnel through a third region leads to a relay. The fields are the address of the transit
    /// relay in that region, and the generation of the detour.
    Detour(SocketAddr, u32),
    /// A cache parent answers from its cache, or connects to the target. The field is a hash of its
    /// name.
    Parent(u64),
}

/// The requests to which the failure of a path applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AffectedRequests {
    /// All requests for the target.
    Target,
    /// The requests of the rule with this hash of its id.
    Rule(u64),
    /// The requests of the rules that use the health check with this number.
    Check(u64),
}

/// Why a path does not seem to reach its target. This decides for how long the path is avoided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathFailure {
    /// A request received no response. It may have been a long poll, so the next request or probe
    /// decides.
    NoAnswer,
    /// There was no connection to the target.
    NoConnection,
    /// A cache parent lacks the rule, or failed to reach the target although another path did.
    Unserved,
    /// The relay reports that the target fails its health check. The report is valid for this long.
    CheckFails(Duration),
}

/// Whether requests should take a path. Better values sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathAvailability {
    /// The path has no recorded failure.
    Clear,
    /// Since this moment, a request may find out whether the path works again.
    DueForTrial(Moment),
    /// Until this moment, other paths take precedence.
    Avoided(Moment),
}

/// Why the last attempt ended at the relays, before it reached the target. Reports use this so that
/// they do not blame a target for its relays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blockage {
    /// There was no relay, or the connection to it failed.
    Unreachable,
    /// At the given moment, no relay forwarded the request, although some were reachable.
    Refused(Moment),
}

/// The paths that have failed to reach one target.
#[derive(Clone, Debug, Default)]
pub struct PathHealth {
    failed: BTreeMap<(AffectedRequests, ForwardingPath), Entry>,
    /// Why the last attempt ended at the relays, if it did.
    pub blockage: Option<Blockage>,
    next_log: Moment,
    next_sweep: Moment,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    avoided_until: Moment,
    is_logged: bool,
    /// Whether the path has failed with stronger evidence than an unanswered request.
    is_confirmed: bool,
}

impl PathHealth {
    /// Whether no failure is recorded for any path.
    pub fn is_clear(&self) -> bool {
        self.failed.is_empty() && self.blockage.is_none()
    }

    /// Whether the direct path has failed, and has not passed a probe since.
    pub fn avoids_direct(&self) -> bool {
        self.failed.contains_key(&(AffectedRequests::Target, ForwardingPath::Direct))
    }

    /// Whether the last attempt was refused by all relays, and is recent.
    pub fn is_refused(&self, now: Moment) -> bool {
        matches!(self.blockage, Some(Blockage::Refused(at)) if now.since(at) < REFUSAL_TTL)
    }

    /// Whether requests should take this path.
    pub fn availability(
        &self,
        subject: AffectedRequests,
        path: ForwardingPath,
        now: Moment,
    ) -> PathAvailability {
        match self.failed.get(&(subject, path)) {
            None => PathAvailability::Clear,
            Some(entry) if now < entry.avoided_until => {
                PathAvailability::Avoided(entry.avoided_until)
            }
            Some(entry) => PathAvailability::DueForTrial(entry.avoided_until),
        }
    }

    /// Whether the last request or health check on this path recently failed to reach the target.
    pub fn fails(&self, path: ForwardingPath, now: Moment) -> bool {
        self.failed.iter().any(|((subject, failed), entry)| {
            *failed == path
                && !matches!(subject, AffectedRequests::Rule(_))
                && entry.is_confirmed
                && now.since(entry.avoided_until) < TRIAL_INTERVAL / 2
        })
    }

    /// The paths that the requests in `subject` currently avoid.
    pub fn avoided(&self, subject: AffectedRequests, now: Moment) -> Vec<ForwardingPath> {
        let mut avoided = Vec::new();
        for ((of, path), entry) in &self.failed {
            if *of == subject && now < entry.avoided_until {
                avoided.push(*path);
            }
        }
        avoided
    }

    /// Records that a path has not reached the target.
    pub fn failed(
        &mut self,
        subject: AffectedRequests,
        path: ForwardingPath,
        evidence: PathFailure,
        now: Moment,
    ) {
        let avoidance = match evidence {
            // Avoid the direct path indefinitely. Probes detect its recovery, so no request has to
            // try it.
            _ if path == ForwardingPath::Direct => Duration::MAX,
            PathFailure::NoAnswer => Duration::ZERO,
            PathFailure::NoConnection => TRIAL_INTERVAL,
            PathFailure::Unserved => UNSERVED_TTL,
            PathFailure::CheckFails(validity) => validity,
        };
        let avoided_until = now + avoidance;

        match self.failed.get_mut(&(subject, path)) {
            Some(_) if evidence == PathFailure::NoAnswer => {}
            Some(entry) => *entry = Entry { avoided_until, is_confirmed: true, ..*entry },
            None => {
                self.make_room();
                let is_confirmed = evidence != PathFailure::NoAnswer;
                let entry = Entry { avoided_until, is_logged: false, is_confirmed };
                self.failed.insert((subject, path), entry);
            }
        }
    }

    /// Whether the caller should log the failure of this path. Returns `true` only once until the
    /// path works again, however many rules and checks are affected.
    pub fn claim_log(
        &mut self,
        subject: AffectedRequests,
        path: ForwardingPath,
        now: Moment,
    ) -> bool {
        if path != ForwardingPath::Direct && now < self.next_log {
            return false;
        }
        if self.failed.iter().any(|((_, other), entry)| *other == path && entry.is_logged) {
            return false;
        }

        let Some(entry) = self.failed.get_mut(&(subject, path)) else { return false };
        entry.is_logged = true;
        true
    }

    /// Records that a request uses this relay. If the request is a trial, other requests avoid the
    /// relay until it succeeds.
    pub fn begin_request(&mut self, relay: ForwardingPath, now: Moment) {
        if let Some(entry) = self.failed.get_mut(&(AffectedRequests::Target, relay))
            && entry.avoided_until <= now
        {
            entry.avoided_until = now + TRIAL_INTERVAL;
        }
    }

    /// Records that a path has reached the target. Returns whether its failure was logged.
    pub fn reached(
        &mut self,
        subject: AffectedRequests,
        path: ForwardingPath,
        now: Moment,
    ) -> bool {
        let was_logged = self.failed.remove(&(subject, path)).is_some_and(|entry| entry.is_logged);
        if was_logged && path != ForwardingPath::Direct {
            self.next_log = now + LOG_PAUSE;
        }

        if now >= self.next_sweep {
            self.next_sweep = now + TRIAL_INTERVAL;
            self.failed.retain(|_, entry| now.since(entry.avoided_until) < FORGET_AFTER);
        }
        was_logged
    }

    fn make_room(&mut self) {
        if self.failed.len() >= MAX_ENTRIES
            && let Some((&first, _)) = self.failed.iter().min_by_key(|(_, it)| it.avoided_until)
        {
            self.failed.remove(&first);
        }
    }
}

impl ForwardingPath {
    /// Whether the path leads through a third region.
    pub(crate) fn is_detour(self) -> bool {
        matches!(self, ForwardingPath::Detour(..))
    }
}

impl PathAvailability {
    /// Whether other paths take precedence.
    pub fn is_avoided(self) -> bool {
        matches!(self, PathAvailability::Avoided(_))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::AffectedRequests::{Check, Rule, Target};
    use super::*;

    const RELAY: ForwardingPath =
        ForwardingPath::Relay(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7600));

    fn at(seconds: u64) -> Moment {
        Moment::START + Duration::from_secs(seconds)
    }

    #[test]
    fn failed_relay_is_retried_once_per_minute() {
        let mut paths = PathHealth::default();
        paths.failed(Target, RELAY, PathFailure::NoConnection, at(0));

        let mut trials = Vec::new();
        for second in 0..150 {
            if !paths.availability(Target, RELAY, at(second)).is_avoided() {
                paths.begin_request(RELAY, at(second));
                trials.push(second);
            }
        }
        assert_eq!(trials, [60, 120]);

        paths.reached(Target, RELAY, at(150));
        assert!(paths.is_clear());
    }

    #[test]
    fn single_missed_response_does_not_eject_relay() {
        let mut paths = PathHealth::default();
        paths.failed(Target, RELAY, PathFailure::NoAnswer, at(0));
        assert_eq!(paths.availability(Target, RELAY, at(0)), PathAvailability::DueForTrial(at(0)));
        assert!(!paths.reached(Target, RELAY, at(1)));
    }

    #[test]
    fn path_failures_are_scoped_and_expire() {
        let mut paths = PathHealth::default();
        paths.failed(Rule(1), ForwardingPath::Parent(7), PathFailure::Unserved, at(0));
        paths.failed(Check(1), RELAY, PathFailure::CheckFails(Duration::from_secs(2)), at(0));
        paths.blockage = Some(Blockage::Refused(at(0)));

        assert_eq!(paths.avoided(Rule(1), at(29)), [ForwardingPath::Parent(7)]);
        assert_eq!(paths.avoided(Check(1), at(1)), [RELAY]);
        for (subject, second) in [(Rule(1), 30), (Check(1), 2), (Rule(2), 0), (Target, 0)] {
            assert_eq!(paths.avoided(subject, at(second)), []);
        }
        assert!(paths.is_refused(at(9)) && !paths.is_refused(at(10)));
    }

    #[test]
    fn repeated_relay_failures_are_logged_sparingly() {
        for (path, is_flapping, expected) in
            [(RELAY, false, 1), (RELAY, true, 10), (ForwardingPath::Direct, true, 100)]
        {
            let mut paths = PathHealth::default();
            let mut lines = 0;
            for second in 0..100 {
                for subject in [Target, Check(1)] {
                    paths.failed(subject, path, PathFailure::NoConnection, at(second));
                    lines += u32::from(paths.claim_log(subject, path, at(second)));
                }
                if is_flapping {
                    paths.reached(Target, path, at(second));
                }
            }
            assert_eq!(lines, expected, "{path:?}");
        }
    }

    #[test]
    fn old_path_failures_are_evicted_except_for_direct_path() {
        let mut paths = PathHealth::default();
        paths.failed(Target, ForwardingPath::Direct, PathFailure::NoAnswer, at(0));
        for rule in 0..2_000 {
            paths.failed(Rule(rule), ForwardingPath::Parent(7), PathFailure::Unserved, at(rule));
        }
        assert_eq!(paths.failed.len(), MAX_ENTRIES);
        assert!(paths.availability(Rule(1_999), ForwardingPath::Parent(7), at(2_000)).is_avoided());

        paths.reached(Target, RELAY, at(10_000));
        assert!(paths.avoids_direct() && paths.failed.len() == 1);
    }
}
