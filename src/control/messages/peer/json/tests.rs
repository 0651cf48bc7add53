//! Claims about the JSON of the peer port, with golden files under `tests/data/peer/`.
//!
//! `UPDATE_EXPECT=1 cargo test -p tradewind-control peer::json` rewrites the golden files.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::{Value, json};
use tradewind_model::ids::{NodeId, PeerAddr};
use tradewind_model::ledger::head::Beacon;
use tradewind_model::ledger::override_buckets::OverrideBuckets;
use tradewind_model::ledger::overrides::OverrideSummary;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::digest::{Digest, DigestReply};
use tradewind_model::protocol::peer::{NeighbourKind, PeerCard};
use tradewind_model::reports::latency::{LatencyInfoRow, LatencySource};
use tradewind_model::{limits, samples};
use tradewind_proto::error::WireError;
use tradewind_test_support::repository_path;

use super::*;
use crate::messages::problem_document::ProblemDocument;

fn card() -> PeerCard {
    let address = PeerAddr::parse("http://10.0.0.2:7500").unwrap();
    PeerCard { address, node: NodeId::parse("fra2"), region: "fra".into() }
}

fn digest() -> Digest {
    Digest {
        from: card(),
        cluster: Some(samples::cluster()),
        head: Some(samples::signed_head()),
        beacon: Some(samples::beacon()),
        overrides: Some(OverrideSummary { count: 1, hash: [7; 32] }),
        versions: vec![
            (samples::id("blog"), samples::version((1 << 53) - 1)),
            (samples::id("shop-api"), samples::version(7)),
        ],
        marks: vec![samples::override_of(None).mark()],
        orchestrator: String::new(),
        purges: None,
        is_live: None,
        indirect_reports: Vec::new(),
        buckets: None,
        is_short: false,
    }
}

fn reply() -> DigestReply {
    DigestReply {
        head: Some(samples::signed_head()),
        beacon: Some(samples::beacon()),
        overrides: Some(OverrideSummary::default()),
        want: vec![samples::id("shop-api")],
        newer: vec![(samples::id("blog"), samples::version(9))],
        marks: vec![samples::override_of(None).mark()],
        orchestrator: String::new(),
        ..DigestReply::default()
    }
}

fn write_reply(reply: &DigestReply) -> Vec<u8> {
    reply_to_json(reply.clone(), &digest())
}

fn read_reply(bytes: &[u8]) -> Result<DigestReply, WireError> {
    reply_from_json(bytes, &digest())
}

fn neighbours() -> Vec<ListedNeighbour> {
    let other = PeerCard::unknown(PeerAddr::parse("http://[fd00::1]:7500").unwrap());
    vec![
        ListedNeighbour {
            card: card(),
            url: Some("https://10.0.0.2:7500".into()),
            kind: Some(NeighbourKind::Near),
            rtt_ms: Some(0.8),
            since: Some(WallTime(1_790_000_000_000)),
        },
        ListedNeighbour {
            card: other,
            url: None,
            kind: Some(NeighbourKind::Far),
            rtt_ms: None,
            since: None,
        },
    ]
}

fn rows() -> Vec<LatencyInfoRow> {
    let row = LatencyInfoRow {
        target: "https://fra.shop.internal:8443".into(),
        latency_ms: 4.1,
        net_ms: 3.2,
        svc_ms: 0.9,
        err: 0.0,
        confidence: 0.97,
        samples: 1_200_000,
        age_ms: 210,
        source: LatencySource::Measured,
    };
    let other = LatencyInfoRow {
        target: "https://iad.shop.internal:8443".into(),
        source: LatencySource::Peer,
        ..row.clone()
    };
    vec![row, other]
}

fn problem() -> ProblemDocument {
    ProblemDocument::new(409, "version_conflict", "the version does not rise")
        .detail("rule shop-api is at version 8; version 7 was sent")
        .error("/shop-api/version", "too_low", "must be above 8")
        .with("version", 8)
        .with("retired", true)
}

fn golden(name: &str, bytes: &[u8]) {
    let path = repository_path(format!("tests/data/peer/{name}.json"));
    let value: Value = serde_json::from_slice(bytes).unwrap();
    let shown = format!("{}\n", serde_json::to_string_pretty(&value).unwrap());
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, &shown).unwrap();
    }
    assert_eq!(shown, std::fs::read_to_string(&path).unwrap(), "{name}");
}

#[test]
fn peer_json_matches_golden_files() {
    golden("digest", &digest_to_json(&digest()));
    golden("reply", &write_reply(&reply()));
    golden("neighbours", &neighbour_list_to_json(&neighbours()));
    golden(
        "latency-info",
        &latency_info_to_json(&rows(), &BTreeMap::new(), &BTreeMap::new(), None),
    );
    golden("problem", &problem().to_json());
}

