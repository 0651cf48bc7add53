//! Parsers for the text values of a rule: host names, paths, header names and values, and labels.
//!
//! Each parser returns the normal form of its text or a `InvalidValue`, and does not know the text's
//! location. Invariant: parsing a normal form returns it unchanged.

use std::borrow::Cow;
use std::net::{Ipv4Addr, Ipv6Addr};

use http::uri::PathAndQuery;
use tradewind_matching::matcher;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::{
    FIELD_VALUE_BYTES, HEADER_NAME_BYTES, HOST_BYTES, LABEL_BYTES, PATH_BYTES,
};
use tradewind_model::rule::pool::{POOL_NAME_BYTES, PoolName};
use tradewind_model::rule::{ClientScheme, HostPattern};

use crate::syntax::problems::{InvalidValue, ProblemCode, quoted};
use crate::syntax::section::Normal;
use crate::syntax::variable;

/// Parses the id of a rule.
pub fn rule_id(text: &str) -> Result<RuleId, InvalidValue> {
    RuleId::parse(text).ok_or_else(|| {
        let error = InvalidValue::new(format!("{} is not a valid rule id", quoted(text)));
        let lower = text.to_ascii_lowercase().replace(' ', "-");
        match RuleId::parse(&lower) {
            Some(id) => error.hint(format!("did you mean \"{id}\"?")),
            None => error.hint(
                "use 1 to 128 characters from a-z, 0-9 and \"-._\", starting and ending with a \
                 letter or digit",
            ),
        }
    })
}

/// A host in a URL or a Host header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UrlHost {
    /// A DNS name in lower case, without a trailing dot.
    Name(String),
    V4(Ipv4Addr),
    V6(Ipv6Addr),
}

impl UrlHost {
    /// Parses a DNS name, an IPv4 address, or an IPv6 address in brackets.
    pub(crate) fn parse(text: &str) -> Result<UrlHost, InvalidValue> {
        let wrong =
            |why: &str| InvalidValue::new(format!("{} is not a valid host: {why}", quoted(text)));
        if text.contains('/') {
            return Err(host_of_url(text, |host| UrlHost::parse(host).is_ok()));
        }

        // Recognise IP addresses.
        if let Some(inner) = text.strip_circumfix('[', ']') {
            return inner
                .parse()
                .map(UrlHost::V6)
                .map_err(|_| wrong("the brackets must contain an IPv6 address"));
        }
        if text.matches(':').count() > 1 {
            return Err(wrong("an IPv6 address must be enclosed in brackets"));
        }

        if !text.is_ascii() {
            return Err(
                wrong("only ASCII is allowed").hint("use the Punycode (xn--) form of the name")
            );
        }
        if let Ok(address) = text.parse() {
            return Ok(UrlHost::V4(address));
        }

        // Anything else must be a DNS name.
        let name = text.trim_suffix('.').to_ascii_lowercase();
        if name.len() > HOST_BYTES {
            let error =
                InvalidValue::new(format!("a host name must not exceed {HOST_BYTES} bytes"));
            return Err(error.code(ProblemCode::TooLarge));
        }
        name.split('.').try_for_each(|label| label_of_name(label).map_err(wrong))?;

        // Resolvers treat names such as 0x7f.1 or 2130706433 as addresses, so these are refused.
        let last = name.rsplit('.').next().unwrap_or_default();
        let hexadecimal =
            last.strip_prefix("0x").is_some_and(|digits| is_all(digits, |b| b.is_ascii_hexdigit()));
        if hexadecimal || is_all(last, |b| b.is_ascii_digit()) {
            return Err(wrong("expected a DNS name or an IPv4 address"));
        }

        Ok(UrlHost::Name(name))
    }

    /// Formats the host for a `Host` header, with brackets around an IPv6 address.
    pub(crate) fn in_authority(&self) -> String {
        match self {
            UrlHost::Name(name) => name.clone(),
            UrlHost::V4(address) => address.to_string(),
            UrlHost::V6(address) => format!("[{address}]"),
        }
    }

