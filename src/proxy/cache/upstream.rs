//! Sends the cache's fetches to a parent or to a target.

use http::{HeaderValue, Response};
use tradewind_model::hash;
use tradewind_model::protocol::required_purges::RequiredPurges;
use tradewind_model::rule::cache::ParentChoice;

use super::parent_query::ParentQuery;
use super::request::KeyedRequest;
use super::store::FetchTicket;
use crate::cache::policy::credentials::Credentials;
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::parent::{ParentAnswer, ParentRequest};
use crate::forward::{attempts, for_node};
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::relay_headers::RelayFailure;
use crate::upstream::connection_auth;

/// The response to a fetch, as its target has sent it.
pub(super) struct UpstreamResponse {
    pub(super) response: Response<ProxyBody>,
    /// The target that produced the response, as an index into the rule's targets.
    pub(super) target: usize,
    pub(super) parent: Option<ParentAnswer>,
}

/// Sends a fetch to a parent cache or to a target.
///
/// A parent may be used only if `is_shared` is true. It is false for HEAD, for several ranges, and
/// for keys that are marked as unstorable. `has_stale` says whether clients get this node's own
/// stale entry if the fetch stalls.
pub(super) async fn send(
    fetch: &mut Exchange,
    request: &KeyedRequest,
    ticket: &FetchTicket,
    is_shared: bool,
    has_stale: bool,
) -> Result<UpstreamResponse, RequestFailure> {
    if fetch.client.node().is_some() {
        return send_as_parent(fetch).await;
    }

    if is_shared {
        fetch.parent = parent_request(fetch, request, ticket, has_stale).map(Box::new);
    }
    let mut response = attempts::forward(fetch).await?;

    let parent = response.extensions_mut().remove::<ParentAnswer>();
    let target = parent.as_ref().map(|answer| answer.target).or(fetch.recorder.responding_target());
    let target = target.ok_or(RequestFailure::Internal)?;

    Ok(UpstreamResponse { response, target, parent })
}

/// Builds the parameters for a parent. Returns `None` if the fetch does not use a parent.
fn parent_request(
    fetch: &Exchange,
    request: &KeyedRequest,
    ticket: &FetchTicket,
    has_stale: bool,
) -> Option<ParentRequest> {
    let relaying = &fetch.worker.relaying;
    let settings = &request.settings;
    // A parent neither dispatches nor replays.
    if settings.parent == ParentChoice::None
        || fetch.filters().is_some_and(|filters| filters.delegation.is_some())
        || relaying.parents.load().is_empty()
        || connection_auth::is_used(&fetch.parts.headers)
    {
        return None;
    }

    // Describe the request for the parent. A slice uses the key of the whole response.
    let key = request.slice.as_ref().map_or(request.key, |slice| slice.whole);
    let query = ParentQuery {
        key,
        resource: request.resource.clone(),
        is_authenticated: request.credentials == Credentials::Authenticated,
        ttl: settings.ttl,
        stale_if_error: settings.stale_if_error,
        revalidates: ticket.follows_write(),
        has_stale,
    };

    // Require the parent to have applied this node's purges. They are read after the fetch has
    // begun, so no purge from before the fetch is missing.
    let purged = RequiredPurges::of(&relaying.purges.announced());
    Some(ParentRequest {
        choice: settings.parent.clone(),
        key: hash::identity(&key.0),
        cache: HeaderValue::from_bytes(query.to_string().as_bytes()).ok()?,
        purged: HeaderValue::from_bytes(purged.to_string().as_bytes()).ok()?,
    })
}

/// Sends a child node's fetch to the target that the child has named. A parent never uses another
/// parent.
async fn send_as_parent(fetch: &Exchange) -> Result<UpstreamResponse, RequestFailure> {
    let route = fetch.route.as_ref().ok_or(RequestFailure::Internal)?;
    let target = for_node::named_target(fetch, route).ok_or(RequestFailure::Internal)?;

    match for_node::send(fetch, route, target, ClientBody::Empty, None).await {
        Ok((response, _)) => Ok(UpstreamResponse { response, target, parent: None }),
        Err(RelayFailure::Target { failure, .. }) => Err(failure),
        Err(RelayFailure::Relay | RelayFailure::Expired) => Err(RequestFailure::Overloaded),
    }
}
