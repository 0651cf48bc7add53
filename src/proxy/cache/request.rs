//! A request as the cache sees it: its key, its URL for purges, and which entries it may use.

use std::sync::Arc;

use http::HeaderMap;

use super::store::CacheKey;
use crate::model::rule::TargetAddress;
use crate::proxy::exchange::Exchange;
use crate::proxy::forward::outgoing_head;
use crate::proxy::routes::active::ActiveRoute;
use crate::routing::cache::credentials::Credentials;
use crate::routing::cache::resource::Resource;
use crate::routing::cache::settings::CacheSettings;
use crate::routing::cache::terms;
use crate::routing::sets::SetNumber;

/// What the cache needs to know of a request besides its `Exchange`.
#[derive(Clone)]
pub(crate) struct CacheRequest {
    pub(crate) key: CacheKey,
    /// The URL that purges compare.
    pub(crate) resource: Resource,
    pub(crate) credentials: Credentials,
    pub(crate) settings: Arc<CacheSettings>,
    /// The targets whose entries it may use; `None` stands for all that have a weight.
    pub(crate) set: Option<SetNumber>,
    /// Whether a target has to confirm even a fresh entry. Such a request joins no other fetch.
    pub(crate) revalidates: bool,
    pub(crate) allows_stale_while_revalidate: bool,
}

impl CacheRequest {
    /// The request as the storage rules see it; `fields` are those for the target.
    pub(super) fn terms<'r>(&self, fields: &'r HeaderMap) -> terms::CacheRequest<'r> {
        terms::CacheRequest {
            headers: fields,
            credentials: self.credentials,
            ttl: self.settings.ttl,
        }
    }
}

/// The fields that `Vary` compares: those that a target receives in a fetch.
pub(super) fn compared_fields(exchange: &Exchange) -> HeaderMap {
    if exchange.client.node().is_some() {
        exchange.parts.headers.clone()
    } else {
        outgoing_head::outgoing_fields(exchange)
    }
}

/// The place of a target among those of the rule, if it is a member of the set.
pub(crate) fn member(
    route: &ActiveRoute,
    set: Option<SetNumber>,
    target: &TargetAddress,
) -> Option<usize> {
    let upstreams = &route.payload.upstreams;
    let has_address = |index: usize| *upstreams[index].known.endpoint.address == *target;
    (0..upstreams.len()).find(|index| has_address(*index) && is_member(route, set, *index))
}

/// A number for a set that does not depend on the order of the sets in the rule.
pub(super) fn set_identity(route: &ActiveRoute, set: Option<SetNumber>) -> u64 {
    let upstreams = &route.payload.upstreams;
    let first = (0..upstreams.len()).find(|index| is_member(route, set, *index));
    first.map_or(0, |index| upstreams[index].known.identity)
}

fn is_member(route: &ActiveRoute, set: Option<SetNumber>, index: usize) -> bool {
    let upstream = &route.payload.upstreams[index];
    upstream.weight > 0 && (set.is_none() || upstream.set == set)
}
