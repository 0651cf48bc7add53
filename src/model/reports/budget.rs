//! How much a node may report about its traffic.

use std::time::Duration;

/// The summaries that a fleet sends in a second, unless that would exceed `MAX_INTERVAL`.
const FLEET_SUMMARIES: usize = 500;
/// Rates cover ten seconds, which have to include a summary of each node.
const MAX_INTERVAL: Duration = Duration::from_secs(8);
/// The rules in one summary of a small fleet, and of a large one.
pub const MAX_RULES: usize = 256;
const MIN_RULES: usize = 48;

/// The share of one node in the budget of its fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SummaryBudget {
    /// The time between two summaries; zero if the orchestrator takes none.
    pub interval: Duration,
    /// The rules in one summary.
    pub rules: usize,
    /// Whether the orchestrator reads attempts only together with their rules, as those up to 0.5.0 do.
    pub needs_rules: bool,
}

impl SummaryBudget {
    /// The budget of one of so many nodes, which together list about 50,000 rules a second at most. It
    /// changes in steps, because each change goes to all nodes.
    pub fn among(nodes: usize) -> SummaryBudget {
        let seconds = nodes.div_ceil(FLEET_SUMMARIES).max(1) as u64;
        let rules = match nodes {
            0..=200 => MAX_RULES,
            201..=400 => MAX_RULES / 2,
            _ => MIN_RULES,
        };
        SummaryBudget {
            interval: Duration::from_secs(seconds).min(MAX_INTERVAL),
            rules,
            needs_rules: false,
        }
    }

    /// The budget under an orchestrator that has named only the interval, as those up to 0.5.0 do.
    pub fn of_interval(interval: Duration) -> SummaryBudget {
        SummaryBudget { interval, rules: MIN_RULES, needs_rules: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fleet_of_up_to_4000_nodes_keeps_its_budget() {
        for nodes in 0..=4_000 {
            let budget = SummaryBudget::among(nodes);
            let summaries = nodes / budget.interval.as_secs() as usize;
            assert!(summaries <= FLEET_SUMMARIES && summaries * budget.rules <= 51_200, "{nodes}");
        }
        assert_eq!(SummaryBudget::among(1_000).interval, Duration::from_secs(2));
        assert_eq!(SummaryBudget::among(16_000).interval, MAX_INTERVAL);
    }
}
