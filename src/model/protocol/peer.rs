//! Other nodes as a node sees them.

use std::time::Duration;

use crate::ids::{NodeId, PeerAddr};
use crate::moment::Moment;
use crate::words;

/// A peer's identity and addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCard {
    /// Its peer port.
    pub address: PeerAddr,
    /// Its name, once known.
    pub node: Option<NodeId>,
    /// Where it stands; empty when not said.
    pub region: String,
}

/// A peer that this node gossips with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// Who it is.
    pub card: PeerCard,
    /// Why it was chosen.
    pub kind: NeighbourKind,
    /// Smoothed round trip, once measured.
    pub rtt: Option<Duration>,
    /// Since when it is a neighbour.
    pub since: Moment,
}

words! {
    /// Why a neighbour was chosen.
    pub enum NeighbourKind {
        /// Closest by measured round trip.
        Near = "near",
        /// Random, to hold the overlay together.
        Far = "far",
        /// Named by the operator.
        Fixed = "fixed",
        /// It chose this node.
        Inbound = "inbound",
    }
}

impl PeerCard {
    /// A peer of which only the address is known.
    pub fn unknown(address: PeerAddr) -> PeerCard {
        PeerCard { address, node: None, region: String::new() }
    }
}
