//! `tradewind bench latency`: measures the benefit of latency-based balancing, with real processes.
//!
//! This process serves eight targets at different distances, or eight nearby pods, for each proxy.
//! Clients send their requests on a schedule, regardless of responses. The modules are listed in
//! reading order.

mod pods;
mod proxies;
mod targets;

mod cold;
mod scenario;
mod shares;
mod workload;

pub(crate) mod command;
mod report;