#[test]
fn peer_json_messages_round_trip() {
    assert_eq!(digest_from_json(&digest_to_json(&digest())), Ok(digest()));
    assert_eq!(read_reply(&write_reply(&reply())), Ok(reply()));
    assert_eq!(neighbour_list_from_json(&neighbour_list_to_json(&neighbours())), Ok(neighbours()));
    assert_eq!(
        latency_info_from_json(&latency_info_to_json(
            &rows(),
            &BTreeMap::new(),
            &BTreeMap::new(),
            None
        )),
        Ok(rows())
    );
}

#[test]
fn problem_document_round_trips() {
    let read = ProblemDocument::from_json(&problem().to_json()).unwrap();

    assert_eq!(read, problem());
    assert_eq!((read.status(), read.code()), (409, "version_conflict"));
    assert_eq!(read.member("version"), Some(&json!(8)));
    assert_eq!(read.errors()[0].pointer, "/shop-api/version");
    assert!(!read.title().is_empty() && !read.detail_text().is_empty());
}

#[test]
fn short_digest_format_is_lossless_at_half_size() {
    let digest = Digest { versions: Vec::new(), marks: Vec::new(), purges: Some(7), ..digest() };
    let Digest { head, beacon, overrides, purges, .. } = digest;
    let same = DigestReply { head, overrides, purges, ..DigestReply::default() };
    let (short, long) = (true, false);
    let length = |reply: &DigestReply, is_short: bool| {
        let is_live = is_short.then_some(true);
        let digest = Digest { is_live, ..digest.clone() };
        let reply = DigestReply { is_live, ..reply.clone() };

        let sent = digest_to_json(&Digest { is_short, ..digest.clone() });
        let answered = reply_to_json(reply.clone(), &digest);

        assert_eq!(Digest { cluster: digest.cluster, ..digest_from_json(&sent).unwrap() }, digest);
        assert_eq!(reply_from_json(&answered, &digest).unwrap(), reply);
        sent.len() + answered.len()
    };
    let whole = DigestReply { beacon, ..same.clone() };
    assert!(length(&same, short) * 2 < length(&whole, long));

    let of_other_key = Some(Beacon::sign(samples::head(), 9, &samples::key(9)));
    for differing in [
        whole,
        DigestReply { beacon: of_other_key, ..same.clone() },
        DigestReply { head: None, beacon, ..same.clone() },
        DigestReply { purges: Some(8), ..same.clone() },
        DigestReply { overrides: Some(OverrideSummary::default()), ..same },
    ] {
        length(&differing, short);
    }
}

#[test]
fn optional_digest_fields_round_trip_within_limits() {
    let with = |details: Value| {
        let mut message = json!({"from": "http://10.0.0.9:1", "versions": {}});
        message.as_object_mut().unwrap().extend(details.as_object().unwrap().clone());
        let read = digest_from_json(message.to_string().as_bytes())?;
        let written: Value = serde_json::from_slice(&digest_to_json(&read)).unwrap();
        assert_eq!(written, message);
        Ok(read)
    };

    let rejected = json!([{"id": "x", "version": 2, "why": "no"}]);
    let sightings = json!([
        {"node": "a", "ageMs": 0, "epoch": 1, "revision": 7, "rejected": rejected},
        {"node": "b", "ageMs": 300, "epoch": 1, "revision": 6, "rejected": [], "hasAlarm": true},
        {"node": "c", "ageMs": 900, "epoch": 1, "revision": 6},
    ]);

    assert_eq!(with(json!({})).unwrap().is_live, None);
    assert_eq!(with(json!({"live": true, "sightings": []})).unwrap().indirect_reports, []);
    let all = with(json!({"live": false, "sightings": sightings, "buckets": "AAAAAAAAAQI="}));
    assert_eq!(all.unwrap().buckets, Some(OverrideBuckets(vec![0x102])));

    for (details, error) in [
        (json!({"sightings": vec![&sightings[1]; 257]}), WireError::TooLarge("sightings")),
        (json!({"buckets": ""}), WireError::Invalid("buckets")),
        (json!({"buckets": "AAAA"}), WireError::Invalid("buckets")),
        (json!({"buckets": "A".repeat(32 * 86)}), WireError::TooLarge("buckets")),
        (json!({"headBeacon": {"tick": 1, "signature": ""}}), WireError::Missing("head")),
    ] {
        assert_eq!(with(details), Err(error));
    }
}

#[test]
fn node_always_sends_list_of_indirect_reports() {
    let digest = Digest { is_live: Some(false), ..digest() };
    let reply = DigestReply { is_live: Some(false), ..reply() };

    for written in [digest_to_json(&digest), reply_to_json(reply, &digest)] {
        let message: Value = serde_json::from_slice(&written).unwrap();
        assert_eq!(message["live"], false);
        assert_eq!(message["sightings"], json!([]));
    }
}

