//! Converts the fields of an HTTP/3 request into a request head (RFC 9114, sections 4.2 and 4.3).
//! The checks that apply to all HTTP versions follow in `phases/admission.rs`.

use bytes::Bytes;
use h2::ext::Protocol;
use http::header::{CONNECTION, HeaderName, HeaderValue, TE, TRANSFER_ENCODING, UPGRADE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, Method, Request, Uri, Version, request};

use crate::transport::http3::field_lines::{FieldLines, QpackName, SectionError};

/// The pseudo-header fields of a request, such as `:method`.
#[derive(Default)]
struct PseudoFields {
    method: Option<Method>,
    scheme: Option<Scheme>,
    authority: Option<Authority>,
    path: Option<PathAndQuery>,
    protocol: Option<Protocol>,
}

/// Decodes a QPACK field section into a request head.
pub(crate) fn read(section: Bytes) -> Result<request::Parts, SectionError> {
    let mut lines = FieldLines::new(section)?;
    let mut pseudo = PseudoFields::default();
    let mut headers = HeaderMap::new();

    while let Some((name, value)) = lines.next()? {
        match name {
            QpackName::Field(name) => {
                let value = HeaderValue::from_maybe_shared(value);
                let value = value.map_err(|_| SectionError::Malformed)?;
                if is_connection_specific(&name, &value) {
                    return Err(SectionError::Malformed);
                }
                headers.append(name, value);
            }
            _ if !headers.is_empty() => return Err(SectionError::Malformed),
            name => pseudo.set(&name, value).ok_or(SectionError::Malformed)?,
        }
    }

    let (mut parts, ()) = Request::new(()).into_parts();
    let has_host = headers.contains_key(http::header::HOST);
    parts.headers = headers;
    parts.version = Version::HTTP_3;
    pseudo.fill(&mut parts, has_host).ok_or(SectionError::Malformed)?;
    Ok(parts)
}

/// Whether a field is connection-specific, which makes an HTTP/3 message malformed.
fn is_connection_specific(name: &HeaderName, value: &HeaderValue) -> bool {
    [CONNECTION, TRANSFER_ENCODING, UPGRADE].contains(name)
        || matches!(name.as_str(), "keep-alive" | "proxy-connection")
        || *name == TE && value != "trailers"
}

impl PseudoFields {
    /// Stores a pseudo-header field. Returns `None` if the field is invalid, repeated, or not
    /// allowed in a request.
    fn set(&mut self, name: &QpackName, value: Bytes) -> Option<()> {
        fn once<T>(field: &mut Option<T>, value: Option<T>) -> Option<()> {
            if field.is_some() {
                return None;
            }
            *field = Some(value?);
            Some(())
        }

        match name {
            QpackName::Scheme | QpackName::Path if value.is_empty() => None,
            QpackName::Method => once(&mut self.method, Method::from_bytes(&value).ok()),
            QpackName::Scheme => once(&mut self.scheme, Scheme::try_from(&value[..]).ok()),
            QpackName::Authority => {
                once(&mut self.authority, Authority::from_maybe_shared(value).ok())
            }
            // Refuse a fragment, which `PathAndQuery` would silently drop.
            QpackName::Path if value.contains(&b'#') => None,
            QpackName::Path => once(&mut self.path, PathAndQuery::from_maybe_shared(value).ok()),
            QpackName::Protocol => {
                once(&mut self.protocol, str::from_utf8(&value).ok().map(Protocol::from))
            }
            QpackName::Status | QpackName::Field(_) => None,
        }
    }

