//! Whether a request asks for a tunnel, and whether the target agrees: Upgrade of HTTP/1.1 (RFC
//! 9110, section 7.8) and WebSocket over HTTP/2 and HTTP/3 (RFC 8441, RFC 9220).
//!
//! WebSocket, SPDY/3.1 (`kubectl exec`), `tcp` (`docker attach`) and other protocols are allowed.
//! `h2c` is not, because it would let a client bypass the rules.

use aws_lc_rs::digest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use h2::ext::Protocol;
use http::header::{
    CONNECTION, HeaderMap, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    UPGRADE,
};
use http::{Method, Version, request, response};
use http_body::Body;

use crate::transport::bodies::client_body::ClientBody;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::headers;

/// The tunnel that a request asks for.
pub(crate) enum UpgradeRequest {
    /// An ordinary request.
    None,
    /// An HTTP/1.1 upgrade. Holds the `Upgrade` value that the target receives.
    Connection(HeaderValue),
    /// A WebSocket over an HTTP/2 or HTTP/3 stream (RFC 8441).
    Stream,
    /// A passthrough connection. A target receives its raw bytes at once. A relay first receives an
    /// HTTP upgrade request.
    ///
    /// Holds the first bytes that each attempt sends, up to the end of the TLS hello. At a relay,
    /// these bytes arrive through the tunnel instead.
    Bytes(Bytes),
}

impl UpgradeRequest {
    /// Determines the tunnel that a request asks for. A WebSocket request over HTTP/2 or HTTP/3 is
    /// rewritten to its HTTP/1.1 form, so that rules and targets see no difference.
    pub(crate) fn by(
        parts: &mut request::Parts,
        presence: HeaderPresence,
        body: &ClientBody,
    ) -> UpgradeRequest {
        if parts.method == Method::CONNECT && parts.version >= Version::HTTP_2 {
            let protocol = parts.extensions.get::<Protocol>();
            let websocket = protocol.is_some_and(|it| it.as_str().eq_ignore_ascii_case(WEBSOCKET));
            if websocket {
                parts.method = Method::GET;
                let key = BASE64.encode(rand::random::<[u8; 16]>());
                if let Ok(key) = HeaderValue::from_bytes(key.as_bytes()) {
                    parts.headers.insert(SEC_WEBSOCKET_KEY, key);
                }
                return UpgradeRequest::Stream;
            }
        }

        let upgrades = parts.version == Version::HTTP_11
            && presence.upgrade
            && headers::lists(&parts.headers, &CONNECTION, "upgrade");
        if !upgrades {
            return UpgradeRequest::None;
        }

        let may_open_websocket = parts.method == Method::GET && body.is_end_stream();
        protocols(&parts.headers, may_open_websocket)
            .map_or(UpgradeRequest::None, UpgradeRequest::Connection)
    }

    pub(crate) fn is_tunnel(&self) -> bool {
        !matches!(self, UpgradeRequest::None)
    }

    /// Whether this is a WebSocket over HTTP/2 or HTTP/3 (extended CONNECT).
    pub(crate) fn is_stream(&self) -> bool {
        matches!(self, UpgradeRequest::Stream)
    }

    /// Whether the request represents a passthrough connection.
    pub(crate) fn is_bytes(&self) -> bool {
        matches!(self, UpgradeRequest::Bytes(_))
    }

    /// Adds the `Connection` and `Upgrade` headers that request this upgrade from the next hop, or
    /// confirm it.
    pub(crate) fn announce(&self, mut add: impl FnMut(HeaderName, HeaderValue)) {
        let protocols = match self {
            UpgradeRequest::None => return,
            UpgradeRequest::Connection(protocols) => protocols.clone(),
            UpgradeRequest::Stream => HeaderValue::from_static(WEBSOCKET),
            UpgradeRequest::Bytes(_) => HeaderValue::from_static(BYTES),
        };

        add(CONNECTION, HeaderValue::from_static("upgrade"));
        add(UPGRADE, protocols);
    }

