//! `forwardAuth.signInUrl`: the template for the URL of a sign-in page.
//!
//! Invariant: a request's path and query appear only in the query of that URL, and are
//! percent-encoded. They can therefore change neither the page nor its other parameters.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::syntax::problems::{InvalidValue, quoted};
use crate::syntax::section::Normal;
use crate::syntax::text;

/// The characters to percent-encode: all except the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A validated template for the URL of a sign-in page.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SignInUrl(String);

impl SignInUrl {
    /// Reads a template for an absolute URL, or for a path of the requested host.
    pub fn parse(template: &str) -> Result<SignInUrl, InvalidValue> {
        let url = SignInUrl(text::header_value(template)?);
        let example = url.fill("GET", "https", "a.example", "/");
        if example.contains(['{', '}', '$']) {
            let error = InvalidValue::new(format!(
                "{} contains a variable that is not supported here",
                quoted(template)
            ));
            return Err(error.hint(
                "the URL can contain {scheme} and {host}, and its query can contain {url}, {uri}, \
                 {path} and {method}",
            ));
        }

        let has_start = match example.strip_prefix("https://").or(example.strip_prefix("http://")) {
            Some(rest) => {
                rest.split(['/', '?', '#']).next().is_some_and(|it| text::authority(it).is_ok())
            }
            None => example.starts_with('/') && !example.starts_with("//"),
        };
        if !has_start || !example.bytes().all(|byte| byte.is_ascii_graphic()) {
            let error =
                InvalidValue::new(format!("{} is neither a URL nor a path", quoted(template)));
            return Err(
                error.hint("use a URL such as https://login.example.com/oauth2/start?rd={url}")
            );
        }

        Ok(url)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Builds the sign-in URL for a request. `uri` is the path and query as the client sent them.
    pub fn fill(&self, method: &str, scheme: &str, authority: &str, uri: &str) -> String {
        let host = text::split_port(authority).map_or(authority, |(host, _)| host);

        // Fill in `{scheme}` and `{host}`. The host includes the request's port, unless the
        // template has its own, as in `{host}:8443`.
        let with_origin = |part: &str, host: &str, authority: &str| {
            let part = part.replace("{scheme}", scheme).replace("{host}:", &format!("{host}:"));
            part.replace("{host}", authority)
        };
        let encoded = |value: &str| utf8_percent_encode(value, ENCODED).to_string();

        let (page, query) = self.0.split_at(self.0.find('?').unwrap_or(self.0.len()));
        let query = with_origin(query, &encoded(host), &encoded(authority))
            .replace("{url}", &encoded(&format!("{scheme}://{authority}{uri}")))
            .replace("{uri}", &encoded(uri))
            .replace("{path}", &encoded(uri.split_once('?').map_or(uri, |(path, _)| path)))
            .replace("{method}", &encoded(method));
        with_origin(page, host, authority) + &query
    }
}

impl Normal for SignInUrl {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sign_in_redirect_escapes_original_url() {
        let uri = "%2Fa%2520b%3Fc%3D%7Buri%7D%26rd%3Dx";
        for (template, start) in [
            ("/start?rd={uri}", "/start?rd="),
            ("https://id/?a=b&rd={url}", "https://id/?a=b&rd=http%3A%2F%2Fshop%3A81"),
            ("{scheme}://{host}/?rd={host}{uri}", "http://shop:81/?rd=shop%3A81"),
            ("https://{host}:4180/?rd={uri}", "https://shop:4180/?rd="),
        ] {
            let url = SignInUrl::parse(template).unwrap();
            assert_eq!(
                url.fill("GET", "http", "shop:81", "/a%20b?c={uri}&rd=x"),
                format!("{start}{uri}")
            );
        }
    }

    #[test]
    fn invalid_sign_in_url_template_is_rejected() {
        for template in ["{url}", "https://id{uri}", "/?rd={query}", "/?rd=$request_uri", "/{host"]
        {
            assert!(
                SignInUrl::parse(template).unwrap_err().detail.contains("not supported here"),
                "{template}"
            );
        }
        for template in ["start", "//id/start", "ftp://id/", "https:///start", "/a b"] {
            assert!(
                SignInUrl::parse(template).unwrap_err().detail.contains("neither"),
                "{template}"
            );
        }
    }

    #[test]
    fn sign_in_url_fills_path_and_method_in_query() {
        let url = SignInUrl::parse("/in?rd={path}&rm={method}").unwrap();
        assert_eq!(
            url.fill("PUT", "http", "shop", "/a&{method}?b"),
            "/in?rd=%2Fa%26%7Bmethod%7D&rm=PUT"
        );
        assert!(SignInUrl::parse("/in{path}").is_err());
    }
}
