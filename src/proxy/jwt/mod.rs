//! JSON Web Tokens, without IO: `key_set` verifies a token with a `public_key` of its issuer, and
//! `claims` compares its content with a rule. `phases/auth/` applies this to requests.

pub(crate) mod claims;
pub mod key_set;
mod public_key;
