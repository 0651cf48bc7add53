//! The cache's result for one request.

use std::sync::Arc;

use http::Response;
use http::header::RANGE;
use tradewind_model::reports::cache_traffic::CacheResult;
use tradewind_model::rule::TargetAddress;

use super::deliver::{self, ClientResponse, ResponseContent, Sliced};
use super::fetch::FetchResult;
use super::status::{CacheStatus, Forward};
use super::store::CacheEntry;
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::parent_headers::ParentResult;

/// The cache's response or failure for one request, with its source and cache status.
pub(crate) struct CacheResponse {
    pub(crate) result: Result<Response<ProxyBody>, RequestFailure>,
    /// The target that produced the response, as an index into the rule's targets.
    pub(crate) target: Option<usize>,
    /// The target that produced the response, if the rule no longer has that target.
    pub(super) previous_target: Option<Box<TargetAddress>>,
    pub(crate) status: CacheStatus,
    /// The stored entry, if the response carries its whole body.
    pub(super) entry: Option<Arc<CacheEntry>>,
    pub(super) sliced: Option<Sliced>,
}

impl CacheResponse {
    pub(super) fn of(
        delivery: ClientResponse,
        target: Option<usize>,
        status: CacheStatus,
    ) -> CacheResponse {
        let ClientResponse { response, entry, sliced } = delivery;
        CacheResponse { result: Ok(response), target, previous_target: None, status, entry, sliced }
    }

    pub(super) fn of_fetch(
        exchange: &Exchange,
        result: FetchResult,
        forward: Forward,
    ) -> CacheResponse {
        exchange.recorder.adopt(&result.recorder);
        let fetched = match result.response {
            Ok(fetched) => fetched,
            Err(failure) => return CacheResponse::failed(failure, forward),
        };

        // Classify how the response was obtained.
        let origin = &fetched.origin;
        let result = match origin.parent_result() {
            ParentResult::Stale | ParentResult::Stalled => CacheResult::Stale,
            ParentResult::Hit => CacheResult::Parent,
            ParentResult::Miss if origin.status != fetched.status => CacheResult::Revalidated,
            ParentResult::Miss => CacheResult::Miss,
        };

        // A range of a large response is served from slices. Without a range, the client reads the
        // arriving body.
        let content = match fetched.head_entry {
            Some(entry) if exchange.parts.headers.contains_key(RANGE) => {
                ResponseContent::Stored(entry)
            }
            _ => fetched.content,
        };
        let delivery = deliver::respond(exchange, fetched.status, fetched.headers, content);

        // Describe the fetch for `Cache-Status`.
        let shows_status = origin.status != delivery.response.status();
        let status = CacheStatus {
            forward_status: shows_status.then_some(origin.status),
            is_stored: fetched.stored == Some(Ok(())),
            unstored: fetched.stored.and_then(Result::err),
            hides_failure: origin.parent_result().hides_failure(),
            ..CacheStatus::forwarded(result, forward)
        };
        CacheResponse::of(delivery, Some(origin.target), status)
    }

    pub(super) fn failed(failure: RequestFailure, forward: Forward) -> CacheResponse {
        let status = CacheStatus::forwarded(CacheResult::Miss, forward);
        CacheResponse {
            result: Err(failure),
            target: None,
            previous_target: None,
            status,
            entry: None,
            sliced: None,
        }
    }
}
