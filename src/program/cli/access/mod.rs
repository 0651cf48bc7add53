//! The commands for tokens, keys, passwords and certificates.

pub(super) mod certificate;
pub(super) mod clusters;
pub(super) mod groups;
pub(super) mod identity;
pub(super) mod keys;
pub(super) mod password;
pub(super) mod revoke;
pub(super) mod tokens;
pub(super) mod uploads;
