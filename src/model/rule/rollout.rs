//! A new version of a rule that takes over the fleet in stages.
//!
//! Only what is stored and which nodes it means; whether a stage is good is decided in
//! `engine/rollout`. Invariant: `Scope` only grows while a rollout goes on, so that no node that uses
//! the new version returns to the old one because of a later stage.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use crate::ids::NodeId;
use crate::moment::WallTime;

/// What is stored beside the old version of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollout {
    /// The same for all rules that are rolled out together.
    pub id: String,
    /// The data of the new version.
    pub next: Bytes,
    /// What was asked for.
    pub stages: Vec<Stage>,
    /// How many of them have begun.
    pub begun: usize,
    /// The nodes that use the new version.
    pub scope: Scope,
    /// No further stage begins.
    pub paused: bool,
    /// After this time a stage ends with few requests, too.
    pub stage_time: Duration,
    /// What becomes of a stage if even these are too few to tell.
    pub unclear: Unclear,
    /// When it was asked for.
    pub began: WallTime,
    /// Who asked for it.
    pub author: String,
    /// Why.
    pub message: String,
}

/// What becomes of a stage about which too little is known, and how long after its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unclear {
    /// It waits for more requests.
    #[default]
    Wait,
    /// The next one begins.
    Continue(Duration),
    /// The new version is taken back.
    Revert(Duration),
}

/// A step of a rollout, as it is asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// One node.
    Node,
    /// A share of the nodes, in percent.
    Share(u8),
    /// The nodes of one region.
    Region(String),
    /// One region after another, the smallest first.
    Regions,
}

/// Nodes, by name, by hash and by region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// These.
    pub nodes: Vec<NodeId>,
    /// Those with a hash up to this one; 0 for none.
    pub share: u64,
    /// Those in these regions.
    pub regions: Vec<String>,
}

impl Rollout {
    /// Whether a node uses the new version.
    pub fn includes(&self, node: &NodeId, region: &str) -> bool {
        self.scope.includes(&self.id, node, region)
    }

    /// The current stage, such as `10%`; none before the first.
    pub fn stage(&self) -> Option<String> {
        match self.stages.get(self.begun.checked_sub(1)?)? {
            Stage::Regions => self.scope.regions.last().map(|region| format!("region {region}")),
            stage => Some(stage.to_string()),
        }
    }
}

impl Scope {
    /// Whether a node is meant in this rollout. The only place that decides this.
    pub fn includes(&self, rollout: &str, node: &NodeId, region: &str) -> bool {
        self.nodes.contains(node)
            || self.regions.iter().any(|known| known.eq_ignore_ascii_case(region))
            || (self.share > 0 && place(rollout, node) <= self.share)
    }

    /// Whether only single nodes are meant.
    pub fn is_single(&self) -> bool {
        self.share == 0 && self.regions.is_empty()
    }
}

/// The place of a node in the order in which shares of the fleet are chosen: the same at every
/// machine, another one in every rollout. Never 0.
pub fn place(rollout: &str, node: &NodeId) -> u64 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(rollout.as_bytes());
    hasher.update(&[0]);
    hasher.update(node.as_str().as_bytes());
    let bytes = hasher.finalize();
    let (first, _) = bytes.as_bytes().split_first_chunk::<8>().expect("a hash has 32 bytes");
    u64::from_le_bytes(*first).max(1)
}

impl Stage {
    /// Reads `node`, `10%`, `regions` or the name of a region; none where it is none of them.
    pub fn parse(text: &str) -> Option<Stage> {
        let is_name = |text: &str| {
            (1..=crate::limits::LABEL_BYTES).contains(&text.len())
                && text
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
        };
        match text {
            "node" => Some(Stage::Node),
            "regions" => Some(Stage::Regions),
            text => match text.strip_suffix('%') {
                Some(share) => {
                    share.parse().ok().filter(|share| (1..=100).contains(share)).map(Stage::Share)
                }
                None => is_name(text).then(|| Stage::Region(text.to_owned())),
            },
        }
    }

    /// One node, a tenth, region by region.
    pub fn usual() -> Vec<Stage> {
        vec![Stage::Node, Stage::Share(10), Stage::Regions]
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stage::Node => f.write_str("node"),
            Stage::Share(share) => write!(f, "{share}%"),
            Stage::Region(region) => f.write_str(region),
            Stage::Regions => f.write_str("regions"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: usize) -> NodeId {
        NodeId::parse(&format!("n{number}")).unwrap()
    }

    #[test]
    fn a_node_never_leaves_a_scope_that_grows() {
        let mut scope = Scope::default();
        let region = |number: usize| if number.is_multiple_of(3) { "fra" } else { "iad" };
        let mut before: Vec<bool> = vec![false; 200];
        let grow: [fn(&mut Scope); 4] = [
            |scope| scope.nodes.push(node(7)),
            |scope| scope.share = u64::MAX / 10,
            |scope| scope.share = u64::MAX / 4,
            |scope| scope.regions.push("FRA".to_owned()),
        ];
        for step in grow {
            step(&mut scope);
            let now: Vec<bool> = (0..200)
                .map(|number| scope.includes("r1", &node(number), region(number)))
                .collect();
            assert!(before.iter().zip(&now).all(|(before, now)| now >= before));
            assert!(
                now.iter().filter(|now| **now).count() > before.iter().filter(|is| **is).count()
            );
            before = now;
        }
        assert!((1..200).any(|number| place("r1", &node(number)) != place("r2", &node(number))));
    }

    #[test]
    fn stages_are_read_as_they_are_shown() {
        for text in ["node", "10%", "100%", "regions", "eu-central-1"] {
            assert_eq!(Stage::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "0%", "101%", "5.5%", "a b", "%"] {
            assert_eq!(Stage::parse(text), None, "{text}");
        }
    }
}
