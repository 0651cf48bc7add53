//! A request as the cache sees it: its key, its URL for purges, and which entries it may use.

use std::sync::Arc;

use http::HeaderMap;
use tradewind_model::moment::Moment;
use tradewind_model::rule::cache::CacheFilter;
use tradewind_model::rule::sets::SetNumber;

use super::slice::Slice;
use super::store::{CacheKey, SourceTarget};
use crate::cache::policy::credentials::Credentials;
use crate::cache::policy::resource::Resource;
use crate::cache::policy::terms;
use crate::exchange::Exchange;
use crate::forward::messages::outgoing_head;
use crate::forward::selection;
use crate::routes::active::{ActiveRoute, Upstream};
use crate::routes::route_targets::RouteTargets;
use crate::transport::fields::{headers, relay_headers};

/// What the cache needs to know of a request besides its `Exchange`.
#[derive(Clone)]
pub(crate) struct KeyedRequest {
    pub(crate) key: CacheKey,
    /// The URL against which purges are matched.
    pub(crate) resource: Resource,
    pub(crate) credentials: Credentials,
    pub(crate) settings: Arc<CacheFilter>,
    /// The set of targets whose entries the request may use. `None` means all targets with a weight
    /// above zero.
    pub(crate) set: Option<SetNumber>,
    /// At a parent, the target that the child node has chosen, as an index into the rule's targets.
    pub(crate) named_target: Option<usize>,
    /// Whether a target has to confirm even a fresh entry. Such a request joins no other fetch.
    pub(crate) revalidates: bool,
    pub(crate) allows_stale_while_revalidate: bool,
    /// Whether a stale entry may replace a fetch that has stalled, but not failed.
    pub(crate) allows_stale_on_stall: bool,
    /// The slice to serve, if the request is for one slice of a large response.
    pub(crate) slice: Option<Box<Slice>>,
}

impl KeyedRequest {
    /// Converts the request for the storage rules in `terms`. `fields` are the headers that the
    /// target receives.
    pub(super) fn terms<'r>(&self, fields: &'r HeaderMap) -> terms::CacheRequest<'r> {
        terms::CacheRequest {
            headers: fields,
            credentials: self.credentials,
            ttl: self.settings.ttl,
        }
    }

    /// Whether the request may use entries from `target`. At a parent cache, `target` must have at
    /// least as good a priority as the target that the child node has chosen.
    pub(super) fn uses(&self, route: &ActiveRoute, target: &SourceTarget, now: Moment) -> bool {
        let Some(named) = self.named_target else {
            return member_in_use(route, self.set, target, now).is_some();
        };

        let priority = |index: usize| route.target(index).priority;
        member(route, self.set, target).is_some_and(|index| priority(index) <= priority(named))
    }
}

/// Returns the headers that the target receives in a fetch. `Vary` is evaluated against them.
pub(super) fn compared_fields(exchange: &Exchange) -> HeaderMap {
    if exchange.client.node().is_none() {
        return outgoing_head::outgoing_fields(exchange);
    }

    // Remove the headers between nodes, because `tradewind-key` would be taken for an API key.
    let mut fields = exchange.parts.headers.clone();
    relay_headers::remove_all(&mut fields);
    fields
}

/// Returns the index of `target` in the rule, if it is a member of the set. For a target that has
/// left its pool, returns the index of a successor from that pool.
pub(crate) fn member(
    route: &ActiveRoute,
    set: Option<SetNumber>,
    target: &SourceTarget,
) -> Option<usize> {
    let upstreams = &route.payload.upstreams;
    let has_address = |index: usize| *upstreams[index].known.endpoint.address == target.address;
    let find = |is_it: &dyn Fn(usize) -> bool| {
        (0..upstreams.len()).find(|index| is_it(*index) && is_member(route, set, *index))
    };

    if let Some(index) = find(&has_address) {
        return Some(index);
    }

    let pool = target.pool.as_ref()?;
    if (0..upstreams.len()).any(has_address) {
        return None;
    }
    find(&|index| route.added_by(index) == Some(pool))
}

/// Describes the target at `index` as the source of a response.
///
/// Later members of the target's pool normally inherit the entry. They do not if the response head
/// contains the target's own host, because such URLs are rewritten for each client.
pub(super) fn source(route: &ActiveRoute, index: usize, head: &HeaderMap) -> Option<SourceTarget> {
    let address = (*route.payload.upstreams.get(index)?.known.endpoint.address).clone();
    let names_itself =
        || head.values().any(|value| headers::contains(value, address.host.as_str()));
    let pool = match route.added_by(index) {
        Some(pool) if !names_itself() => Some(pool.clone()),
        _ => None,
    };

    Some(SourceTarget { address, pool })
}

/// Returns the index of `target` like `member`, but `None` for a standby that currently receives no
/// requests.
#[inline]
pub(crate) fn member_in_use(
    route: &ActiveRoute,
    set: Option<SetNumber>,
    target: &SourceTarget,
    now: Moment,
) -> Option<usize> {
    member(route, set, target)
        .filter(|index| !selection::is_idle_standby(&route.payload, *index, now))
}

/// Whether entries from an otherwise unused target may be served in place of a failure. This
/// applies to:
/// - a standby
/// - a previous pool member, while the rule's pools have no target for this node
pub(crate) fn is_last_resort(
    route: &ActiveRoute,
    set: Option<SetNumber>,
    target: &SourceTarget,
) -> bool {
    let upstreams = &route.payload.upstreams;
    let is_unrelated =
        |it: &Upstream| it.weight == 0 && *it.known.endpoint.address != target.address;
    member(route, set, target).is_some()
        || route.rule.pools.is_some() && upstreams.iter().all(is_unrelated)
}

/// Identifies a set of targets, independently of the order of the sets in the rule.
pub(super) fn set_identity(route: &ActiveRoute, set: Option<SetNumber>) -> u64 {
    let upstreams = &route.payload.upstreams;
    let first = (0..upstreams.len()).find(|index| is_member(route, set, *index));
    first.map_or(0, |index| upstreams[index].known.identity)
}

fn is_member(route: &ActiveRoute, set: Option<SetNumber>, index: usize) -> bool {
    let upstream = &route.payload.upstreams[index];
    upstream.weight > 0 && (set.is_none() || upstream.set == set)
}
