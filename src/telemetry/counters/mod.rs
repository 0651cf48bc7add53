//! The counters of each subject, which traffic threads update without locks.

pub mod cache;
pub mod connection;
pub mod delegated;
pub(crate) mod exchanges;
pub mod mirror;
pub(crate) mod protection;
pub(super) mod status;
pub mod symptom;
pub mod tunnel;
pub mod tunnel_clients;
