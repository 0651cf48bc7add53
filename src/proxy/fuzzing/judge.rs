//! Checks the bytes that the proxy sends to a target, with an independent parser.
//!
//! The parser is stricter than real targets: anything that two parsers could read differently is an
//! error. It follows RFC 9112, and knows nothing about how the proxy builds its requests.

use http::{Request, Response, Uri, request};
use tradewind_model::rule::{Filter, PathRewrite, Rewrite};

use super::wire::Recorded;
use crate::exchange::body::response::ProxyBody;
use crate::routes::active::ActiveRoute;
use crate::transport::bodies::body::RequestBody;

/// The client's request and the rule's changes to it, against which the forwarded request is
/// checked.
pub(super) struct ExpectedRequest {
    method: String,
    /// Path and query.
    target: String,
    /// The authority. `None` for an HTTP/1.0 request without a host.
    pub(super) host: Option<String>,
    pub(super) rewritten_host: Option<String>,
    pub(super) rewrites_path: bool,
    /// The replacement for the path prefix that the rule removes.
    new_prefix: Option<String>,
    /// Names that Connection lists, in lower case.
    listed: Vec<String>,
    /// Protocols that Upgrade offers, in lower case.
    offered: Vec<String>,
    /// The names of the headers that the rule sets or adds.
    added: Vec<String>,
    tunnel: bool,
}

/// A parsed request head.
struct ForwardedHead<'b> {
    method: &'b str,
    target: &'b str,
    fields: Vec<(String, &'b [u8])>,
}

impl ExpectedRequest {
    pub(super) fn new(
        parts: &request::Parts,
        route: &ActiveRoute,
        tunnel: bool,
    ) -> ExpectedRequest {
        let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into();
        let members = |name: &str| {
            let lines = parts.headers.get_all(name).iter();
            let members = lines.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
            members.map(|one| String::from_utf8_lossy(one.trim_ascii()).to_lowercase()).collect()
        };
        let absolute = parts.uri.authority().map(|authority| authority.as_str().to_owned());

        // Collect the rule's changes to the headers and the URL.
        let mut added = Vec::new();
        let mut rewrite = Rewrite::default();
        for filter in &route.rule.filters {
            match filter {
                Filter::RequestHeaders(edits) => {
                    let edits = edits.set.iter().chain(&edits.add);
                    added.extend(edits.map(|(name, _)| name.clone()));
                }
                Filter::Rewrite(settings) => rewrite = settings.clone(),
                Filter::ResponseHeaders(_) | Filter::Other(_) | Filter::Conditional(_) => {}
            }
        }

        let new_path = rewrite.path;
        let new_prefix = match &new_path {
            Some(PathRewrite::Prefix(new)) => Some(new.clone()),
            _ => None,
        };

        ExpectedRequest {
            method: parts.method.to_string(),
            target: parts.uri.path_and_query().map_or("/".into(), |both| both.to_string()),
            host: absolute.or_else(|| parts.headers.get("host").map(text)),
            rewritten_host: rewrite.host,
            rewrites_path: new_path.is_some(),
            new_prefix,
            listed: members("connection"),
            offered: members("upgrade"),
            added,
            tunnel,
        }
    }

    fn judge_target(&self, target: &str) {
        assert!(target.bytes().all(|byte| byte > b' ' && byte != 0x7f), "{target:?}");

        if self.rewrites_path {
            let uri: Uri = target.parse().unwrap_or_else(|why| panic!("{target:?}: {why}"));
            assert!(target.starts_with('/'), "{target:?}");
            let query = self.target.split_once('?').map(|(_, query)| query);
            assert_eq!(uri.query(), query, "{target:?}");

            if let Some(new) = self.new_prefix.as_deref().filter(|new| *new != uri.path()) {
                let sent = self.target.split('?').next().unwrap_or_default();
                let rest = uri.path().strip_prefix(new.trim_end_matches('/'));
                let kept = rest.is_some_and(|rest| sent.ends_with(rest));
                assert!(kept, "{target:?} does not end as {sent:?} does");
            }
        } else {
            assert_eq!(target, self.target);
        }
    }

