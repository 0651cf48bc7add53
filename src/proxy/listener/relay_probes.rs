//! Answers the probes of other nodes at a relay. `upstream::relay_probe` sends them.
//!
//! Probes are answered by a traffic thread, so a relay whose threads hang fails them. They are no
//! requests: neither the access log nor the request metrics show them.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::downstream::drain::Phase;
use crate::transport::node_identity::{NodePeer, PROBE_DRAINING, PROBE_SERVING};

/// Answers probes until the connection is idle, the other node is revoked, or this process ends.
pub(super) async fn answer(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    node: &NodePeer,
    is_draining: &AtomicBool,
    mut phase: watch::Receiver<Phase>,
) {
    // The first probe is answered in any phase. During a hand-over the old process still accepts
    // connections, and closing one would make the relay look unreachable.
    let mut is_open = answer_one(&mut stream, node, is_draining).await;
    while is_open {
        is_open = tokio::select! {
            is_open = answer_one(&mut stream, node, is_draining) => is_open,
            _ = phase.wait_for(|phase| *phase != Phase::Serving) => false,
        };
    }
}

/// Waits for one probe and answers it. Returns whether the connection stays open.
async fn answer_one(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    node: &NodePeer,
    is_draining: &AtomicBool,
) -> bool {
    let is_probed = matches!(timeout(IDLE_TIMEOUT, stream.read_u8()).await, Ok(Ok(_)));
    if !is_probed || !(node.counts)() {
        return false;
    }
    let answer = if is_draining.load(Relaxed) { PROBE_DRAINING } else { PROBE_SERVING };
    stream.write_u8(answer).await.is_ok() && stream.flush().await.is_ok()
}

/// Several times the interval at which a node probes over a connection that it keeps.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
