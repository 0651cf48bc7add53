//! The one place where a fetch leaves the cache.

use http::Response;

use super::request::CacheRequest;
use super::state::Cache;
use super::store::FetchTicket;
use crate::model::ids::NodeId;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::forward::attempts;
use crate::proxy::transport::failure::Failure;

/// The response to a fetch, as its target has sent it.
pub(super) struct Fetched {
    pub(super) response: Response<ProxyBody>,
    /// Whose response it is, as a place among the targets of the rule.
    pub(super) target: usize,
    pub(super) parent: Option<FromParent>,
}

/// What a parent has said about a response that it has delivered.
pub(super) struct FromParent {
    pub(super) node: NodeId,
    /// The parent has sent no request to the target for this one.
    pub(super) is_hit: bool,
    /// The response takes the place of a failure, and has to stay stale.
    pub(super) is_stale: bool,
}

/// Sends a fetch. `is_shared` is false for HEAD, for ranges, and for keys that are known as unstorable.
pub(super) async fn send(
    _cache: &Cache,
    fetch: &mut Exchange,
    _request: &CacheRequest,
    _ticket: &FetchTicket,
    _is_shared: bool,
) -> Result<Fetched, Failure> {
    let response = attempts::forward(fetch).await?;
    let target = fetch.recorder.responding_target().ok_or(Failure::Internal)?;
    Ok(Fetched { response, target, parent: None })
}
