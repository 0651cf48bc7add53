//! The URL of a request as its target sees it: path and Host as the client sent them, or as the
//! rule rewrites them.

use http::header::HeaderValue;
use http::uri::PathAndQuery;
use http::{Method, StatusCode, Uri, Version, request, uri};
use tradewind_matching::protection::interpretations;
use tradewind_model::rule::{Alternative, PathMatch, Rewrite, Rule};
use tradewind_rules::filters::kinds::rewrite::{changes_host, path_for, removes_prefix};

use crate::exchange::url::BadRequest;
use crate::exchange::{Exchange, OutgoingUrl};
use crate::phases::rewrite_protection;
use crate::phases::url_template::Filler;
use crate::routes::active::RouteTraffic;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers;
use crate::transport::fields::headers::X_FORWARDED_PREFIX;

/// The parts of a request that a rewrite reads.
pub(super) struct Rewriting<'r> {
    pub(super) filler: Filler<'r>,
    pub(super) parts: &'r request::Parts,
    /// How many bytes of the path the rule's prefix matched.
    pub(super) prefix: Option<usize>,
    pub(super) is_from_trusted_proxy: bool,
}

/// Sets the URL that is sent to the target, if the rule forwards requests.
pub(crate) fn apply(exchange: &mut Exchange) -> Result<(), RequestFailure> {
    let Some(route) = &exchange.route else { return Ok(()) };
    if !route.forwards() {
        return Ok(());
    }

    let path = exchange.stored_url.path(&exchange.parts.uri);
    check_published(&route.matched().rule, path, exchange.prefix)?;

    // Apply the first rewrite whose conditions hold, or else keep the URL.
    let filters = &route.payload.policy.filters;
    let rewrite = filters.rewrite.applying(&exchange.input).next();
    exchange.outgoing = match rewrite {
        Some(rewrite) => {
            let url = exchange.url();
            let asked = exchange.match_input(&url);
            let input = &exchange.input;
            let filler = Filler { url: &url, asked: &asked, input, headers: &*exchange };
            let request = Rewriting {
                filler,
                parts: &exchange.parts,
                prefix: exchange.prefix,
                is_from_trusted_proxy: exchange.trusted.is_some(),
            };

            rewritten_within_protection(&request, rewrite, |chosen, neutral| {
                let routes = exchange.worker.routes.load();
                let method = &exchange.parts.method;
                rewrite_protection::is_bypassed(&routes, filters, &filler, method, chosen, neutral)
            })?
        }
        None => OutgoingUrl {
            uri: unchanged_path(&exchange.parts)?.into(),
            host: exchange.stored_url.authority.clone(),
            removed_prefix: None,
        },
    };

    // Let each target receive its own name as `Host`, unless the rewrite sets one.
    if route.payload.policy.forwarding.sends_target_host && !rewrite.is_some_and(changes_host) {
        exchange.outgoing.host = None;
    }
    Ok(())
}

/// Applies the `hostHeader` of the rule to which the request is replayed, unless a rewrite sets the
/// host.
pub(super) fn choose_host(exchange: &mut Exchange) {
    let Some(policy) = exchange.route.as_ref().map(|route| &route.payload.policy) else { return };
    if !policy.filters.rewrite.applying(&exchange.input).next().is_some_and(changes_host) {
        let of_client = exchange.stored_url.authority.clone();
        exchange.outgoing.host = of_client.filter(|_| !policy.forwarding.sends_target_host);
    }
}

/// Refuses a path such as `/public/..;/admin`, which a target could resolve to a path that the rule
/// does not match. `prefix` is how many bytes the rule's prefix matched.
pub(super) fn check_published(
    rule: &Rule,
    path: &str,
    prefix: Option<usize>,
) -> Result<(), RequestFailure> {
    let is_regex = |it: &Alternative| matches!(it.path, Some(PathMatch::Regex(_)));
    let leaves = match prefix {
        Some(prefix) => interpretations::leaves_prefix(path, prefix),
        // A regular expression has no prefix to stay within, so every `..` is refused.
        None => rule.alternatives.iter().any(is_regex) && interpretations::climbs(path),
    };
    if leaves { Err(RequestFailure::BadRequest(BadRequest::BadPath.as_str())) } else { Ok(()) }
}

