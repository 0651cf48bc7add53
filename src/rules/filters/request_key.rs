//! The parts of a request from which `dispatch` reads its cell, and `tenant` its tenant.

use std::borrow::Cow;
use std::fmt;

use http::header::HeaderName;
use tradewind_model::rule::{FilterSettings, same};

use super::auth::header;
use super::header_spelling::is_read_as;
use super::received_request::ReceivedRequest;
use crate::identity_items::NotSingle;
use crate::syntax::problems::Findings;
use crate::syntax::section::Section;

/// A header that holds one name.
#[derive(Clone, Debug, PartialEq)]
pub enum HeaderKey {
    /// A header as authentication has set it.
    Identity(HeaderName),
    /// A header of the client. See `ActiveFilters::effective_key` for one that authentication sets.
    Header(HeaderName),
}

/// The settings of the `tenant` filter.
#[derive(Clone, Debug, PartialEq)]
pub enum TenantKey {
    Header(HeaderKey),
    Host,
}

impl HeaderKey {
    /// Reads `field`, which is `identity` or `header`.
    pub(super) fn read(
        section: &mut Section<'_>,
        field: &str,
        findings: &mut Findings,
    ) -> Option<HeaderKey> {
        let name = section.read(field, header, findings)?.parse().ok()?;
        Some(if field == "identity" { HeaderKey::Identity(name) } else { HeaderKey::Header(name) })
    }

    pub fn header(&self) -> &HeaderName {
        let (HeaderKey::Identity(name) | HeaderKey::Header(name)) = self;
        name
    }

    /// The request's value, or `None` if it is missing or empty.
    ///
    /// # Errors
    /// Fails unless an authenticated value is a single item. Also fails if a client repeats its
    /// header, even in another spelling, which an application might read instead.
    pub fn value<'r>(
        &self,
        request: &ReceivedRequest<'r>,
    ) -> Result<Option<Cow<'r, [u8]>>, NotSingle> {
        let name = self.header().as_str();
        if let HeaderKey::Identity(_) = self {
            let item = request.items(name).into_single()?;
            return Ok(item.map(|item| item.into_bytes().into()));
        }

        let headers = request.parts.headers.iter();
        let spellings = headers.filter(|(sent, _)| is_read_as(sent.as_str(), name));
        let mut values = spellings.map(|(_, value)| value.as_bytes());
        match (values.next(), values.next()) {
            (first, None) => Ok(first.filter(|value| !value.is_empty()).map(Cow::from)),
            (_, Some(_)) => Err(NotSingle),
        }
    }
}

impl fmt::Display for HeaderKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HeaderKey::Identity(name) => write!(out, "the authenticated {name}"),
            HeaderKey::Header(name) => write!(out, "the header {name}"),
        }
    }
}

impl TenantKey {
    /// The header that names the tenant, unless the host does.
    pub fn header(&self) -> Option<&HeaderKey> {
        if let TenantKey::Header(key) = self { Some(key) } else { None }
    }
}

impl FilterSettings for TenantKey {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
