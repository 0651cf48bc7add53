//! Authenticates control connections, with certificates from the cluster's own CA and with tokens.
//!
//! The cluster key certifies the CA (`authority`), the CA certifies nodes and orchestrators (`name`
//! defines the content of a certificate), and `tls` verifies both steps.
//!
//! Tokens (`grant`) are statements signed by the cluster key. A join token is for one node or for a
//! group of nodes (`group_token`), and an access token is for a person or a program.
//!
//! The cluster key is therefore enough to verify everything, and no secret is stored for that
//! purpose. This crate contains no ports or endpoints.
//!
//! This crate is internal and may change in any release.

pub mod authority;
pub mod grant;
pub mod group_token;
pub mod hosts;
pub mod name;
pub mod pools;
pub mod sealing;
pub mod stream;
pub mod tls;
pub mod token_record;
