//! Carries the detours of other nodes: tunnels of bytes to the relays of a third region.
//!
//! The two ends have their own TLS, so this node sees only ciphertext and needs no rule.
//!
//! Invariant: the caller names only a region. This node connects directly to a known relay of that
//! region. A detour therefore has one hop, cannot loop, and cannot reach any other address.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::rc::Rc;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};
use tradewind_balancer::evidence::ComparisonResult;
use tradewind_balancer::plan::MAX_FAILED_RELAYS;
use tradewind_model::lock::Locked;
use tradewind_platform::net::tcp;

use crate::downstream::drain::TrafficPhase;
use crate::exchange::worker::Worker;
use crate::transport::cuts::{self, Cut};
use crate::transport::node_identity::{NodePeer, TUNNEL_FOR_PROBES, TUNNEL_FULL, TUNNEL_OPEN};
use crate::transport::splice::tunnel::{SharedEnd, TunnelEnd, copy};
use crate::upstream::path::NetworkPath;
use crate::upstream::silence::{ConnectionWatch, Watched, WaysKey};
use crate::upstream::stream::TargetStream;

/// The most tunnels that a relay carries in total. Each WebSocket needs its own tunnel.
const TUNNELS_MAX: usize = 16_384;
const TUNNELS_PER_NODE_MAX: usize = 4_096;
/// Additional tunnels for each node's probes, which must not fail when its requests reach the
/// limit.
const PROBES_PER_NODE_MAX: usize = 64;
/// The timeout for connecting to one relay. It allows for an intercontinental round trip and one
/// lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The idle timeout of a tunnel that is half-closed or draining. It cuts off no waiting request,
/// because the tunnel's ends then send a ping every second.
const CLOSING_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Counts a node's tunnel against the limits until it is dropped.
struct Permit<'a> {
    counts: &'a Mutex<BTreeMap<String, usize>>,
    node: &'a str,
}

/// Serves a node that requests a tunnel. The request is refused by closing the connection.
pub(super) async fn carry(
    mut near: impl TunnelEnd,
    node: &NodePeer,
    worker: &Worker,
    mut phase: watch::Receiver<TrafficPhase>,
) {
    let Ok(Ok((purpose, region))) = timeout(worker.bounds.handshake, read_request(&mut near)).await
    else {
        return;
    };

    // Refuse the tunnel if this node has no room for it.
    let Some(counts) = worker.relaying.tunnels.as_deref() else { return };
    let is_for_probes = purpose == TUNNEL_FOR_PROBES;
    let has_room = is_for_probes || !worker.shedding.refuses(&worker.metrics.in_flight);
    let permit = if has_room { Permit::take(counts, &node.name, is_for_probes) } else { None };
    let Some(_permit) = permit else {
        cuts::note(Cut::Overloaded);
        // If the write fails, the closed connection still signals the refusal.
        let _ = near.write_u8(TUNNEL_FULL).await.and(near.shutdown().await);
        return;
    };

    // Connect to a relay of the region, and confirm the tunnel.
    let Some(mut far) = connect(&region, node, worker).await else { return };
    if near.write_u8(TUNNEL_OPEN).await.is_err() || near.flush().await.is_err() {
        return;
    }

    // Copy bytes in both directions.
    let moved = Cell::new(Instant::now());
    let has_half_closed = Notify::new();
    let near_end = SharedEnd::new(&mut near);
    let far_end = SharedEnd::new(&mut far);
    let both = async {
        let up = copy_direction(&near_end, &far_end, (&moved, &has_half_closed), worker);
        tokio::try_join!(
            up,
            copy_direction(&far_end, &near_end, (&moved, &has_half_closed), worker)
        )
    };

    // After a half-close or in a drain, the tunnel ends as soon as it falls silent.
    let ending = async {
        let mut silence = CLOSING_IDLE_TIMEOUT;
        tokio::select! {
            () = has_half_closed.notified() => {}
            _ = phase.wait_for(|phase| *phase != TrafficPhase::Serving) => {
                // Close a probe tunnel sooner, which makes the other node use new connections for
                // new requests. Leave time to answer one probe, because this process still accepts
                // connections during a hot restart.
                if is_for_probes {
                    silence = Duration::from_secs(1);
                }
            }
        }

        while moved.get().elapsed() < silence {
            sleep_until(moved.get() + silence).await;
        }
    };

    let is_in_order = tokio::select! {
        both = both => both.is_ok(),
        () = ending => false,
    };
    if !is_in_order {
        // Discard unsent bytes. The other node has given up on its requests, so this node's kernel
        // must not deliver them later.
        far.reset_on_drop();
    }
}