#[test]
fn reply_is_short_only_between_nodes() {
    for (asking, replying) in [(None, None), (None, Some(true)), (Some(true), None)] {
        let digest = Digest { is_live: asking, ..digest() };
        let reply = DigestReply { is_live: replying, overrides: digest.overrides, ..reply() };

        let message: Value = serde_json::from_slice(&reply_to_json(reply, &digest)).unwrap();

        assert!(message["head"].is_object(), "{message}");
        assert!(message["beacon"].is_object(), "{message}");
        assert_eq!(message.get("sightings").is_some(), replying.is_some(), "{message}");
    }
}

#[test]
fn validation_errors_convert_to_problem_document() {
    use tradewind_rules::syntax::problems::{ProblemCode, Problems};
    let problems = Problems::whole(ProblemCode::Syntax, "not YAML").under("/0");
    let document = ProblemDocument::new(422, "invalid_rule", "not a rule").findings(&problems);
    assert_eq!(document.errors()[0].pointer, "/0");
    assert_eq!(document.errors()[0].code, "syntax");
    assert_eq!(document.member("more"), None);
}

#[test]
fn parses_minimal_peer_messages() {
    let text = br#"{"from": "http://10.0.0.9:1", "versions": {"shop-api": 7}, "later": [1]}"#;
    let digest = digest_from_json(text).unwrap();
    assert_eq!(digest.from, PeerCard::unknown(PeerAddr::parse("http://10.0.0.9:1").unwrap()));
    assert_eq!(digest.versions, [(samples::id("shop-api"), samples::version(7))]);
    assert_eq!((digest.head, digest.beacon, digest.overrides), (None, None, None));
    assert_eq!(read_reply(b"{}"), Ok(DigestReply::default()));
    let sparse = neighbour_list_from_json(br#"[{"address": "http://10.0.0.9:1", "kind": "odd"}]"#);
    assert_eq!(sparse.unwrap()[0].kind, None);
}

#[test]
fn digest_versions_must_be_positive_integers() {
    for bad in
        ["0", "-1", "7.0", "1e3", "\"7\"", "null", "9007199254740992", "99999999999999999999"]
    {
        let text = format!(r#"{{"from": "http://10.0.0.9:1", "versions": {{"a": {bad}}}}}"#);
        assert!(digest_from_json(text.as_bytes()).is_err(), "{bad}");
        let text = format!(r#"{{"newer": {{"a": {bad}}}}}"#);
        assert!(read_reply(text.as_bytes()).is_err(), "{bad}");
    }
}

#[test]
fn digest_parse_error_identifies_invalid_field() {
    let good: Value = serde_json::from_slice(&digest_to_json(&digest())).unwrap();
    let long = "A".repeat(100);
    let cases = [
        ("/from", json!("http://peer:7500"), WireError::Invalid("from")),
        ("/node", json!("Fra"), WireError::Invalid("node")),
        ("/region", json!("x".repeat(300)), WireError::TooLarge("region")),
        ("/cluster", json!("AAAA"), WireError::Invalid("cluster")),
        ("/head/signature", json!(long), WireError::Invalid("signature")),
        ("/head/key", json!("not base64!"), WireError::Invalid("key")),
        ("/head/epoch", json!(0), WireError::Invalid("epoch")),
        ("/head/revision", json!(u64::MAX), WireError::Invalid("revision")),
        ("/head/floor", json!(48_212), WireError::Invalid("floor")),
        ("/beacon/tick", Value::Null, WireError::Missing("tick")),
        ("/overrides/hash", json!(""), WireError::Invalid("hash")),
        ("/marks/0/id", json!("/"), WireError::Invalid("id")),
        ("/versions", json!({"A": 1}), WireError::Invalid("id")),
        ("/versions", json!([]), WireError::Invalid("versions")),
        ("/versions", json!(null), WireError::Missing("versions")),
        ("/from", json!(7500), WireError::Invalid("from")),
        ("/head", json!([]), WireError::Undecodable("digest")),
    ];

    for (pointer, value, error) in cases {
        let mut bad = good.clone();
        *bad.pointer_mut(pointer).unwrap() = value;
        assert_eq!(digest_from_json(bad.to_string().as_bytes()), Err(error), "{pointer}");
    }
}

#[test]
fn peer_message_lists_are_bounded() {
    let versions: serde_json::Map<String, Value> =
        (0..=limits::DIGEST_VERSIONS).map(|at| (format!("r{at}"), json!(1))).collect();
    let text = json!({"from": "http://10.0.0.9:1", "versions": versions}).to_string();
    assert_eq!(digest_from_json(text.as_bytes()), Err(WireError::TooLarge("versions")));

    let want = vec!["a"; limits::DIGEST_VERSIONS + 1];
    let text = json!({ "want": want }).to_string();
    assert_eq!(read_reply(text.as_bytes()), Err(WireError::TooLarge("want")));

    let list = vec![json!({"address": "http://10.0.0.9:1"}); limits::NEIGHBOUR_LIST + 1];
    let text = Value::from(list).to_string();
    let read = neighbour_list_from_json(text.as_bytes());
    assert_eq!(read, Err(WireError::TooLarge("neighbours")));

    let rows: serde_json::Map<String, Value> =
        (0..=limits::LATENCY_ROWS).map(|at| (format!("http://t:{at}"), json!({}))).collect();
    let text = json!({ "targets": rows }).to_string();
    assert_eq!(latency_info_from_json(text.as_bytes()), Err(WireError::TooLarge("targets")));
}

#[test]
fn oversized_digest_is_truncated_when_written() {
    let mut long = digest();
    long.versions =
        (0..2000).map(|at| (samples::id(&format!("r{at}")), samples::version(1))).collect();
    long.marks = vec![long.marks[0].clone(); limits::OVERRIDE_MARKS + 1];

    let read = digest_from_json(&digest_to_json(&long)).unwrap();

    assert_eq!(read.versions.len(), limits::DIGEST_VERSIONS);
    assert_eq!(read.marks.len(), limits::OVERRIDE_MARKS);
}

#[test]
fn latencies_are_rounded_to_microseconds() {
    let text =
        br#"{"targets": {"x": {"latencyMs": 4.100000381, "netMs": 0.0004, "svcMs": 3.9996}}}"#;
    let rows = latency_info_from_json(text).unwrap();

    let written = latency_info_to_json(&rows, &BTreeMap::new(), &BTreeMap::new(), None);

    let row = latency_info_from_json(&written).unwrap().remove(0);
    assert_eq!([row.latency_ms, row.net_ms, row.svc_ms], [4.1, 0.0, 4.0]);
}

#[test]
fn latency_parser_tolerates_out_of_range_values() {
    let text = br#"{"targets": {"x": {"latencyMs": -1e300, "netMs": null, "source": "dream"}}}"#;
    let rows = latency_info_from_json(text).unwrap();
    assert_eq!(rows[0].latency_ms, -1e300);
    assert!(rows[0].net_ms.is_nan() && rows[0].err.is_nan());
    assert_eq!(rows[0].source, LatencySource::Default);
    let wild = LatencyInfoRow { latency_ms: f64::INFINITY, net_ms: f64::NAN, ..rows[0].clone() };
    let read = latency_info_from_json(&latency_info_to_json(
        &[wild],
        &BTreeMap::new(),
        &BTreeMap::new(),
        None,
    ))
    .unwrap();
    assert!(read[0].latency_ms.is_nan() && read[0].net_ms.is_nan());
}

#[test]
fn deeply_nested_json_is_rejected() {
    let text = format!(r#"{{"from": {}"#, "[".repeat(100_000));
    assert!(digest_from_json(text.as_bytes()).is_err());
    let text = format!(r#"{{"later": {}"#, "[".repeat(100_000));
    assert!(ProblemDocument::from_json(text.as_bytes()).is_err());
}

/// Any JSON that is not too large.
fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        "[A-Za-z0-9+/=:.]{0,12}".prop_map(Value::from),
    ];
    leaf.prop_recursive(3, 24, 6, |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
            proptest::collection::btree_map("[a-z]{0,8}", inner, 0..6)
                .prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    })
}

fn read_as_everything(bytes: &[u8]) {
    let _ = digest_from_json(bytes);
    let _ = read_reply(bytes);
    let _ = neighbour_list_from_json(bytes);
    let _ = latency_info_from_json(bytes);
    let _ = ProblemDocument::from_json(bytes);
}

proptest! {
    #[test]
    fn peer_parsers_never_panic_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        read_as_everything(&bytes);
    }

    #[test]
    fn peer_parsers_never_panic_on_arbitrary_json(value in any_json()) {
        read_as_everything(value.to_string().as_bytes());
    }

    #[test]
    fn peer_parsers_never_panic_on_mutated_documents(
        which in any::<proptest::sample::Index>(),
        value in any_json(),
    ) {
        for text in [digest_to_json(&digest()), write_reply(&reply()), problem().to_json()] {
            let mut document: Value = serde_json::from_slice(&text).unwrap();
            let members = document.as_object_mut().unwrap();
            let name = members.keys().nth(which.index(members.len())).unwrap().clone();
            members.insert(name, value.clone());
            read_as_everything(document.to_string().as_bytes());
        }
    }
}