    fn judge_host(&self, host: &str) {
        let wanted = self.rewritten_host.as_ref().or(self.host.as_ref());
        assert_eq!(host, wanted.map_or(TARGET, String::as_str));
        let odd = |byte: u8| !byte.is_ascii_alphanumeric() && !b"-._:[]".contains(&byte);
        assert!(!host.is_empty() && !host.bytes().any(odd), "{host:?}");
    }

    /// Checks the rules for header names that apply in every HTTP version.
    fn judge_fields<'n>(&self, names: impl Iterator<Item = &'n str>) {
        let names: Vec<&str> = names.collect();
        for once in ["host", "x-forwarded-for", "x-forwarded-proto", "content-length"] {
            assert!(names.iter().filter(|name| **name == once).count() <= 1, "{once} twice");
        }
        for own in ["via", "cdn-loop", "x-forwarded-for", "x-forwarded-proto"] {
            assert!(names.contains(&own), "no {own}");
        }

        for name in names {
            assert!(!HOP_BY_HOP.contains(&name), "{name} goes on");
            let ours =
                PROXY_HEADERS.contains(&name) || self.added.iter().any(|added| added == name);
            let listed = self.listed.iter().any(|listed| listed == name);
            assert!(ours || !listed, "{name} is listed in Connection and goes on");
        }
    }
}

/// Checks the bytes that have been sent to a target so far. They must form a complete request if
/// and only if the client's body is complete.
pub(super) fn judge(seen: &ExpectedRequest, sent: &[u8], body: &Recorded) {
    let Some(end) = sent.windows(4).position(|four| four == b"\r\n\r\n") else {
        // The head may be missing only if the body broke off at once, so that nothing was sent.
        assert!(sent.is_empty(), "half a head: {:?}", String::from_utf8_lossy(sent));
        assert!(!body.whole.get(), "a whole request is sent");
        return;
    };

    // Check the request line and the host.
    let head = ForwardedHead::read(&sent[..end]);
    assert_eq!(head.method, seen.method);
    seen.judge_target(head.target);
    seen.judge_host(&head.one("host").unwrap_or_else(|| panic!("no Host")));

    // Check that an upgrade names only protocols that the client has offered, and never HTTP.
    if seen.tunnel {
        let protocols = head.one("upgrade").unwrap_or_default().to_lowercase();
        for protocol in protocols.split(", ") {
            let is_http = protocol == "h2"
                || ["h2c", "http/", "tls/"].iter().any(|http| protocol.starts_with(http));
            let offered = seen.offered.iter().any(|offered| offered == protocol);
            assert!(offered && !is_http, "{protocol:?} goes on");
        }
        assert_eq!(head.one("connection").as_deref(), Some("upgrade"));
    }

    // Check the headers that concern trailers.
    let names = head.fields.iter().map(|(name, _)| name.as_str());
    let framing = |name: &&str| ["transfer-encoding", "trailer"].contains(name);
    if let Some(trailers) = head.one("trailer") {
        assert!(head.one("transfer-encoding").is_some(), "trailers behind no chunks");
        judge_announced(&trailers);
    }

    let te = head.one("te");
    if let Some(te) = &te {
        assert_eq!((te.as_str(), head.one("connection").as_deref()), ("trailers", Some("te")));
    }

    // Check the other headers. Skip the hop-by-hop headers that the proxy writes itself, for its
    // connection to the target.
    let is_from_proxy = |name: &&str| match *name {
        "connection" => seen.tunnel || te.is_some(),
        "upgrade" => seen.tunnel,
        "te" => true,
        _ => false,
    };
    seen.judge_fields(names.filter(|name| !framing(name) && !is_from_proxy(name)));

    // Decode the forwarded body.
    let given = body.bytes.borrow();
    let rest = &sent[end + 4..];
    let (carried, whole) = match (head.one("transfer-encoding"), head.one("content-length")) {
        (Some(_), Some(_)) => panic!("framed twice"),
        (Some(coding), None) => {
            assert_eq!(coding, "chunked");
            chunked(rest)
        }
        (None, length) => {
            let length = length.map_or(0, |length| digits(&length));
            assert!(rest.len() <= length, "{} bytes behind the request", rest.len() - length);
            (rest.to_vec(), rest.len() == length)
        }
    };

    // Compare it with the client's body.
    assert!(given.starts_with(&carried), "the body is another");
    if body.whole.get() {
        assert!(whole && carried.len() == given.len(), "a whole body does not arrive");
    } else {
        let shown = String::from_utf8_lossy(sent);
        assert!(!whole, "a body that broke off arrives as whole: {shown}");
    }
}

