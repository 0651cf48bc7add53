//! The request that is explained: its URL, its client, and the headers that templates would read.

use std::net::IpAddr;

use http::header::{HeaderName, HeaderValue};
use http::{HeaderMap, Request, request, uri};
use tradewind_matching::matcher::MatchInput;
use tradewind_rules::filters::{ActiveFilters, AuthMethod, TemplateHeaders};

use crate::exchange::template_headers::HeaderSources;
use crate::exchange::url;
use crate::exchange::url::{BadRequest, RequestUrl};
use crate::transport::fields::headers::REQUEST_ID;

/// The client's address, stored in the extensions of the request to explain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientAddress(pub(crate) IpAddr);

/// The address of the proxy in front of the node, stored in the extensions of the request to
/// explain.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerAddress(pub(super) IpAddr);

/// The name of the receiving port, stored in the extensions of the request to explain.
#[derive(Clone, Debug)]
pub(super) struct PortName(pub(super) String);

/// The headers that templates read from the request to explain. If only a real request would have a
/// value, the header's name in upper case serves as a placeholder.
pub(super) struct DescribedHeaders<'r> {
    received: &'r HeaderMap,
    filters: &'r ActiveFilters,
    identity: Vec<(HeaderName, HeaderValue)>,
    generated_id: Option<HeaderValue>,
}

/// The host of the request to explain, as rules see it. `None` if the request is malformed.
pub fn host_of(request: &Request<()>) -> Option<String> {
    let authority = url::authority(request.uri(), request.headers(), request.version());
    authority.ok().map(|authority| authority.host.into_owned())
}

/// The name of the port at which the request to explain arrives, if one is given.
pub fn port_of(extensions: &http::Extensions) -> Option<&str> {
    extensions.get().map(|PortName(name)| name.as_str())
}

/// Parses the URL as the admission phase does for a real request.
pub(super) fn url_of(parts: &request::Parts) -> Result<RequestUrl<'_>, BadRequest> {
    let authority = url::authority(&parts.uri, &parts.headers, parts.version)?;
    let path = url::path(&parts.uri, &parts.method)?;
    let scheme = if parts.uri.scheme() == Some(&uri::Scheme::HTTPS) { "https" } else { "http" };
    Ok(RequestUrl { scheme, authority, path, uri: &parts.uri })
}

/// The request as the conditions of rules see it.
pub(super) fn match_input<'r>(
    parts: &'r request::Parts,
    url: &'r RequestUrl<'_>,
) -> MatchInput<'r> {
    let client = parts.extensions.get().map(|ClientAddress(address)| *address);
    MatchInput {
        client,
        peer: parts.extensions.get().map(|PeerAddress(address)| *address).or(client),
        headers: Some(&parts.headers),
        port: port_of(&parts.extensions),
        ..url.match_input(&parts.method)
    }
}

impl<'r> DescribedHeaders<'r> {
    /// Builds the headers as they are after the authentication methods in `succeeded` have run.
    pub(super) fn new<'m>(
        received: &'r HeaderMap,
        filters: &'r ActiveFilters,
        succeeded: impl Iterator<Item = &'m AuthMethod>,
    ) -> DescribedHeaders<'r> {
        let placeholder = |name: &HeaderName| {
            HeaderValue::from_bytes(name.as_str().to_uppercase().as_bytes()).ok()
        };
        let names = succeeded.flat_map(AuthMethod::headers);
        let identity = names.filter_map(|name| Some((name.clone(), placeholder(name)?))).collect();

        let generated_id =
            if received.contains_key(REQUEST_ID) { None } else { placeholder(&REQUEST_ID) };
        DescribedHeaders { received, filters, identity, generated_id }
    }
}

impl TemplateHeaders for DescribedHeaders<'_> {
    fn first(&self, name: &str) -> &[u8] {
        let sources = HeaderSources {
            received: self.received,
            added: &self.identity,
            generated_id: self.generated_id.as_ref(),
            filters: Some(self.filters),
            is_from_trusted_proxy: false,
        };
        sources.first(name).map_or(&[], HeaderValue::as_bytes)
    }
}
