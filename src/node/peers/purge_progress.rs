//! Waits until a purge has reached the fleet, when there is no orchestrator to report its progress.
//!
//! The search starts at this node's neighbours and follows their neighbour lists. It polls each
//! node until that node has applied the batch of purges. A node is only found if some reachable
//! node has it as a neighbour.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tradewind_model::ids::{NodeId, PeerAddr};
use tradewind_model::protocol::peer::PeerCard;
use tradewind_model::protocol::purge::PurgePositions;
use tradewind_monitor::purge_progress::Progress;
use tradewind_replication::purges::issuer::Receipt;

use super::client::PeerClient;
use crate::net::address_policy::PeerPolicy;

const MAX_CONCURRENT_VISITS: usize = 64;
/// The limit on the addresses that one search visits.
const MAX_NODES: usize = 20_000;
/// The pause before a node that lacks the batch is asked again.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The progress of the purge at one node, from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Absent,
    Waiting,
    Applied,
}

/// A search through the fleet for the nodes that have applied one batch of purges.
pub(crate) struct Search<'a> {
    pub(crate) peers: &'a PeerClient,
    pub(crate) policy: &'a PeerPolicy,
    /// This node, which has applied the batch.
    pub(crate) node: &'a NodeId,
    /// How far this node has got in each purge log. Requests include this, so that peers leave out
    /// the batches that it already has.
    pub(crate) positions: &'a PurgePositions,
    pub(crate) receipt: Receipt,
}

/// The result of asking one node.
struct NodeVisit {
    card: PeerCard,
    state: State,
    neighbours: Vec<PeerCard>,
}

impl Search<'_> {
    /// Returns when all nodes that can be found have the batch, or after `wait`.
    pub(crate) async fn run(&self, neighbours: Vec<PeerCard>, wait: Duration) -> Progress {
        let deadline = Instant::now() + wait;
        let mut found: BTreeMap<PeerAddr, (PeerCard, State)> = BTreeMap::new();
        let mut unvisited = BTreeSet::new();
        let mut visits = JoinSet::new();
        let mut named = neighbours;

        loop {
            // Queue the nodes that have just been discovered.
            for card in named.drain(..) {
                let is_new = !found.contains_key(&card.address) && found.len() < MAX_NODES;
                let is_own = card.node.as_ref() == Some(self.node);
                if is_new && !is_own && self.policy.allows(card.address) {
                    unvisited.insert(card.address);
                    found.insert(card.address, (card, State::Waiting));
                }
            }

            // Start as many visits as the limit allows.
            while visits.len() < MAX_CONCURRENT_VISITS
                && let Some(address) = unvisited.pop_first()
            {
                let card = found[&address].0.clone();
                let positions = self.positions.clone();
                visits.spawn(visit(self.peers.clone(), card, positions, self.receipt));
            }

            // Record the next result, which names more neighbours.
            let Ok(Some(visit)) = timeout_at(deadline, visits.join_next()).await else { break };
            if let Ok(NodeVisit { card, state, neighbours }) = visit {
                found.insert(card.address, (card, state));
                named = neighbours;
            }
        }

        self.count(found.into_values())
    }

    /// Counts the nodes in each state. A node that was found at several addresses is counted once,
    /// with its best state.
    fn count(&self, found: impl Iterator<Item = (PeerCard, State)>) -> Progress {
        let mut by_name = BTreeMap::from([(self.node.to_string(), State::Applied)]);
        for (card, state) in found {
            let name = card.node.map_or_else(|| card.address.to_string(), |node| node.to_string());
            let best = by_name.entry(name).or_insert(state);
            *best = state.max(*best);
        }

        let mut progress = Progress { by_neighbours: true, ..Progress::default() };
        for (name, state) in by_name {
            match state {
                State::Absent => progress.absent.add(&name),
                State::Waiting => progress.waiting.add(&name),
                State::Applied => progress.applied += 1,
            }
        }
        progress
    }
}

/// Asks a node for its neighbours, and then polls it until it has applied the batch of purges.
async fn visit(
    peers: PeerClient,
    card: PeerCard,
    since: PurgePositions,
    receipt: Receipt,
) -> NodeVisit {
    let Ok((neighbours, own_card, _)) = peers.neighbours(card.address).await else {
        return NodeVisit { card, state: State::Absent, neighbours: Vec::new() };
    };

    let state = loop {
        match peers.purges(card.address, &since).await.map(|update| update.positions) {
            Ok(Some(positions)) if positions.get(receipt.log) >= receipt.number => {
                break State::Applied;
            }
            Ok(_) => sleep(POLL_INTERVAL).await,
            Err(_) => break State::Absent,
        }
    };

    NodeVisit { card: own_card.unwrap_or(card), state, neighbours }
}
