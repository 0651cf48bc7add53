//! Loads the password files and keys that active rules authenticate with.
//!
//! - `loader` starts one task for each source, so that no source delays another.
//! - `files` watches a file in the directory `logins`.
//! - `issuer` refreshes the keys at a URL.
//! - `key_client` fetches an issuer's keys, and `stored_keys` keeps them for the next start.
//! - `outcome` publishes and logs the result of a load.

mod files;
mod issuer;
mod key_client;
pub(super) mod loader;
mod outcome;
mod stored_keys;
#[cfg(test)]
mod tests;
