//! What a fetch of the cache sends to a parent, and what it learns from the response.

use http::header::HeaderValue;
use tradewind_model::ids::NodeId;
use tradewind_routing::cache::settings::ParentChoice;

use crate::transport::parent_headers::ParentResult;

/// Makes the attempts of a fetch go to a parent first.
#[derive(Clone)]
pub(crate) struct ParentRequest {
    pub(crate) choice: ParentChoice,
    /// Selects the parent within its region; the same at all nodes.
    pub(crate) key: u64,
    /// The value of `tradewind-cache`.
    pub(crate) cache: HeaderValue,
    /// The value of `tradewind-purged`.
    pub(crate) purged: HeaderValue,
}

/// An extension of the response that a parent has delivered.
#[derive(Clone, Debug)]
pub(crate) struct ParentAnswer {
    pub(crate) node: NodeId,
    pub(crate) result: ParentResult,
    /// The target whose response it is, as a place among those of the rule.
    pub(crate) target: usize,
}
