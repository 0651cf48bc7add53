//! Authentication: `check` runs the methods of a rule, and `identity` guards the headers that they
//! set. `state` holds the remembered `results` that all traffic threads share.
//!
//! - `certificate` verifies the client certificate of the connection, and `certificate_watch` does so
//!   again for open requests when the rules change.
//! - `basic` reads the credentials, and `password` checks them.
//! - `jwt` finds the token with `token_source`, and verifies it with `proxy/jwt/`.
//! - `forward` sends a `service_request`, remembers the `approval`, and passes on `service_cookies`.
//! - `shared_caches` marks responses that are meant for one user.
//! - `preview` is the part of each method that `explain` can run.

mod approval;
mod basic;
mod certificate;
mod certificate_watch;
mod check;
mod forward;
mod identity;
mod jwt;
mod password;
pub(super) mod preview;
mod results;
mod service_cookies;
mod service_request;
mod shared_caches;
pub mod state;
mod token_source;
pub mod users_file;

pub(crate) use certificate_watch::CertificateWatch;
pub(crate) use check::{add_response_headers, authenticate};
pub(super) use shared_caches::make_private;
