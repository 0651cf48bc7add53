//! `tradewind bench latency`: what choosing by latency is worth, with real processes.
//!
//! Eight targets at different distances, or eight pods nearby, all served by this process; each
//! proxy has eight of its own, and clients that come when they are due. Read in this order:

mod pods;
mod proxies;
mod targets;

mod cold;
mod scenario;
mod shares;
mod workload;

pub(crate) mod command;
mod report;