    /// Sets the method and the URI in `parts`. Returns `None` if a required field is missing or a
    /// forbidden field is present.
    fn fill(self, parts: &mut request::Parts, has_host: bool) -> Option<()> {
        let PseudoFields { method, scheme, authority, path, protocol } = self;
        parts.method = method?;

        let is_connect = parts.method == Method::CONNECT;
        if is_connect && protocol.is_none() {
            // A plain CONNECT has only an authority (RFC 9114, section 4.4). No rule matches such a
            // request.
            if scheme.is_some() || path.is_some() {
                return None;
            }
            parts.uri = Uri::from(authority?);
            return Some(());
        }

        // Allow `:protocol` only with CONNECT, and require `:authority` or `Host`.
        if protocol.is_some() && !is_connect || authority.is_none() && !has_host {
            return None;
        }

        // Build the URI.
        let scheme = scheme?;
        let mut uri = http::uri::Parts::default();
        // Leave out the scheme if only the `Host` header names the host, because a `Uri` cannot
        // have a scheme without an authority.
        if authority.is_some() {
            uri.scheme = Some(scheme);
        }
        uri.authority = authority;
        uri.path_and_query = Some(path?);
        parts.uri = Uri::from_parts(uri).ok()?;

        if let Some(protocol) = protocol {
            parts.extensions.insert(protocol);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fields as literals, without any number.
    fn section(fields: &[(&str, &str)]) -> Bytes {
        let mut coded = vec![0, 0];
        for (name, value) in fields {
            assert!(name.len() < 134 && value.len() < 127);
            match name.len().checked_sub(7) {
                None => coded.push(0x20 | name.len() as u8),
                Some(rest) => coded.extend([0x27, rest as u8]),
            }
            coded.extend(name.bytes());
            coded.push(value.len() as u8);
            coded.extend(value.bytes());
        }
        coded.into()
    }

    const GET: [(&str, &str); 4] =
        [(":method", "GET"), (":scheme", "https"), (":authority", "a:1"), (":path", "/x?y")];

    fn with(more: &[(&str, &str)]) -> Result<request::Parts, SectionError> {
        read(section(&[&GET[..], more].concat()))
    }

    #[test]
    fn parses_http3_request_headers() {
        let parts = with(&[("te", "trailers"), ("x", "1"), ("x", "2")]).unwrap();
        assert_eq!((parts.method, parts.version), (Method::GET, Version::HTTP_3));
        assert_eq!(parts.uri, "https://a:1/x?y");
        assert_eq!(parts.headers.get_all("x").iter().count(), 2);
        let parts =
            read(section(&[GET[0], GET[1], GET[3], ("host", "b")])).expect("Host is enough");
        assert_eq!((parts.uri.path(), parts.uri.host()), ("/x", None));
    }

    #[test]
    fn accepts_websocket_connect_over_http3() {
        let parts = read(section(&[
            (":method", "CONNECT"),
            (":protocol", "websocket"),
            GET[1],
            GET[2],
            GET[3],
        ]));
        let protocol = parts.unwrap().extensions.get::<Protocol>().cloned();
        assert_eq!(protocol, Some(Protocol::from_static("websocket")));
        assert!(read(section(&[(":method", "CONNECT"), GET[2]])).is_ok());
    }

    #[test]
    fn rejects_malformed_http3_request_headers() {
        let more: [&[(&str, &str)]; 11] = [
            &[("connection", "close")],
            &[("transfer-encoding", "chunked")],
            &[("keep-alive", "1")],
            &[("te", "gzip")],
            &[("x", "1"), (":path", "/")],
            &[(":path", "/again")],
            &[(":status", "200")],
            &[(":other", "1")],
            &[("X", "1")],
            &[("x", "a\nb")],
            &[(":protocol", "websocket")],
        ];
        for more in more {
            assert_eq!(with(more).err(), Some(SectionError::Malformed), "{more:?}");
        }

        for missing in GET {
            let rest: Vec<_> = GET.into_iter().filter(|field| *field != missing).collect();
            assert_eq!(read(section(&rest)).err(), Some(SectionError::Malformed), "{rest:?}");
        }

        let cases = [
            [GET[0], GET[1], GET[2], (":path", "")],
            [GET[0], GET[1], GET[2], (":path", "/a#b")],
            [GET[0], (":scheme", ""), GET[2], GET[3]],
            [(":method", "CONNECT"), GET[1], GET[2], GET[3]],
        ];
        for case in cases {
            assert_eq!(read(section(&case)).err(), Some(SectionError::Malformed), "{case:?}");
        }
    }
}
