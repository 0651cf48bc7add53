//! How much a node may report about its traffic.

use std::time::Duration;

/// The number of summaries per second that a whole fleet should send at most. A very large fleet
/// sends more, because each node still reports within `MAX_INTERVAL`.
const FLEET_SUMMARIES_PER_SECOND: usize = 500;
/// The longest time between two summaries of a node. Rates are computed over ten seconds, which
/// must include a summary from every node.
const MAX_INTERVAL: Duration = Duration::from_secs(8);
/// The number of rules that a summary may list in a small fleet.
pub const MAX_RULES: usize = 256;
/// The number of rules that a summary may list in a large fleet.
const MIN_RULES: usize = 48;

/// How often one node may send a traffic summary, and how many rules it may list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SummaryBudget {
    /// The time between two summaries. Zero turns summaries off.
    pub interval: Duration,
    /// The maximum number of rules in one summary.
    pub rules: usize,
}

impl SummaryBudget {
    /// The budget of each node in a fleet of this size.
    ///
    /// All nodes together list at most about 50,000 rules a second. The budget changes in steps,
    /// because each change is sent to all nodes.
    pub fn among(nodes: usize) -> SummaryBudget {
        let seconds = nodes.div_ceil(FLEET_SUMMARIES_PER_SECOND).max(1) as u64;
        let rules = match nodes {
            0..=200 => MAX_RULES,
            201..=400 => MAX_RULES / 2,
            _ => MIN_RULES,
        };

        SummaryBudget { interval: Duration::from_secs(seconds).min(MAX_INTERVAL), rules }
    }

    /// The budget until the first one arrives, because a `Welcome` states only the interval.
    pub fn of_interval(interval: Duration) -> SummaryBudget {
        SummaryBudget { interval, rules: MIN_RULES }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_rate_stays_within_budget_up_to_4000_nodes() {
        for nodes in 0..=4_000 {
            let budget = SummaryBudget::among(nodes);
            let summaries = nodes / budget.interval.as_secs() as usize;
            assert!(
                summaries <= FLEET_SUMMARIES_PER_SECOND && summaries * budget.rules <= 51_200,
                "{nodes}"
            );
        }
        assert_eq!(SummaryBudget::among(1_000).interval, Duration::from_secs(2));
        assert_eq!(SummaryBudget::among(16_000).interval, MAX_INTERVAL);
    }
}
