//! Advertises HTTP/3 to HTTPS clients with `Alt-Svc` (RFC 7838).
//!
//! The advertised port is the one that the client used, because the node does not know how ports in
//! front of it are mapped.

use std::cell::RefCell;

use http::header::{ALT_SVC, HOST, HeaderValue};
use http::{Response, Version};

use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::url::split_port;
use crate::transport::failure::RequestFailure;

/// Caches the most recent `Alt-Svc` value, together with its port.
#[derive(Debug, Default)]
pub(crate) struct AltSvc(RefCell<Option<(u16, HeaderValue)>>);

impl AltSvc {
    /// Adds `Alt-Svc` to a response, unless a rule has set that header.
    pub(crate) fn announce(
        &self,
        exchange: &Exchange,
        response: &mut Response<ProxyBody>,
        failure: Option<RequestFailure>,
    ) {
        let parts = &exchange.parts;
        let response = response.headers_mut();
        if !exchange.client.may_use_http3() || response.contains_key(ALT_SVC) {
            return;
        }

        // Withdraw HTTP/3 if the client needs a client certificate or TLS passthrough. The node
        // supports neither over QUIC.
        if exchange.client.chain().is_some()
            || failure.is_some_and(RequestFailure::needs_own_handshake)
        {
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

        let value = format!("h3=\":{port}\"; ma={MAX_AGE_SECONDS}");
        let value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        Some(last.insert((port, value)).1.clone())
    }
}

const DEFAULT_PORT: u16 = 443;
/// For how long clients remember the `Alt-Svc` entry.
const MAX_AGE_SECONDS: u32 = 3_600;
