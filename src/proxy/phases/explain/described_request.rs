//! Parses the query of `GET /v1/explain` into the request to explain.

use http::header::{HOST, HeaderName, HeaderValue};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Method, Request, Uri, Version};
use percent_encoding::percent_decode_str;
use tradewind_model::rule::ports::{DEFAULT_PORT, is_port_name};

use crate::phases::explain::request::{ClientAddress, PeerAddress, PortName};

/// The request that a query describes:
/// `?method=GET&url=http://shop.example/api&header=x-beta:%201&client=203.0.113.9`.
pub fn described_request(query: &str) -> Result<Request<()>, String> {
    let mut request = Request::new(());
    // Use HTTP/1.0, because only that version allows a request without a `Host`.
    *request.version_mut() = Version::HTTP_10;

    // Apply each query parameter to the request.
    let mut url = None;
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let spaced = value.replace('+', " ");
        let value = percent_decode_str(&spaced).decode_utf8_lossy();
        let address = || value.parse().map_err(|_| format!("invalid IP address {value:?}"));

        match name {
            "method" => {
                *request.method_mut() = Method::from_bytes(value.as_bytes())
                    .map_err(|_| format!("invalid method {value:?}"))?;
            }
            "url" => url = Some(value.parse::<Uri>().map_err(|_| unreadable(&value))?),
            "header" => {
                let (name, value) = header(&value)
                    .ok_or_else(|| format!("invalid header {value:?}: expected NAME: VALUE"))?;
                request.headers_mut().append(name, value);
            }
            "client" => _ = request.extensions_mut().insert(ClientAddress(address()?)),
            "peer" => _ = request.extensions_mut().insert(PeerAddress(address()?)),
            "port" if value == DEFAULT_PORT => {}
            "port" if is_port_name(&value) => {
                _ = request.extensions_mut().insert(PortName(value.into()))
            }
            "port" => {
                return Err(format!(
                    "invalid port name {value:?}: expected the NAME from a node's --port \
                     NAME=ADDRESS"
                ));
            }
            other => return Err(format!("unknown parameter {other:?}")),
        }
    }

    // Require a URL unless a port is named, because a plain TCP connection has no URL.
    let url = url.or_else(|| request.extensions().get::<PortName>().map(|_| Uri::default()));
    let url = url.ok_or("the url parameter is required")?;

    // A `Host` header overrides the URL's host, as with `curl -H host:… URL`.
    let url = match request.headers_mut().remove(HOST) {
        Some(host) => with_host(url, &host).ok_or("invalid Host header")?,
        None => url,
    };

    *request.uri_mut() = url;
    Ok(request)
}

fn unreadable(url: &str) -> String {
    if url.is_ascii() {
        return format!("invalid URL {url:?}: expected a URL such as http://shop.example/path");
    }
    "the URL contains non-ASCII characters; use Punycode for the host, such as \
     xn--mnchen-3ya.example, and percent-encode the path"
        .to_owned()
}

fn with_host(url: Uri, host: &HeaderValue) -> Option<Uri> {
    let mut parts = url.into_parts();
    parts.authority = Some(Authority::try_from(host.as_bytes()).ok()?);
    parts.scheme = parts.scheme.or(Some(Scheme::HTTP));
    parts.path_and_query = parts.path_and_query.or_else(|| Some(PathAndQuery::from_static("/")));
    Uri::from_parts(parts).ok()
}

fn header(text: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once(':')?;
    Some((name.trim().parse().ok()?, HeaderValue::from_bytes(value.trim().as_bytes()).ok()?))
}
