//! The URL of a request, parsed once: for matching, for redirects and for forwarding.
//!
//! Refuses everything that two parsers could read differently (RFC 9112, section 3.2).

use std::borrow::Cow;
use std::net::Ipv6Addr;

use http::header::{HOST, HeaderMap, HeaderValue};
use http::{Method, Uri, Version, request};
use tradewind_matching::matcher;
use tradewind_matching::matcher::MatchInput;

use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::headers;

/// Why a request is refused before it is routed; `as_str` describes each reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadRequest {
    NoHost,
    ManyHosts,
    BadHost,
    BadTarget,
    BadPath,
    Blanks,
    BadLength,
    BadTransferCoding,
}

impl BadRequest {
    /// The reason as text for the client.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            BadRequest::NoHost => "the request has no Host header",
            BadRequest::ManyHosts => "the request has more than one Host header",
            BadRequest::BadHost => "invalid Host header",
            BadRequest::BadTarget => "invalid request target",
            BadRequest::BadPath => {
                "the path contains `..` segments, a fragment or control characters"
            }
            BadRequest::Blanks => "a header value has leading or trailing whitespace",
            BadRequest::BadLength => "Content-Length must be a single number",
            BadRequest::BadTransferCoding => "only chunked transfer encoding is supported",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct RequestUrl<'r> {
    /// How the client reached the fleet: `http` or `https`.
    pub(crate) scheme: &'static str,
    pub(crate) authority: RequestAuthority<'r>,
    /// The normalised path, without `.` segments.
    pub(crate) path: Cow<'r, str>,
    /// The URI as the client sent it.
    pub(crate) uri: &'r Uri,
}

impl RequestUrl<'_> {
    /// Builds the input for the conditions of rules, without the client's address and headers.
    pub(crate) fn match_input<'r>(&'r self, method: &'r Method) -> MatchInput<'r> {
        MatchInput {
            scheme: self.scheme,
            host: &self.authority.host,
            method: method.as_str(),
            path: &self.path,
            query: self.uri.query(),
            client: None,
            peer: None,
            port: None,
            headers: None,
        }
    }
}

/// The result of parsing a URL, in a form that borrows nothing from the head of the request.
#[derive(Clone, Default)]
pub(crate) struct StoredUrl {
    /// The authority as the client sent it. `None` for an HTTP/1.0 request without a host.
    pub(crate) authority: Option<HeaderValue>,
    /// The normalised host. Like `path`, it is set only if it differs from what the client sent.
    host: Option<Box<str>>,
    path: Option<Box<str>>,
    /// The length of the host. Unless `host` is set, the host is this prefix of `authority`.
    host_length: usize,
}

impl StoredUrl {
    /// Keeps the authority and the normal path of this URI.
    pub(crate) fn new(authority: &RequestAuthority<'_>, path: &str, uri: &Uri) -> StoredUrl {
        let host = &*authority.host;
        StoredUrl {
            authority: authority.field(),
            host: (host.as_ptr() != authority.whole.as_ptr()).then(|| host.into()),
            path: (!std::ptr::eq(path, uri.path())).then(|| path.into()),
            host_length: host.len(),
        }
    }

    /// Returns the normalised path. This is cheaper than `view`.
    pub(crate) fn path<'r>(&'r self, uri: &'r Uri) -> &'r str {
        self.path.as_deref().unwrap_or_else(|| uri.path())
    }

    /// Rebuilds the `RequestUrl`. `uri` must be the URI from which this value was parsed.
    pub(crate) fn view<'r>(&'r self, scheme: &'static str, uri: &'r Uri) -> RequestUrl<'r> {
        let field = self.authority.as_ref();
        let whole = field.and_then(|field| str::from_utf8(field.as_bytes()).ok()).unwrap_or("");
        let host = self.host.as_deref().or(whole.get(..self.host_length)).unwrap_or("");
        let authority = RequestAuthority { whole, host: Cow::Borrowed(host), field };
        let path = Cow::Borrowed(self.path(uri));
        RequestUrl { scheme, authority, path, uri }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestAuthority<'r> {
    /// The authority as the client sent it, for the target's `Host`. Empty for an HTTP/1.0 request
    /// without a host.
    pub(crate) whole: &'r str,
    /// The host for matching: in lower case, without the port and a trailing dot.
    pub(crate) host: Cow<'r, str>,
    /// The `Host` header, if the authority came from it.
    field: Option<&'r HeaderValue>,
}

impl RequestAuthority<'_> {
    /// Returns the authority as a header value, reusing the received `Host` if possible.
    pub(crate) fn field(&self) -> Option<HeaderValue> {
        match self.field {
            Some(field) => Some(field.clone()),
            None if self.whole.is_empty() => None,
            None => HeaderValue::from_bytes(self.whole.as_bytes()).ok(),
        }
    }

    pub(crate) fn port(&self) -> Option<u16> {
        split_port(self.whole).1
    }
}

