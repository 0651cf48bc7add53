//! The store that several orchestrators share: a log in etcd.
//!
//! `client` sends requests to a cluster of etcd, `authentication` gets its token. `log` keeps
//! entries in it: `position` says what follows what, `base` stands for entries that were removed,
//! `membership` names those who take part, `operations` are the parts of transactions. `address`
//! reads what an operator says about it. What entries mean is not known here.

pub mod address;
mod authentication;
pub(super) mod base;
mod client;
pub(super) mod log;
mod membership;
mod operations;
mod position;
