//! Claims about the stream's messages.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use prost::Message;
use tradewind_model::ids::PeerAddr;
use tradewind_model::protocol::follow::{
    FeedState, Path, RejectedRule, RelayList, RelayNode, Report, SettledOutcome,
};
use tradewind_model::samples;

use super::*;

fn hello() -> Hello {
    Hello {
        node: samples::node(),
        region: "fra".into(),
        labels: BTreeMap::from([("tier".into(), "edge".into())]),
        traffic_addresses: vec!["127.0.0.1:8080".into()],
        peer_address: PeerAddr::parse("http://10.0.0.2:7500"),
        beside_orchestrator: true,
        writes: vec!["shop-".into()],
        trusted_key: Some(samples::key(1).public()),
        certified_by: None,
        peer_auth: "signed".into(),
        relay_address: "10.0.0.1:7600".into(),
        caches: true,
        head: Some(samples::signed_head()),
        key: samples::key(3).public(),
        program_version: "1.2.3".into(),
        rule_format: 1,
        beacon_tick: 9,
    }
}

fn report() -> Report {
    let rejected =
        RejectedRule { id: samples::id("bad"), version: samples::version(4), why: "no".into() };
    Report {
        accepted: Some(samples::head().position()),
        active: None,
        path: Path::Peer,
        rejected: vec![rejected],
        feed: FeedState::Lagging,
        overrides: 3,
        draining: true,
        requests: 12,
        alarm: "fork".into(),
        neighbours: Some(0),
        keeps_drain: Some(true),
        ahead_of_beacon_ms: Some(-3),
        ..samples::report(1)
    }
}

fn settled(outcome: SettledOutcome) -> Settled {
    Settled { mark: samples::override_of(None).mark(), outcome, why: "since".into() }
}

fn large() -> tradewind_model::ledger::delta::Delta {
    let records =
        (0..4).map(|at| samples::record(&format!("r{at}"), 40_001 + at, Some(vec![0; 700_000])));
    samples::delta(records.collect())
}

#[test]
fn node_stream_messages_round_trip() {
    let bare = Hello { peer_address: None, head: None, labels: BTreeMap::new(), ..hello() };
    let said = [
        FromNode::Hello(Box::new(hello())),
        FromNode::Hello(Box::new(bare)),
        FromNode::Report(Box::new(report())),
        FromNode::AdoptionRequest(vec![
            samples::override_of(None),
            samples::override_of(Some(b"x")),
        ]),
        FromNode::AdoptionRequest(Vec::new()),
        FromNode::Ledger(large()),
        FromNode::Goodbye,
    ];

    let mut reader = NodeReader::default();
    for one in said {
        let heard: Vec<FromNode> = follow_requests(&one)
            .iter()
            .filter_map(|message| reader.push(message).unwrap())
            .collect();
        assert_eq!(heard, [one]);
    }
}

fn welcome() -> Welcome {
    Welcome {
        cluster: samples::cluster(),
        key: samples::key(1).public(),
        certificate: Some(samples::certificate()),
        fenced: true,
        beacon_interval: Duration::from_secs(1),
        peers: vec![PeerAddr(([10, 0, 0, 9], 7500).into())],
        reconnect_spread: Duration::from_millis(100),
        summary_interval: Duration::from_secs(2),
        orchestrators: vec!["http://10.0.0.1:7400".into(), "http://two.example:7400".into()],
    }
}

#[test]
fn welcome_always_permits_goodbye() {
    let message: proto::Welcome = welcome().to_wire();

    assert!(message.takes_goodbye);
}

#[test]
fn report_always_has_purge_positions() {
    let message: proto::Report = report().to_wire();

    assert_eq!(message.purges, Some(proto::PurgePositions::default()));
}

#[test]
fn orchestrator_stream_messages_round_trip() {
    use SettledOutcome::{Adopted, Conflict, Refused, Void};
    let said = [
        FromOrchestrator::Welcome(Box::new(welcome())),
        FromOrchestrator::Delta(large()),
        FromOrchestrator::Beacon(samples::beacon()),
        FromOrchestrator::Link(samples::link()),
        FromOrchestrator::Settled([Adopted, Void, Conflict, Refused].map(settled).to_vec()),
        FromOrchestrator::LedgerRequest,
        FromOrchestrator::Drain(true),
        FromOrchestrator::Drain(false),
        FromOrchestrator::Orchestrators(vec!["http://a:7400".to_owned()]),
        FromOrchestrator::Parents(vec![RelayNode {
            region: "sin".to_owned(),
            node: samples::node(),
            address: "10.0.0.1:7600".parse().unwrap(),
        }]),
        FromOrchestrator::Relays(RelayList {
            relays: vec![RelayNode {
                region: "sin".to_owned(),
                node: samples::node(),
                address: "10.0.0.1:7600".parse().unwrap(),
            }],
            draining: vec![samples::node()],
            removed: vec![samples::node(); 2],
        }),
    ];

    let mut reader = OrchestratorReader::default();
    for one in said {
        let heard: Vec<FromOrchestrator> = follow_responses(&one)
            .iter()
            .filter_map(|message| reader.push(message).unwrap())
            .collect();
        assert_eq!(heard, [one]);
    }
}

