//! The URL of an external service, split into a part that may be logged and parts that may be
//! secret.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use http::uri::PathAndQuery;
use percent_encoding::percent_decode_str;

/// The URL of an external service. It does not implement `Debug`, because only `origin` may be
/// shown.
#[derive(Clone)]
pub struct ServiceUrl {
    /// The scheme, the host and the port.
    pub origin: String,
    pub path: PathAndQuery,
    /// The `Authorization` header made from the URL's user name and password.
    pub authorization: Option<String>,
}

impl ServiceUrl {
    /// Parses an HTTP or HTTPS URL, and returns the error `malformed` for any other text. Errors
    /// never contain the URL.
    pub fn parse(url: &str, malformed: &'static str) -> Result<ServiceUrl, &'static str> {
        let uri: Uri = url.trim().parse().unwrap_or_default();
        let Some(scheme @ ("http" | "https")) = uri.scheme_str() else { return Err(malformed) };
        let authority = uri.authority().ok_or(malformed)?.as_str();
        let path = uri.path_and_query().ok_or(malformed)?;

        let (user, host) = authority.rsplit_once('@').unzip();
        // Detect a password with an unescaped `/`, `?` or `#`: in `user:pa/ss@host`, `user:pa`
        // looks like a host and port. Webhooks with an `@` in their path are not affected, because
        // they have no port.
        if user.is_none() && url.contains('@') && authority.contains(':') {
            return Err(
                "must be percent-encoded: use %2F, %3F and %23 for `/`, `?` and `#` in the \
                 password, and %40 for `@` in the path",
            );
        }

        let origin = format!("{scheme}://{}", host.unwrap_or(authority));
        Ok(ServiceUrl { origin, path: path.clone(), authorization: user.map(basic_credentials) })
    }
}

/// Converts the `USER[:PASSWORD]` of a URL to the value of an `Authorization` header.
fn basic_credentials(user_info: &str) -> String {
    let mut credentials: Vec<u8> = percent_decode_str(user_info).collect();
    // The colon is required even without a password (RFC 7617, section 2).
    if !credentials.contains(&b':') {
        credentials.push(b':');
    }
    format!("Basic {}", STANDARD.encode(credentials))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_credentials_become_basic_auth_header() {
        for (user, sent) in [("key", "key:"), ("key:", "key:"), ("anna:a%40b", "anna:a@b")] {
            let url = ServiceUrl::parse(&format!("https://{user}@chat.example/a"), "").unwrap();
            assert_eq!(url.authorization, Some(format!("Basic {}", STANDARD.encode(sent))));
        }
    }
}