    /// Formats the host for a target address, without brackets around an IPv6 address.
    pub(crate) fn plain(&self) -> String {
        match self {
            UrlHost::V6(address) => address.to_string(),
            other => other.in_authority(),
        }
    }
}

/// The error for a URL or a host with a path, where only a host is expected. Suggests the host part
/// if `fits` accepts it.
fn host_of_url(text: &str, fits: impl Fn(&str) -> bool) -> InvalidValue {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let authority = rest.split('/').next().unwrap_or_default();
    let host = split_port(authority).map_or(authority, |(host, _)| host);

    let error = InvalidValue::new(format!("{} is a URL, not a host", quoted(text)));
    match [authority, host].into_iter().find(|host| fits(host)) {
        Some(host) => error.did_you_mean(host),
        None => error,
    }
}

/// Reads a host pattern: a host, or `*.` and a name.
pub fn host_pattern(text: &str) -> Result<HostPattern, InvalidValue> {
    // Refuse URLs and misplaced wildcards.
    if text == "*" {
        let error = InvalidValue::new("\"*\" is not a valid host pattern");
        return Err(error.hint("omit `hosts` to match any host"));
    }

    let suffix = text.strip_prefix("*.");
    let rest = suffix.unwrap_or(text);
    if text.contains('/') {
        return Err(host_of_url(text, |host| host_pattern(host).is_ok()));
    }
    if rest.contains('*') {
        return Err(InvalidValue::new(format!(
            "{}: a wildcard is only allowed as a leading \"*.\"",
            quoted(text)
        )));
    }

    // Refuse a port, and suggest the pattern without it.
    if let Some((host, port)) = split_port(rest)
        && !port.is_empty()
        && is_all(port, |b| b.is_ascii_digit())
    {
        let star = if suffix.is_some() { "*." } else { "" };
        let meant = format!("{star}{host}");
        let error =
            InvalidValue::new(format!("{}: a host pattern must not include a port", quoted(text)));
        let is_valid = host_pattern(&meant).is_ok();
        return Err(if is_valid { error.did_you_mean(&meant) } else { error });
    }

    match (UrlHost::parse(rest)?, suffix) {
        (UrlHost::Name(name), Some(_)) => Ok(HostPattern::Suffix(name)),
        (_, Some(_)) => Err(InvalidValue::new(format!(
            "{}: a wildcard must be followed by a DNS name",
            quoted(text)
        ))),
        (host, None) => Ok(HostPattern::Exact(host.in_authority())),
    }
}

impl Normal for HostPattern {
    fn normal(&self) -> Cow<'_, str> {
        match self {
            HostPattern::Exact(host) => Cow::Borrowed(host),
            HostPattern::Suffix(name) => Cow::Owned(format!("*.{name}")),
        }
    }
}

impl Normal for RuleId {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.as_str())
    }
}

impl Normal for PoolName {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.as_str())
    }
}

pub(crate) fn pool_name(text: &str) -> Result<PoolName, InvalidValue> {
    PoolName::parse(text).ok_or_else(|| {
        let error = InvalidValue::new(format!("{} is not a valid pool name", quoted(text)));
        match PoolName::parse(&text.to_ascii_lowercase()) {
            Some(name) => error.hint(format!("did you mean \"{name}\"?")),
            None => error.hint(format!(
                "use 1 to {POOL_NAME_BYTES} characters from a-z, 0-9 and \"-_./\", starting and \
                 ending with a letter or digit, such as prod/shop"
            )),
        }
    })
}

impl Normal for ClientScheme {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.as_str())
    }
}

/// Reads a host with an optional port into the normal form of a Host header.
pub(crate) fn authority(text: &str) -> Result<String, InvalidValue> {
    if text.contains('/') {
        return Err(host_of_url(text, |host| authority(host).is_ok()));
    }

    let Some((host, port)) = split_port(text) else {
        return Ok(UrlHost::parse(text)?.in_authority());
    };
    Ok(format!("{}:{}", UrlHost::parse(host)?.in_authority(), parse_port(port)?))
}

