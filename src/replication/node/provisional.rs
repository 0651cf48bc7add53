//! The engine of a node that no orchestrator has certified yet.
//!
//! The engine of such a node starts without peers and orchestrators, because they would refuse its
//! requests. The caller reads the rules from a seed and passes them in as `Input::Seeded`, and the
//! engine verifies them as usual. Once the node is certified, the same engine keeps these rules,
//! opens a stream and begins to gossip.

use tradewind_model::ids::PeerAddr;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::Path;

use super::super::config::{EngineConfig, StoredState, Topology};
use super::Engine;
use super::feed::Feed;
use super::neighbourhood::Neighbourhood;
use crate::effects::Pulled;

impl Engine {
    /// Creates an engine that only uses the orchestrators and peers of `config` after
    /// `Input::Certified`.
    pub fn provisional(config: EngineConfig, keep: StoredState, seed: u64, now: Moment) -> Engine {
        let isolated = EngineConfig {
            orchestrators: Vec::new(),
            seeds: Vec::new(),
            topology: Topology::Fixed(Vec::new()),
            ..config.clone()
        };
        Engine { once_certified: Some(config), ..Engine::new(isolated, keep, seed, now) }
    }

    /// Whether the engine still waits for `Input::Certified`.
    pub fn is_provisional(&self) -> bool {
        self.once_certified.is_some()
    }

    pub(super) fn seeded(&mut self, from: PeerAddr, pulled: Pulled, now: Moment) {
        for link in &pulled.links {
            self.replica.follow(link);
        }
        self.receive_beacon(pulled.beacon.as_ref(), from, now);
        if let Some(delta) = &pulled.delta {
            self.apply(delta, Path::Peer, Some(from), now);
        }

        // Pass no peer from which to pull prerequisites, because the seed has already sent all its
        // overrides.
        self.take_overrides(pulled.overrides, None, now);
    }

    pub(super) fn certified(&mut self, now: Moment) {
        let Some(config) = self.once_certified.take() else { return };

        self.neighbourhood = Neighbourhood::new(
            self.neighbourhood.own.clone(),
            config.topology.clone(),
            (config.seeds.clone(), self.neighbourhood.addresses_to_store()),
            config.pace.clone(),
            now,
        );
        self.feed = Feed::new(&config.orchestrators, config.pace.reopen, now);
        self.feed.orchestrators.learn(self.replica.named_orchestrators());

        self.config = config;
        self.compare_at = now;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tradewind_model::ids::NodeId;
    use tradewind_model::ledger::key::PrivateKey;

    use super::*;
    use crate::config::Pace;
    use crate::effects::{Effect, Input};

    fn peer(host: u8) -> PeerAddr {
        PeerAddr(([10, 0, 0, host], 7500).into())
    }

    /// The orchestrators and peers that the engine contacts after an input.
    fn contacts(engine: &mut Engine, second: u64, input: Input) -> Vec<String> {
        engine.handle(Moment::START + Duration::from_secs(second), input);
        let contact = |effect| match effect {
            Effect::OpenStream { orchestrator, .. } => Some(orchestrator.to_string()),
            Effect::SendDigest { to: peer, .. }
            | Effect::FetchNeighbours { from: peer }
            | Effect::Pull { from: peer, .. } => Some(peer.to_string()),
            _ => None,
        };
        std::iter::from_fn(|| engine.poll()).filter_map(contact).collect()
    }

    #[test]
    fn node_contacts_no_peers_until_it_has_certificate() {
        for topology in [Topology::Discover { near: 5, far: 2 }, Topology::Fixed(vec![peer(2)])] {
            let config = EngineConfig {
                node: NodeId::parse("a").unwrap(),
                region: String::new(),
                labels: Default::default(),
                peer_address: peer(1),
                traffic_addresses: Vec::new(),
                program_version: String::new(),
                key: PrivateKey::from_seed([1; 32]),
                trusted: Vec::new(),
                orchestrators: vec!["http://one:7400".to_owned()],
                seeds: vec![peer(2)],
                topology,
                pace: Pace::default(),
            };
            let keep = StoredState { neighbours: vec![peer(4)], ..StoredState::default() };
            let mut engine = Engine::provisional(config, keep, 7, Moment::START);

            let resolved = Input::Resolved { seeds: vec![peer(3)], fixed: vec![peer(3)] };
            assert_eq!(contacts(&mut engine, 0, resolved), [""; 0]);
            for second in 1..100 {
                assert_eq!(contacts(&mut engine, second, Input::Tick), [""; 0]);
            }
            assert!(engine.is_provisional() && engine.neighbours().is_empty());

            let contacted = contacts(&mut engine, 100, Input::Certified);
            assert!(contacted.contains(&"http://one:7400".to_owned()), "{contacted:?}");
            assert!(contacted.contains(&peer(3).to_string()), "{contacted:?}");
            assert!(!engine.is_provisional() && !contacted.contains(&peer(2).to_string()));
        }
    }
}
