//! Claims about unverified addresses: however many peers name one, it is asked seldom.

use std::net::SocketAddr;

use proptest::prelude::*;
use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::protocol::digest::Digest;
use tradewind_model::protocol::peer::PeerCard;
use tradewind_test_support::sized;

use super::*;
use crate::Engine;
use crate::config::{EngineConfig, Pace, StoredState, Topology};
use crate::effects::{Effect, Input, Ticket};

fn at(host: u8, port: u16) -> PeerAddr {
    PeerAddr(SocketAddr::from(([10, 0, 0, host], port)))
}

fn moment(millis: u64) -> Moment {
    Moment::START + Duration::from_millis(millis)
}

proptest! {
    #[test]
    fn requests_to_unverified_addresses_are_rate_limited(
        steps in prop::collection::vec((0u64..400, 0u8..6, 0u16..40), 1..400),
    ) {
        let mut unverified = UnverifiedAddresses::default();
        let (mut now, mut asked) = (0, BTreeMap::<PeerAddr, Vec<u64>>::new());
        let mut learnt = BTreeMap::<PeerAddr, usize>::new();

        for (pause, source, victim) in steps {
            now += pause;
            let (source, victim) = (at(source, 7500), at(99, 2_000 + victim));
            if unverified.may_learn(source, victim, moment(now)) {
                *learnt.entry(source).or_default() += 1;
            }
            if unverified.may_ask(victim, moment(now)) {
                asked.entry(victim).or_default().push(now);
            }
        }

        let seconds = now as f64 / 1e3;
        let total: usize = asked.values().map(Vec::len).sum();
        prop_assert!(total as f64 <= 33.0 + 2.0 * seconds, "{total} in {seconds} s");

        for times in asked.values() {
            let waits: Vec<u64> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
            for (number, wait) in waits.iter().enumerate() {
                let least = TIMES.ask_unverified.0 * 2u32.pow(number.min(16) as u32);
                prop_assert!(u128::from(*wait) >= least.min(TIMES.ask_unverified.1).as_millis());
            }
        }

        for count in learnt.values() {
            let most = limits::NEW_ADDRESSES_PER_LIST as f64 + 0.1 * seconds + 1.0;
            prop_assert!(*count as f64 <= most, "{count} trusted");
        }
    }
}

#[test]
fn responding_address_is_exempt_from_rate_limit() {
    let mut unverified = UnverifiedAddresses::default();
    let friend = at(1, 7500);
    assert!(unverified.may_ask(friend, moment(0)));
    assert!(!unverified.may_ask(friend, moment(1)));

    unverified.answered(friend);
    for _ in 0..1_000 {
        assert!(unverified.may_ask(friend, moment(2)));
    }
}

#[test]
fn tables_of_unverified_addresses_are_bounded() {
    let mut unverified = UnverifiedAddresses::default();

    for number in 0..sized(limits::UNVERIFIED_ADDRESSES as u64 + 200, 60_000) {
        let port = 1_024 + u16::try_from(number % 60_000).unwrap();
        let now = moment(number * 1_000);
        unverified.may_learn(at(3, port), at(4, port), now);
        unverified.may_ask(at(5, port), now);
        unverified.answered(at(6, port));
    }

    assert_eq!(unverified.sources.len(), limits::UNVERIFIED_ADDRESSES);
    assert_eq!(unverified.addresses.len(), limits::UNVERIFIED_ADDRESSES);
    assert_eq!(unverified.answered.len(), limits::UNVERIFIED_ADDRESSES);
}

fn new_engine() -> Engine {
    let config = EngineConfig {
        node: NodeId::parse("a").unwrap(),
        region: String::new(),
        labels: BTreeMap::new(),
        peer_address: at(1, 7500),
        traffic_addresses: Vec::new(),
        program_version: String::new(),
        key: PrivateKey::from_seed([1; 32]),
        trusted: Vec::new(),
        orchestrators: Vec::new(),
        seeds: vec![at(2, 7500)],
        topology: Topology::Discover { near: 5, far: 2 },
        pace: Pace::default(),
    };
    Engine::new(config, StoredState::default(), 7, moment(0))
}