async fn read_request(near: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, String)> {
    let purpose = near.read_u8().await?;
    let mut region = vec![0; usize::from(near.read_u8().await?)];
    near.read_exact(&mut region).await?;
    Ok((purpose, String::from_utf8(region).map_err(io::Error::other)?))
}

/// Connects to a relay of `region`. All tunnels of one node use the same relay for as long as it
/// works.
async fn connect(region: &str, node: &NodePeer, worker: &Worker) -> Option<Watched> {
    if region == &*worker.relaying.region {
        return None;
    }

    let turn = BuildHasherDefault::<DefaultHasher>::default().hash_one(&node.name);
    let table = worker.relaying.relays.load_full();
    let relays = table.in_order(region, turn as usize);

    for relay in relays.iter().filter(|relay| !relay.is_detour()).take(MAX_FAILED_RELAYS) {
        // The relay is probed often from now on, so that it is skipped if it freezes.
        relay.note_tunnel();
        if !relay.is_reachable() {
            continue;
        }

        match timeout(CONNECT_TIMEOUT, worker.relaying.link_to(region, relay.address)).await {
            Ok(Ok(link)) => {
                // Keep the kernel's send queue short. The tunnel carries HTTP/2, whose requests
                // would otherwise wait behind an upload.
                if let Some(socket) = link.carrier() {
                    tcp::limit_unsent(socket);
                }
                return Some(watched(link, worker));
            }
            _ => relay.note_failure(),
        }
    }

    None
}

/// Watches the link to the far relay, so that a lasting silence ends it. The requesting node cannot
/// see that this part of an idle tunnel is dead.
fn watched(link: Box<dyn TargetStream>, worker: &Worker) -> Watched {
    let watch = Rc::new(ConnectionWatch::of(&*link));
    watch.set_ways(WaysKey { is_for_node: true, ..WaysKey::default() }, || {
        Box::new(ComparisonResult::Untestable)
    });

    let is_relay = false;
    worker.pool.watcher.add(&watch, NetworkPath::default(), is_relay);
    Watched::new(link, watch)
}

/// Copies one direction of a tunnel, then forwards the half-close.
async fn copy_direction(
    from: &SharedEnd<'_>,
    to: &SharedEnd<'_>,
    (moved, has_half_closed): (&Cell<Instant>, &Notify),
    worker: &Worker,
) -> Result<(), ()> {
    let count = |bytes: usize| _ = worker.metrics.detour_bytes.fetch_add(bytes as u64, Relaxed);
    copy(Bytes::new(), (from, to), &worker.pipes, (moved, &Cell::default()), count)
        .await
        .map_err(drop)?;

    has_half_closed.notify_one();
    to.shutdown().await.map_err(drop)
}

impl<'a> Permit<'a> {
    fn take(
        counts: &'a Mutex<BTreeMap<String, usize>>,
        node: &'a str,
        is_for_probes: bool,
    ) -> Option<Permit<'a>> {
        let mut held = counts.locked();
        let own = held.get(node).copied().unwrap_or_default();
        let has_room = if is_for_probes {
            own < TUNNELS_PER_NODE_MAX + PROBES_PER_NODE_MAX
        } else {
            own < TUNNELS_PER_NODE_MAX && held.values().sum::<usize>() < TUNNELS_MAX
        };
        if !has_room {
            return None;
        }

        *held.entry(node.to_owned()).or_default() += 1;
        Some(Permit { counts, node })
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut held = self.counts.locked();
        if let Some((node, count @ 2..)) = held.remove_entry(self.node) {
            held.insert(node, count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunnel_limit_applies_per_node_and_in_total() {
        let counts = Mutex::default();
        let all_of =
            |node| Vec::from_iter(std::iter::from_fn(|| Permit::take(&counts, node, false)));
        let mut held = Vec::from(["a", "b", "c", "d", "e"].map(all_of));
        assert_eq!(Vec::from_iter(held.iter().map(Vec::len)), [4_096, 4_096, 4_096, 4_096, 0]);
        assert!(["a", "e"].iter().all(|node| Permit::take(&counts, node, true).is_some()));
        held[0].truncate(4_090);
        assert_eq!(all_of("e").len(), 6);
        drop(held);
        assert!(counts.locked().is_empty());
    }
}
