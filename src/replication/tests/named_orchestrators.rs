//! Claims about orchestrators that a node learns of, and about beacons of several of them.

use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::key::{PrivateKey, PublicKey};

use super::*;
use crate::config::{EngineConfig, Pace, StoredState, Topology};
use crate::effects::Input;

const FLAG: &str = "http://flag:7400";
const OTHER: &str = "http://other:7400";

fn key(seed: u8) -> PrivateKey {
    PrivateKey::from_seed([seed; 32])
}

fn at(millis: u64) -> Moment {
    Moment::START + Duration::from_millis(millis)
}

fn node(trusted: Vec<PublicKey>, flags: &[&str], keep: StoredState) -> Engine {
    let config = EngineConfig {
        node: NodeId::parse("a").unwrap(),
        region: String::new(),
        labels: Default::default(),
        peer_address: PeerAddr(([10, 0, 0, 1], 7500).into()),
        traffic_addresses: Vec::new(),
        program_version: String::new(),
        key: key(1),
        trusted,
        orchestrators: flags.iter().map(ToString::to_string).collect(),
        seeds: Vec::new(),
        topology: Topology::Discover { near: 5, far: 2 },
        pace: Pace::default(),
    };
    Engine::new(config, keep, 7, at(0))
}

/// The stream that it asks for, where and with which hello.
fn opening(engine: &mut Engine) -> Option<(Ticket, String, Hello)> {
    let mut found = None;
    while let Some(effect) = engine.poll() {
        if let Effect::OpenStream { ticket, orchestrator, hello } = effect {
            found = Some((ticket, orchestrator.to_string(), hello));
        }
    }
    found
}

fn welcome(by: &PrivateKey, names: &[&str]) -> Welcome {
    Welcome {
        cluster: by.public().cluster(),
        key: by.public(),
        certificate: None,
        fenced: false,
        beacon_interval: Duration::from_millis(500),
        peers: Vec::new(),
        reconnect_spread: Duration::ZERO,
        summary_interval: Duration::ZERO,
        orchestrators: names.iter().map(ToString::to_string).collect(),
    }
}

fn beacon(by: &PrivateKey, tick: u64) -> Beacon {
    let ledger = Ledger::genesis(by.public().cluster(), |head| head.sign(by));
    Beacon::sign(*ledger.head(), tick, by)
}

fn streams(engine: &mut Engine, ticket: Ticket, beacon: Beacon, now: Moment) {
    engine.handle(now, Input::Stream { ticket, message: StreamMessage::Beacon(beacon) });
}

fn known(engine: &Engine) -> Vec<String> {
    let list = engine.status(at(0)).orchestrators;
    list.into_iter().map(|(url, _)| url.to_string()).collect()
}

/// A node that follows the orchestrator of its flag, which has named others.
fn following(names: &[&str]) -> (Engine, Ticket) {
    let mut engine = node(vec![key(9).public()], &[FLAG], StoredState::default());
    let (ticket, url, hello) = opening(&mut engine).unwrap();
    assert_eq!((url.as_str(), hello.beacon_tick), (FLAG, 0));
    engine.handle(at(10), Input::StreamOpened { ticket, welcome: welcome(&key(9), names) });
    (engine, ticket)
}

#[test]
fn orchestrator_list_is_ignored_until_sender_is_verified() {
    let (mut engine, ticket) = following(&[FLAG, OTHER]);
    assert_eq!(known(&engine), [FLAG]);
    streams(&mut engine, ticket, beacon(&key(8), 5), at(20));
    assert_eq!(known(&engine), [FLAG], "it only claimed the key");
    streams(&mut engine, ticket, beacon(&key(9), 5), at(30));
    assert_eq!(known(&engine), [FLAG, OTHER]);
}

