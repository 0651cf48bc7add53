//! Access control: tokens, keys, control ports and authentication.

mod authentication;
mod control_certificate;
mod control_ports;
mod control_targets;
mod groups;
pub mod identity;
mod joining;
mod key_rotation;
pub mod limited_tokens;
mod peer_auth;
pub mod permissions;
mod protected_writes;
mod revocation;
mod secrets;
mod unsafe_rules;
