//! `tradewind bench`: repeatable measurements.
//!
//! Each figure is measured interleaved with a reference in the same run, and is printed with the
//! machine's load. The benchmarks are not tests of behaviour.

pub(crate) mod command;

mod changes;
mod fleet;
mod latency;
mod page;
mod proxy;
mod push;
mod soak;
mod updates;

mod contenders;
mod proxy_arguments;
mod rounds;
mod site;

mod certificate;
mod followers;
mod machine;
pub(in crate::lab) mod origin;
mod peers;
mod process;
mod statistics;
mod websockets;
