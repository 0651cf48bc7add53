//! Decides which requests reuse an approval of an auth service (`remember` and `rememberBy`).
//!
//! An approval is stored under a digest of the data that it may depend on. By default that is
//! everything that the service receives. With `rememberBy`, the digest covers the credentials
//! instead of the path, the query and the other headers.
//!
//! That applies only if the service has recognised the credentials. Services approve public pages
//! even for a client with a made-up cookie, and such an approval must not open other pages.

use http::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use tradewind_model::ids::Version;
use tradewind_model::moment::Moment;
use tradewind_rules::filters::header_spelling::is_read_as;
use tradewind_rules::filters::{ForwardAuth, RememberBy, cookies};

use super::identity::Identity;
use super::results::{AuthCacheKey, KeyDigest};
use super::service_request::ServiceRequest;
use super::state::AuthState;
use crate::exchange::Exchange;
use crate::routes::active::ActiveRoute;

/// The cache keys under which an approval of a request can be stored.
pub(super) struct ApprovalKeys {
    /// The key shared by requests that the service cannot tell apart.
    same_request: AuthCacheKey,
    /// The key shared by requests with the same credentials. `None` if the request has none.
    same_credentials: Option<AuthCacheKey>,
}

impl ApprovalKeys {
    /// Computes the keys of a request. Returns `None` if the filter does not remember approvals.
    pub(super) fn of(
        state: &AuthState,
        settings: &ForwardAuth,
        service: &ActiveRoute,
        request: &ServiceRequest,
        exchange: &Exchange,
    ) -> Option<ApprovalKeys> {
        if settings.remembered.is_zero() {
            return None;
        }

        // Hash what both keys depend on.
        let mut common = state.digest();
        common.add(settings);
        common.add(&service.payload.version.map(Version::get));
        common.add(exchange.scheme().as_bytes());
        common.add(exchange.url().authority.whole.as_bytes());
        common.add(exchange.client_text().as_bytes());
        common.add(request.method.as_bytes());
        add_headers(&mut common, request.identity.iter().map(|(name, value)| (name, value)));

        // Complete one key with the credentials.
        let received = &request.parts.headers;
        let same_credentials = settings
            .remembered_by
            .as_ref()
            .and_then(|named| credentials_key(common.clone(), named, received));

        // Complete the other key with the rest of the request.
        let mut whole = common;
        whole.add("request");
        whole.add(request.uri.as_bytes());
        whole.add(&exchange.trusted.as_ref().map(|trusted| &trusted.forwarded_for));
        add_headers(&mut whole, received.iter().filter(|(name, _)| !is_for_tracing(name)));
        Some(ApprovalKeys { same_request: whole.finish(), same_credentials })
    }

    /// Looks up a remembered approval under either key, and returns the identity headers that it
    /// adds for the target.
    pub(super) fn find(&self, state: &AuthState, now: Moment) -> Option<Identity> {
        let mut keys = self.same_credentials.iter().chain([&self.same_request]);
        keys.find_map(|key| state.approvals.get(key, now))
    }

    /// The key under which the approval with these response headers is stored.
    pub(super) fn for_approval(
        &self,
        settings: &ForwardAuth,
        response: &HeaderMap,
    ) -> AuthCacheKey {
        let user = settings.remembered_by.as_ref().and_then(|it| response.get(&it.identity_header));
        match self.same_credentials {
            Some(key) if user.is_some_and(|user| !user.is_empty()) => key,
            _ => self.same_request,
        }
    }
}

/// Completes a digest with the credentials of a request. Returns `None` if the request has none of
/// the credentials that `rememberBy` names.
fn credentials_key(
    mut digest: KeyDigest,
    named: &RememberBy,
    received: &HeaderMap,
) -> Option<AuthCacheKey> {
    let is_named = |name: &HeaderName| {
        named.headers.iter().any(|credential| is_read_as(name.as_str(), credential.as_str()))
    };
    let mut has_credentials =
        received.iter().any(|(name, value)| is_named(name) && !value.is_empty());

    digest.add("credentials");
    // Always include `Authorization`, because a service may prefer it to the credentials that the
    // rule names.
    let credentials = received.iter().filter(|(name, _)| is_named(name) || **name == AUTHORIZATION);
    add_headers(&mut digest, credentials);

    for name in &named.cookies {
        // Include every cookie of this name, because servers differ in which one they use.
        let values: Vec<&[u8]> = cookies(received, name).collect();
        has_credentials |= values.iter().any(|value| !value.is_empty());
        digest.add(&values);
    }

    has_credentials.then(|| digest.finish())
}

/// Adds headers to the digest, sorted by name. The values of one name keep their order.
fn add_headers<'h>(
    digest: &mut KeyDigest,
    headers: impl Iterator<Item = (&'h HeaderName, &'h HeaderValue)>,
) {
    let mut sorted: Vec<(&str, &[u8])> =
        headers.map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
    sorted.sort_by_key(|(name, _)| *name);
    digest.add(&sorted);
}

/// Whether a header only identifies one request or its trace, and so differs in every request.
fn is_for_tracing(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "x-request-id"
            | "traceparent"
            | "tracestate"
            | "b3"
            | "x-b3-traceid"
            | "x-b3-spanid"
            | "x-b3-parentspanid"
            | "x-b3-sampled"
            | "x-amzn-trace-id"
            | "x-cloud-trace-context"
            | "cf-ray"
    )
}
