//! Explains the cache: the parts of the key, the entries that a node has under it, and why a
//! response was not stored.
//!
//! Values of header fields are left out, because they may be secrets.

use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use http::header::{COOKIE, HeaderMap, HeaderName, HeaderValue};
use tradewind_model::moment::Moment;
use tradewind_model::text::plural::plural;
use tradewind_rules::documents::explanation::StepResult;
use tradewind_rules::filters::{AuthMethod, FilterSource, ReceivedRequest};

use super::explanation::{Flow, Trace};
use super::parents;
use super::routed::{ExplainingNode, RoutedRequest};
use crate::cache::bypass::Bypass;
use crate::cache::key;
use crate::cache::key::{CacheKeyInputs, KeyPart};
use crate::cache::policy::credentials::Credentials;
use crate::cache::policy::freshness::Freshness;
use crate::cache::policy::terms::CacheRequest;
use crate::cache::policy::vary::{Variant, api_key_names};
use crate::cache::request::{is_last_resort, member_in_use};
use crate::cache::store::{CacheEntry, CacheKey, CacheLookup, FoundEntry, SourceTarget};
use crate::exchange::OutgoingUrl;
use crate::phases::rewrite;

/// The maximum number of tags that are listed for an entry.
const MAX_TAGS: usize = 20;

/// Explains the `cache` filter. A fresh entry ends the request, unless the rule has several sets of
/// targets: then the chosen set decides whether the entry is used.
pub(super) fn look_up(
    request: &RoutedRequest<'_>,
    rewritten: Option<OutgoingUrl>,
    trace: &mut Trace,
) -> Flow {
    // Find the filter that applies.
    let filters = request.filters();
    let mut caches = filters.cache.sourced(&request.input);
    let Some(filter) = caches.find(|it| request.applies(it, trace)) else { return Ok(()) };
    let source = filter.source;
    let settings = filter.does;
    if settings.off {
        trace.steps.push(request.described(source));
        return Ok(());
    }

    // Stop if the request bypasses the cache.
    let of_node = request.node.and_then(|node| Bypass::of_node(node.cache, node.is_provisional));
    let of_cookies = Bypass::of_cookies(settings, &request.parts.headers);
    if let Some(reason) = Bypass::of_head(request.parts).or(of_cookies).or(of_node) {
        let text = format!("the request bypasses the cache, because {}", reason.explanation());
        trace.steps.push(request.step(source, text));
        return Ok(());
    }

    // Work out the URL for the target, and the inputs for header templates.
    let mut outgoing = rewritten.unwrap_or_else(|| unchanged_url(request));
    key::remove_ignored_query(settings, &mut outgoing);

    let template_headers = request.authenticated_headers();
    let client =
        request.asked.client.and_then(|it| HeaderValue::from_bytes(it.to_string().as_bytes()).ok());
    let received = ReceivedRequest {
        parts: request.parts,
        client: &client.unwrap_or(HeaderValue::from_static("unknown")),
        scheme: request.url.scheme,
        input: &request.input,
        template_headers: &template_headers,
    };

    // Work out the headers that the target would receive, because the key depends on them.
    let mut fields: HeaderMap = request.parts.headers.clone();
    if settings.session_cookies.is_some() && fields.remove(COOKIE).is_some() {
        let text = "the cookies are removed because none of them is listed in `sessionCookies`";
        trace.steps.push(request.step(source, text));
    }
    if key::has_only_sticky_cookie(request.route.payload.visit(&fields, Moment::START).0, &fields) {
        fields.remove(COOKIE);
    }
    for filter in filters.request.applying(&request.input) {
        filter.edit(&mut fields, &received);
    }

    // Describe the key.
    let methods: Vec<&AuthMethod> = filters.auth.applying(&request.input).collect();
    let added = methods.iter().flat_map(|method| method.headers());
    let identity: Vec<_> = added.map(|name| (name.clone(), HeaderValue::from_static(""))).collect();
    let key_source = CacheKeyInputs {
        port: request.asked.port,
        route: request.route,
        settings,
        received,
        authority: request.url.authority.whole.as_bytes(),
        outgoing: &outgoing,
        fields: &fields,
        identity: &identity,
        // Assume a trusted proxy, because only then do forwarding headers affect the key.
        is_from_trusted_proxy: true,
    };
    let credentials = Credentials::of(&fields, methods.iter().any(|it| it.is_credential()));
    trace.steps.push(request.step(source, describe_key(&key_source, credentials)));

    // Continue only at a node, and only if the key does not depend on the user.
    let Some(node) = request.node else { return Ok(()) };
    if !identity.is_empty() {
        let text = "cache entries are per user, and `explain` does not authenticate the request";
        trace.steps.push(request.step(source, text).with_result(StepResult::Depends));
        return Ok(());
    }

    // Describe the parent caches and the stored entries.
    let asked = CacheRequest { headers: &fields, credentials, ttl: settings.ttl };
    let key = key_source.key();
    if request.filters().delegation.is_none() {
        let texts = parents::describe(request.route, &settings.parent, key, node);
        trace.steps.extend(texts.into_iter().map(|text| request.step(source, text)));
    }

    explain_entries(key, &asked, request, source, node, trace)?;
    explain_last_resort(key, &asked, request, source, node, settings.stale_if_error)
}

