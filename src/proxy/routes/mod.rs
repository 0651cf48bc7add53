//! The active rules as requests read them, the state from which the next routing table is built,
//! and active health checks.

pub(crate) mod active;
pub(in crate::proxy) mod checks;
pub(in crate::proxy) mod policy;
pub(crate) mod prober;
pub(crate) mod protection;
pub(crate) mod sites;
pub(crate) mod table;
