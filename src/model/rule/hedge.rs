//! The setting `retry.hedge`.

use crate::rule::{FilterSettings, Rule, same};

/// The value of `retry.hedge`. The released `Retry` cannot get another field, so a rule has it after
/// its last filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HedgeSetting(pub bool);

impl HedgeSetting {
    /// What a rule or site says itself.
    pub fn of(rule: &Rule) -> Option<bool> {
        rule.filters.last()?.settings().map(|HedgeSetting(is_on)| *is_on)
    }
}

impl FilterSettings for HedgeSetting {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
