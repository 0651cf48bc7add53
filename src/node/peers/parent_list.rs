//! Fetches the list of cache parents from a neighbour.
//!
//! The list normally arrives on the stream from the orchestrator. While a node has neither a list
//! nor an orchestrator, this task asks random neighbours for theirs. It ends once the node has a
//! list from either source.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rand::seq::IndexedRandom;
use tokio::sync::watch;
use tradewind_model::backoff::Backoff;

use super::client::PeerClient;
use crate::net::address_policy::PeerPolicy;
use crate::traffic::parents::FleetParents;
use crate::view::NodeView;

/// The first interval between requests, which then doubles.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// Asks one neighbour at a time, at growing intervals, until the node has a list or ends.
pub(crate) async fn run(
    parents: FleetParents,
    view: Arc<ArcSwap<NodeView>>,
    peers: PeerClient,
    policy: Arc<PeerPolicy>,
    mut ended: watch::Receiver<bool>,
) {
    let mut backoff = Backoff::new(MIN_INTERVAL, MAX_INTERVAL);
    while parents.list().is_none() {
        tokio::select! {
            () = tokio::time::sleep(backoff.next_pause()) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }

        let view = view.load_full();
        let neighbour = view.neighbours.choose(&mut rand::rng()).map(|peer| peer.card.address);

        // Errors are ignored, because the next round asks again.
        if view.orchestrator.is_none()
            && let Some(neighbour) = neighbour
            && let Ok(mut list) = peers.parents(neighbour).await
        {
            list.retain(|parent| policy.allows_host(parent.address.ip()));
            parents.learn_from_neighbour(list);
        }
    }
}
