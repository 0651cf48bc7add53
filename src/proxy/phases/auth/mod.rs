//! Authentication: Basic authentication, JWT and forward authentication.

pub(in crate::proxy) mod check;
pub(crate) mod key_set;
pub(crate) mod state;
