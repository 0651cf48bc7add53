//! A TCP forwarder in front of the orchestrator, which can silence streams without closing them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tradewind_client::failure::CommandFailure;
use tradewind_client::runtime::{Signals, run_control};
use tradewind_control::port::background;

use crate::lab::ports::accept;

/// A TCP forwarder that can be paused.
pub(super) struct TcpGate {
    silent: watch::Sender<bool>,
    passed: Arc<[AtomicU64; 2]>,
}

impl TcpGate {
    /// Starts forwarding connections from `listen` to `to`.
    pub(super) async fn start(listen: SocketAddr, to: String) -> Result<TcpGate, CommandFailure> {
        let fail = |error: std::io::Error| {
            CommandFailure::failed(format!("failed to listen on {listen}: {error}"))
        };
        let listener = TcpListener::bind(listen).await.map_err(fail)?;

        let (silent, watched) = watch::channel(false);
        let gate = TcpGate { silent, passed: Arc::default() };
        let passed = gate.passed.clone();
        background::spawn(async move {
            loop {
                let near = accept(&listener).await;
                background::spawn(forward_connection(
                    near,
                    to.clone(),
                    watched.clone(),
                    passed.clone(),
                ));
            }
        });

        Ok(gate)
    }

    /// The forwarded bytes, as `[to the orchestrator, from the orchestrator]`.
    pub(super) fn passed(&self) -> [u64; 2] {
        self.passed.each_ref().map(|bytes| bytes.load(Relaxed))
    }

    /// Pauses or resumes forwarding. Connections stay open during a pause.
    pub(super) fn silence(&self, silent: bool) {
        self.silent.send_replace(silent);
    }

    pub(super) fn is_silent(&self) -> bool {
        *self.silent.borrow()
    }
}

/// Runs one gate until a signal arrives.
pub(super) fn alone(listen: SocketAddr, to: String) -> Result<(), CommandFailure> {
    run_control(async move {
        let mut signals = Signals::new()?;
        let _gate = TcpGate::start(listen, to).await?;
        signals.ended().await;
        Ok(())
    })
}

async fn forward_connection(
    near: TcpStream,
    to: String,
    silent: watch::Receiver<bool>,
    passed: Arc<[AtomicU64; 2]>,
) {
    let Ok(far) = TcpStream::connect(to).await else { return };
    // A failure to set the option only costs latency.
    let _ = far.set_nodelay(true);

    let near = near.into_split();
    let far = far.into_split();
    tokio::select! {
        _ = pass(near.0, far.1, silent.clone(), &passed[0]) => {}
        _ = pass(far.0, near.1, silent, &passed[1]) => {}
    }
}

/// Copies bytes in one direction until the connection ends, and pauses while `silent` is set.
async fn pass(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut silent: watch::Receiver<bool>,
    passed: &AtomicU64,
) -> Option<()> {
    let mut space = vec![0; 64 << 10];
    loop {
        let some = from.read(&mut space).await.ok().filter(|some| *some > 0)?;
        silent.wait_for(|silent| !*silent).await.ok()?;
        to.write_all(&space[..some]).await.ok()?;
        passed.fetch_add(some as u64, Relaxed);
    }
}
