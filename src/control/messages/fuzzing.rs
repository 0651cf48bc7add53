//! The bodies of the fuzz targets `rule` and `peer`, which feed arbitrary bytes to the decoders.
//!
//! This module is compiled only for fuzzing and tests. `fuzz/` calls it, and a test runs it over
//! the seeds. All assertions are here, so that each fuzz target is one line.

use std::sync::Arc;

use bytes::BytesMut;
use prost::Message;
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::table::{Route, Table};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::delta::Delta;
use tradewind_model::ledger::head::{Beacon, Branch, SignedHead};
use tradewind_model::ledger::key::KeyLink;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::ledger::record::Record;
use tradewind_model::limits;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::exchange::PullFrame;
use tradewind_model::reports::latency::LatencyInfoRow;
use tradewind_model::rule::Rule;
use tradewind_proto::error::WireError;
use tradewind_proto::v1 as proto;
use tradewind_rules::documents::document::{
    ParsedRule, decode_rule_data, rule_data_from_json, rule_data_to_json, rule_from_proto,
    rule_to_proto, rule_to_yaml, rules_from_yaml_or_json,
};

use super::delta_parts::{DeltaAssembly, delta_to_parts};
use super::peer::json::{
    digest_from_json, digest_to_json, latency_info_from_json, latency_info_to_json,
    neighbour_list_from_json, neighbour_list_to_json, reply_from_json, reply_to_json,
};
use super::peer::pull::{PullDecoder, pull_frame_chunks};

/// Parses bytes as rules in every supported format. Returns whether any rule was found.
///
/// # Panics
/// Panics if a parsed rule changes in a round trip through any format, or does not compile.
pub fn rule(bytes: &[u8]) -> bool {
    let mut found = false;

    // Try YAML and JSON.
    if let Ok(text) = std::str::from_utf8(bytes) {
        match rules_from_yaml_or_json(text) {
            Ok(rules) => {
                found |= !rules.is_empty();
                for rule in &rules {
                    check_new_rule(rule);
                }
            }
            Err(problems) => assert!(!problems.to_string().is_empty()),
        }
    }

    // Try the protobuf message of the API.
    if let Ok(message) = proto::Rule::decode(bytes)
        && let Ok(parsed) = rule_from_proto(message)
    {
        found = true;
        check_new_rule(&parsed);
    }

    // Try the encoding in the ledger.
    if let Ok(rule) = decode_rule_data(bytes) {
        found = true;
        // The bytes may not be canonical, but their JSON form must give the same rule.
        let shown = rule_data_to_json(bytes).expect("what can be read can be shown");
        let parsed =
            rule_data_from_json("a", &shown).unwrap_or_else(|why| panic!("{why}: {shown}"));
        assert_eq!(parsed.rule, rule);
        check_accepted_rule(&parsed);
    }

    found
}

/// Asserts that a newly written rule keeps its value and its bytes in a round trip through every
/// format.
fn check_new_rule(parsed: &ParsedRule) {
    check_accepted_rule(parsed);
    let ParsedRule { id, rule, data, .. } = parsed;

    let yaml = rule_to_yaml(id, data).expect("a rule can be shown");
    let again = rules_from_yaml_or_json(&yaml).unwrap_or_else(|why| panic!("{why}: {yaml}"));
    assert_eq!(
        again,
        [ParsedRule { version: None, expected_version: None, ..parsed.clone() }],
        "{yaml}"
    );

    let message = rule_to_proto(id, data).expect("a rule can be shown");
    let again = rule_from_proto(message).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!((&again.rule, &again.data), (rule, data));
}

/// Asserts that a valid or stored rule survives the ledger and JSON unchanged, and can be routed.
fn check_accepted_rule(parsed: &ParsedRule) {
    let ParsedRule { id, rule, data, .. } = parsed;
    assert!(data.len() <= limits::RULE_BYTES);
    assert_eq!(decode_rule_data(data).as_ref(), Ok(rule), "the ledger's bytes");

    let json = rule_data_to_json(data).expect("a rule can be shown");
    let again = rule_data_from_json(id.as_str(), &json).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!((&again.rule, &again.data), (rule, data), "{json}");
    check_routing(id, rule);
}

