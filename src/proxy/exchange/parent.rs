//! What a cache fetch sends to a parent, and what it learns from the response. A parent is a node
//! near the target that answers from its own cache.

use http::header::HeaderValue;
use tradewind_model::ids::NodeId;
use tradewind_model::rule::cache::ParentChoice;

use crate::transport::fields::parent_headers::ParentResult;

/// The parameters with which a cache fetch is sent to a parent before any target is tried.
#[derive(Clone)]
pub(crate) struct ParentRequest {
    pub(crate) choice: ParentChoice,
    /// The hash that selects the parent within its region. It is the same at all nodes.
    pub(crate) key: u64,
    /// The value of `tradewind-cache`.
    pub(crate) cache: HeaderValue,
    /// The value of `tradewind-purged`.
    pub(crate) purged: HeaderValue,
}

/// A response extension that describes how a parent has served a fetch.
#[derive(Clone, Debug)]
pub(crate) struct ParentAnswer {
    pub(crate) node: NodeId,
    pub(crate) result: ParentResult,
    /// The target that produced the response, as an index into the rule's targets.
    pub(crate) target: usize,
}
