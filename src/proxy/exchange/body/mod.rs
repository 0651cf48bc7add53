//! The bodies of responses, and tunnels.

mod ahead;
pub(crate) mod compressed;
pub(crate) mod encoder;
pub(crate) mod open;
pub(crate) mod response;
mod spare_tables;
pub(crate) mod tunnel;