/// Asserts that a rule compiles, can be matched, and leaves no trace when it is removed from the
/// table.
fn check_routing(id: &RuleId, rule: &Rule) {
    let route = Route::compile(id.clone(), Arc::new(rule.clone()), WallTime(1), |_| ())
        .unwrap_or_else(|refused| panic!("{refused:?}"));

    let mut table = Table::new(7);
    table.insert(Arc::new(route));

    // Look up a few requests, which must not panic.
    for (host, path) in [("shop.example.com", "/api/items"), ("", "/"), ("[::1]", "/v1/items")] {
        for scheme in ["http", "https"] {
            let asked = MatchInput {
                scheme,
                host,
                method: "GET",
                path,
                query: Some("v=2"),
                ..MatchInput::default()
            };
            let _ = table.first_match(&asked);
        }
    }

    // Remove the rule, after which nothing may match.
    assert!(table.remove(id).is_some());
    let asked = MatchInput {
        scheme: "http",
        host: "shop.example.com",
        method: "GET",
        path: "/api/items",
        query: None,
        ..MatchInput::default()
    };
    assert!(table.first_match(&asked).is_none());
}

/// Parses bytes as a message from a peer, and returns whether they were valid. Input that looks
/// like JSON is parsed as JSON. Otherwise the first byte selects the message type.
///
/// # Panics
/// Panics if a parsed message changes in a round trip, or exceeds its limits.
pub fn peer(bytes: &[u8]) -> bool {
    let Some((first, rest)) = bytes.split_first() else { return false };
    match first % 9 {
        _ if b"{[ \n".contains(first) => json(bytes),
        0 => message::<proto::SignedHead, SignedHead>(rest),
        1 => message::<proto::Beacon, Beacon>(rest),
        2 => message::<proto::Branch, Branch>(rest),
        3 => message::<proto::KeyLink, KeyLink>(rest),
        4 => message::<proto::Override, Override>(rest),
        5 => message::<proto::Record, Record>(rest),
        6 => delta_parts(rest),
        _ => pull_body(rest),
    }
}

fn json(bytes: &[u8]) -> bool {
    const PLAIN_DIGEST: &[u8] = br#"{"from": "http://10.0.0.9:1", "versions": {}}"#;
    let mut found = false;

    if let Ok(digest) = digest_from_json(bytes) {
        found = true;
        assert!(digest.versions.len() <= limits::DIGEST_VERSIONS);
        assert!(digest.marks.len() <= limits::OVERRIDE_MARKS);
        assert!(digest.from.region.len() <= limits::WORD_BYTES);
        assert_eq!(digest_from_json(&digest_to_json(&digest)), Ok(digest));
    }

    let asked = digest_from_json(PLAIN_DIGEST).expect("a digest");
    if let Ok(reply) = reply_from_json(bytes, &asked) {
        found = true;
        assert!(reply.want.len() <= limits::DIGEST_VERSIONS);
        assert!(reply.newer.len() <= limits::DIGEST_VERSIONS);
        assert!(reply.marks.len() <= limits::OVERRIDE_MARKS);
        let written = reply_to_json(reply.clone(), &asked);
        assert_eq!(reply_from_json(&written, &asked), Ok(reply));
    }

    if let Ok(list) = neighbour_list_from_json(bytes) {
        found = true;
        assert!(list.len() <= limits::NEIGHBOUR_LIST);
        let again = neighbour_list_from_json(&neighbour_list_to_json(&list)).expect("a list");
        assert_eq!(again.len(), list.len());
        for (again, one) in again.iter().zip(&list) {
            assert_eq!((&again.card, again.kind), (&one.card, one.kind));
            assert_eq!(again.since, one.since);
            assert!(near(again.rtt_ms.unwrap_or(f64::NAN), one.rtt_ms.unwrap_or(f64::NAN)));
        }
    }

    if let Ok(rows) = latency_info_from_json(bytes) {
        found = true;
        assert!(rows.len() <= limits::LATENCY_ROWS);
        let written = latency_info_to_json(&rows, &Default::default(), &Default::default(), None);
        let again = latency_info_from_json(&written);
        let again = again.expect("rows");
        assert_eq!(again.len(), rows.len());
        for (again, row) in again.iter().zip(&rows) {
            same_row(again, row);
        }
    }

    found
}

