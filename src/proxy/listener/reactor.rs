//! The runtime of one traffic thread.
//!
//! A `LocalRuntime` schedules tasks directly. A `LocalSet` would be a second scheduler within the
//! runtime, which every wake-up has to pass. A `LocalRuntime` cannot move between threads, so each
//! thread builds its own and reports the result.

use std::io;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use tokio::net::TcpListener;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

/// How often, in scheduler ticks, the runtime runs tasks that another thread has woken.
///
/// The interval is short because other threads wake stalled responses to end them and free memory.
/// With Tokio's default of 31, a busy thread would receive megabytes of new data for each response
/// that it ends.
const GLOBAL_QUEUE_INTERVAL: u32 = 2;

/// The runtime of a traffic thread, and the sockets from which it accepts.
pub(super) struct Reactor {
    pub(super) runtime: LocalRuntime,
    pub(super) listeners: Vec<TcpListener>,
}

/// A thread that has built its reactor and waits to be started. Dropping this handle ends the
/// thread.
pub(super) struct PreparedThread {
    handle: JoinHandle<()>,
    start: mpsc::Sender<()>,
}

impl Reactor {
    fn new(sockets: Vec<std::net::TcpListener>) -> io::Result<Reactor> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .global_queue_interval(GLOBAL_QUEUE_INTERVAL)
            .build_local(LocalOptions::default())?;

        let context = runtime.enter();
        let listeners = sockets.into_iter().map(TcpListener::from_std).collect::<Result<_, _>>()?;
        drop(context);

        Ok(Reactor { runtime, listeners })
    }
}

impl PreparedThread {
    /// Creates a thread with a reactor for these sockets. It calls `serve` once it is started.
    pub(super) fn new(
        sockets: Vec<std::net::TcpListener>,
        serve: impl FnOnce(Reactor) + Send + 'static,
    ) -> io::Result<PreparedThread> {
        let (report, reported) = mpsc::channel();
        let (start, started) = mpsc::channel();
        let prepare = move || match Reactor::new(sockets) {
            Ok(reactor) => {
                if report.send(Ok(())).is_ok() && started.recv().is_ok() {
                    serve(reactor);
                }
            }
            Err(error) => drop(report.send(Err(error))),
        };

        let handle = thread::Builder::new().name("traffic".to_string()).spawn(prepare)?;
        reported
            .recv()
            .map_err(|_| io::Error::other("a traffic thread exited during startup"))??;
        Ok(PreparedThread { handle, start })
    }

    pub(super) fn start(self) -> JoinHandle<()> {
        // Sending cannot fail, because the thread is waiting for this message.
        let _ = self.start.send(());
        self.handle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepared_thread_serves_only_after_start() {
        let prepare = || {
            let (serves, served) = mpsc::channel();
            (PreparedThread::new(Vec::new(), move |_| serves.send(()).unwrap()).unwrap(), served)
        };
        let (thread, served) = prepare();
        drop(thread);
        assert!(served.recv().is_err());
        let (thread, served) = prepare();
        thread.start().join().unwrap();
        assert!(served.recv().is_ok());
    }
}
