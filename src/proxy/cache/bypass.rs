//! Decides which requests bypass the cache, so that they neither read nor fill it.

use http::{HeaderMap, HeaderName, Method, request};
use http_body::Body;
use tradewind_model::rule::cache::CacheFilter;
use tradewind_rules::filters::header_spelling::is_read_as;

use super::store::CacheStore;
use super::{cookies, signature};
use crate::cache::policy::conditions;
use crate::exchange::Exchange;

/// Headers that make web frameworks serve a URL or method other than the one in the cache key.
const OVERRIDE_HEADERS: [&str; 5] = [
    "x-original-url",
    "x-rewrite-url",
    "x-http-method-override",
    "x-http-method",
    "x-method-override",
];

/// Why a request bypasses the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bypass {
    Method,
    Body,
    Upgrade,
    Grpc,
    Override,
    Precondition,
    Signed,
    ConnectionAuth,
    SessionCookie,
    /// The key does not contain the decision of the target that has asked for the replay.
    Replayed,
    Disabled,
    /// The node has no certificate yet, so purges neither reach it nor wait for its confirmation.
    Provisional,
    /// A new process has taken over from this one. Only the new process receives and confirms
    /// purges, so this cache could serve purged responses.
    Replaced,
    /// This node is the parent cache of another node, and has not yet applied a purge that the
    /// other node has applied.
    PurgesBehind,
}

impl Bypass {
    /// Returns the reason for a bypass that follows from the request head alone, if any.
    pub(crate) fn of_head(parts: &request::Parts) -> Option<Bypass> {
        if parts.method != Method::GET && parts.method != Method::HEAD {
            Some(Bypass::Method)
        } else if parts.headers.keys().any(is_override) {
            Some(Bypass::Override)
        } else if conditions::is_for_target(&parts.headers) {
            Some(Bypass::Precondition)
        } else if signature::covers_changed_part(parts) {
            Some(Bypass::Signed)
        } else {
            None
        }
    }

    /// Returns the reason for a bypass that follows from a request or its connection, if any.
    pub(super) fn of(exchange: &Exchange) -> Option<Bypass> {
        if exchange.is_replayed() {
            Some(Bypass::Replayed)
        } else if exchange.upgrade.is_tunnel() {
            Some(Bypass::Upgrade)
        } else if exchange.call.is_some() {
            Some(Bypass::Grpc)
        } else if let Some(reason) = Bypass::of_head(&exchange.parts) {
            Some(reason)
        } else if exchange.body.as_ref().is_some_and(|body| !body.is_end_stream()) {
            Some(Bypass::Body)
        } else if exchange.client.known_bound_connections().is_some() {
            // After NTLM or Negotiate, the target identifies the user by the connection, not by a
            // header.
            Some(Bypass::ConnectionAuth)
        } else {
            None
        }
    }

    /// Returns `SessionCookie` if the request has one of the filter's `sessionCookies`.
    #[inline]
    pub(crate) fn of_cookies(settings: &CacheFilter, received: &HeaderMap) -> Option<Bypass> {
        let names = settings.session_cookies.as_ref()?;
        cookies::has_session(names, received).then_some(Bypass::SessionCookie)
    }

    /// Returns the reason why all requests bypass this node's cache, if any.
    pub(crate) fn of_node(store: &CacheStore, is_provisional: bool) -> Option<Bypass> {
        if !store.is_enabled() {
            Some(Bypass::Disabled)
        } else if is_provisional {
            Some(Bypass::Provisional)
        } else {
            None
        }
    }

    /// The value of the `detail` parameter in `Cache-Status`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Bypass::Method => "method",
            Bypass::Body => "body",
            Bypass::Upgrade => "upgrade",
            Bypass::Grpc => "grpc",
            Bypass::Override => "override",
            Bypass::Precondition => "precondition",
            Bypass::Signed => "signed",
            Bypass::ConnectionAuth => "connection_auth",
            Bypass::SessionCookie => "session_cookie",
            Bypass::Replayed => "replayed",
            Bypass::Disabled => "disabled",
            Bypass::Provisional => "provisional",
            Bypass::Replaced => "handed_over",
            Bypass::PurgesBehind => "purges_behind",
        }
    }

    /// The reason as a part of a sentence.
    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Bypass::Method => "the method is not GET or HEAD",
            Bypass::Body => "it has a body",
            Bypass::Upgrade => "it is an upgrade request",
            Bypass::Grpc => "it is a gRPC call",
            Bypass::Override => "a header overrides the URL or method",
            Bypass::Precondition => "it has `If-Match` or `If-Unmodified-Since`",
            Bypass::Signed => "caching would invalidate the request signature",
            Bypass::ConnectionAuth => "it uses connection-bound authentication",
            Bypass::SessionCookie => "it has a cookie listed in `sessionCookies`",
            Bypass::Replayed => "a target has asked for a replay",
            Bypass::Disabled => "no cache memory is allocated on this node (`--cache-memory`)",
            Bypass::Provisional => "the node is provisional and does not receive purges",
            Bypass::Replaced => "this process no longer receives purges after a hot restart",
            Bypass::PurgesBehind => "the parent cache has not yet applied all purges",
        }
    }
}

fn is_override(name: &HeaderName) -> bool {
    let name = name.as_str();
    name.starts_with('x') && OVERRIDE_HEADERS.iter().any(|known| is_read_as(name, known))
}