fn same_row(again: &LatencyInfoRow, row: &LatencyInfoRow) {
    assert_eq!((&again.target, again.source), (&row.target, row.source));
    assert_eq!((again.samples, again.age_ms), (row.samples, row.age_ms));
    let numbers =
        |row: &LatencyInfoRow| [row.latency_ms, row.net_ms, row.svc_ms, row.err, row.confidence];
    for (again, number) in numbers(again).into_iter().zip(numbers(row)) {
        assert!(near(again, number), "{again} was {number}");
    }
}

/// Whether two numbers are equal apart from the last digit. A round trip may change that digit,
/// because the JSON parser trades exactness for speed.
fn near(one: f64, other: f64) -> bool {
    one == other || (one.is_nan() && other.is_nan()) || ((one - other) / other).abs() < 1e-12
}

/// Checks the round trip of a single protobuf message.
fn message<M, T>(bytes: &[u8]) -> bool
where
    M: Message + Default + for<'t> From<&'t T>,
    T: for<'m> TryFrom<&'m M, Error = WireError> + PartialEq + std::fmt::Debug,
{
    let Ok(message) = M::decode(bytes) else { return false };
    let Ok(read) = T::try_from(&message) else { return false };
    let again = M::decode(&M::from(&read).encode_to_vec()[..]).expect("our own message");
    assert_eq!(T::try_from(&again), Ok(read));
    true
}

/// Assembles length-delimited delta parts, and checks that each delta can be split and assembled
/// again.
fn delta_parts(mut bytes: &[u8]) -> bool {
    let mut assembly = DeltaAssembly::default();
    let mut found = false;
    while !bytes.is_empty() {
        let Ok(part) = proto::DeltaPart::decode_length_delimited(&mut bytes) else { break };
        match assembly.push(&part) {
            Ok(Some(delta)) => {
                found = true;
                assert!(assembly.is_empty());
                check_delta_round_trip(&delta);
            }
            Ok(None) => assert!(!assembly.is_empty()),
            Err(_) => assert!(assembly.is_empty(), "an error keeps nothing"),
        }
    }
    found
}

fn check_delta_round_trip(delta: &Delta) {
    assert!(delta.branches.len() <= limits::BRANCHES);
    let mut assembly = DeltaAssembly::default();
    let mut whole = None;
    for part in delta_to_parts(delta) {
        assert!(part.encoded_len() <= limits::FRAME_BYTES + limits::FRAME_SLACK);
        assert_eq!(whole, None, "nothing follows the last part");
        whole = assembly.push(&part).expect("our own part");
    }
    assert_eq!(whole.as_ref(), Some(delta));
}

/// Checks that the body of a pull response decodes to the same frames for any chunk size, and that
/// these frames survive a round trip.
fn pull_body(bytes: &[u8]) -> bool {
    let (frames, outcome) = frames_of(bytes, bytes.len().max(1));
    assert_eq!(frames_of(bytes, 7), (frames.clone(), outcome));

    let mut body = BytesMut::new();
    for chunk in frames.iter().flat_map(pull_frame_chunks) {
        assert!(chunk.len() <= limits::FRAME_BYTES + limits::FRAME_SLACK);
        body.extend_from_slice(&chunk);
    }

    let again = frames_of(&body, body.len().max(1));
    let found = outcome.is_ok() && !frames.is_empty();
    assert_eq!(again, (frames, Ok(())));
    found
}

/// Decodes a body in chunks of `chunk` bytes. Returns the complete frames and the decoder's final
/// result.
fn frames_of(bytes: &[u8], chunk: usize) -> (Vec<PullFrame>, Result<(), WireError>) {
    let mut decoder = PullDecoder::new();
    let mut frames = Vec::new();
    for bytes in bytes.chunks(chunk) {
        decoder.feed(bytes);
        loop {
            match decoder.next() {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => return (frames, Err(error)),
            }
        }
    }
    (frames, decoder.finish())
}

#[cfg(test)]
mod tests;
