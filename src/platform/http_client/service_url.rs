//! The URL of an outside service, divided into what may be logged and what may be secret.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use http::uri::PathAndQuery;
use percent_encoding::percent_decode_str;

/// Has no `Debug`, because only `origin` may be shown.
#[derive(Clone)]
pub struct ServiceUrl {
    /// The scheme, the host and the port.
    pub origin: String,
    pub path: PathAndQuery,
    /// The header for the user and the password that the URL had.
    pub authorization: Option<String>,
}

impl ServiceUrl {
    /// No error repeats the URL. `malformed` is the error for a text that is no HTTP or HTTPS URL.
    pub fn parse(url: &str, malformed: &'static str) -> Result<ServiceUrl, &'static str> {
        let uri: Uri = url.trim().parse().unwrap_or_default();
        let (Some(scheme @ ("http" | "https")), Some(authority), Some(path)) =
            (uri.scheme_str(), uri.authority().map(|it| it.as_str()), uri.path_and_query())
        else {
            return Err(malformed);
        };
        let (user, host) = authority.rsplit_once('@').unzip();
        // The paths of some webhooks contain an `@`, but those have no port that could be a password.
        if user.is_none() && url.contains('@') && authority.contains(':') {
            return Err(
                "has a password with `/`, `?` or `#`: write %2F, %3F or %23, and %40 for `@` in a path",
            );
        }
        let basic =
            |user| format!("Basic {}", STANDARD.encode(Vec::from_iter(percent_decode_str(user))));
        let origin = format!("{scheme}://{}", host.unwrap_or(authority));
        Ok(ServiceUrl { origin, path: path.clone(), authorization: user.map(basic) })
    }
}
