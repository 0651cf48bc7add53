//! The settings of the `mirror` filter, as the proxy uses them.

use tradewind_model::ids::RuleId;

/// Which requests are mirrored, and where the copies are sent.
#[derive(Clone, Debug, PartialEq)]
pub struct Mirror {
    /// The rule whose targets receive the copies.
    pub rule: RuleId,
    /// The share of requests that are copied, from 0 to 1.
    pub share: f64,
    /// The size of the largest body that is copied, or `None` if copies have no body.
    pub max_body: Option<u64>,
}
