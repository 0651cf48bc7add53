//! Moves large bodies from socket to socket inside the kernel, with splice(2).
//!
//! This applies to bodies with a length, where both client and target speak HTTP/1 in clear text.
//! The bytes pass through a `pipe`, and hyper gets as many placeholder bytes instead. So hyper still
//! decides where each message ends, and limits, timeouts and counters see every byte. `upload` and
//! `download` are the two directions, and `connection` holds both for a client's connection.
//! Whenever a piece cannot be spliced it is copied as usual.
//! docs/internals/decisions/0022-splicing.md gives the reasons.

pub(crate) mod connection;
pub(crate) mod download;
pub(crate) mod pipe;
pub(crate) mod tunnel;
pub(crate) mod upload;

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
