//! The origins that `cors` allows. Besides web pages, these can be apps and browser extensions,
//! which have their own schemes (`capacitor://localhost`).

use std::borrow::Cow;

use crate::syntax::problems::{InvalidValue, quoted};
use crate::syntax::section::Normal;
use crate::syntax::text;

/// Schemes that never appear in an `Origin` header. Pages from files send `null`, and a WebSocket
/// sends the origin of its page.
const SCHEMES_WITHOUT_PAGES: [&str; 4] = ["file", "ftp", "ws", "wss"];

/// An allowed origin, or a wildcard pattern of origins.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum OriginPattern {
    Any,
    /// An origin as browsers send it: in lower case and without the default port.
    Exact(String),
    /// All subdomains of a host, at any depth. `suffix` begins with a dot.
    Below {
        scheme: String,
        suffix: String,
    },
}

impl OriginPattern {
    /// Parses an origin such as `https://shop.example`, or a wildcard. A default port is dropped.
    pub(super) fn parse(text: &str) -> Result<OriginPattern, InvalidValue> {
        if text == "*" {
            return Ok(OriginPattern::Any);
        }

        // Split off the scheme. If there is none, suggest `https://`.
        let wrong =
            |why: &str| InvalidValue::new(format!("{} is not a valid origin: {why}", quoted(text)));
        let Some((scheme, authority)) = text.split_once("://") else {
            let error = wrong("the scheme is missing");
            let meant = format!("https://{text}");
            let is_valid = OriginPattern::parse(&meant).is_ok();
            return Err(if is_valid { error.did_you_mean(&meant) } else { error });
        };
        let scheme = read_scheme(scheme)?;

        let authority = authority.trim_suffix('/');
        if authority.contains('/') {
            return Err(wrong("a path is not allowed"));
        }

        let (is_pattern, host) = match authority.strip_prefix("*.") {
            Some(host) => (true, host),
            None => (false, authority),
        };
        if host.contains('*') {
            return Err(wrong("a wildcard can only replace whole labels at the start of the host"));
        }

        // Normalise the host to the form that browsers send.
        let host = match scheme.as_str() {
            "http" => without_port(text::authority(host)?, ":80"),
            "https" => without_port(text::authority(host)?, ":443"),
            // An app needs no valid host name: Electron apps often use `app://.` or `app://-`.
            _ if is_name(host) => host.to_ascii_lowercase(),
            _ => text::authority(host)?,
        };

        if is_pattern {
            return Ok(OriginPattern::Below { scheme, suffix: format!(".{host}") });
        }
        Ok(OriginPattern::Exact(format!("{scheme}://{host}")))
    }

    /// Whether this pattern matches the value of an `Origin` header.
    pub(super) fn includes(&self, origin: &str) -> bool {
        match self {
            OriginPattern::Any => true,
            // Ignore case, because browsers do not have to convert an app's host to lower case.
            OriginPattern::Exact(allowed) => allowed.eq_ignore_ascii_case(origin),
            OriginPattern::Below { scheme, suffix } => {
                let rest = origin.strip_prefix(scheme.as_str());
                let host = rest.and_then(|rest| rest.strip_prefix("://"));
                let labels = host.and_then(|host| host.strip_suffix(suffix.as_str()));
                labels.is_some_and(|labels| is_name(labels) && !labels.starts_with('.'))
            }
        }
    }
}

impl Normal for OriginPattern {
    fn normal(&self) -> Cow<'_, str> {
        match self {
            OriginPattern::Any => Cow::Borrowed("*"),
            OriginPattern::Exact(origin) => Cow::Borrowed(origin),
            OriginPattern::Below { scheme, suffix } => Cow::Owned(format!("{scheme}://*{suffix}")),
        }
    }
}

/// Reads a scheme (RFC 3986, section 3.1) into lower case.
fn read_scheme(text: &str) -> Result<String, InvalidValue> {
    let scheme = text.to_ascii_lowercase();
    let is_valid = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
        && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
    let is_misspelt_http = scheme.starts_with("ht")
        && scheme.bytes().all(|byte| b"https".contains(&byte))
        && text::client_scheme(&scheme).is_err();

    if !is_valid || is_misspelt_http || SCHEMES_WITHOUT_PAGES.contains(&scheme.as_str()) {
        let error = InvalidValue::new(format!(
            "{} is not a valid scheme for a web page or an app",
            quoted(text)
        ));
        return Err(error.hint("use http, https, or the app's own scheme, such as capacitor"));
    }
    Ok(scheme)
}

fn is_name(text: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && text.bytes().all(is_part)
}

fn without_port(authority: String, port: &str) -> String {
    authority.strip_suffix(port).map(str::to_owned).unwrap_or(authority)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cors_origin_pattern_matches_browser_origins() {
        for (pattern, sent, expected) in [
            ("https://Shop.example:443/", "https://shop.example", true),
            ("https://shop.example", "http://shop.example", false),
            ("https://shop.example", "https://shop.example:8443", false),
            ("https://*.shop.example", "https://a.b.shop.example", true),
            ("https://*.shop.example", "https://shop.example", false),
            ("https://*.shop.example", "https://evil.example/.shop.example", false),
            ("https://*.shop.example", "https://evilshop.example", false),
            ("http://*.localhost:3000", "http://app.localhost:3000", true),
            ("*", "null", true),
            ("Capacitor://localhost/", "capacitor://localhost", true),
            ("capacitor://localhost", "ionic://localhost", false),
            ("capacitor://localhost", "http://localhost", false),
            ("capacitor://localhost:80", "capacitor://localhost", false),
            ("capacitor://localhost:80", "capacitor://localhost:80", true),
            ("safari-web-extension://3F2A-B1", "safari-web-extension://3F2A-B1", true),
            ("app://.", "app://.", true),
            ("app://*.shop", "app://a.shop", true),
        ] {
            let origin = OriginPattern::parse(pattern).unwrap();
            assert_eq!(origin.includes(sent), expected, "{pattern} {sent}");
            assert_eq!(OriginPattern::parse(&origin.normal()).unwrap(), origin);
        }
    }

    #[test]
    fn invalid_cors_origin_is_rejected() {
        let hosts = ["shop.example", "https://", "https://a/b", "https://a.*.b", "app://", "null"];
        let schemes = ["ftp://a", "file://a", "wss://a", "htps://a", "://a", "a b://c", "*://a"];
        for bad in hosts.into_iter().chain(schemes).chain(["app://*", "app://a@b"]) {
            assert!(OriginPattern::parse(bad).is_err(), "{bad}");
        }
    }
}
