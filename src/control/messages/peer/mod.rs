//! The bodies of requests and responses on the peer port.

pub mod json;
pub mod pull;
pub mod write_proto;
