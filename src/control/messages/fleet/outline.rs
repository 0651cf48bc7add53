//! The outline of the fleet document: its changes and its list of nodes. A node keeps the outline
//! even while no client reads the document, and shows it after losing its orchestrator.
//!
//! Nodes request the outline through the metadata of `GetFleet`. The whole document also parses as
//! an outline, so a node that fetches it needs no second request.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tonic::metadata::{MetadataMap, MetadataValue};
use tradewind_rules::word::Word;

use super::document::nodes::ShownState;

/// How often a node asks for the outline.
pub const INTERVAL: Duration = Duration::from_mins(1);
const CACHED: &str = "tradewind-cached";
const OUTLINE: &str = "tradewind-outline";

/// A cheaper response that a caller of `GetFleet` accepts instead of a freshly built fleet
/// document.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum WantedDocument {
    /// The cached document, which all dashboards share.
    Cached,
    /// The parts of the outline whose hashes differ from these.
    Outline(Hashes),
}

/// The hash of an outline's changes, and the hash of its nodes.
pub type Hashes = [u32; 2];

/// The changes and nodes of the fleet document. A part is `None` if the receiver already has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetOutline {
    pub changes: Option<Value>,
    pub nodes: Option<Vec<OutlinedNode>>,
    pub hashes: Hashes,
}

/// The fields of a `NodeEntry` that rarely change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OutlinedNode {
    pub name: String,
    pub region: String,
    pub state: Word<ShownState>,
    pub relay_address: Option<String>,
}

impl WantedDocument {
    pub fn read(metadata: &MetadataMap) -> Option<WantedDocument> {
        match metadata.get(OUTLINE) {
            Some(known) => Some(WantedDocument::Outline(
                serde_json::from_slice(known.as_bytes()).unwrap_or_default(),
            )),
            None => metadata.contains_key(CACHED).then_some(WantedDocument::Cached),
        }
    }

    pub fn write(self, metadata: &mut MetadataMap) {
        let (key, value) = match self {
            WantedDocument::Cached => (CACHED, json!(true)),
            WantedDocument::Outline(known) => (OUTLINE, json!(known)),
        };
        if let Ok(value) = MetadataValue::try_from(value.to_string()) {
            metadata.insert(key, value);
        }
    }
}

impl FleetOutline {
    pub fn new(changes: Value, nodes: Vec<OutlinedNode>) -> FleetOutline {
        let hash = |part: &Value| {
            let [a, b, c, d, ..] = *blake3::hash(part.to_string().as_bytes()).as_bytes();
            u32::from_le_bytes([a, b, c, d])
        };

        FleetOutline {
            hashes: [&changes, &json!(nodes)].map(hash),
            changes: Some(changes),
            nodes: Some(nodes),
        }
    }

    /// Returns the parts of the outline that a node with these hashes lacks.
    pub fn beyond(&self, [changes, nodes]: Hashes) -> FleetOutline {
        FleetOutline {
            changes: if changes == self.hashes[0] { None } else { self.changes.clone() },
            nodes: if nodes == self.hashes[1] { None } else { self.nodes.clone() },
            hashes: self.hashes,
        }
    }

    /// Replaces the parts that a `GetFleet` response contains, and keeps the others.
    pub fn update(&mut self, response: &str) {
        let Ok(FleetOutline { changes, nodes, hashes }) = serde_json::from_str(response) else {
            return;
        };
        *self = FleetOutline {
            changes: changes.or(self.changes.take()),
            nodes: nodes.or(self.nodes.take()),
            hashes,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_receives_only_changed_parts_of_fleet_outline() {
        let mut held = FleetOutline::default();
        for (revision, name, sends_changes, sends_nodes) in [
            (1, "a", true, true),
            (1, "a", false, false),
            (2, "a", true, false),
            (2, "b", false, true),
        ] {
            let node = OutlinedNode { name: name.to_owned(), ..OutlinedNode::default() };
            let current = FleetOutline::new(json!([{ "revision": revision }]), vec![node]);

            let mut metadata = MetadataMap::new();
            assert_eq!(WantedDocument::read(&metadata), None);
            WantedDocument::Outline(held.hashes).write(&mut metadata);
            let Some(WantedDocument::Outline(known)) = WantedDocument::read(&metadata) else {
                panic!("{metadata:?}")
            };

            let response = current.beyond(known);
            assert_eq!(response.changes.is_some(), sends_changes);
            assert_eq!(response.nodes.is_some(), sends_nodes);
            held.update(&json!(response).to_string());
            assert_eq!(held, current);
        }

        held.update(
            r#"{ "rules": [], "changes": [], "nodes": [{ "name": "old", "revision": 7 }] }"#,
        );
        assert_eq!((&*held.nodes.unwrap()[0].name, held.hashes), ("old", [0, 0]));
    }
}