#[test]
fn long_lists_are_split_across_messages() {
    let overrides: Vec<Override> = [700_000, 700_000, 10, 20, 1 << 20, 1]
        .map(|size| samples::override_of(Some(&vec![0; size])))
        .into();
    let messages = follow_requests(&FromNode::AdoptionRequest(overrides.clone()));
    assert_eq!(messages.len(), 4);
    let mut reader = NodeReader::default();
    let mut heard = Vec::new();
    for message in &messages {
        assert!(message.encoded_len() <= limits::FRAME_BYTES + limits::FRAME_SLACK);
        match reader.push(message) {
            Ok(Some(FromNode::AdoptionRequest(some))) => heard.extend(some),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(heard, overrides);
    let many = vec![settled(SettledOutcome::Void); 2000];
    assert_eq!(follow_responses(&FromOrchestrator::Settled(many)).len(), 4);
}

#[test]
fn beacon_can_arrive_between_parts_of_delta() {
    let parts = follow_responses(&FromOrchestrator::Delta(large()));
    let beacon = follow_responses(&FromOrchestrator::Beacon(samples::beacon()));
    let mut reader = OrchestratorReader::default();
    assert_eq!(reader.push(&parts[0]), Ok(None));
    assert_matches!(reader.push(&beacon[0]), Ok(Some(FromOrchestrator::Beacon(_))));
    let rest: Vec<_> = parts[1..].iter().filter_map(|part| reader.push(part).unwrap()).collect();
    assert_eq!(rest, [FromOrchestrator::Delta(large())]);
}

#[test]
fn stream_decode_error_identifies_invalid_field() {
    let mut reader = NodeReader::default();
    let mut refused = |hello: proto::Hello| {
        reader.push(&proto::FollowRequest { kind: Some(follow_request::Kind::Hello(hello)) })
    };

    let good = proto::Hello::from(&hello());
    let cases = [
        (proto::Hello { node: "Fra".into(), ..good.clone() }, WireError::Invalid("node")),
        (proto::Hello { region: "x".repeat(300), ..good.clone() }, WireError::TooLarge("region")),
        (
            proto::Hello { peer_address: "http://name:1".into(), ..good.clone() },
            WireError::Invalid("peer_address"),
        ),
        (
            proto::Hello { traffic_addresses: vec![String::new(); 65], ..good.clone() },
            WireError::TooLarge("traffic_addresses"),
        ),
        (
            proto::Hello {
                labels: (0..65).map(|at| (at.to_string(), String::new())).collect(),
                ..good.clone()
            },
            WireError::TooLarge("labels"),
        ),
        (proto::Hello { key: vec![].into(), ..good }, WireError::Invalid("key")),
    ];

    for (hello, error) in cases {
        assert_eq!(refused(hello), Err(error));
    }

    let mut message = report().to_wire();
    message.feed = "fine".into();
    assert_eq!(Report::from_wire(&message, "report"), Err(WireError::Invalid("feed")));
}

#[test]
fn oversized_node_report_is_truncated() {
    let mut long = report();
    long.rejected = vec![long.rejected[0].clone(); limits::REJECTED_RULES + 1];
    long.alarm = "ü".repeat(limits::REASON_BYTES);
    let read = Report::from_wire(&long.to_wire(), "report").unwrap();
    assert_eq!(read.rejected.len(), limits::REJECTED_RULES);
    assert_eq!(read.alarm.len(), limits::REASON_BYTES);
}

proptest! {
    #[test]
    fn stream_readers_never_panic_on_arbitrary_messages(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        if let Ok(message) = proto::FollowRequest::decode(&bytes[..]) {
            let _ = NodeReader::default().push(&message);
        }
        if let Ok(message) = proto::FollowResponse::decode(&bytes[..]) {
            let _ = OrchestratorReader::default().push(&message);
        }
    }
}

#[test]
fn dependent_overrides_are_delivered_together() {
    let large = samples::override_of(Some(&vec![7; limits::FRAME_BYTES / 2]));
    let rule = Override { requires: vec![large.mark()], ..large.clone() };
    let said = FromNode::AdoptionRequest(vec![rule, large.clone(), large]);
    let mut reader = NodeReader::default();
    let read: Vec<_> = follow_requests(&said).iter().map(|one| reader.push(one).unwrap()).collect();
    assert!(read == [None, None, Some(said)]);
}