/// Splits `host:port` into its two parts. The colons of an IPv6 address are not mistaken for the
/// separator.
pub(crate) fn split_port(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    let inside_brackets = port.contains(']');
    let bare_v6 = host.contains(':') && !host.starts_with('[');
    (!inside_brackets && !bare_v6).then_some((host, port))
}

/// Reads a port other than 0.
pub(crate) fn parse_port(text: &str) -> Result<u16, InvalidValue> {
    let plain = is_all(text, |b| b.is_ascii_digit());
    let port = text.parse().ok().filter(|port| plain && *port != 0);
    port.ok_or_else(|| InvalidValue::new(format!("{} is not a port from 1 to 65535", quoted(text))))
}

/// Reads a path, without query, into its normal form.
pub(crate) fn path(text: &str) -> Result<String, InvalidValue> {
    let path = path_like(text, |meant| path(meant).is_ok())?;
    let wrong = |why: &str| InvalidValue::new(format!("{} {why}", quoted(text)));
    if path.contains('?') {
        return Err(wrong("contains a \"?\", but the query is not part of the path"));
    }
    if path.contains('\\') {
        return Err(wrong("contains a backslash, which is not allowed in request paths"));
    }

    let path = matcher::normal(&path);
    // As in the Gateway API, segments that clients and proxies normalise away are refused, because
    // they would match only by accident.
    let dots = |segment: &str| segment == "." || segment == "..";
    if path.contains("//") || path.split('/').any(dots) {
        return Err(wrong("contains an empty segment or a dot segment"));
    }
    if path.contains("%2F") {
        return Err(wrong("contains an encoded slash"));
    }

    Ok(path.into_owned())
}

/// Reads a path prefix. A trailing slash makes no difference and is dropped.
pub(crate) fn prefix(text: &str) -> Result<String, InvalidValue> {
    let path = path(text)?;
    match path.strip_suffix('/') {
        Some(shorter) if !shorter.is_empty() => Ok(shorter.to_owned()),
        _ => Ok(path),
    }
}

/// Reads a path that may carry a query.
pub fn target_path(text: &str) -> Result<String, InvalidValue> {
    path_like(text, |meant| target_path(meant).is_ok())
}

/// Checks the syntax of a path with an optional query. Hints suggest only a path that `fits`
/// accepts.
fn path_like(text: &str, fits: impl Fn(&str) -> bool) -> Result<String, InvalidValue> {
    let wrong = |why: &str| InvalidValue::new(format!("{} {why}", quoted(text)));
    if text.len() > PATH_BYTES {
        let error = InvalidValue::new(format!("a path must not exceed {PATH_BYTES} bytes"));
        return Err(error.code(ProblemCode::TooLarge));
    }

    // Require a leading slash, and suggest what was probably meant.
    if !text.starts_with('/') {
        let error = wrong("must start with \"/\"");
        let meant = format!("/{text}");
        return Err(if variable::find(text).is_some() {
            error.hint(
                "omit this key to keep the requested path, or build the path with pathTemplate",
            )
        } else if text.contains("://") || !fits(&meant) {
            error
        } else {
            error.did_you_mean(&meant)
        });
    }

    // Refuse characters that a request's path cannot contain.
    if text.contains('#') {
        return Err(wrong("contains a \"#\""));
    }
    if !text.bytes().all(|b| b.is_ascii_graphic()) {
        let error = wrong("contains a space, a control character or a non-ASCII character");
        return Err(error.hint("percent-encode the character"));
    }
    // The HTTP parser refuses such a path in a request, so it could never match.
    if PathAndQuery::try_from(text).is_err() {
        let error = wrong("contains a character that is not allowed in a path");
        return Err(error.hint("percent-encode the character"));
    }

    Ok(text.to_owned())
}

