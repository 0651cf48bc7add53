//! The sums of the refusals at all nodes, for the fleet document.
//!
//! A summary lacks its refusals if they did not fit. Its requests are then left out of the shares, so
//! that they do not count as served.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::refusal::{RefusalReason, SiteRequests, StatusClasses};
use tradewind_model::reports::traffic::share;

/// The recent refusals, summed over all nodes.
#[derive(Clone, Debug, Default)]
pub struct RefusalSums {
    /// The refusals among all requests.
    pub total: RefusedShare,
    /// The refusals by the region of the node.
    pub regions: BTreeMap<String, RefusedShare>,
    /// The refusals by the rule that matched.
    pub rules: BTreeMap<RuleId, RefusedShare>,
    /// The requests by the site that applied.
    pub sites: BTreeMap<RuleId, SiteRequests>,
    /// Whether a site that is missing from `sites` may have had requests.
    pub has_more_sites: bool,
    /// Refused requests by their reason.
    pub reasons: BTreeMap<RefusalReason, u64>,
}

/// The refusals and statuses in one step of the last hour.
#[derive(Clone, Copy, Debug, Default)]
pub struct RefusalStep {
    /// The refusals among all requests.
    pub total: RefusedShare,
    /// All responses, by status class.
    pub by_status: StatusClasses,
}

/// How many requests there were, and how many of them were refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RefusedShare {
    /// The number of requests that got a response.
    pub answered: u64,
    /// The number of requests that a node refused.
    pub refused: u64,
}

impl RefusedShare {
    /// The share of refused requests, or `None` without requests. The share is capped at 1, because
    /// a node can report a refusal one summary earlier than its request.
    pub fn share(self) -> Option<f64> {
        (self.answered > 0).then(|| share(self.refused, self.answered).min(1.0))
    }

    pub(crate) fn add(&mut self, more: RefusedShare) {
        self.answered = self.answered.saturating_add(more.answered);
        self.refused = self.refused.saturating_add(more.refused);
    }
}
