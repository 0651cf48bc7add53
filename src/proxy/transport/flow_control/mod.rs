//! A receive window for each stream of an HTTP/2 connection: to a target, from a client, and at both
//! ends of a connection to a relay.
//!
//! h2 gives all streams of a connection the same window. A large one costs that much memory for
//! each reader that pauses, and a small one makes a download over a long distance slow. So h2 is
//! configured with windows that never limit anything, and this module decides what the peer is
//! allowed to send. Both ends speak ordinary HTTP/2; the peer needs no knowledge of this.
//!
//! - `window` sizes the window of one stream within the thread's memory budget.
//! - `streams` connects the readers of bodies with their connection.
//! - `io` wraps the connection below h2.
//! - `output` replaces the frames with which h2 announces stream windows.
//! - `cork` joins frames into one write.
//! - `receiver` reads the body of a stream, and `backlog` joins its small frames.
//! - `lifetime_usage` decides when a connection has to be replaced.
//! - `h2_contract` tests what this module assumes about h2.

mod backlog;
pub(crate) mod cork;
pub(crate) mod io;
pub(crate) mod lifetime_usage;
mod output;
pub(crate) mod receiver;
pub(crate) mod streams;
pub(crate) mod window;

#[cfg(test)]
mod h2_contract;
#[cfg(test)]
mod tests;
