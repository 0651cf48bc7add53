//! The bodies of responses, and tunnels.

mod ahead;
pub(in crate::proxy) mod compressed;
pub(in crate::proxy) mod encoder;
pub(in crate::proxy) mod response;
mod spare_tables;
pub(in crate::proxy) mod tunnel;