fn unchanged_url(request: &RoutedRequest<'_>) -> OutgoingUrl {
    OutgoingUrl {
        uri: rewrite::unchanged_path(request.parts).map(Uri::from).unwrap_or_default(),
        host: request.url.authority.field(),
        removed_prefix: None,
    }
}

fn describe_key(source: &CacheKeyInputs<'_>, credentials: Credentials) -> String {
    let mut parts: Vec<String> = Vec::new();
    source.visit(&mut |part, value| {
        let value = String::from_utf8_lossy(value);
        let text = match part {
            KeyPart::Rule => format!("rule {value}"),
            KeyPart::Scheme => format!("scheme {value}"),
            KeyPart::Port => format!("port {value}"),
            KeyPart::Authority => format!("authority {value}"),
            KeyPart::Host => format!("target's host {value}"),
            KeyPart::Path => format!("path {value}"),
            KeyPart::ReceivedPath => format!("received path {value}"),
            KeyPart::ReceivedQuery => format!("received query {value}"),
            KeyPart::Ignored => format!("no parameter {value}"),
            KeyPart::Prefix => format!("removed prefix {value}"),
            KeyPart::Field(name) => format!("header {name}"),
            KeyPart::HashedField(name) => format!("hashed header {name}"),
        };
        if !parts.contains(&text) {
            parts.push(text);
        }
    });

    let restriction = match credentials {
        Credentials::None => "",
        Credentials::Cookie => "; the request has a cookie, so only shared responses are stored",
        Credentials::Authenticated => {
            "; the request has credentials, so only shared responses are served from the cache"
        }
    };
    format!("the cache key consists of {}{restriction}", parts.join(", "))
}

/// Explains the entries under a key, and the latest reason why a response was not stored.
fn explain_entries(
    key: CacheKey,
    asked: &CacheRequest<'_>,
    request: &RoutedRequest<'_>,
    source: FilterSource,
    node: ExplainingNode<'_>,
    trace: &mut Trace,
) -> Flow {
    let now = node.clock.now();
    let entries = node.cache.entries_of(&key);

    // Describe what the node knows about the key.
    if let Some((reason, at)) = node.cache.last_unstored(&key) {
        let text = format!(
            "last uncached response was {} ago ({}): {}",
            seconds(now.since(at)),
            reason.name(),
            reason.explanation()
        );
        trace.steps.push(request.step(source, text));
    }
    if !entries.is_empty() {
        trace.steps.push(request.step(source, describe_variants(&entries, asked)));
    }

    // Find the entry that this request would use.
    let is_member =
        |target: &SourceTarget| member_in_use(request.route, None, target, now).is_some();
    let CacheLookup::Found(FoundEntry { entry, freshness }) =
        node.cache.peek(&key, asked, now, is_member)
    else {
        let text = if entries.is_empty() {
            "this node has no cache entry for this key"
        } else {
            "no cache entry matches this combination of headers, credentials and targets"
        };
        trace.steps.push(request.step(source, text));
        return Ok(());
    };

    // A fresh entry answers the request, unless that depends on which set of targets is chosen.
    let settings = request.filters().cache_for(&request.input);
    let stale_if_error = settings.and_then(|settings| settings.stale_if_error);
    let step = request.step(source, describe_entry(&entry, freshness, now, stale_if_error));
    let has_sets = request.route.payload.upstreams.iter().any(|upstream| upstream.set.is_some());
    if freshness.is_fresh(now) && !has_sets {
        return Err(step.responds("cache", entry.status));
    }
    trace.steps.push(step.with_result(StepResult::Depends));
    Ok(())
}