/// Determines the authority of a request. An absolute URI takes precedence over `Host` (RFC 9112,
/// section 3.2.2).
pub(crate) fn authority<'r>(
    uri: &'r Uri,
    headers: &'r HeaderMap,
    version: Version,
) -> Result<RequestAuthority<'r>, BadRequest> {
    // Read `Host`, which must not be repeated.
    let field = headers.get(HOST);
    let has_repeated_fields = headers.len() > headers.keys_len();
    if has_repeated_fields && headers.get_all(HOST).iter().nth(1).is_some() {
        return Err(BadRequest::ManyHosts);
    }
    let host = field.map(|value| value.to_str().map_err(|_| BadRequest::BadHost)).transpose()?;

    // Use the authority of an absolute URI, after checking `Host` against it.
    if let Some(scheme) = uri.scheme_str() {
        let authority = uri.authority().ok_or(BadRequest::BadTarget)?;
        if !scheme.eq_ignore_ascii_case("http") && !scheme.eq_ignore_ascii_case("https") {
            return Err(BadRequest::BadTarget);
        }

        if let Some(host) = host {
            parse(host)?;
            // From HTTP/2 on, `Host` must match the authority (RFC 9113, section 8.3.1). In
            // HTTP/1.1 the absolute URI takes precedence.
            let from_host = without_default_port(host, scheme);
            let from_uri = without_default_port(authority.as_str(), scheme);
            let agree = from_host.eq_ignore_ascii_case(from_uri);
            if version >= Version::HTTP_2 && !agree {
                return Err(BadRequest::BadTarget);
            }
        } else if version == Version::HTTP_11 {
            // `Host` is required even with an absolute URI (RFC 9112, section 3.2).
            return Err(BadRequest::NoHost);
        }

        return parse(authority.as_str());
    }

    // Otherwise use `Host`, which is optional only before HTTP/1.1.
    match host {
        Some(host) => Ok(RequestAuthority { field, ..parse(host)? }),
        None if version < Version::HTTP_11 => {
            Ok(RequestAuthority { whole: "", host: Cow::Borrowed(""), field: None })
        }
        None => Err(BadRequest::NoHost),
    }
}

/// Splits a valid authority into host and port, without normalising the host.
pub(crate) fn split_port(authority: &str) -> (&str, Option<u16>) {
    // Splitting at the last colon is safe for IPv6 too. For `[::1]` it leaves `1]`, which does not
    // parse as a port.
    let split = authority.rsplit_once(':');
    let split = split.and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
    split.unwrap_or((authority, None))
}

/// The authority without the default port of its scheme (RFC 3986, section 6.2.3).
fn without_default_port<'a>(authority: &'a str, scheme: &str) -> &'a str {
    let port = if scheme.eq_ignore_ascii_case("https") { ":443" } else { ":80" };
    authority.trim_suffix(port)
}

/// Refuses what h2 accepts although RFC 9113 forbids it: white space around a value (section
/// 8.2.1), a path that begins with its query (8.3.1), a length that is not a number (8.1.1).
pub(crate) fn http2(parts: &request::Parts, presence: HeaderPresence) -> Result<(), BadRequest> {
    if headers::have_surrounding_whitespace(&parts.headers) {
        return Err(BadRequest::Blanks);
    }
    if parts.uri.path_and_query().is_some_and(|path| path.as_str().starts_with('?')) {
        return Err(BadRequest::BadTarget);
    }
    if presence.content_length && headers::content_length(&parts.headers).is_none() {
        return Err(BadRequest::BadLength);
    }
    Ok(())
}

/// Parses `name[:port]`, without user information.
pub(crate) fn parse(text: &str) -> Result<RequestAuthority<'_>, BadRequest> {
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (inside, after) = rest.split_once(']').ok_or(BadRequest::BadHost)?;
            let address: Ipv6Addr = inside.parse().map_err(|_| BadRequest::BadHost)?;
            let port = if after.is_empty() { Some("") } else { after.strip_prefix(':') };
            // The address is converted to the canonical form that rules use (RFC 5952).
            (Cow::Owned(format!("[{address}]")), port.ok_or(BadRequest::BadHost)?)
        }
        None => {
            let (name, port) = text.split_once(':').unwrap_or((text, ""));
            let mut host = Cow::Borrowed(name.trim_suffix('.'));
            if !is_lower_name(&host) {
                host.to_mut().make_ascii_lowercase();
                if !is_lower_name(&host) {
                    return Err(BadRequest::BadHost);
                }
            }
            (host, port)
        }
    };

    if port.len() > 5 || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(BadRequest::BadHost);
    }
    Ok(RequestAuthority { whole: text, host, field: None })
}

/// Whether `text` is a lower-case host name without empty labels.
fn is_lower_name(text: &str) -> bool {
    let mut before = b'.';
    for byte in text.bytes() {
        let is_usual = matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
        if !is_usual && (byte != b'.' || before == b'.') {
            return false;
        }
        before = byte;
    }

    before != b'.' && text.len() <= 253
}

