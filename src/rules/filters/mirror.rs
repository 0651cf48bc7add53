//! The settings of the filter `mirror`, as the request path reads them.

use tradewind_model::ids::RuleId;

/// Where copies of requests are sent, and which.
#[derive(Clone, Debug, PartialEq)]
pub struct Mirror {
    /// The rule whose targets get them.
    pub rule: RuleId,
    /// From 0 to 1.
    pub share: f64,
    /// The size of the largest body that is copied; none if copies have no body.
    pub max_body: Option<u64>,
}
