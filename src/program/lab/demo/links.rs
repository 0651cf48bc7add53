//! The simulated links between the demo's regions, which can be cut for the traffic to relays.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tradewind_model::lock::Locked;

use crate::lab::distances::SimulatedDistances;

/// The delay of a cut link. It is so long that connections over the link are lost for good.
const CUT_LINK_DELAY: Duration = Duration::from_hours(24);

pub(super) struct SimulatedLinks {
    distances: SimulatedDistances,
    /// The address and the region of each relay.
    relays: Vec<(String, &'static str)>,
    /// The cut links, as pairs of regions in both orders.
    cut: Mutex<BTreeSet<(String, String)>>,
}

impl SimulatedLinks {
    pub(super) fn new(
        mut distances: SimulatedDistances,
        relays: impl Iterator<Item = (SocketAddr, &'static str)>,
    ) -> Arc<SimulatedLinks> {
        let relays = Vec::from_iter(relays.map(|(at, region)| (at.to_string(), region)));
        for (at, region) in &relays {
            distances.set_region(at, region);
        }
        Arc::new(SimulatedLinks { distances, relays, cut: Mutex::default() })
    }

    /// Cuts the link with a name such as `fra-sin`. Returns false if there is no such link.
    pub(super) fn cut(&self, name: &str) -> bool {
        let is_region = |name: &str| self.relays.iter().any(|(_, region)| *region == name);
        let pair = name.split_once('-').filter(|(a, b)| a != b && is_region(a) && is_region(b));
        let both = pair.into_iter().flat_map(|(a, b)| [(a, b), (b, a)]);
        self.cut.locked().extend(both.map(|(from, to)| (from.to_owned(), to.to_owned())));
        pair.is_some()
    }

    pub(super) fn heal(&self) {
        self.cut.locked().clear();
    }

    /// The one-way delay from a region to `HOST:PORT`.
    pub(super) fn one_way(&self, from: &str, to: &str) -> Duration {
        let is_cut = self.relays.iter().any(|(at, region)| {
            at == to && self.cut.locked().contains(&(from.to_owned(), (*region).to_owned()))
        });
        if is_cut { CUT_LINK_DELAY } else { self.distances.one_way(from, to) }
    }
}