#[test]
fn discovered_orchestrators_never_replace_configured_ones() {
    let (mut engine, ticket) = following(&[OTHER]);
    streams(&mut engine, ticket, beacon(&key(9), 5), at(20));
    for (names, expected) in
        [(&["http://new:7400"][..], [FLAG, "http://new:7400"]), (&[], [FLAG, "http://new:7400"])]
    {
        let (cluster, tick) = (welcome(&key(9), names), 6 + names.len() as u64);
        engine.handle(at(30), Input::StreamClosed { ticket: engine.feed.open_ticket().unwrap() });
        let ticket = Ticket(1_000 + tick);
        engine.feed.opening(ticket, FLAG.into(), at(40));
        engine.handle(at(50), Input::StreamOpened { ticket, welcome: cluster });
        streams(&mut engine, ticket, beacon(&key(9), 10 + tick), at(60));
        assert_eq!(known(&engine), expected);
    }
}

#[test]
fn node_discovers_new_orchestrator_over_open_stream() {
    let (mut engine, ticket) = following(&[FLAG]);
    streams(&mut engine, ticket, beacon(&key(9), 5), at(20));
    let names = |urls: &[&str]| {
        StreamMessage::Orchestrators(urls.iter().map(ToString::to_string).collect())
    };
    for urls in [&[FLAG, OTHER][..], &[]] {
        engine.handle(at(30), Input::Stream { ticket, message: names(urls) });
        streams(&mut engine, ticket, beacon(&key(9), 6 + urls.len() as u64), at(40));
        assert_eq!(known(&engine), [FLAG, OTHER]);
    }
}

#[test]
fn discovered_orchestrators_survive_restart_while_still_trusted() {
    let (mut engine, ticket) = following(&[OTHER]);
    streams(&mut engine, ticket, beacon(&key(9), 5), at(20));
    let keep = engine.stored_state();
    let restarted = |trusted: &PrivateKey, flags: &[&str]| {
        known(&node(vec![trusted.public()], flags, keep.clone()))
    };
    assert_eq!(restarted(&key(9), &[FLAG]), [FLAG, OTHER]);
    assert_eq!(restarted(&key(8), &[FLAG]), [FLAG], "another cluster");
    assert_eq!(restarted(&key(9), &[]), [""; 0], "it shall follow none");
}

#[test]
fn stream_stays_open_when_orchestrator_clock_is_behind() {
    let (mut engine, ticket) = following(&[OTHER]);
    for step in 0..20 {
        let now = at(100 + step * 500);
        streams(&mut engine, ticket, beacon(&key(9), 100 + step), now);
        // A peer passes on a beacon of the other one.
        let _ = engine.replica.offer_beacon(&beacon(&key(9), 100_000 + step), now);
        assert_ne!(engine.status(now).feed, FeedState::Lost);
    }
    assert_eq!(engine.feed.open_ticket(), Some(ticket));
    assert_eq!(engine.hello().beacon_tick, 100_019);

    let repeated = beacon(&key(9), 119);
    for step in 0..4 {
        streams(&mut engine, ticket, repeated, at(10_100 + step * 500));
    }
    assert_ne!(engine.feed.open_ticket(), Some(ticket), "the same beacon again is no sign of life");
}

#[test]
fn trust_on_first_use_requires_configured_orchestrator() {
    let mut engine = node(Vec::new(), &[FLAG], StoredState::default());
    engine.feed.opening(Ticket(70), OTHER.into(), at(0));
    let ticket = Ticket(70);
    engine.handle(at(10), Input::StreamOpened { ticket, welcome: welcome(&key(9), &[]) });
    assert_eq!(engine.status(at(10)).trust, TrustSource::Nobody);
}

#[test]
fn beacon_is_persisted_once_per_hour() {
    let (mut engine, ticket) = following(&[]);
    let mut stored_hours = Vec::new();
    // The orchestrator's clock runs fast here: each second brings a beacon of the next minute.
    for second in 1..180 {
        let now = at(second * 1_000);
        streams(&mut engine, ticket, beacon(&key(9), second * 60_000), now);
        engine.handle(now, Input::Tick);
        while let Some(effect) = engine.poll() {
            // The first second also stores what the welcome has brought.
            if second > 1 && matches!(effect, Effect::Store { .. }) {
                stored_hours.push(engine.stored_state().beacon.unwrap().tick / 3_600_000);
            }
        }
    }
    assert_eq!(stored_hours, [0, 1, 2]);
}
