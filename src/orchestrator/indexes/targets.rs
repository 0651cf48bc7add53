//! An index of the targets of all rules. The fleet document needs it to list every target, because
//! the traffic overview covers only busy rules.
//!
//! The index is built on the first request for the list of targets, and then reads only the rules
//! that have changed.

use std::sync::Mutex;

use tradewind_matching::pools::Pools;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_model::rule::{Rule, Target};
use tradewind_monitor::traffic::overview::{Overview, Rules};
use tradewind_rules::documents::document::decode_rule_data;

use super::ledger_index::LedgerIndex;

#[derive(Default)]
pub(crate) struct TargetIndex(Mutex<LedgerIndex<RuleTargets>>);

enum RuleTargets {
    Own(Vec<Target>),
    /// A rule that uses pools. The whole rule is kept, because its targets change with the pools
    /// and must be resolved at each query.
    WithPools(Box<Rule>),
}

impl TargetIndex {
    /// Adds the targets of all other rules to an overview that was made with `rules`.
    pub(crate) fn complete(
        &self,
        overview: &mut Overview,
        rules: &Rules,
        ledger: &Ledger,
        pools: &Pools,
    ) {
        let mut index = self.0.locked();
        index.follow(ledger, rule_targets);

        for (id, targets) in index.rules.iter().filter(|(id, _)| !rules.contains_key(id)) {
            match targets {
                RuleTargets::Own(targets) => overview.add_idle_rule(id, targets),
                RuleTargets::WithPools(rule) => {
                    let joined = pools.join(rule, "");
                    overview.add_idle_rule(id, joined.as_ref().unwrap_or(rule).targets());
                }
            }
        }
    }
}

fn rule_targets(record: &Record) -> Option<RuleTargets> {
    if !record.is_live_rule() {
        return None;
    }

    let rule = decode_rule_data(record.body.data()?).ok()?;
    if rule.pools.is_some() {
        return Some(RuleTargets::WithPools(Box::new(rule)));
    }
    (!rule.targets().is_empty()).then(|| RuleTargets::Own(rule.targets().to_vec()))
}