/// Ends the request if its rule's pools are empty and a cached entry would be served instead of the
/// error.
fn explain_last_resort(
    key: CacheKey,
    asked: &CacheRequest<'_>,
    request: &RoutedRequest<'_>,
    source: FilterSource,
    node: ExplainingNode<'_>,
    stale_if_error: Option<Duration>,
) -> Flow {
    if request.route.payload.upstreams.iter().any(|upstream| upstream.weight > 0) {
        return Ok(());
    }

    let now = node.clock.now();
    match node.cache.peek(&key, asked, now, |it| is_last_resort(request.route, None, it)) {
        CacheLookup::Found(FoundEntry { entry, freshness })
            if freshness.may_serve_on_error(now, stale_if_error) =>
        {
            let text = format!(
                "no target is available, so a cached response from {} is served",
                entry.target.address
            );
            Err(request.step(source, text).responds("cache", entry.status))
        }
        _ => Ok(()),
    }
}

fn describe_variants(entries: &[Arc<CacheEntry>], asked: &CacheRequest<'_>) -> String {
    let variants = || entries.iter().map(|entry| &entry.terms.variant);
    let names = variants().flat_map(Variant::names);
    let mut names: Vec<&str> = names.map(HeaderName::as_str).collect();
    names.sort_unstable();
    names.dedup();

    let mut text = format!("this node has {} for this cache key", plural(entries.len(), "variant"));
    if !names.is_empty() {
        text.push_str(&format!(", selected by {}", names.join(", ")));
    }

    // Mention API keys only if this request has one, or they may be why an entry does not match.
    let has_keys = api_key_names(asked.headers).next().is_some();
    let is_for_other_request = |variant: &Variant| !variant.matches(asked.headers);
    if variants().any(|it| it.varies_by_keys() && (has_keys || is_for_other_request(it))) {
        text.push_str(
            "; a response that is not marked as shared is served only to requests with the same \
             headers ending in `key` or `token`",
        );
    }
    text
}

fn describe_entry(
    entry: &CacheEntry,
    freshness: Freshness,
    now: Moment,
    stale_if_error: Option<Duration>,
) -> String {
    let ttl = freshness.ttl_seconds(now);
    let state = if freshness.is_fresh(now) {
        format!("is fresh for another {ttl}s")
    } else if let Some(left) = freshness.time_left_on_error(now, stale_if_error) {
        let left = seconds(left);
        format!(
            "is stale and will be revalidated; if the targets fail, it can be served for another \
             {left}"
        )
    } else {
        "is stale and will be revalidated".to_owned()
    };

    let mut text = format!(
        "the cache entry ({}, from {}) is {} old and {state}",
        plural(entry.body().len(), "byte"),
        entry.target.address,
        seconds(freshness.age(now)),
    );

    if let Some(parent) = &entry.parent {
        text.push_str(&format!("; fetched through parent cache {parent}"));
    }

    let tags: Vec<&str> = entry.terms.tags.iter().collect();
    if !tags.is_empty() {
        text.push_str(&format!("; tags: {}", tags[..tags.len().min(MAX_TAGS)].join(", ")));
    }
    if tags.len() > MAX_TAGS {
        text.push_str(&format!(" and {} more", tags.len() - MAX_TAGS));
    }

    text
}

fn seconds(time: Duration) -> String {
    format!("{}s", time.as_secs())
}
