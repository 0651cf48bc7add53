//! Other nodes as a node sees them.

use std::time::Duration;

use crate::ids::{NodeId, PeerAddr};
use crate::moment::Moment;
use crate::words;

/// A peer's identity and addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCard {
    /// The address of the peer port.
    pub address: PeerAddr,
    /// The peer's name, once known.
    pub node: Option<NodeId>,
    /// The peer's region, or empty if unknown.
    pub region: String,
}

/// A peer that this node gossips with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// The neighbour's identity and address.
    pub card: PeerCard,
    /// Why the peer was chosen as a neighbour.
    pub kind: NeighbourKind,
    /// The smoothed round-trip time, once measured.
    pub rtt: Option<Duration>,
    /// When the peer became a neighbour.
    pub since: Moment,
}

words! {
    /// Why a neighbour was chosen.
    pub enum NeighbourKind {
        /// The peer has one of the shortest measured round trips.
        Near = "near",
        /// The peer was chosen at random, to keep the gossip network connected.
        Far = "far",
        /// The operator configured the peer.
        Fixed = "fixed",
        /// The peer chose this node as its neighbour.
        Inbound = "inbound",
    }
}

impl PeerCard {
    /// A peer of which only the address is known.
    pub fn unknown(address: PeerAddr) -> PeerCard {
        PeerCard { address, node: None, region: String::new() }
    }
}
