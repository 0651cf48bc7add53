//! Whether a request identifies a user, and which requests a stored response may answer.

use http::HeaderMap;
use http::header::{AUTHORIZATION, COOKIE};

/// How a request identifies a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Credentials {
    /// Not at all.
    None,
    /// It has a cookie, which may hold a session.
    Cookie,
    /// It has `Authorization`, or it has passed an authentication filter.
    Authenticated,
}

/// The requests that a stored response may answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Requests without credentials: the target has stated no lifetime.
    Anonymous,
    /// Also requests with only a cookie: the target has stated a lifetime to a request without
    /// credentials.
    Unauthenticated,
    /// All requests: the response has `public`, `s-maxage` or a lifetime in `CDN-Cache-Control`.
    Everyone,
}

impl Credentials {
    /// The credentials of a request with the fields that the target receives. Authentication is a
    /// separate argument, because `basicAuth` removes the field that it has checked.
    pub fn of(outgoing: &HeaderMap, passed_authentication: bool) -> Credentials {
        if passed_authentication || outgoing.contains_key(AUTHORIZATION) {
            Credentials::Authenticated
        } else if outgoing.contains_key(COOKIE) {
            Credentials::Cookie
        } else {
            Credentials::None
        }
    }

    /// Whether the request has any.
    pub fn is_some(self) -> bool {
        self != Credentials::None
    }
}

impl Audience {
    /// Whether a request with these credentials belongs to it.
    pub fn includes(self, credentials: Credentials) -> bool {
        match self {
            Audience::Anonymous => credentials == Credentials::None,
            Audience::Unauthenticated => credentials != Credentials::Authenticated,
            Audience::Everyone => true,
        }
    }
}
