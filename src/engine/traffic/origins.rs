//! The outcomes of each rule at each node, in the last seconds.
//!
//! Reports are only kept, and added up when somebody asks for one rule. Nodes of a large fleet report
//! less often, so there are about 10,000 reports at the most.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::reports::outcome_counts::{Outcomes, RuleOutcomes, Symptom};

/// The oldest report first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins(VecDeque<Report>);

#[derive(Clone, Debug)]
struct Report {
    second: u64,
    node: NodeId,
    rules: Vec<(RuleId, Counts)>,
}

/// The first numbers of `Outcomes`, in a third of its size.
type Counts = [u32; 1 + Symptom::UNSUCCESSFUL.len()];

impl Origins {
    pub(super) fn add(&mut self, node: &NodeId, rules: &[RuleOutcomes], second: u64) {
        let shortened = |rule: &RuleOutcomes| {
            let mut counts = rule.outcomes.counts().map(|it| u32::try_from(it).unwrap_or(u32::MAX));
            (rule.rule.clone(), std::array::from_fn(|_| counts.next().unwrap_or(0)))
        };
        let rules = rules.iter().map(shortened).collect();
        self.0.push_back(Report { second, node: node.clone(), rules });
    }

    pub(super) fn forget_before(&mut self, second: u64) {
        while self.0.front().is_some_and(|report| report.second < second) {
            self.0.pop_front();
        }
    }

    pub(super) fn of(&self, id: &RuleId, seconds: Range<u64>) -> BTreeMap<&NodeId, Outcomes> {
        let mut sums: BTreeMap<_, Outcomes> = BTreeMap::new();
        for report in self.0.iter().filter(|report| seconds.contains(&report.second)) {
            if let Some((_, counts)) = report.rules.iter().find(|(rule, _)| rule == id) {
                let outcomes = Outcomes::from_counts(&counts.map(u64::from));
                sums.entry(&report.node).or_default().add(&outcomes);
            }
        }
        sums
    }
}
