//! Retries a call to the CA while the CA rejects its nonce (RFC 8555, section 6.5).
//!
//! The ACME library gives up after three refusals in a row. A refused request had no effect, so it is
//! safe to repeat, and it must not count as a failed order that delays the certificate.

use instant_acme::Error;

use super::failed::is_of_type;

/// Evaluates an expression that calls the CA, and again while the result is a refused nonce. It is a
/// macro because most calls borrow an order mutably, which a closure could not return.
macro_rules! with_fresh_nonce {
    ($call:expr) => {{
        let mut attempts = 1;
        loop {
            let result = $call;
            if attempts == $crate::certificates::nonce::MAX_ATTEMPTS
                || !$crate::certificates::nonce::is_refused(&result)
            {
                break result;
            }
            attempts += 1;
        }
    }};
}
pub(super) use with_fresh_nonce;

/// Whether the CA refused the nonce of a request.
pub(super) fn is_refused<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(Error::Api(problem)) if is_of_type(problem, "badNonce"))
}

/// How often a call of the ACME library is tried while the CA refuses its nonce. Each call makes up
/// to three requests.
pub(super) const MAX_ATTEMPTS: u32 = 5;
