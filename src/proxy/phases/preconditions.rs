//! Restores the target's original entity tags in a request whose client has sent the tags of
//! compressed responses.
//!
//! This phase runs for every rule, because a document may be read through one rule and saved
//! through another. `If-Range` stays unchanged, so that a client with a part of a compressed
//! response never receives a range of the uncompressed one.

use http::Method;
use http::header::{Entry, HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH};
use tradewind_rules::filters::entity_tag::CompressedTag;
use tradewind_rules::filters::{AcceptEncoding, Coding, entity_tag};

use crate::exchange::Exchange;

/// The preconditions of WebDAV (RFC 4918, section 10.4).
const IF: HeaderName = HeaderName::from_static("if");

/// Restores the tags in `If-Match`, `If-None-Match` and `If`.
pub(crate) fn restore_tags(exchange: &mut Exchange) {
    if !exchange.presence.entity_tags {
        return;
    }

    let headers = &mut exchange.parts.headers;
    restore(headers, IF_MATCH, &|_| true);
    restore(headers, IF, &|_| true);

    // In a revalidation, restore only the tags of codings that the request accepts. A shared cache
    // lists the tags of all its stored codings, and a 304 must not select one that its client
    // cannot read.
    let is_revalidation = matches!(exchange.parts.method, Method::GET | Method::HEAD);
    let accepted = AcceptEncoding::of(headers);
    let usable = Coding::ALL.map(|it| (!is_revalidation || accepted.accepts(it)).then_some(it));
    exchange.restored_tags = restore(headers, IF_NONE_MATCH, &|it| usable.contains(&Some(it)));
}

fn restore(
    headers: &mut HeaderMap,
    name: HeaderName,
    wanted: &dyn Fn(Coding) -> bool,
) -> Vec<CompressedTag> {
    if !headers.contains_key(&name) {
        return Vec::new();
    }

    let Ok(Entry::Occupied(mut lists)) = headers.try_entry(name) else { return Vec::new() };
    lists.iter_mut().flat_map(|list| entity_tag::restore(list, wanted)).collect()
}
