//! Computes the cache key of a request, from everything besides `Vary` on which a response may
//! depend.
//!
//! Invariant: each part is hashed with its kind and its length, so different parts never give the
//! same bytes. A part that only repeats an earlier one is left out, which keeps most keys within two
//! blocks of BLAKE3.

use std::borrow::Cow;
use std::cell::RefCell;

use http::header::{FORWARDED, HeaderMap, HeaderName, HeaderValue, ORIGIN};
use http::uri::{PathAndQuery, Uri};
use tradewind_balancer::sticky::Visit;
use tradewind_model::rule::cache::CacheFilter;
use tradewind_model::rule::{Balance, HashKey};
use tradewind_rules::filters::request_key::TenantKey;
use tradewind_rules::filters::{ReceivedRequest, cookie_pairs};

use super::store::CacheKey;
use crate::exchange::{Exchange, OutgoingUrl};
use crate::routes::active::ActiveRoute;
use crate::transport::fields::headers::{X_FORWARDED_FOR, X_FORWARDED_HOST, X_FORWARDED_PROTO};

/// The inputs of a cache key. They come from a client's request or from `explain`.
pub(crate) struct CacheKeyInputs<'r> {
    pub(crate) route: &'r ActiveRoute,
    pub(crate) settings: &'r CacheFilter,
    pub(crate) received: ReceivedRequest<'r>,
    pub(crate) port: Option<&'r str>,
    /// The authority as the client sent it.
    pub(crate) authority: &'r [u8],
    /// The URL for the target, without the ignored parameters.
    pub(crate) outgoing: &'r OutgoingUrl,
    /// The headers that the target receives.
    pub(crate) fields: &'r HeaderMap,
    /// The fields that authentication has added.
    pub(crate) identity: &'r [(HeaderName, HeaderValue)],
    pub(crate) is_from_trusted_proxy: bool,
}

/// The kind of a part of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyPart<'p> {
    Rule,
    /// The name of the port that received the request. It is part of the key because different
    /// sites may apply on each of the rule's ports.
    Port,
    Scheme,
    Authority,
    /// The host that the target receives.
    Host,
    /// The path and query that the target receives.
    Path,
    /// The path before a rewrite. Purges refer to this path and to `ReceivedQuery`.
    ReceivedPath,
    ReceivedQuery,
    /// A parameter name in `ignoreQuery`. It is part of the key because purges match an entry by
    /// the list that applied when the entry was stored.
    Ignored,
    /// The prefix that a rewrite has removed.
    Prefix,
    Field(&'p HeaderName),
    /// The header by which `policy: hash` selects the target, such as the name of a tenant.
    HashedField(&'p str),
}

impl<'r> CacheKeyInputs<'r> {
    /// Collects the key's inputs from a client's request. `fields` are the headers that the target
    /// receives.
    pub(super) fn of(
        exchange: &'r Exchange,
        route: &'r ActiveRoute,
        settings: &'r CacheFilter,
        fields: &'r HeaderMap,
    ) -> CacheKeyInputs<'r> {
        CacheKeyInputs {
            route,
            settings,
            received: exchange.received(),
            port: exchange.client.port,
            authority: exchange.stored_url.authority.as_ref().map_or(&[], HeaderValue::as_bytes),
            outgoing: &exchange.outgoing,
            fields,
            identity: &exchange.added_headers,
            is_from_trusted_proxy: exchange.trusted.is_some(),
        }
    }

    /// The hash of all parts.
    pub(crate) fn key(&self) -> CacheKey {
        INPUT.with_borrow_mut(|input| {
            input.clear();
            self.visit(&mut |part, value| {
                input.push(part.number());
                if let KeyPart::Field(name) = part {
                    append(input, name.as_str().as_bytes());
                }
                append(input, value);
            });

            CacheKey(*blake3::hash(input).as_bytes())
        })
    }

    /// Calls `visit` with the kind and the value of each part of the key.
    pub(crate) fn visit(&self, visit: &mut impl FnMut(KeyPart<'_>, &[u8])) {
        let filters = &self.route.payload.policy.filters;
        let input = self.received.input;

        visit(KeyPart::Rule, self.route.id.as_str().as_bytes());
        if let Some(entry) = &self.route.payload.policy.entry {
            visit(KeyPart::Rule, entry.id.as_str().as_bytes());
        }
        if let Some(port) = self.port {
            visit(KeyPart::Port, port.as_bytes());
        }

        // Visit the URL that the target receives, and the client's URL where it may differ.
        visit(KeyPart::Scheme, self.received.scheme.as_bytes());
        visit(KeyPart::Authority, self.authority);
        match &self.outgoing.host {
            Some(host) if host.as_bytes() != self.authority => {
                visit(KeyPart::Host, host.as_bytes())
            }
            None if !self.authority.is_empty() => visit(KeyPart::Host, b"that of the target"),
            _ => {}
        }

        let path = self.outgoing.uri.path_and_query().map_or("", PathAndQuery::as_str);
        visit(KeyPart::Path, path.as_bytes());
        if filters.rewrite.applying(input).next().is_some() {
            let uri = &self.received.parts.uri;
            visit(KeyPart::ReceivedPath, uri.path().as_bytes());
            if let Some(query) = kept_query(self.settings, uri) {
                visit(KeyPart::ReceivedQuery, query.as_bytes());
            }
        }

        // Visit what has been removed from the URL.
        for name in &self.settings.ignore_query {
            visit(KeyPart::Ignored, name.as_bytes());
        }
        if let Some(prefix) = &self.outgoing.removed_prefix {
            visit(KeyPart::Prefix, prefix.as_bytes());
        }

        // Visit the header that selects the target.
        if let Balance::Hash(HashKey::Header(name)) = &self.route.payload.policy.balance {
            for value in self.received.parts.headers.get_all(name) {
                visit(KeyPart::HashedField(name), value.as_bytes());
            }
        }

        // Visit the headers that name the cell and the tenant.
        let cell = filters.delegation.as_ref().and_then(|it| it.dispatch_key());
        for key in cell.into_iter().chain(filters.tenant.all().next().and_then(TenantKey::header)) {
            if let Ok(Some(value)) = filters.effective_key(key).value(&self.received) {
                visit(KeyPart::Field(key.header()), &value);
            }
        }

        // Visit the headers that authentication and filters set.
        let mut field = |name: &HeaderName, value: &[u8]| visit(KeyPart::Field(name), value);
        for (name, value) in self.identity {
            field(name, value.as_bytes());
        }
        filters.request.keyed_fields(&self.received, &mut field);

        // Visit the received headers on which the response may depend.
        if self.is_from_trusted_proxy {
            self.visit_forwarding(&mut field);
        }
        if filters.cors.applying(input).next().is_none() {
            for origin in self.fields.get_all(ORIGIN) {
                field(&ORIGIN, origin.as_bytes());
            }
        }
    }

    /// Visits the forwarding headers from a trusted proxy. Skips the addresses, and
    /// `X-Forwarded-Proto` because the key already has the scheme.
    fn visit_forwarding(&self, field: &mut impl FnMut(&HeaderName, &[u8])) {
        let received = &self.received.parts.headers;
        let is_stated = |name: &&HeaderName| {
            name.as_str().starts_with("x-forwarded-")
                && **name != X_FORWARDED_FOR
                && **name != X_FORWARDED_PROTO
        };

        for name in received.keys().filter(is_stated) {
            for value in self.fields.get_all(name) {
                if *name != X_FORWARDED_HOST || value.as_bytes() != self.authority {
                    field(name, value.as_bytes());
                }
            }
        }

        for line in received.get_all(FORWARDED) {
            for pair in line.as_bytes().split(|byte| b",;".contains(byte)).map(<[u8]>::trim_ascii) {
                let begins = |name: &[u8]| {
                    pair.get(..name.len()).is_some_and(|it| it.eq_ignore_ascii_case(name))
                };
                if !begins(b"for=") && !begins(b"by=") {
                    field(&FORWARDED, pair);
                }
            }
        }
    }
}

impl KeyPart<'_> {
    fn number(self) -> u8 {
        match self {
            KeyPart::Rule => 1,
            KeyPart::Scheme => 2,
            KeyPart::Authority => 3,
            KeyPart::Host => 4,
            KeyPart::Path => 5,
            KeyPart::ReceivedPath => 6,
            KeyPart::ReceivedQuery => 7,
            KeyPart::Prefix => 8,
            KeyPart::Field(_) => 9,
            KeyPart::Ignored => 20,
            KeyPart::HashedField(_) => 10,
            KeyPart::Port => 21,
        }
    }
}