/// Checks a request that is forwarded over HTTP/2, which has no textual framing.
pub(super) fn judge_http2(seen: &ExpectedRequest, request: &Request<RequestBody>) {
    let uri = request.uri();
    assert_eq!(request.method().as_str(), seen.method);
    seen.judge_target(uri.path_and_query().map_or("", |both| both.as_str()));
    seen.judge_host(uri.authority().map_or("", |authority| authority.as_str()));
    assert_eq!(uri.scheme_str(), Some("http"));

    let headers = request.headers();
    assert!(!headers.contains_key("host"));
    let own = |name: &&str| !["te", "trailer"].contains(name);
    if let Some(te) = headers.get("te") {
        assert_eq!(te, "trailers");
    }
    seen.judge_fields(headers.iter().map(|(name, _)| name.as_str()).filter(own));
}

/// Checks the `Location` of a response that a rule has generated.
pub(super) fn answered(asked: &Uri, response: &Response<ProxyBody>) {
    if let Some(location) = response.headers().get("location") {
        let text = location.to_str().unwrap_or_else(|why| panic!("{location:?}: {why}"));
        let uri: Uri = text.parse().unwrap_or_else(|why| panic!("{text:?}: {why}"));
        assert!(uri.authority().is_none_or(|at| at.host() == "moved.example"), "{text:?}");
        assert_ne!(uri, *asked, "a redirect leads in circles");
    }
}

