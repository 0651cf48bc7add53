//! Answers the probes of other nodes at a relay. `upstream::relay_probe` sends them.
//!
//! A traffic thread answers the probes, so they fail if the relay's threads hang. Probes are not
//! requests, and appear neither in the access log nor in the request metrics.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::downstream::drain::TrafficPhase;
use crate::transport::node_identity::{NodePeer, PROBE_DRAINING, PROBE_SERVING};

/// Answers probes until the connection is idle, the other node is revoked, or this process ends.
pub(super) async fn answer(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    node: &NodePeer,
    is_draining: &AtomicBool,
    mut phase: watch::Receiver<TrafficPhase>,
) {
    // The first probe is answered in any phase. During a hot restart the old process still accepts
    // connections, and closing one would make the relay look unreachable.
    let mut is_open = answer_one(&mut stream, node, is_draining).await;
    while is_open {
        is_open = tokio::select! {
            is_open = answer_one(&mut stream, node, is_draining) => is_open,
            _ = phase.wait_for(|phase| *phase != TrafficPhase::Serving) => false,
        };
    }
}

/// Waits for one probe and answers it. Returns whether the connection stays open.
async fn answer_one(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    node: &NodePeer,
    is_draining: &AtomicBool,
) -> bool {
    let Ok(Ok(padding)) = timeout(IDLE_TIMEOUT, read_probe(stream)).await else {
        return false;
    };
    if !(node.counts)() {
        return false;
    }

    let state = if is_draining.load(Relaxed) { PROBE_DRAINING } else { PROBE_SERVING };
    let answer = [&[state], &padding[..]].concat();
    stream.write_all(&answer).await.is_ok() && stream.flush().await.is_ok()
}

/// Reads a probe, and returns its padding.
async fn read_probe(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut padding = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut padding).await?;
    Ok(padding)
}

/// How long a probe connection may be idle. This is several times the probe interval on a
/// persistent connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
