//! The fields of a rule that were added after `Rule` was released.
//!
//! `Rule` and its parts cannot get more fields, because programs build them. Only `Filter::Other` can
//! hold a new type, so one entry of `Rule::filters` holds all later fields. Code that looks for a kind of
//! filter never matches that entry, and code that shows all filters uses `Rule::listed_filters`.

use std::sync::Arc;

use crate::rule::{Filter, FilterSettings, Rule, same};

/// The later fields of a rule or site, as it gives them itself.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleExtensions {
    /// `retry.hedge`.
    pub hedge: Option<bool>,
}

impl RuleExtensions {
    /// Those of a rule that gives none of the fields.
    pub const NONE: RuleExtensions = RuleExtensions { hedge: None };

    /// Those of this rule.
    pub fn of(rule: &Rule) -> &RuleExtensions {
        rule.filters.iter().find_map(Filter::settings).unwrap_or(&RuleExtensions::NONE)
    }

    /// The entry for `Rule::filters`. Most rules need none.
    pub fn into_entry(self) -> Option<Filter> {
        if self == RuleExtensions::NONE { None } else { Some(Filter::Other(Arc::new(self))) }
    }
}

impl FilterSettings for RuleExtensions {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

impl Rule {
    /// The filters that the rule's document lists, in that order.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn listed_filters(&self) -> impl Iterator<Item = &Filter> {
        self.filters.iter().filter(|entry| entry.settings::<RuleExtensions>().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule::target_trust::TargetTrust;
    use crate::samples::forwarding;

    #[test]
    fn extensions_are_found_at_any_position_and_are_not_listed_as_a_filter() {
        let listed =
            [Filter::Rewrite(Default::default()), Filter::Other(Arc::new(TargetTrust::Any))];
        let hedged = RuleExtensions { hedge: Some(false) };
        for position in 0..=listed.len() {
            let mut rule = Rule { filters: listed.to_vec(), ..forwarding(&[1]) };
            assert_eq!(RuleExtensions::of(&rule), &RuleExtensions::NONE);
            rule.filters.insert(position, hedged.clone().into_entry().unwrap());
            assert_eq!(RuleExtensions::of(&rule), &hedged);
            assert!(rule.listed_filters().eq(&listed));
        }
    }

    #[test]
    fn a_rule_without_later_fields_has_no_entry() {
        assert_eq!(RuleExtensions::NONE.into_entry(), None);
    }
}
