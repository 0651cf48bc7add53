//! Why authentication has refused a request: the values of `auth_failure` in the access log.
//!
//! Clients are not told these reasons, because some reveal which users exist.

/// The reason for a refusal by `basicAuth`, `jwt` or `forwardAuth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AuthFailure {
    /// The request has no password or token, like the first request of every browser.
    NoCredentials,
    /// The password or token cannot be decoded.
    MalformedCredentials,
    UnknownUser,
    WrongPassword,
    PasswordTooLong,
    /// The password was not checked, because too many checks wait.
    TooManyChecks,
    /// The password file cannot be read.
    UsersUnavailable,
}

impl AuthFailure {
    /// The value in the access log. Operators match it in filters, so it never changes.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            AuthFailure::NoCredentials => "no_credentials",
            AuthFailure::MalformedCredentials => "malformed_credentials",
            AuthFailure::UnknownUser => "unknown_user",
            AuthFailure::WrongPassword => "wrong_password",
            AuthFailure::PasswordTooLong => "password_too_long",
            AuthFailure::TooManyChecks => "too_many_checks",
            AuthFailure::UsersUnavailable => "users_unavailable",
        }
    }
}
