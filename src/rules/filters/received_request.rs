//! A request as its client sent it, for the filters that look at it.

use std::borrow::Cow;

use http::header::{COOKIE, HOST, HeaderMap, HeaderName, HeaderValue};
use http::request;
use tradewind_matching::matcher::MatchInput;
use tradewind_model::rule::RequestValue;

use super::filter_input::FilterInput;
use super::header_spelling::is_read_as;
use crate::identity_items::Items;

/// A request as its client sent it.
pub struct ReceivedRequest<'r> {
    pub parts: &'r request::Parts,
    /// The client's address, which may have been reported by a trusted proxy.
    pub client: &'r HeaderValue,
    /// How the client reached the fleet: `http` or `https`.
    pub scheme: &'static str,
    pub input: &'r FilterInput,
    pub template_headers: &'r dyn TemplateHeaders,
}

/// The request headers that templates may use.
pub trait TemplateHeaders {
    /// The first value of the header with this lower-case name; empty if there is none.
    fn first(&self, name: &str) -> &[u8];

    /// The headers that authentication has set so far.
    fn identity(&self) -> &[(HeaderName, HeaderValue)] {
        &[]
    }

    /// The items of the claims that authentication has copied, each with the name of its header.
    fn copied_claims(&self) -> &[(HeaderName, Items)] {
        &[]
    }
}

/// Provides the unchanged headers of a request that is only being matched or explained.
impl TemplateHeaders for MatchInput<'_> {
    fn first(&self, name: &str) -> &[u8] {
        self.headers.and_then(|headers| headers.get(name)).map_or(&[], HeaderValue::as_bytes)
    }
}

impl ReceivedRequest<'_> {
    /// The non-empty values that authentication has set for the header with this lower-case name.
    pub fn authenticated<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s [u8]> {
        let identity = self.template_headers.identity().iter();
        let named = identity.filter(move |(set, _)| is_read_as(name, set.as_str()));
        named.map(|(_, value)| value.as_bytes()).filter(|value| !value.is_empty())
    }

    /// The items of the value that authentication has set for the header with this lower-case name.
    pub fn items(&self, name: &str) -> Items {
        let claims = self.template_headers.copied_claims().iter();
        let mut claims = claims.filter(|(header, _)| is_read_as(name, header.as_str()));
        let Some((_, first)) = claims.next() else {
            return Items::of_header(self.authenticated(name));
        };

        let mut items = first.clone();
        claims.for_each(|(_, more)| items.extend(more));
        items
    }

    /// Returns the value for a placeholder of a template.
    pub(super) fn value(&self, value: RequestValue) -> Cow<'_, str> {
        let text = |value: &HeaderValue| -> Cow<'_, str> {
            String::from_utf8_lossy(value.as_bytes()).into_owned().into()
        };
        let uri = &self.parts.uri;

        match value {
            RequestValue::ClientAddress => text(self.client),
            RequestValue::Host => match uri.authority() {
                Some(authority) => authority.as_str().into(),
                None => self.parts.headers.get(HOST).map(text).unwrap_or_default(),
            },
            RequestValue::Scheme => self.scheme.into(),
            RequestValue::Method => self.parts.method.as_str().into(),
            RequestValue::Path => uri.path().into(),
            RequestValue::Query => uri.query().unwrap_or_default().into(),
        }
    }
}

/// The first cookie of this name (RFC 6265, section 5.4).
pub fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h [u8]> {
    cookies(headers, name).next()
}

/// All cookies of this name, in the order in which they were sent.
pub fn cookies<'h>(headers: &'h HeaderMap, name: &str) -> impl Iterator<Item = &'h [u8]> {
    cookie_pairs(headers).filter_map(move |crumb| {
        let at = crumb.iter().position(|byte| *byte == b'=')?;
        (crumb[..at] == *name.as_bytes()).then(|| &crumb[at + 1..])
    })
}

/// Each `NAME=VALUE` in the `Cookie` headers of a request.
pub fn cookie_pairs(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let fields = headers.get_all(COOKIE).iter();
    fields.flat_map(|field| field.as_bytes().split(|byte| *byte == b';')).map(<[u8]>::trim_ascii)
}
