//! Claims about overlays: a write of them is taken whole, or refused and told so.

use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::key::PrivateKey;

use super::*;
use crate::config::{EngineConfig, Pace, StoredState, Topology};
use crate::effects::Input;

fn new_engine() -> Engine {
    let config = EngineConfig {
        node: NodeId::parse("a").unwrap(),
        region: String::new(),
        labels: BTreeMap::new(),
        peer_address: PeerAddr(([10, 0, 0, 1], 7500).into()),
        traffic_addresses: Vec::new(),
        program_version: String::new(),
        key: PrivateKey::from_seed([1; 32]),
        trusted: Vec::new(),
        orchestrators: Vec::new(),
        seeds: Vec::new(),
        topology: Topology::Discover { near: 5, far: 2 },
        pace: Pace::default(),
    };
    let mut engine = Engine::new(config, StoredState::default(), 7, Moment::START);
    while engine.poll().is_some() {}
    engine
}

/// How a write was answered, and how many activations it asked for.
fn set(
    engine: &mut Engine,
    overlays: Vec<(RuleId, Option<(Bytes, Moment)>)>,
) -> (Result<(), WriteRefused>, usize) {
    let (mut answers, mut activations) = (Vec::new(), 0);
    engine.handle(Moment::START, Input::SetOverlays { ticket: Ticket(9), overlays });
    while let Some(effect) = engine.poll() {
        match effect {
            Effect::AnswerWrite { ticket, result } => answers.push((ticket, result)),
            Effect::Activate { .. } => activations += 1,
            _ => {}
        }
    }
    let [(Ticket(9), result)] = &answers[..] else { panic!("one answer: {answers:?}") };
    (result.clone().map(|_| ()), activations)
}

#[test]
fn write_exceeding_overlay_limit_is_rejected_atomically() {
    let mut engine = new_engine();
    let until = Moment::START + Duration::from_mins(1);
    let on = |number: usize| {
        let id = RuleId::parse(&format!("r{number}")).unwrap();
        (id, Some((Bytes::from_static(b"data"), until)))
    };
    let most = limits::OVERLAYS;
    assert_eq!(set(&mut engine, (1..most).map(on).collect()), (Ok(()), 1));

    let refused = set(&mut engine, vec![on(0), on(most)]);
    assert_eq!(refused, (Err(WriteRefused::TooManyOverlays), 0), "one would fit");

    assert_eq!(set(&mut engine, vec![on(0)]), (Ok(()), 1));
    assert_eq!(set(&mut engine, vec![on(3)]), (Ok(()), 1), "another body needs no room");
    assert_eq!(set(&mut engine, vec![on(most)]).0, Err(WriteRefused::TooManyOverlays));

    assert_eq!(set(&mut engine, vec![(on(3).0, None)]), (Ok(()), 1));
    assert_eq!(set(&mut engine, vec![on(most)]), (Ok(()), 1));
    assert_eq!(engine.rule_set().overlays.len(), most);

    engine.handle(until, Input::Tick);
    assert!(engine.rule_set().overlays.is_empty(), "each has its end");
}

#[test]
fn overlays_expire_independently() {
    let mut engine = new_engine();
    let at = |seconds| Moment::START + Duration::from_secs(seconds);
    let on = |id: &str, seconds| {
        (RuleId::parse(id).unwrap(), Some((Bytes::from_static(b"data"), at(seconds))))
    };
    let off = |id: &str| (RuleId::parse(id).unwrap(), None);

    let first = vec![on("late", 50), on("early", 10), on("moved", 20), on("gone", 30)];
    assert_eq!(set(&mut engine, first), (Ok(()), 1));
    assert_eq!(set(&mut engine, vec![on("moved", 40), off("gone")]), (Ok(()), 1));

    // Like the real driver, tick the engine only at the deadlines that it requests.
    let mut ends = Vec::new();
    while let Some(now) = engine.deadline().filter(|now| *now <= at(60)) {
        let before = engine.rule_set().overlays.clone();
        engine.handle(now, Input::Tick);
        while engine.poll().is_some() {}
        let left = &engine.rule_set().overlays;
        let ended = before.keys().filter(|id| !left.contains_key(*id));
        ends.extend(ended.map(|id| (id.to_string(), now)));
    }

    let expected = [("early", 10), ("moved", 40), ("late", 50)];
    assert_eq!(ends, expected.map(|(id, seconds)| (id.to_string(), at(seconds))));
}
