//! Tells clients of HTTPS that they can use HTTP/3 (RFC 7838), at the port that they used: only they know how
//! ports in front of this node are mapped.

use std::cell::RefCell;

use http::header::{ALT_SVC, HOST, HeaderValue};
use http::{Response, Version};

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::url::split_port;
use crate::transport::failure::Failure;

/// The field, as it was last made.
#[derive(Debug, Default)]
pub(crate) struct AltSvc(RefCell<Option<(u16, HeaderValue)>>);

impl AltSvc {
    /// Adds the field to the response to a request, unless a rule has set it.
    pub(crate) fn announce(
        &self,
        exchange: &Exchange,
        response: &mut Response<ProxyBody>,
        failure: Option<Failure>,
    ) {
        let parts = &exchange.parts;
        let response = response.headers_mut();
        if !exchange.client.may_use_http3() || response.contains_key(ALT_SVC) {
            return;
        }
        // A handshake of QUIC never asks for a client certificate, and is never passed through.
        if exchange.client.chain().is_some() || failure.is_some_and(Failure::needs_own_handshake) {
            response.insert(ALT_SVC, HeaderValue::from_static("clear"));
            return;
        }
        if parts.version == Version::HTTP_3 {
            return;
        }
        let host = || parts.headers.get(HOST).and_then(|host| split_port(host.to_str().ok()?).1);
        let port = parts.uri.port_u16().or_else(host).unwrap_or(DEFAULT_PORT);
        if let Some(value) = self.value(port) {
            response.insert(ALT_SVC, value);
        }
    }

    fn value(&self, port: u16) -> Option<HeaderValue> {
        let mut last = self.0.borrow_mut();
        if let Some((_, value)) = last.as_ref().filter(|(of, _)| *of == port) {
            return Some(value.clone());
        }
        let value = HeaderValue::try_from(format!("h3=\":{port}\"; ma={SECONDS}")).ok()?;
        Some(last.insert((port, value)).1.clone())
    }
}

/// The port of URLs that name none.
const DEFAULT_PORT: u16 = 443;
/// For how long clients remember it.
const SECONDS: u32 = 3_600;
