//! The sums of the refusals at all nodes, for the fleet document.
//!
//! Nodes of earlier releases report no refusals. Their requests are left out of the shares, so that
//! they do not count as served.

use std::collections::BTreeMap;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::refusal::{RefusalReason, SiteRequests, StatusClasses};
use tradewind_model::reports::traffic::share;

/// The refusals of some seconds at all nodes.
#[derive(Clone, Debug, Default)]
pub struct RefusalSums {
    /// Of all requests.
    pub total: RefusedShare,
    /// By region of the nodes.
    pub regions: BTreeMap<String, RefusedShare>,
    /// By the rule that matched.
    pub rules: BTreeMap<RuleId, RefusedShare>,
    /// By the site that applied.
    pub sites: BTreeMap<RuleId, SiteRequests>,
    /// Whether a site that is missing here may have had requests.
    pub has_more_sites: bool,
    /// Refused requests by their reason.
    pub reasons: BTreeMap<RefusalReason, u64>,
}

/// One step of the last hour.
#[derive(Clone, Copy, Debug, Default)]
pub struct RefusalStep {
    /// Of all requests.
    pub total: RefusedShare,
    /// All responses.
    pub by_status: StatusClasses,
}

/// How many requests there were, and how many of them were refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RefusedShare {
    /// Those with a response.
    pub answered: u64,
    /// Those that a node refused.
    pub refused: u64,
}

impl RefusedShare {
    /// The share that was refused; none without requests. A node can count a refusal one summary
    /// earlier than its request, so the share is capped.
    pub fn share(self) -> Option<f64> {
        (self.answered > 0).then(|| share(self.refused, self.answered).min(1.0))
    }

    pub(crate) fn add(&mut self, more: RefusedShare) {
        self.answered = self.answered.saturating_add(more.answered);
        self.refused = self.refused.saturating_add(more.refused);
    }
}
