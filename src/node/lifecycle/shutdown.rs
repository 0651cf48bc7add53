//! Stops a node gracefully, through a hot restart, or immediately.

use std::io;
use std::net::TcpListener;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tradewind_model::lock::Locked;
use tradewind_platform::net::sockets::Datagrams;
use tradewind_proxy::listener::quic::sockets::RunningSockets;
use tradewind_proxy::listener::threads::{DrainCause, ProxyHandle};
use tradewind_replication::effects::Input;

use super::downgrade;
use super::hot_restart::{self, NewProcess};
use crate::Node;
use crate::disk::Disk;
use crate::message::{DriverMessage, EndCause};
use crate::peer_server::PeerState;
use crate::traffic::levels_file::LevelsFile;

/// The delays and timeouts of a graceful shutdown.
#[derive(Clone, Copy, Debug)]
pub struct DrainPace {
    /// How long the node reports itself as not ready before it refuses connections.
    pub delay: Duration,
    /// How long requests in progress may take after the node has stopped accepting connections.
    pub shutdown: Duration,
    /// How long requests in progress may take after a hot restart, when nothing waits for this
    /// process to exit.
    pub hot_restart: Duration,
}

impl Node {
    /// Serves until `stopping` is cancelled, and then shuts down gracefully.
    ///
    /// The node reports itself as not ready, stops accepting connections after a delay, and waits
    /// for requests in progress. `hurry` cuts both waits short.
    ///
    /// A process that connects to `socket`, before or during the shutdown, takes over from this
    /// node. A hot restart also cancels `stopping`.
    pub async fn serve(
        self,
        socket: Option<&UnixListener>,
        pace: DrainPace,
        stopping: &CancellationToken,
        hurry: &CancellationToken,
    ) {
        let Node { peer_socket, messages, ended, server, disk, proxy, .. } = self;
        let proxy = Mutex::new(Some(proxy));
        let levels = &*server.shared_limits.file;
        let resources =
            HotRestartResources { disk, levels, peer_socket, proxy: &proxy, server: &server };

        // Wait for a successor, and then start the drain below. This future never completes.
        let replaced = async {
            match socket {
                Some(socket) => resources.hot_restart(socket).await,
                None => std::future::pending().await,
            }
            tracing::info!("a new process has taken over the listeners");

            // Stop the control tasks, because this process now only finishes its requests.
            ended.send_replace(true);
            let (done, _) = oneshot::channel();
            // The driver may have ended already.
            let _ = messages.send(DriverMessage::End(EndCause::Replaced, done)).await;
            stopping.cancel();
            std::future::pending::<()>().await;
        };

        // On a stop, report the node as not ready, wait for the delay, and finish the requests.
        let drained = async {
            stopping.cancelled().await;
            server.ended.store(true, Relaxed);
            let _ = messages.send(DriverMessage::input(Input::Drain(true))).await;

            let mut over = ended.subscribe();
            tokio::select! {
                () = tokio::time::sleep(pace.delay) => {}
                () = hurry.cancelled() => {}
                // Skip the delay after a hot restart, because the other process answers the
                // readiness probes.
                _ = over.wait_for(|over| *over) => {}
            }

            let proxy = proxy.locked().take();
            if let Some(proxy) = proxy {
                let (cause, timeout) = if *over.borrow() {
                    (DrainCause::HotRestart, pace.hot_restart)
                } else {
                    (DrainCause::Shutdown, pace.shutdown)
                };
                proxy.drain(cause, timeout, hurry.clone()).await;
            }
        };

        tokio::select! {
            () = drained => {}
            () = replaced => {}
        }

        // Store the state, and stop the driver and the other tasks.
        levels.close().await;
        let (done, waiting) = oneshot::channel();
        if messages.send(DriverMessage::End(EndCause::ForGood, done)).await.is_ok() {
            // The driver answers after the disk is closed.
            let _ = waiting.await;
        }
        ended.send_replace(true);
    }

    /// Shuts down gracefully without a successor.
    pub async fn shutdown(self, delay: Duration, timeout: Duration, hurry: CancellationToken) {
        let stopping = CancellationToken::new();
        stopping.cancel();
        let pace = DrainPace { delay, shutdown: timeout, hot_restart: timeout };
        self.serve(None, pace, &stopping, &hurry).await;
    }

    /// Ends at once, like a crash: sends and stores nothing more.
    pub fn kill(self) {
        self.driver.abort();
        self.ended.send_replace(true);
    }
}

/// Resources that go to the successor.
struct HotRestartResources<'a> {
    disk: Disk,
    levels: &'a LevelsFile,
    peer_socket: TcpListener,
    /// The traffic threads, or `None` once their sockets are closed. A successor then opens its
    /// own.
    proxy: &'a Mutex<Option<ProxyHandle>>,
    server: &'a PeerState,
}

impl HotRestartResources<'_> {
    /// Resolves when another process has taken over. Consumes the peer socket: an open copy would
    /// accept connections that this process never answers.
    async fn hot_restart(self, socket: &UnixListener) {
        loop {
            let Ok((stream, _)) = socket.accept().await else {
                // Descriptors may have run out: wait instead of retrying in a busy loop.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            };

            match self.give(stream).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::warn!(%error, "hot restart failed; this process will keep serving")
                }
            }

            self.disk.take_back();
            self.levels.reopen();
            self.server.roles_file.reopen();
        }
    }

    async fn give(&self, stream: UnixStream) -> io::Result<()> {
        let new = tokio::task::spawn_blocking(|| NewProcess::accept(stream)).await??;
        if let Some(why) = downgrade::refusal(self.server, new.rule_format) {
            return Err(new.refuse(why));
        }

        let NewProcess { stream, serves_http3, .. } = new;
        tokio::join!(
            self.levels.close(),
            self.server.roles_file.close_for_hot_restart(),
            self.server.estimates_file.save()
        );
        // If the disk hangs, the successor finds the directory in use and gives up.
        let _ = tokio::time::timeout(LEND_DEADLINE, self.disk.lend()).await;

        let sockets = self.sockets()?;
        let has_rules = !self.server.published.load().is_empty();
        let http3 = if serves_http3 { self.http3()? } else { None };
        let sending =
            move || hot_restart::send_sockets(stream, &sockets, http3.as_ref(), has_rules);
        tokio::task::spawn_blocking(sending).await?
    }

    fn http3(&self) -> io::Result<Option<Datagrams>> {
        let proxy = self.proxy.locked();
        proxy.as_ref().and_then(ProxyHandle::http3).map(RunningSockets::pass_on).transpose()
    }

    fn sockets(&self) -> io::Result<Vec<TcpListener>> {
        let proxy = self.proxy.locked();
        let traffic = proxy.iter().flat_map(ProxyHandle::sockets);
        traffic.chain([&self.peer_socket]).map(TcpListener::try_clone).collect()
    }
}

/// How long a hot restart waits for the database to close.
const LEND_DEADLINE: Duration = Duration::from_secs(3);