/// Rewrites the URL, and refuses the request if the result would bypass protection. `is_bypassed`
/// must call `rewrite_protection::is_bypassed` for this request.
pub(super) fn rewritten_within_protection(
    request: &Rewriting<'_>,
    rewrite: &Rewrite,
    is_bypassed: impl FnOnce(&Uri, &Uri) -> bool,
) -> Result<OutgoingUrl, RequestFailure> {
    let outgoing = rewritten(request, rewrite)?;

    if let Some(neutral) = rewrite_protection::with_neutral_values(rewrite) {
        let neutral = rewritten(request, &neutral)?;
        if is_bypassed(&outgoing.uri, &neutral.uri) {
            return Err(RequestFailure::Denied(StatusCode::FORBIDDEN));
        }
    }

    Ok(outgoing)
}

fn rewritten(request: &Rewriting<'_>, rewrite: &Rewrite) -> Result<OutgoingUrl, RequestFailure> {
    let url = request.filler.url;
    let rewrite = request.filler.rewrite(rewrite)?;

    // `taken` is the part of the normalised path that the rule's prefix matched. It is empty for
    // the prefix `/`.
    let taken = &url.path[..request.prefix.unwrap_or(0)];
    let uri = match path_for(&rewrite, url.uri, taken) {
        Some(text) => path_and_query(text)?,
        None => unchanged_path(request.parts)?,
    };

    // Refuse `..` if the prefix is replaced. A path such as `/public/..;/admin` could otherwise
    // leave the new prefix at the target.
    if removes_prefix(&rewrite) && interpretations::climbs(&url.path) {
        return Err(RequestFailure::BadRequest(BadRequest::BadPath.as_str()));
    }

    let host = match &rewrite.host {
        Some(host) => {
            Some(HeaderValue::from_bytes(host.as_bytes()).map_err(|_| RequestFailure::Internal)?)
        }
        None => url.authority.field(),
    };

    let is_removed = !taken.is_empty() && removes_prefix(&rewrite);
    let removed_prefix = if is_removed { forwarded_prefix(request, taken) } else { None };
    Ok(OutgoingUrl { uri: uri.into(), host, removed_prefix })
}

pub(super) fn unchanged_path(parts: &request::Parts) -> Result<PathAndQuery, RequestFailure> {
    Ok(match parts.uri.path_and_query() {
        // An empty path is sent as `/` (RFC 9113, section 8.3.1).
        Some(same) if same.as_str().starts_with('?') => {
            path_and_query(format!("/{}", same.as_str()))?
        }
        Some(same) if same.as_str() != "/" => same.clone(),
        _ if is_server_wide_options(parts) => PathAndQuery::from_static("*"),
        _ => PathAndQuery::from_static("/"),
    })
}

/// Builds `X-Forwarded-Prefix`, which the target needs for its links: the prefix that trusted
/// proxies have removed, followed by the one that this rule removes.
fn forwarded_prefix(request: &Rewriting<'_>, removed: &str) -> Option<Box<HeaderValue>> {
    let mut before = Vec::new();
    if request.is_from_trusted_proxy {
        let prefixes = headers::members(&request.parts.headers, &X_FORWARDED_PREFIX);
        before = prefixes.collect::<Vec<_>>().join(&b", "[..]);
    }

    let before = before.trim_suffix(b"/");
    let value = HeaderValue::from_bytes(&[before, removed.as_bytes()].concat());
    value.ok().map(Box::new)
}

/// Whether the request is an OPTIONS for a URL without a path, such as `OPTIONS
/// http://example.com`. The last proxy forwards that as `OPTIONS *` (RFC 9112, section 3.2.4).
///
/// `Uri` returns a static `/` for a missing path. A `/` that the client has sent can be recognised
/// because it follows the authority in memory.
fn is_server_wide_options(parts: &request::Parts) -> bool {
    let path = parts.uri.path().as_ptr();
    let follows =
        |authority: &uri::Authority| authority.as_str().as_bytes().as_ptr_range().end == path;
    parts.method == Method::OPTIONS
        && parts.version < Version::HTTP_2
        && parts.uri.authority().is_some_and(|authority| !follows(authority))
}

fn path_and_query(text: String) -> Result<PathAndQuery, RequestFailure> {
    let long = text.len() >= usize::from(u16::MAX) - 1;
    let failure = if long { RequestFailure::TargetTooLong } else { RequestFailure::Internal };
    PathAndQuery::try_from(text).map_err(|_| failure)
}
