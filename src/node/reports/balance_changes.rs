//! Logs the changes in the load balancing of rules, and queues them for the traffic summaries.

use std::collections::VecDeque;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::outcome_counts::MAX_LISTED;
use tradewind_model::reports::summary::BalanceChange;
use tradewind_proxy::phases::explain::changes;
use tradewind_proxy::routes::active::ActiveRoute;
use tradewind_telemetry::clock::Clock;

/// The most changes that are logged for one summary. One fault can move thousands of rules.
const MAX_LOGGED: usize = 20;
/// The most changes that wait for a summary. Beyond that, the oldest remain only in `explain`.
const MAX_WAITING: usize = 4_096;

/// The changes that no summary has had room for yet.
#[derive(Default)]
pub(super) struct BalanceChanges(VecDeque<(RuleId, BalanceChange)>);

impl BalanceChanges {
    /// Logs the new changes of the rules that have had requests. Returns those for the next summary.
    pub(super) fn summarize<'r>(
        &mut self,
        busy: impl Iterator<Item = &'r ActiveRoute>,
        clock: Clock,
    ) -> Vec<(RuleId, BalanceChange)> {
        let mut count = 0;
        for route in busy {
            for change in changes::take_new(route, clock) {
                count += 1;
                if count <= MAX_LOGGED {
                    let (rule, change) = (route.id.as_str(), change.text.as_str());
                    tracing::info!(rule, change, "load balancing changed");
                }
                self.0.push_back((route.id.clone(), change));
            }
        }
        if count > MAX_LOGGED {
            let omitted = count - MAX_LOGGED;
            tracing::info!(omitted, "load balancing changed for more rules; `explain` shows how");
        }

        self.0.drain(..self.0.len().saturating_sub(MAX_WAITING));
        self.0.drain(..self.0.len().min(MAX_LISTED)).collect()
    }
}
