//! Detects targets that hang behind the cache.
//!
//! Their clients get stale responses, so no request fails or is abandoned, and the fetches fail only
//! when they time out. Fetches stall at a slow target too, but its responses keep arriving.

use tradewind_model::moment::Moment;

use crate::detector::harm::{Harm, MIN_DURATION};
use crate::detector::second;
use crate::traffic::rule_target::EVIDENCE_TTL;

/// The requests of a rule that got a stale response because their fetch had stalled, since any of
/// its targets last responded.
#[derive(Clone, Debug, Default)]
pub(crate) struct StalledFetches(Option<Harm>);

impl StalledFetches {
    pub(super) fn add(&mut self, requests: u64, now: Moment) {
        if requests == 0 {
            return;
        }

        let first = Harm { active_seconds: 1, last: now, ..Harm::default() };
        let mut harm = self.recent(now).unwrap_or(first);
        harm.requests += requests as f64;
        harm.active_seconds += u32::from(second(harm.last) < second(now));
        harm.duration += now.since(harm.last);
        harm.last = now;
        self.0 = Some(harm);
    }

    /// Records a response from one of the rule's targets.
    pub(super) fn clear(&mut self) {
        self.0 = None;
    }

    /// Returns the requests if fetches have stalled for so long that the targets hang.
    pub(crate) fn hang(&self, now: Moment) -> Option<Harm> {
        self.recent(now).filter(|harm| harm.duration >= MIN_DURATION)
    }

    fn recent(&self, now: Moment) -> Option<Harm> {
        self.0.filter(|harm| now.since(harm.last) <= EVIDENCE_TTL)
    }
}