/// For ten minutes, peers return the same twenty addresses in every neighbour list, and also use
/// them as their own.
#[test]
fn malicious_peers_cannot_make_node_flood_victim() {
    let victims: Vec<PeerAddr> = (0..20).map(|port| at(200, 2_000 + port)).collect();
    let liars: Vec<PeerAddr> = (2..20).map(|host| at(host, 7500)).collect();
    let mut engine = new_engine();
    let (mut knocks, mut tickets) = (BTreeMap::<PeerAddr, usize>::new(), 0);
    const SECONDS: u64 = 600;

    for step in 0..SECONDS * 10 {
        let now = moment(step * 100);
        let forged = victims[usize::try_from(step).unwrap() % victims.len()];
        tickets += 1;
        let digest = Digest {
            from: PeerCard::unknown(forged),
            cluster: None,
            head: None,
            beacon: None,
            overrides: None,
            versions: vec![(RuleId::parse("x").unwrap(), Version::new(step + 1).unwrap())],
            marks: Vec::new(),
            orchestrator: String::new(),
            purges: None,
            is_live: None,
            indirect_reports: Vec::new(),
            buckets: None,
            is_short: false,
        };

        let ticket = Ticket(u64::MAX / 2 + tickets);
        let mut inputs = vec![Input::Tick, Input::DigestReceived { ticket, digest }];
        while let Some(input) = inputs.pop() {
            engine.handle(now, input);
            while let Some(effect) = engine.poll() {
                let (to, answer) = match effect {
                    Effect::FetchNeighbours { from } if liars.contains(&from) => {
                        let list = victims.iter().chain(&liars).copied().map(PeerCard::unknown);
                        let rtt = Duration::from_millis(1);
                        let list = list.collect();
                        (from, Input::NeighboursAnswered { from, card: None, list, rtt })
                    }
                    Effect::FetchNeighbours { from } => (from, Input::NeighboursFailed { from }),
                    Effect::SendDigest { to, .. } => (to, Input::DigestFailed { to }),
                    Effect::Pull { ticket, from, .. } => (from, Input::PullFailed { ticket }),
                    _ => continue,
                };
                *knocks.entry(to).or_default() += 1;
                inputs.push(answer);
            }
        }
    }

    let at_victims = |at: &PeerAddr| knocks.get(at).copied().unwrap_or(0);
    let each = victims.iter().map(at_victims).max().unwrap();
    let all: usize = victims.iter().map(at_victims).sum();
    assert!(all > 0, "they were named, and asked");
    // Backing off 4, 8, … 256 s allows eight attempts in ten minutes, each with digests and a pull.
    assert!(each <= 8 * 5, "{each} requests to one address: {knocks:?}");
}

#[test]
fn digest_reply_lists_missing_rules_even_without_pull() {
    let mut engine = new_engine();
    let missing = RuleId::parse("x").unwrap();

    // Only the first digest from an unverified address causes a pull.
    for version in 1..=3 {
        let digest = Digest {
            from: PeerCard::unknown(at(200, 7500)),
            cluster: None,
            head: None,
            beacon: None,
            overrides: None,
            versions: vec![(missing.clone(), Version::new(version).unwrap())],
            marks: Vec::new(),
            orchestrator: String::new(),
            purges: None,
            is_live: None,
            indirect_reports: Vec::new(),
            buckets: None,
            is_short: false,
        };
        engine.handle(moment(version), Input::DigestReceived { ticket: Ticket(version), digest });

        let wanted = std::iter::from_fn(|| engine.poll()).find_map(|effect| match effect {
            Effect::ReplyDigest { reply, .. } => Some(reply.want),
            _ => None,
        });
        assert_eq!(wanted.unwrap(), std::slice::from_ref(&missing));
    }
}
