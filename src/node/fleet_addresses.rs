//! Excludes the control ports of the fleet from the targets of rules.
//!
//! The excluded addresses are those of this node's orchestrators and seeds, and of the neighbours
//! that have responded at their address. An address that a peer only claims is ignored, because the
//! peer could otherwise make every node refuse a target. As a second defence, control ports refuse
//! proxied requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tradewind_platform::ticks;

use super::net::address_policy::PeerPolicy;
use super::options::NodeOptions;
use super::peers::names;
use super::subscriber::writes::OrchestratorClients;
use super::view::NodeView;

/// Returns the configured control addresses that need no DNS lookup. They can be excluded as
/// targets before the first rules are activated.
pub(crate) fn configured(options: &NodeOptions) -> BTreeSet<SocketAddr> {
    let urls = [&options.orchestrators, &options.seeds, &options.neighbours];
    let literals = urls.into_iter().flat_map(|urls| names::literals(urls));
    literals.map(|address| canonical(address.0)).collect()
}

/// The task that tracks the fleet's control addresses, which rules must not use as targets.
pub(crate) struct FleetAddresses {
    pub(crate) orchestrators: OrchestratorClients,
    pub(crate) peers: Arc<PeerPolicy>,
    pub(crate) view: Arc<ArcSwap<NodeView>>,
    /// The excluded addresses, shared with the address policy for targets.
    pub(crate) excluded: Arc<ArcSwap<BTreeSet<SocketAddr>>>,
}

impl FleetAddresses {
    /// Updates the excluded addresses until the node shuts down.
    pub(crate) async fn run(self, mut ended: watch::Receiver<bool>) {
        let mut resolved = BTreeMap::new();
        let mut lookups = JoinSet::new();
        let mut resolve_at = Instant::now();

        loop {
            // Look up the orchestrators' host names again when that is due.
            if Instant::now() >= resolve_at {
                let known = self.orchestrators.known();
                let known = known.iter().filter_map(|url| names::authority(url));
                let known: BTreeSet<String> = known.map(str::to_owned).collect();
                resolved.retain(|authority, _| known.contains(authority));

                for authority in known {
                    let lookup = timeout(RESOLVE_TIMEOUT, names::look_up(authority.clone()));
                    lookups.spawn(async move { (authority, lookup.await) });
                }
                resolve_at = Instant::now() + RESOLVE_INTERVAL;
            }

            // Publish the addresses, then wait for the next interval or lookup result.
            self.update(resolved.values().flatten().copied());
            tokio::select! {
                () = ticks::sleep(UPDATE_INTERVAL) => {}
                Some(lookup) = lookups.join_next() => {
                    // Ignore a failed lookup, so that the known addresses stay excluded.
                    if let Ok((authority, Ok(Ok(found)))) = lookup {
                        resolved.insert(authority, found);
                    }
                }
                _ = ended.wait_for(|ended| *ended) => return,
            }
        }
    }

    fn update(&self, orchestrators: impl Iterator<Item = SocketAddr>) {
        let view = self.view.load();
        let has_answered = view.neighbours.iter().filter(|neighbour| neighbour.rtt.is_some());
        let neighbours = has_answered.map(|neighbour| neighbour.card.address);
        let configured = self.peers.configured();
        let peers = neighbours.chain(configured.iter().copied()).map(|peer| peer.0);
        let current: BTreeSet<SocketAddr> = orchestrators.chain(peers).map(canonical).collect();

        if **self.excluded.load() != current {
            self.excluded.store(Arc::new(current));
        }
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4, because both forms reach the same port.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Interval between updates. A new neighbour may be reachable as a target for this long.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between lookups of the orchestrators' names.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