/// Reads a header name into lower case.
pub(crate) fn header_name(text: &str) -> Result<String, InvalidValue> {
    if text.len() > HEADER_NAME_BYTES {
        let error =
            InvalidValue::new(format!("a header name must not exceed {HEADER_NAME_BYTES} bytes"));
        return Err(error.code(ProblemCode::TooLarge));
    }

    if is_token(text) {
        Ok(text.to_ascii_lowercase())
    } else {
        Err(InvalidValue::new(format!("{} is not a valid header name", quoted(text))))
    }
}

pub fn cookie_name(text: &str) -> Result<String, InvalidValue> {
    if text.len() > LABEL_BYTES {
        Err(InvalidValue::new(format!("a cookie name must not exceed {LABEL_BYTES} bytes")))
    } else if is_token(text) {
        Ok(text.to_owned())
    } else {
        Err(InvalidValue::new(format!("{} is not a valid cookie name", quoted(text))))
    }
}

/// Reads a header value: visible ASCII, with spaces and tabs only inside.
pub(crate) fn header_value(text: &str) -> Result<String, InvalidValue> {
    let value = bounded_value(text)?;
    let visible = |b: u8| b.is_ascii_graphic() || b == b' ' || b == b'\t';
    if !value.bytes().all(visible) {
        return Err(InvalidValue::new(format!(
            "{} contains a character that is not allowed in a header",
            quoted(text)
        )));
    }

    if value.trim_matches([' ', '\t']).len() != value.len() {
        return Err(InvalidValue::new(format!("{} begins or ends with a space", quoted(text))));
    }
    Ok(value)
}

/// Reads a query parameter's name or value, encoded as in a request line.
pub(crate) fn query_part(text: &str) -> Result<String, InvalidValue> {
    let value = bounded_value(text)?;
    if !value.bytes().all(|b| b.is_ascii_graphic() && b != b'&' && b != b'#') {
        let error = InvalidValue::new(format!(
            "{} contains a character that is not allowed in a query parameter",
            quoted(text)
        ));
        return Err(error.hint("percent-encode the character, as clients do"));
    }
    Ok(value)
}

pub(crate) fn client_scheme(text: &str) -> Result<ClientScheme, InvalidValue> {
    let schemes = [ClientScheme::Http, ClientScheme::Https];
    schemes.into_iter().find(|it| text.eq_ignore_ascii_case(it.as_str())).ok_or_else(|| {
        let error =
            InvalidValue::new(format!("invalid scheme {}: expected http or https", quoted(text)));
        error.suggest(text, &schemes.map(ClientScheme::as_str), &[("https://", "https")])
    })
}

/// Reads a method: an upper-case token.
pub(crate) fn method(text: &str) -> Result<String, InvalidValue> {
    let upper = text.to_ascii_uppercase();
    if !is_token(text) || text.len() > LABEL_BYTES {
        Err(InvalidValue::new(format!("{} is not a valid HTTP method", quoted(text))))
    } else if upper != text {
        let error = InvalidValue::new(format!("{} must be in upper case", quoted(text)));
        Err(error.did_you_mean(&upper))
    } else {
        Ok(upper)
    }
}

/// Reads a region, or the name of a label.
pub fn label(text: &str) -> Result<String, InvalidValue> {
    let edge = |b: Option<u8>| b.is_some_and(|b| b.is_ascii_alphanumeric());
    let inner = |b: u8| b.is_ascii_alphanumeric() || b"-_./".contains(&b);
    let fits = text.len() <= LABEL_BYTES
        && edge(text.bytes().next())
        && edge(text.bytes().last())
        && text.bytes().all(inner);

    let wrong = || {
        InvalidValue::new(format!(
            "{} must be 1 to {LABEL_BYTES} letters, digits or \"-_./\", starting and ending with a \
             letter or digit",
            quoted(text)
        ))
    };
    if fits { Ok(text.to_owned()) } else { Err(wrong()) }
}