impl<'b> ForwardedHead<'b> {
    /// Parses a head strictly. Lines must end in CRLF, contain no other CR, LF or NUL, and not be
    /// folded.
    fn read(bytes: &'b [u8]) -> ForwardedHead<'b> {
        let mut lines = Vec::new();
        let mut rest = bytes;
        while let Some(at) = rest.windows(2).position(|two| two == b"\r\n") {
            lines.push(&rest[..at]);
            rest = &rest[at + 2..];
        }
        lines.push(rest);

        for line in &lines {
            let ends = |byte: &u8| matches!(byte, b'\r' | b'\n' | 0);
            assert!(!line.iter().any(ends), "{:?}", String::from_utf8_lossy(line));
        }

        let first = std::str::from_utf8(lines[0]).unwrap_or_else(|why| panic!("{why}"));
        let words: Vec<&str> = first.split(' ').collect();
        let [method, target, "HTTP/1.1"] = words[..] else { panic!("{first:?}") };
        assert!(method.bytes().all(is_token) && !method.is_empty(), "{method:?}");

        let fields = lines[1..].iter().map(|line| {
            let at = line.iter().position(|byte| *byte == b':');
            let at = at.unwrap_or_else(|| panic!("{:?}", String::from_utf8_lossy(line)));
            assert!(at > 0 && line[..at].iter().copied().all(is_token));
            let name = String::from_utf8_lossy(&line[..at]).to_lowercase();
            (name, line[at + 1..].trim_ascii())
        });

        ForwardedHead { method, target, fields: fields.collect() }
    }

    /// Returns the value of a field, and panics if the field is repeated.
    fn one(&self, name: &str) -> Option<String> {
        let mut values = self.fields.iter().filter(|(this, _)| this == name);
        let value = values.next()?;
        assert!(values.next().is_none(), "{name} twice");
        Some(String::from_utf8_lossy(value.1).into_owned())
    }
}

/// Decodes a chunked body. Returns the data, and whether the body is complete.
fn chunked(mut rest: &[u8]) -> (Vec<u8>, bool) {
    let mut carried = Vec::new();
    while let Some(at) = rest.windows(2).position(|two| two == b"\r\n") {
        let size = std::str::from_utf8(&rest[..at]).ok();
        let size = size.and_then(|size| usize::from_str_radix(size, 16).ok());
        let size = size.unwrap_or_else(|| panic!("{:?} is no size", &rest[..at]));
        rest = &rest[at + 2..];
        if size == 0 {
            return (carried, judge_trailers(rest));
        }

        let taken = size.min(rest.len());
        carried.extend_from_slice(&rest[..taken]);
        rest = &rest[taken..];
        match rest.split_at_checked(2) {
            Some((end, more)) => {
                assert_eq!(end, b"\r\n");
                rest = more;
            }
            None => return (carried, false),
        }
    }

    assert!(rest.len() < 20, "a size without an end");
    (carried, false)
}

/// Asserts that all trailers may be forwarded. Returns whether the trailer section is complete.
fn judge_trailers(mut rest: &[u8]) -> bool {
    while let Some(at) = rest.windows(2).position(|two| two == b"\r\n") {
        let line = &rest[..at];
        let more = &rest[at + 2..];
        if line.is_empty() {
            assert!(more.is_empty(), "{} bytes behind the trailers", more.len());
            return true;
        }

        let colon = line.iter().position(|byte| *byte == b':').unwrap_or(0);
        judge_announced(&String::from_utf8_lossy(&line[..colon]));
        // A value may contain tabs (RFC 9110, section 5.5).
        let odd = line[colon..].iter().any(|byte| byte.is_ascii_control() && *byte != b'\t');
        assert!(!odd, "{:?}", String::from_utf8_lossy(line));
        rest = more;
    }

    false
}

/// Asserts that a list of trailer names contains only names that may be forwarded.
fn judge_announced(trailers: &str) {
    for name in trailers.split(", ") {
        assert!(!name.is_empty() && name.bytes().all(is_token), "{trailers:?}");
        let name = name.to_ascii_lowercase();
        let dropped = HOP_BY_HOP.iter().chain(&FORBIDDEN_TRAILERS).any(|it| *it == name);
        assert!(!dropped || name == "forwarded", "{name} is announced");
    }
}

fn digits(text: &str) -> usize {
    assert!(!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()), "{text:?}");
    text.parse().unwrap_or_else(|why| panic!("{text:?}: {why}"))
}

/// Whether a byte may appear in a token (RFC 9110, section 5.6.2).
fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

/// The authority of every target in the rules.
const TARGET: &str = "10.0.0.1:81";

/// The hop-by-hop headers of RFC 9110, section 7.6.1, and of earlier specifications.
const HOP_BY_HOP: [&str; 10] = [
    "connection",
    "forwarded",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The fields that must not appear in trailers (RFC 9110, section 6.5.1).
const FORBIDDEN_TRAILERS: [&str; 9] = [
    "authorization",
    "content-encoding",
    "content-length",
    "content-range",
    "content-type",
    "cookie",
    "expect",
    "host",
    "set-cookie",
];

/// The headers that the proxy sets itself, even if the client lists them in `Connection`.
const PROXY_HEADERS: [&str; 10] = [
    "cdn-loop",
    "content-length",
    "host",
    "max-forwards",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-request-id",
];
