//! Runtimes for commands, and the signals that end them.

use std::future::Future;
use std::pin::Pin;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::failure::CommandFailure;

/// The limit on control threads. Further threads would mostly wait for access to the orchestrator's
/// table of nodes.
const MAX_CONTROL_THREADS: usize = 16;

/// A boxed command. All commands use this one type, because the runtime's code is compiled again
/// for each type of future.
pub type Command<'a> = Pin<Box<dyn Future<Output = Result<(), CommandFailure>> + 'a>>;

/// Runs a short command on a runtime of its own.
pub fn wait_for(
    command: impl Future<Output = Result<(), CommandFailure>>,
) -> Result<(), CommandFailure> {
    let command: Command<'_> = Box::pin(command);
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CommandFailure::failed(format!("cannot start a runtime: {error}")))?
        .block_on(command)
}

/// Runs a long command, such as an orchestrator, on a runtime with a thread for each core.
pub fn run_control(
    command: impl Future<Output = Result<(), CommandFailure>>,
) -> Result<(), CommandFailure> {
    let command: Command<'_> = Box::pin(command);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    control_runtime(cores.clamp(2, MAX_CONTROL_THREADS))?.block_on(command)
}

/// A runtime with this number of threads for control tasks; traffic has threads of its own.
pub fn control_runtime(threads: usize) -> Result<tokio::runtime::Runtime, CommandFailure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("control")
        .enable_all()
        .build()
        .map_err(|error| CommandFailure::failed(format!("cannot start a runtime: {error}")))
}

/// The signal handlers of a process.
///
/// SIGTERM and SIGINT end the process. SIGHUP does not, so that a server outlives its terminal, and
/// because nodes use it to reload files.
pub struct Signals {
    term: Signal,
    int: Signal,
    hup: Signal,
}

impl Signals {
    pub fn new() -> Result<Signals, CommandFailure> {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| CommandFailure::failed(format!("cannot handle signals: {error}")))
        };
        Ok(Signals {
            term: listen(SignalKind::terminate())?,
            int: listen(SignalKind::interrupt())?,
            hup: listen(SignalKind::hangup())?,
        })
    }

    /// Waits for the next SIGTERM or SIGINT.
    pub async fn ended(&mut self) {
        loop {
            tokio::select! {
                _ = self.term.recv() => return,
                _ = self.int.recv() => return,
                _ = self.hup.recv() => {}
            }
        }
    }
}
