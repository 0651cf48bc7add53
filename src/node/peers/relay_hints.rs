//! Asks neighbours for their relays, so that a node also finds relays that no orchestrator has
//! listed to it.
//!
//! The responses are only hints. `balancer::relays::directory` uses a hinted address only after a
//! probe has verified it. This costs three small requests a minute while the node follows an
//! orchestrator, and three every ten seconds otherwise.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rand::seq::SliceRandom;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tradewind_model::backoff::Backoff;
use tradewind_model::ids::PeerAddr;
use tradewind_model::protocol::follow::RelayNode;
use tradewind_platform::ticks;

use super::client::PeerClient;
use crate::net::address_policy::PeerPolicy;
use crate::traffic::relays::KnownRelays;
use crate::view::NodeView;

const NEIGHBOURS_PER_ROUND: usize = 3;
/// The first interval between rounds of requests, which then doubles.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// The longest interval while the node follows no orchestrator.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(10);
/// The longest interval while the node follows an orchestrator.
const MAX_INTERVAL: Duration = Duration::from_mins(1);

/// Fetches relay hints as soon as there is a neighbour, and then at growing intervals until the
/// node stops.
pub(crate) async fn run(
    relays: KnownRelays,
    view: Arc<ArcSwap<NodeView>>,
    peers: PeerClient,
    policy: Arc<PeerPolicy>,
    mut ended: watch::Receiver<bool>,
) {
    let mut asked = Instant::now();
    let mut backoff = Backoff::new(MIN_INTERVAL, MAX_INTERVAL);
    let mut interval = Duration::ZERO;

    loop {
        tokio::select! {
            () = ticks::sleep(MIN_INTERVAL) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }

        // Skip this tick unless there are neighbours and a round is due.
        let view = view.load_full();
        let longest = if view.orchestrator.is_some() { MAX_INTERVAL } else { OUTAGE_INTERVAL };
        if view.neighbours.is_empty() || asked.elapsed() < interval.min(longest) {
            continue;
        }

        // Ask a few neighbours, and add their relays to the directory as hints.
        let mut answers = JoinSet::new();
        for neighbour in choose_neighbours(&view) {
            let peers = peers.clone();
            answers.spawn(async move { (neighbour, peers.relays(neighbour).await) });
        }

        while let Some(answer) = answers.join_next().await {
            // Errors are ignored, because the next round asks again.
            if let Ok((neighbour, Ok(named))) = answer {
                let hints = usable_hints(named, neighbour, &policy);
                relays.update(|directory, now| directory.take_hints(hints, now));
            }
        }

        asked = Instant::now();
        interval = backoff.next_pause();
    }
}

fn choose_neighbours(view: &NodeView) -> Vec<PeerAddr> {
    let mut addresses: Vec<_> = view.neighbours.iter().map(|peer| peer.card.address).collect();
    addresses.shuffle(&mut rand::rng());
    addresses.truncate(NEIGHBOURS_PER_ROUND);
    addresses
}

/// Keeps the relays whose addresses the policy allows. They are shuffled, so that nodes with room
/// for only some relays choose different ones.
fn usable_hints(
    mut relays: Vec<RelayNode>,
    neighbour: PeerAddr,
    policy: &PeerPolicy,
) -> Vec<RelayNode> {
    // An unspecified address means the neighbour itself, which listens on all interfaces.
    for relay in relays.iter_mut().filter(|relay| relay.address.ip().is_unspecified()) {
        relay.address.set_ip(neighbour.0.ip());
    }

    relays.retain(|relay| policy.allows_host(relay.address.ip()));
    relays.shuffle(&mut rand::rng());
    relays
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tradewind_control::port::own_address::OwnAddress;
    use tradewind_model::ids::NodeId;

    use super::*;

    #[test]
    fn relay_hint_requires_routable_address() {
        let address = |text: &str| text.parse::<SocketAddr>().unwrap();
        let own = OwnAddress::new(None, address("192.0.2.1:7500"), false);
        let policy = PeerPolicy::new(own, Vec::new());
        let usable = |text: &str| {
            let node = NodeId::parse("sin1").unwrap();
            let relay = RelayNode { region: "sin".to_owned(), node, address: address(text) };
            let hints = usable_hints(vec![relay], PeerAddr(address("192.0.2.2:7500")), &policy);
            hints.first().map(|hint| hint.address.to_string())
        };
        assert_eq!(usable("192.0.2.3:443").as_deref(), Some("192.0.2.3:443"));
        assert_eq!(usable("0.0.0.0:7600").as_deref(), Some("192.0.2.2:7600"));
        for text in ["127.0.0.1:7600", "[fe80::1]:7600", "224.0.0.1:7600"] {
            assert_eq!(usable(text), None, "{text}");
        }
    }
}
