//! `tradewind serve`: an orchestrator and a node in one process, for one machine.
//!
//! They are the same two servers as in a fleet, with certificates between them, so the data directory
//! can become the first member of one. It is that of the orchestrator, and has the node's in `node/`.
//!
//! `arguments` reads the command line, `process` starts and stops the servers, `source` says which
//! rules the command line asks for, `writer` writes them to the orchestrator, and `keeper` does so again
//! when they change.

mod arguments;
mod keeper;
mod process;
mod source;
mod writer;

pub(crate) use arguments::ServeArguments;
pub(crate) use process::run;
