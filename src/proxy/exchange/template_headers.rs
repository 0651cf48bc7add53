//! Which value a template gets for a request header.
//!
//! Invariant: if the proxy withholds a header from targets or auth services because the client
//! could have forged it, templates cannot read it either. This holds in every phase, even before
//! authentication.

use http::header::{CONNECTION, FORWARDED, HeaderMap, HeaderName, HeaderValue};
use tradewind_rules::filters::ActiveFilters;
use tradewind_rules::filters::header_spelling::is_read_as;

use crate::transport::fields::headers;
use crate::transport::fields::headers::REQUEST_ID;

/// Where the headers of a request come from.
pub(crate) struct HeaderSources<'e> {
    pub(crate) received: &'e HeaderMap,
    /// The headers that authentication has added so far.
    pub(crate) added: &'e [(HeaderName, HeaderValue)],
    pub(crate) generated_id: Option<&'e HeaderValue>,
    /// The filters of the rule and its sites, which reserve headers for authentication.
    pub(crate) filters: Option<&'e ActiveFilters>,
    pub(crate) is_from_trusted_proxy: bool,
}

impl<'e> HeaderSources<'e> {
    /// The first value of the header with this lower-case name.
    pub(crate) fn first(&self, name: &str) -> Option<&'e HeaderValue> {
        let added = self.added.iter().find(|(added, _)| is_read_as(name, added.as_str()));
        if let Some((_, value)) = added {
            return Some(value);
        }
        if name == REQUEST_ID && self.generated_id.is_some() {
            return self.generated_id;
        }

        let value = self.received.get(name)?;
        let name: HeaderName = name.parse().ok()?;
        (!self.is_withheld(&name)).then_some(value)
    }

    fn is_withheld(&self, name: &HeaderName) -> bool {
        let is_identity = self.filters.is_some_and(|filters| filters.reserves(name));
        let is_forwarding =
            *name == FORWARDED || headers::is_forwarding_header(name.as_str().as_bytes());

        is_identity
            || is_forwarding && !self.is_from_trusted_proxy
            || headers::is_hop_by_hop(name)
            || headers::lists(self.received, &CONNECTION, name.as_str())
    }
}
