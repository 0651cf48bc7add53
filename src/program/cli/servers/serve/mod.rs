//! `tradewind serve`: an orchestrator and a node in one process, for one machine.
//!
//! The two servers are the same as in a fleet and authenticate with certificates, so the machine
//! can later become the first member of a fleet. The data directory is the orchestrator's, and the
//! node uses its subdirectory `node/`.
//!
//! - `arguments` reads the command line.
//! - `process` starts and stops the servers.
//! - `source` builds the rules that the command line asks for.
//! - `writer` writes the rules to the orchestrator.
//! - `reconciler` writes the rules again when they change.

mod arguments;
mod process;
mod reconciler;
mod source;
mod writer;

pub(crate) use arguments::ServeArguments;
pub(crate) use process::run;
