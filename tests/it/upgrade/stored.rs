//! The recorded messages of the previous release.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost::Message;
use serde_json::Value;
use tradewind_proto::v1::{FollowRequest, FollowResponse};

/// The rule format of the previous release.
pub const PREVIOUS_RULE_FORMAT: u32 = 20;
/// How the client with the API key `secret` appears in a traffic summary.
pub const REDACTED_CLIENT: &str = "sha256:2bb80d53";

const FROM_NODE: &str = include_str!("../../data/upgrade/node.txt");
const FROM_ORCHESTRATOR: &str = include_str!("../../data/upgrade/orchestrator.txt");

/// A message of the node `old`.
pub fn from_node(name: &str) -> FollowRequest {
    decode(FROM_NODE, name)
}

/// A message to the node `old`.
pub fn from_orchestrator(name: &str) -> FollowResponse {
    decode(FROM_ORCHESTRATOR, name)
}

/// A digest of the node `old`, after it had received the ledger and the purge.
pub fn digest() -> Value {
    serde_json::from_str(include_str!("../../data/upgrade/digest.json")).unwrap()
}

fn decode<M: Message + Default>(file: &str, name: &str) -> M {
    let (_, bytes) = messages(file).find(|(found, _)| *found == name).expect("a stored message");
    M::decode(bytes.as_slice()).unwrap()
}

fn messages(file: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    let lines = file.lines().map(|line| line.split_once(' ').unwrap());
    lines.map(|(name, text)| (name, BASE64_STANDARD.decode(text).unwrap()))
}

/// Decoding drops a field whose number is unknown. The other tests can therefore rely on the
/// generated types only while this one passes.
#[test]
fn stored_messages_keep_all_fields_when_decoded() {
    for (name, bytes) in messages(FROM_NODE) {
        assert_eq!(from_node(name).encode_to_vec(), bytes, "{name}");
    }
    for (name, bytes) in messages(FROM_ORCHESTRATOR) {
        assert_eq!(from_orchestrator(name).encode_to_vec(), bytes, "{name}");
    }
}
