//! Notices an auth service that accepts connections but does not respond.
//!
//! The health of the targets does not show this: clients usually give up before the response
//! timeout, and an abandoned request is not a failure of its target. A call is therefore recorded
//! as soon as it is overdue, whether or not its client keeps waiting.

use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_telemetry::clock::Clock;

/// Tracks whether one auth service responds to this node.
#[derive(Debug, Default)]
pub(crate) struct ServiceWatch {
    /// The moment of the last response, in nanoseconds.
    last_response: AtomicU64,
    overdue: Mutex<Option<Overdue>>,
}

/// A series of overdue calls with no response from the service in between.
#[derive(Clone, Copy, Debug)]
struct Overdue {
    count: u32,
    first_began: Moment,
    last_began: Moment,
}

impl ServiceWatch {
    /// Awaits a call to the service, and records whether it is overdue or answered. Any `Ok` result
    /// is a response, whatever its status.
    pub(crate) async fn observe<T, E>(
        &self,
        clock: Clock,
        mut call: Pin<&mut impl Future<Output = Result<T, E>>>,
    ) -> Result<T, E> {
        let began = clock.now();
        let in_time = tokio::time::timeout(OVERDUE_AFTER, call.as_mut()).await.ok();
        let result = if let Some(result) = in_time {
            result
        } else {
            self.note_overdue(began);
            call.await
        };

        if result.is_ok() {
            self.note_response(clock.now());
        }
        result
    }

    /// Whether several recent calls are overdue, and the service has responded to none since they began.
    pub(super) fn is_frozen(&self, now: Moment) -> bool {
        let overdue = *self.overdue.locked();
        overdue.is_some_and(|overdue| {
            self.is_current(overdue, now)
                && overdue.count >= FROZEN_CALLS
                && now.since(overdue.first_began) >= FROZEN_AFTER
        })
    }

    fn note_response(&self, now: Moment) {
        self.last_response.fetch_max(now.as_nanos(), Ordering::Relaxed);
    }

    fn note_overdue(&self, began: Moment) {
        if self.has_responded_since(began) {
            return;
        }

        let mut overdue = self.overdue.locked();
        let earlier = overdue.filter(|earlier| self.is_current(*earlier, began));
        *overdue = Some(Overdue {
            count: earlier.map_or(1, |earlier| earlier.count.saturating_add(1)),
            first_began: earlier.map_or(began, |earlier| earlier.first_began),
            last_began: began,
        });
    }

    fn is_current(&self, overdue: Overdue, now: Moment) -> bool {
        !self.has_responded_since(overdue.first_began)
            && now.since(overdue.last_began) < FORGOTTEN_AFTER
    }

    fn has_responded_since(&self, moment: Moment) -> bool {
        self.last_response.load(Ordering::Relaxed) > moment.as_nanos()
    }
}

/// The time after which an unanswered call is overdue. A call that its client abandons earlier is
/// ignored.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);
/// How many calls must be overdue before a service is considered frozen. Fewer can be chance.
const FROZEN_CALLS: u32 = 3;
/// How long a service must be silent before it is considered frozen rather than slow.
const FROZEN_AFTER: Duration = Duration::from_secs(5);
/// The time after which overdue calls are forgotten, unless further ones follow.
const FORGOTTEN_AFTER: Duration = Duration::from_mins(2);

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;

    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::START + Duration::from_secs(seconds)
    }

    fn with_overdue_calls(began: &[u64]) -> ServiceWatch {
        let watch = ServiceWatch::default();
        began.iter().for_each(|second| watch.note_overdue(at(*second)));
        watch
    }

    #[test]
    fn overdue_calls_freeze_service_until_they_expire() {
        let (first_call, last_call) = (10, 12);
        let frozen_at = first_call + FROZEN_AFTER.as_secs();
        let expired_at = last_call + FORGOTTEN_AFTER.as_secs();

        let watch = with_overdue_calls(&[first_call, 11, last_call]);

        assert!(!watch.is_frozen(at(frozen_at - 1)));
        assert!(watch.is_frozen(at(frozen_at)));
        assert!(watch.is_frozen(at(expired_at - 1)));
        assert!(!watch.is_frozen(at(expired_at)));
    }

    #[test]
    fn two_overdue_calls_do_not_freeze_service() {
        assert!(!with_overdue_calls(&[10, 11]).is_frozen(at(20)));
    }

    #[test]
    fn expired_overdue_calls_do_not_freeze_service() {
        assert!(!with_overdue_calls(&[10, 11, 500]).is_frozen(at(510)));
    }

    #[test]
    fn service_is_not_frozen_while_other_calls_succeed() {
        let watch = with_overdue_calls(&[10, 11, 12]);
        watch.note_response(at(20));
        assert!(!watch.is_frozen(at(20)));
        for second in [19, 19, 19, 21, 22] {
            watch.note_overdue(at(second));
        }
        assert!(!watch.is_frozen(at(30)));
        watch.note_overdue(at(23));
        assert!(watch.is_frozen(at(30)));
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_call_is_overdue_only_after_two_seconds() {
        for (timeout_ms, is_frozen) in [(1_900, false), (2_100, true)] {
            let (watch, clock) = (ServiceWatch::default(), Clock::new());
            for _ in 0..FROZEN_CALLS {
                let call = pin!(pending::<Result<(), ()>>());
                let timeout = Duration::from_millis(timeout_ms);
                assert!(tokio::time::timeout(timeout, watch.observe(clock, call)).await.is_err());
            }
            assert_eq!(watch.is_frozen(clock.now() + FROZEN_AFTER), is_frozen);
        }
    }
}
