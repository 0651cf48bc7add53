//! The header fields that the proxy reads and writes itself.

pub(crate) mod header_presence;
pub(crate) mod headers;
pub(crate) mod loops;
pub(crate) mod parent_headers;
pub(crate) mod relay_headers;