/// Validates the path and normalises it for matching. `*` is allowed only for OPTIONS. Targets
/// receive the original path, which is equivalent.
pub(crate) fn path<'u>(uri: &'u Uri, method: &Method) -> Result<Cow<'u, str>, BadRequest> {
    let path = uri.path();
    if path == "*" {
        let asks_the_server = method == Method::OPTIONS;
        return if asks_the_server { Ok(path.into()) } else { Err(BadRequest::BadTarget) };
    }

    // The fold has no branch per byte, so that the compiler can vectorise it.
    let is_bad = |b: u8| b <= b' ' || b == 0x7f || b == b'#' || b == b'\\';
    let bad = path.bytes().fold(false, |bad, byte| bad | is_bad(byte));
    if bad { Err(BadRequest::BadPath) } else { normal_path(path) }
}

/// The normal form of a path, without its `.` segments.
pub(crate) fn normal_path(path: &str) -> Result<Cow<'_, str>, BadRequest> {
    let path = matcher::normal(path);
    if !path.starts_with('/') {
        return Err(BadRequest::BadPath);
    }

    let dotted = match &path {
        Cow::Borrowed(path) => {
            let path = path.as_bytes();
            path.contains(&b'.') && path.split(|byte| *byte == b'/').any(is_dot_segment)
        }
        Cow::Owned(path) => path.split('/').any(has_dot_segment),
    };

    if dotted { Ok(Cow::Owned(without_dot_segments(&path)?)) } else { Ok(path) }
}

/// Removes the `.` segments from a normalised path (RFC 3986, section 5.2.4).
///
/// `..` is refused, because targets disagree on what it removes. A `.` or `..` next to an encoded
/// slash is refused too, because only some targets decode the slash.
fn without_dot_segments(path: &str) -> Result<String, BadRequest> {
    let mut kept = String::with_capacity(path.len());
    let mut segments = path.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        if segment != "." {
            if has_dot_segment(segment) {
                return Err(BadRequest::BadPath);
            }
            kept.push('/');
            kept.push_str(segment);
        } else if segments.peek().is_none() {
            kept.push('/');
        }
    }

    Ok(kept)
}

/// Whether `segment` is `.` or `..`, or hides one next to an encoded slash, as in `a%2F..`.
fn has_dot_segment(segment: &str) -> bool {
    segment.split("%2F").map(str::as_bytes).any(is_dot_segment)
}

fn is_dot_segment(segment: &[u8]) -> bool {
    matches!(segment, b"." | b"..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authority_parser_normalises_host() {
        let good = [
            ("Shop.Example.COM", "shop.example.com"),
            ("shop.example.com:8080", "shop.example.com"),
            ("shop.example.com.", "shop.example.com"),
            ("[::1]:80", "[::1]"),
            ("[2001:DB8:0:0::1]", "[2001:db8::1]"),
            ("127.0.0.1:9", "127.0.0.1"),
        ];
        for (text, host) in good {
            assert_eq!(parse(text).map(|a| a.host), Ok(host.into()), "{text}");
        }
    }

    #[test]
    fn rejects_malformed_authority() {
        for bad in
            ["", ":80", "a b", "a/b", "u@h", "h:x", "h:1:2", "[::1", "[x]", "a..b", ".a", "é"]
        {
            assert_eq!(parse(bad), Err(BadRequest::BadHost), "{bad}");
        }
    }

    #[test]
    fn rejects_path_traversal_in_any_encoding() {
        for bad in ["/a/../b", "/..", "/a/%2e%2E/b", "/.%2e", "/a/..", "/a/..%2fb", "/a%2F%2e%2e"] {
            let uri: Uri = bad.parse().unwrap();
            assert_eq!(path(&uri, &Method::GET), Err(BadRequest::BadPath), "{bad}");
        }
        // Whether these are dot segments is the target's to say.
        for unclear in ["/%2f%2e", "/a/.%2Fb", "/a%2f./b", "/./a%2f."] {
            let uri: Uri = unclear.parse().unwrap();
            assert_eq!(path(&uri, &Method::GET), Err(BadRequest::BadPath), "{unclear}");
        }
        for good in ["/", "/a/...", "/a/.b", "/a..b/c", "/a%2Fb", "//a"] {
            let uri: Uri = good.parse().unwrap();
            assert_eq!(path(&uri, &Method::GET), Ok(good.into()));
        }
    }

    #[test]
    fn path_normalisation_removes_single_dot_segments() {
        for (sent, matched) in [
            ("/./admin", "/admin"),
            ("/%2e/admin", "/admin"),
            ("/admin/.", "/admin/"),
            ("/admin/%2E/", "/admin/"),
            ("/././a/./b", "/a/b"),
            ("/.", "/"),
            ("/./", "/"),
            ("/.//a%2fb", "//a%2Fb"),
        ] {
            let normal = normal_path(sent);
            assert_eq!(normal.unwrap_or_default(), matched, "{sent}");
        }
    }
}
