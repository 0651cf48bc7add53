//! Decides when to close a connection whose packets get no response.
//!
//! Closing a connection loses its requests and sessions. That is worthwhile only if the clients
//! then get a working connection.

use std::time::Duration;

use super::ComparisonResult;

/// A silent connection is closed after this time, if another path or target works.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// Retryable requests leave a silent relay after this time. Connections to relays use PINGs, so
/// their silence is certain sooner.
const RELAY_SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// A silent connection is closed after this time, even without an alternative.
pub const MAX_SILENCE: Duration = Duration::from_mins(2);
/// How long a connection to a target is silent before the target is tested against its
/// alternatives. An earlier test would not close the connection any sooner.
const FIRST_COMPARISON: Duration = Duration::from_secs(6);
/// A silence may have begun this much earlier than it was noticed.
const AGE_MARGIN: Duration = Duration::from_secs(4);
/// How many missed acknowledgements show a silence. A single miss is only a lost packet.
const MIN_MISSES: u32 = 2;

/// The signs that the peer of a connection has stopped answering.
#[derive(Clone, Copy, Debug, Default)]
pub struct Signs {
    /// The retransmissions or keep-alive probes in a row that the peer has not acknowledged.
    pub misses: u32,
    /// Whether a response from the peer's process is outstanding. Its kernel may still acknowledge
    /// packets.
    pub owes_answer: bool,
}

/// A period in which the peer of one connection has not answered.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionSilence {
    age: Duration,
    /// Whether the connection carries the requests of many clients to a relay.
    is_to_relay: bool,
    first_misses: u32,
    signs: Signs,
    finding: ComparisonResult,
    /// The age of the silence when new connections to the same peer began to work.
    peer_works_since: Option<Duration>,
}

impl Signs {
    fn are_silence(self) -> bool {
        self.owes_answer || self.misses >= MIN_MISSES
    }
}

impl ConnectionSilence {
    /// The silence that these signs show, if any.
    pub fn begin(signs: Signs, age: Duration, is_to_relay: bool) -> Option<ConnectionSilence> {
        signs.are_silence().then_some(ConnectionSilence {
            age,
            is_to_relay,
            first_misses: signs.misses,
            signs,
            finding: ComparisonResult::NothingPasses,
            peer_works_since: None,
        })
    }

    /// Advances the silence by `elapsed`. Returns `None` if it is over, such as when an
    /// acknowledgement has reset the misses.
    pub fn after(self, elapsed: Duration, signs: Signs) -> Option<ConnectionSilence> {
        let was_acknowledged = signs.misses < self.signs.misses && !signs.owes_answer;
        (signs.are_silence() && !was_acknowledged).then_some(ConnectionSilence {
            age: self.age + elapsed,
            signs,
            ..self
        })
    }

    /// Whether the connection's path should be compared with the alternatives that its requests
    /// have.
    pub fn needs_comparison(&self) -> bool {
        self.is_to_relay || self.signs.owes_answer || self.age >= FIRST_COMPARISON
    }

    /// Records the result of the latest comparison probe.
    pub fn compared(&mut self, finding: ComparisonResult) {
        self.finding = finding;
        self.peer_works_since = match finding {
            ComparisonResult::SuspectPasses | ComparisonResult::Untestable => {
                self.peer_works_since.or(Some(self.age))
            }
            _ => None,
        };
    }

    /// Whether requests should stop waiting for this silent relay. The caller applies this only to
    /// requests that are retryable, or that the relay has not confirmed yet.
    pub fn is_hopeless(&self, has_failed_probe: bool) -> bool {
        match self.finding {
            ComparisonResult::OtherPath(_) if has_failed_probe => true,
            ComparisonResult::OtherPath(_) | ComparisonResult::OtherTarget(_) => {
                self.age >= RELAY_SILENCE_TIMEOUT
            }
            _ => false,
        }
    }

