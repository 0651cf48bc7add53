//! The last requests of each rule at a target that several rules share.
//!
//! A target may hang for one rule and answer another: an API has lost its database, and static files
//! still work. Among all of the target's requests the hung ones look like long polls among pages, so
//! each rule's requests are also tested by themselves. A target with one rule needs none of this.

use std::sync::OnceLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;

use super::recent::Recent;
use super::shared::SharedMoment;

/// Rules with traffic that are told apart at one target. Further ones only have the target's test.
const MAX_RULES: usize = 16;
/// A rule without requests for this long gives its place to another one.
const IDLE_MS: f64 = 60_000.0;

/// Tells rules apart while they exist. Only equality means something; the default is no rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RuleKey(pub(crate) usize);

/// The rules of one target.
#[derive(Debug, Default)]
pub(super) struct ByRule {
    /// The key of the first rule that had a request.
    first: AtomicUsize,
    /// Allocated with the first request of a second rule.
    rules: OnceLock<Box<[OfRule; MAX_RULES]>>,
}

/// The requests of one rule.
#[derive(Debug, Default)]
pub(super) struct OfRule {
    key: AtomicUsize,
    /// When the last measured request began.
    pub(super) measured: SharedMoment,
    recent: OnceLock<Box<Recent>>,
}

impl ByRule {
    /// A measured request of this rule begins. Returns the rule's place, if it has one.
    pub(super) fn begin(&self, rule: RuleKey, now: Moment) -> Option<&OfRule> {
        if rule == RuleKey::default() {
            return None;
        }
        if self.rules.get().is_none() {
            let first = self.first.compare_exchange(0, rule.0, Relaxed, Relaxed).err();
            if first.is_none_or(|first| first == rule.0) {
                return None;
            }
        }
        let place = self.find(rule).or_else(|| self.claim(rule, now))?;
        place.measured.store(now);
        Some(place)
    }

    pub(super) fn find(&self, rule: RuleKey) -> Option<&OfRule> {
        let rules = self.rules.get().filter(|_| rule != RuleKey::default())?;
        rules.iter().find(|place| place.key.load(Relaxed) == rule.0)
    }

    fn claim(&self, rule: RuleKey, now: Moment) -> Option<&OfRule> {
        let rules = self.rules.get_or_init(Box::default);
        let unused = rules.iter().find(|place| place.key.load(Relaxed) == 0);
        let place = unused.or_else(|| rules.iter().find(|it| it.measured.age_ms(now) > IDLE_MS))?;
        place.key.store(rule.0, Relaxed);
        // The requests of the rule that had this place are no evidence about the new one.
        place.recent().answered_quickly(place.measured.load());
        Some(place)
    }
}

impl OfRule {
    pub(super) fn recent(&self) -> &Recent {
        self.recent.get_or_init(Box::default)
    }
}
