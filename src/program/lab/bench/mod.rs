//! `tradewind bench`: repeatable measurements.
//!
//! Every figure is taken beside another in the same run, interleaved, and printed with the load
//! of the machine. Nothing here is a test; tests assert behaviour.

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
