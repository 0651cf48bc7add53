//! The URL of a request as its target sees it: path and Host as the client sent them, or as the
//! rule rewrites them.

use http::header::HeaderValue;
use http::uri::PathAndQuery;
use http::{Method, Uri, Version, request, uri};

use crate::model::rule::Rewrite;
use crate::proxy::exchange::forwarded;
use crate::proxy::exchange::url::RequestUrl;
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::headers::{self, X_FORWARDED_PREFIX};
use crate::routing::table::Matched;

/// Path, query and Host that a target sees.
pub(crate) struct OutgoingUrl {
    pub(crate) uri: Uri,
    /// None: the target's own authority, as the client named no host.
    pub(crate) host: Option<HeaderValue>,
    /// As the client sent it.
    pub(crate) received_host: Option<HeaderValue>,
    /// X-Forwarded-Prefix: the prefix that the rule removed from the path.
    pub(crate) removed_prefix: Option<Box<HeaderValue>>,
}

impl OutgoingUrl {
    /// For this request and the rule that matched.
    pub(crate) fn of<T>(
        rewrite: Option<&Rewrite>,
        matched: &Matched<'_, T>,
        parts: &request::Parts,
        url: &RequestUrl<'_>,
    ) -> Result<OutgoingUrl, Failure> {
        // The part of the normal path that the prefix of the rule matched; `/` matches nothing.
        let taken = &url.path[..matched.prefix.unwrap_or(0)];
        let uri = match rewrite.and_then(|rewrite| rewrite.path_for(url.uri, taken)) {
            Some(text) => path_and_query(text)?,
            None => match parts.uri.path_and_query() {
                // An empty path is sent as `/` (RFC 9113, section 8.3.1).
                Some(same) if same.as_str().starts_with('?') => {
                    path_and_query(format!("/{}", same.as_str()))?
                }
                Some(same) if same.as_str() != "/" => same.clone(),
                _ if asks_the_server(parts) => PathAndQuery::from_static("*"),
                _ => PathAndQuery::from_static("/"),
            },
        };
        let received_host = url.authority.field();
        let rewritten = rewrite.and_then(|rewrite| rewrite.host.as_ref());
        let host = match rewritten {
            Some(host) => Some(HeaderValue::from_str(host).map_err(|_| Failure::Internal)?),
            None => received_host.clone(),
        };
        let removes_prefix = !taken.is_empty() && rewrite.is_some_and(Rewrite::removes_prefix);
        let removed_prefix = if removes_prefix { forwarded_prefix(parts, taken) } else { None };
        Ok(OutgoingUrl { uri: uri.into(), host, received_host, removed_prefix })
    }
}

/// The prefix that links in the response need: what trusted proxies removed before, then what this
/// rule removes.
fn forwarded_prefix(parts: &request::Parts, removed: &str) -> Option<Box<HeaderValue>> {
    let before = headers::members(&parts.headers, &X_FORWARDED_PREFIX);
    let before =
        before.filter(|_| forwarded::of(parts).is_some()).collect::<Vec<_>>().join(&b", "[..]);
    let before = before.strip_suffix(b"/").unwrap_or(&before);
    let value = HeaderValue::from_bytes(&[before, removed.as_bytes()].concat());
    value.ok().map(Box::new)
}

/// Whether the request is OPTIONS in absolute form without a path, which the last proxy sends as
/// `*` (RFC 9112, section 3.2.4). The URI type returns a `/` of its own for a missing path, which
/// does not follow the authority in memory.
fn asks_the_server(parts: &request::Parts) -> bool {
    let path = parts.uri.path().as_ptr();
    let follows =
        |authority: &uri::Authority| authority.as_str().as_bytes().as_ptr_range().end == path;
    parts.method == Method::OPTIONS
        && parts.version < Version::HTTP_2
        && parts.uri.authority().is_some_and(|authority| !follows(authority))
}

fn path_and_query(text: String) -> Result<PathAndQuery, Failure> {
    let long = text.len() >= usize::from(u16::MAX) - 1;
    let failure = if long { Failure::TargetTooLong } else { Failure::Internal };
    PathAndQuery::try_from(text).map_err(|_| failure)
}
