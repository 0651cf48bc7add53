//! The bodies of requests and responses on the peer port.

pub(crate) mod json;
pub(crate) mod pull;
pub(crate) mod write_proto;