    /// Whether the connection has to end.
    pub fn is_fatal(&self) -> bool {
        // Keep the connection unless it has missed further packets since the silence began. The
        // earlier misses may be old, because the probes of a closed TCP window can be minutes
        // apart.
        if self.signs.misses <= self.first_misses && !self.signs.owes_answer {
            return false;
        }

        let limit = match (self.finding, self.peer_works_since) {
            (ComparisonResult::OtherPath(_) | ComparisonResult::OtherTarget(_), _) => {
                SILENCE_TIMEOUT
            }
            // New connections work again, so give this one time to retransmit. TCP doubles its
            // timeout each time, so both sides have retransmitted once the silence is twice as old
            // as `since`.
            (_, Some(since)) if self.is_to_relay => {
                RELAY_SILENCE_TIMEOUT.max(2 * since + AGE_MARGIN)
            }
            (_, Some(since)) => SILENCE_TIMEOUT.max(2 * since + AGE_MARGIN),
            (_, None) => MAX_SILENCE,
        };
        self.age >= limit.min(MAX_SILENCE)
    }
}

#[cfg(test)]
mod tests {
    use super::ComparisonResult::*;
    use super::*;
    use crate::path_health::ForwardingPath;

    const SECOND: Duration = Duration::from_secs(1);

    /// The second in which a connection ends, given its misses and the finding of each second.
    fn end(misses: impl Fn(u32) -> u32, finding: impl Fn(u32) -> ComparisonResult) -> Option<u32> {
        let mut state: Option<ConnectionSilence> = None;
        (1..200).find(|second| {
            let signs = Signs { misses: misses(*second), owes_answer: false };
            state = match state {
                Some(silence) => silence.after(SECOND, signs),
                None => ConnectionSilence::begin(signs, SECOND, false),
            };
            if let Some(silence) = state.as_mut().filter(|it| it.needs_comparison()) {
                silence.compared(finding(*second));
            }
            state.is_some_and(|it| it.is_fatal())
        })
    }

    /// The retransmissions so far, if the first comes after 200 ms.
    fn backoff(second: u32) -> u32 {
        (5 * second + 1).ilog2()
    }

    #[test]
    fn dead_connection_closes_early_only_if_alternative_works() {
        for finding in [OtherTarget(1), OtherPath(ForwardingPath::Direct), SuspectPasses] {
            assert_eq!(end(backoff, |_| finding), Some(20), "{finding:?}");
        }
        assert_eq!(end(backoff, |_| NothingPasses), Some(120));
    }

    #[test]
    fn connection_survives_outage_until_next_retransmission() {
        for gap in 1..100 {
            let finding = |second| if second <= gap { NothingPasses } else { SuspectPasses };
            let recovering =
                |second| if backoff(second) > backoff(gap) { 0 } else { backoff(second) };
            assert_eq!(end(recovering, finding), None, "{gap}");
            assert!(end(backoff, finding).is_some_and(|it| it <= (2 * gap + 6).max(20)), "{gap}");
        }
    }

    #[test]
    fn connection_stays_open_unless_retransmissions_keep_growing() {
        assert_eq!(end(|_| 2, |_| OtherTarget(1)), None);
        assert_eq!(end(|second| 2 + second % 9, |_| OtherTarget(1)), None);
    }

    #[test]
    fn request_abandons_silent_relay_only_if_alternative_works() {
        let signs = Signs { misses: 0, owes_answer: true };
        for (finding, seconds, is_left) in [
            (OtherPath(ForwardingPath::Direct), 2, true),
            (OtherTarget(1), 9, false),
            (OtherTarget(1), 10, true),
            (NothingPasses, 50, false),
            (SuspectPasses, 50, false),
        ] {
            let mut silence = ConnectionSilence::begin(signs, seconds * SECOND, true).unwrap();
            silence.compared(finding);
            assert_eq!(silence.is_hopeless(true), is_left, "{finding:?}");
            assert!(!silence.is_fatal());
        }
    }
}