/// Whether this is a token of RFC 9110.
pub(crate) fn is_token(text: &str) -> bool {
    is_all(text, |b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(b))
}

/// Reads a value of at most `FIELD_VALUE_BYTES` bytes.
pub(crate) fn bounded_value(text: &str) -> Result<String, InvalidValue> {
    if text.len() > FIELD_VALUE_BYTES {
        let error = InvalidValue::new(format!("a value must not exceed {FIELD_VALUE_BYTES} bytes"));
        return Err(error.code(ProblemCode::TooLarge));
    }
    Ok(text.to_owned())
}

fn label_of_name(label: &str) -> Result<(), &'static str> {
    let inner = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
    if label.is_empty() {
        Err("a label is empty")
    } else if label.len() > LABEL_BYTES {
        Err("a DNS label is longer than 63 bytes")
    } else if label.starts_with('-') || label.ends_with('-') {
        Err("a DNS label begins or ends with a hyphen")
    } else if !is_all(label, inner) {
        Err("only letters, digits, hyphens and dots are allowed")
    } else {
        Ok(())
    }
}

fn is_all(text: &str, wanted: impl Fn(&u8) -> bool) -> bool {
    !text.is_empty() && text.as_bytes().iter().all(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_patterns_are_normalised() {
        for (text, shown) in [
            ("Shop.Example.COM.", "shop.example.com"),
            ("*.Example.com", "*.example.com"),
            ("10.0.0.1", "10.0.0.1"),
            ("[2001:DB8:0:0::1]", "[2001:db8::1]"),
            ("localhost", "localhost"),
            ("my_service", "my_service"),
        ] {
            let pattern = host_pattern(text).unwrap();
            assert_eq!(pattern.normal(), shown);
            assert_eq!(host_pattern(shown).unwrap(), pattern);
        }
    }

    #[test]
    fn malformed_host_patterns_are_rejected() {
        for bad in [
            "",
            "*",
            "*.",
            "a.*.b",
            "*a.b",
            "*.*.b",
            "a..b",
            ".a",
            "-a.b",
            "a-.b",
            "ü.de",
            "a b",
            "a:80",
            "[::1]:80",
            "::1",
            "1.2.3",
            "0x7f.1",
            "*.10.0.0.1",
            "a/b",
            "user@a",
            "[::1",
        ] {
            assert!(host_pattern(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn host_pattern_enforces_dns_length_limits() {
        assert!(host_pattern(&format!("{}.de", "a".repeat(64))).is_err());
        assert!(host_pattern(&"a.".repeat(127)).is_ok());
        assert!(host_pattern(&"a.".repeat(128)).is_err());
    }

    #[test]
    fn path_validation_rejects_malformed_paths() {
        assert_eq!(prefix("/api/").unwrap(), "/api");
        assert_eq!(prefix("/").unwrap(), "/");
        assert_eq!(path("/api/").unwrap(), "/api/");
        for bad in ["", "api", "/a?b", "/a#b", "/a b", "/ü", "/a//b", "/a/../b", "/.", "/%2Fa"] {
            assert!(path(bad).is_err(), "{bad}");
        }
        for bad in ["/a<b", "/a`b", "/a?b=\"c\"", "/a?b=<c>"] {
            assert!(target_path(bad).is_err(), "{bad}");
        }
        for good in ["/a!$&'()*+,;=:@-._~%20", "/a?b=c/d?e&f=%22", "/{id}", "/a|b"] {
            assert_eq!(target_path(good).unwrap(), good);
        }
    }

    #[test]
    fn authority_parser_preserves_port() {
        for (text, shown) in
            [("A.de:8080", "a.de:8080"), ("a.de", "a.de"), ("[::1]:80", "[::1]:80")]
        {
            assert_eq!(authority(text).unwrap(), shown);
        }
        for bad in ["a.de:", "a.de:0", "a.de:65536", "a.de:+1", ":80", "::1:80", "a@b"] {
            assert!(authority(bad).is_err(), "{bad}");
        }
    }
}