/// Returns the query without the parameters in `ignoreQuery`, or `None` if no parameter remains.
pub(crate) fn kept_query<'u>(settings: &CacheFilter, uri: &'u Uri) -> Option<Cow<'u, str>> {
    let query = uri.query()?;
    Some(settings.kept_query(query)).filter(|kept| !kept.is_empty() || query.is_empty())
}

/// Removes the parameters of `ignoreQuery` from the URL for the target.
pub(crate) fn remove_ignored_query(settings: &CacheFilter, outgoing: &mut OutgoingUrl) {
    if settings.ignore_query.is_empty() {
        return;
    }

    let uri = &outgoing.uri;
    let shortened = match kept_query(settings, uri) {
        kept if kept.as_deref() == uri.query() => return,
        Some(kept) => format!("{}?{kept}", uri.path()),
        None => uri.path().to_owned(),
    };

    // This cannot fail, because the path and the query come from a valid URL.
    if let Ok(shortened) = PathAndQuery::try_from(shortened) {
        outgoing.uri = shortened.into();
    }
}

/// Whether the rule's sticky cookie is the request's only cookie.
///
/// The caller then removes the cookie, so that the request has no credentials. This is safe because
/// a response cannot depend on a cookie that the target has not received.
#[inline]
pub(crate) fn has_only_sticky_cookie(visit: Visit, received: &HeaderMap) -> bool {
    visit.has_cookie && cookie_pairs(received).filter(|pair| !pair.is_empty()).count() == 1
}

/// Appends `value`, prefixed with its length as a LEB128 varint.
fn append(input: &mut Vec<u8>, value: &[u8]) {
    let mut length = value.len();
    while length >= 0x80 {
        input.push(length as u8 | 0x80);
        length >>= 7;
    }
    input.push(length as u8);

    input.extend_from_slice(value);
}

thread_local! {
    /// The bytes that are hashed. The buffer is kept so that a hit allocates nothing for its key.
    static INPUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}