    /// Returns the protocols that the target has chosen, or `None` if it has not agreed to the
    /// offered upgrade.
    ///
    /// For a WebSocket over HTTP/2 or HTTP/3, this also checks `Sec-WebSocket-Accept`, because the
    /// proxy generated the key and the client cannot check it.
    pub(crate) fn agreed(&self, asked: &HeaderMap, parts: &response::Parts) -> Option<HeaderValue> {
        let mut lines = parts.headers.get_all(UPGRADE).iter();
        let chosen = lines.next()?;
        if lines.next().is_some() {
            return None;
        }

        let among = |offered: &[u8]| {
            let named = |one: &[u8]| members(offered).any(|other| other.eq_ignore_ascii_case(one));
            // A target may choose several protocols that are layered (RFC 9110, section 7.8).
            let mut chosen = members(chosen.as_bytes()).peekable();
            chosen.peek().is_some() && chosen.all(named)
        };

        let agreed = match self {
            UpgradeRequest::None => false,
            UpgradeRequest::Connection(protocols) => among(protocols.as_bytes()),
            UpgradeRequest::Stream => {
                among(WEBSOCKET.as_bytes()) && has_valid_accept(asked, &parts.headers)
            }
            UpgradeRequest::Bytes(_) => among(BYTES.as_bytes()),
        };
        agreed.then(|| chosen.clone())
    }
}

/// Whether `Sec-WebSocket-Accept` matches the request's key (RFC 6455, section 4.2.2).
fn has_valid_accept(asked: &HeaderMap, answered: &HeaderMap) -> bool {
    let key = asked.get(SEC_WEBSOCKET_KEY).map_or(&b""[..], HeaderValue::as_bytes);
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &[key, KEY_SUFFIX].concat());
    let proof = BASE64.encode(digest.as_ref());
    answered.get(SEC_WEBSOCKET_ACCEPT).is_some_and(|said| said.as_bytes() == proof.as_bytes())
}

/// Builds the `Upgrade` value for the target from those of the client's protocols that are allowed.
/// Returns `None` if none is.
fn protocols(headers: &HeaderMap, may_open_websocket: bool) -> Option<HeaderValue> {
    let lines = headers.get_all(UPGRADE).iter();
    let offered = lines.flat_map(|line| members(line.as_bytes())).filter_map(|one| {
        let is_websocket = one.eq_ignore_ascii_case(WEBSOCKET.as_bytes());
        // Some targets accept only the lower-case spelling.
        let one = if is_websocket { WEBSOCKET.as_bytes() } else { one };
        (is_protocol(one) && (!is_websocket || may_open_websocket)).then_some(one)
    });
    let offered: Vec<&[u8]> = offered.collect();

    if offered.is_empty() {
        return None;
    }
    HeaderValue::from_bytes(&offered.join(&b", "[..])).ok()
}

/// Whether `text` is the `name[/version]` of a protocol that a tunnel may carry.
///
/// Every form of HTTP is refused, including HTTP inside TLS (RFC 2817), because its requests would
/// bypass all rules. The names of HTTP/2 are `h2c`, draft names such as `h2c-14`, and `h2` over
/// TLS.
fn is_protocol(text: &[u8]) -> bool {
    let is_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~/".contains(byte);
    let begins = |with: &str| {
        text.get(..with.len()).is_some_and(|start| start.eq_ignore_ascii_case(with.as_bytes()))
    };

    let is_http =
        text.eq_ignore_ascii_case(b"h2") || ["h2c", "HTTP/", "TLS/", BYTES].into_iter().any(begins);
    !is_http && text.iter().all(is_token)
}

/// Splits a comma-separated header value.
fn members(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| *byte == b',').map(<[u8]>::trim_ascii).filter(|one| !one.is_empty())
}

/// The GUID that is appended to a WebSocket key (RFC 6455, section 1.3).
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The name of the WebSocket protocol, which browsers ask for. No other upgrade is supported over
/// HTTP/2 or HTTP/3.
const WEBSOCKET: &str = "websocket";
/// The upgrade protocol for a passthrough connection. Only nodes may request it from each other.
pub(crate) const BYTES: &str = "tradewind-tcp";
