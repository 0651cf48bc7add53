//! The GET with which an auth service is asked about a request.
//!
//! Invariant: the service learns the method, host and path only from this node. Headers that state
//! them are removed even if they come from a trusted proxy, because load balancers pass on most
//! client headers unchanged.

use std::sync::Arc;

use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HeaderName,
    HeaderValue, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE,
    SEC_WEBSOCKET_KEY, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::{Method, Version, request};
use tradewind_rules::filters::header_spelling::is_read_as;

use super::identity::{Identity, remove_all};
use super::service_cookies;
use crate::exchange::Exchange;
use crate::routes::active::ActiveRoute;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers;

/// A request to an auth service, without the headers that the proxy adds for every target.
pub(super) struct ServiceRequest {
    /// The client's head, with the headers that the service receives.
    pub(super) parts: request::Parts,
    /// The identity headers from the authentication methods that have succeeded so far.
    pub(super) identity: Identity,
    /// The value of `X-Forwarded-Method`.
    pub(super) method: HeaderValue,
    /// The value of `X-Forwarded-Uri`.
    pub(super) uri: HeaderValue,
}

impl ServiceRequest {
    /// Builds the request that asks an auth service about `exchange`.
    pub(super) fn about(exchange: &Exchange) -> Result<ServiceRequest, RequestFailure> {
        let original = &exchange.parts;
        let mut parts = original.clone();
        parts.method = Method::GET;
        parts.version = Version::HTTP_11;

        // Remove the headers that the service must not see. These include hop-by-hop headers,
        // because it must not rely on a header that the target will not receive.
        let hop_by_hop = headers::named_by_connection(&original.headers, exchange.presence);
        for name in hop_by_hop.into_iter().chain(OMITTED_HEADERS) {
            parts.headers.remove(name);
        }
        remove_all(&mut parts.headers, describes_request);
        service_cookies::renew(&exchange.auth_cookies, &mut parts.headers);

        // Pass on the identity headers from earlier methods. Leave out an `Authorization` that is
        // meant for the target, because every service checks the client's own.
        let mut identity = exchange.added_headers.clone();
        identity.retain(|(name, _)| *name != AUTHORIZATION && !describes_request(name));

        // State the client's original URL and method.
        let uri = match original.uri.query() {
            Some(query) => {
                HeaderValue::from_bytes(format!("{}?{query}", original.uri.path()).as_bytes())
            }
            None => HeaderValue::from_bytes(original.uri.path().as_bytes()),
        };
        let uri = uri.map_err(|_| RequestFailure::Internal)?;
        let method = HeaderValue::from_bytes(original.method.as_str().as_bytes());
        Ok(ServiceRequest {
            parts,
            identity,
            method: method.map_err(|_| RequestFailure::Internal)?,
            uri,
        })
    }

    /// The sub-request of `exchange` for the targets of `service`.
    pub(super) fn into_subrequest(
        self,
        exchange: &Exchange,
        service: Arc<ActiveRoute>,
    ) -> Exchange {
        let mut subrequest = exchange.subrequest(self.parts, service);
        subrequest.added_headers = self.identity;
        subrequest.added_headers.push((FORWARDED_URI, self.uri));
        subrequest.added_headers.push((FORWARDED_METHOD, self.method));

        if let Some(trusted) = &mut subrequest.trusted {
            // Drop the trusted proxy's `X-Forwarded-Host` and `Forwarded`. They could name a
            // different host than the one that selected the rule.
            trusted.host = None;
            trusted.forwarded = None;
        }

        subrequest
    }
}

/// Whether an auth service may take the method or a part of the URL from this header.
fn describes_request(name: &HeaderName) -> bool {
    REQUEST_DESCRIPTIONS.iter().any(|known| is_read_as(name.as_str(), known))
}

const FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
/// The headers in which proxies and web servers commonly state the original request.
const REQUEST_DESCRIPTIONS: [&str; 15] = [
    "x-envoy-original-path",
    "x-forwarded-host",
    "x-forwarded-method",
    "x-forwarded-path",
    "x-forwarded-prefix",
    "x-forwarded-server",
    "x-forwarded-uri",
    "x-forwarded-url",
    "x-original-host",
    "x-original-method",
    "x-original-path",
    "x-original-uri",
    "x-original-url",
    "x-request-uri",
    "x-rewrite-url",
];
/// Headers about the body, the connection or a cached copy, which do not apply to the sub-request.
const OMITTED_HEADERS: [HeaderName; 16] = [
    ACCEPT_ENCODING,
    CONNECTION,
    CONTENT_LENGTH,
    CONTENT_TYPE,
    EXPECT,
    IF_MATCH,
    IF_MODIFIED_SINCE,
    IF_NONE_MATCH,
    IF_RANGE,
    IF_UNMODIFIED_SINCE,
    RANGE,
    SEC_WEBSOCKET_KEY,
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];
