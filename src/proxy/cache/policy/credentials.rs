//! Whether a request identifies a user, and which requests a stored response may answer.

use http::HeaderMap;
use http::header::{AUTHORIZATION, COOKIE};

/// How a request identifies a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Credentials {
    /// The request is anonymous.
    None,
    /// The request has a cookie, which may hold a session.
    Cookie,
    /// The request has `Authorization`, or has passed an authentication filter.
    Authenticated,
}

/// The requests that a stored response may answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Only requests without credentials. This applies if the target has stated no lifetime.
    Anonymous,
    /// Requests without credentials, or with only a cookie. This applies if the target has stated a
    /// lifetime in response to a request without credentials.
    Unauthenticated,
    /// All requests. This applies if the response has `public`, `s-maxage` or a lifetime in
    /// `CDN-Cache-Control`.
    Everyone,
}

impl Credentials {
    /// Classifies a request by the headers that the target receives. `passed_authentication` is
    /// needed because `basicAuth` removes the header that it has checked.
    pub fn of(outgoing: &HeaderMap, passed_authentication: bool) -> Credentials {
        if passed_authentication || outgoing.contains_key(AUTHORIZATION) {
            Credentials::Authenticated
        } else if outgoing.contains_key(COOKIE) {
            Credentials::Cookie
        } else {
            Credentials::None
        }
    }

    /// Whether the request has any credentials.
    pub fn is_some(self) -> bool {
        self != Credentials::None
    }
}

impl Audience {
    /// Whether a request with these credentials belongs to this audience.
    pub fn includes(self, credentials: Credentials) -> bool {
        match self {
            Audience::Anonymous => credentials == Credentials::None,
            Audience::Unauthenticated => credentials != Credentials::Authenticated,
            Audience::Everyone => true,
        }
    }
}
