//! The released functions that take rules, other than those which return problems.

use std::collections::BTreeMap;
use std::sync::Arc;

use tradewind_model::compat::rule::Rule;
use tradewind_model::compat::rule_parts::Target;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::moment::Moment;

use crate::problems::level_problems;
use crate::protection::scope::Scope;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::{self, Overview};

/// The active versions of the rules that an overview covers.
pub type Rules = BTreeMap<RuleId, (Version, Arc<Rule>)>;

pub(super) fn current_rules(rules: &Rules) -> overview::Rules {
    let convert = |(id, (version, rule)): (&RuleId, &(Version, Arc<Rule>))| {
        (id.clone(), (*version, Arc::new(rule.current())))
    };
    rules.iter().map(convert).collect()
}

impl Overview {
    /// Builds the overview of `rules`, together with the totals of the fleet.
    pub fn new(traffic: &FleetTraffic, rules: &Rules, now: Moment) -> Overview {
        Overview::of_rules(traffic, &current_rules(rules), now)
    }
}

impl Scope {
    /// The scope of a rule or a site.
    pub fn of(rule: &Rule) -> Scope {
        Scope::of_rule(&rule.current())
    }
}

/// Returns the targets of a rule that have recently received requests as standbys.
pub fn standbys_in_use<'r>(id: &RuleId, rule: &'r Rule, overview: &Overview) -> Vec<&'r Target> {
    let current = rule.current();
    let standbys = level_problems::standbys_in_use(id, &current, overview);

    let pairs = rule.targets().iter().zip(current.targets());
    pairs.filter(|(_, current)| standbys.contains(current)).map(|(target, _)| target).collect()
}
