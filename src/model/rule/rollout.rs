//! Rollouts, which deploy a new version of a rule to the fleet in stages.
//!
//! This module has the stored state and selects the nodes. `monitor/rollout` decides whether a stage
//! has succeeded. Invariant: `Scope` only grows during a rollout, so a later stage never returns a
//! node to the old version.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

use crate::ids::NodeId;
use crate::moment::WallTime;
use crate::words;

/// The state of a rollout, which is stored together with the old version of the rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollout {
    /// The id of the rollout, shared by all rules that are rolled out together.
    pub id: String,
    /// The data of the new version.
    pub next: Bytes,
    /// The planned stages.
    pub stages: Vec<Stage>,
    /// The number of stages that have begun.
    pub begun: usize,
    /// The nodes that use the new version.
    pub scope: Scope,
    /// Whether the rollout is paused, so that no further stage begins.
    pub paused: bool,
    /// The time after which a stage may end even though it has had few requests.
    pub stage_time: Duration,
    /// What to do if a stage has too few requests for any verdict.
    pub unclear: Unclear,
    /// When the rollout was requested.
    pub began: WallTime,
    /// The person or program that requested the rollout.
    pub author: String,
    /// The author's description of the change.
    pub message: String,
}

/// What to do with a stage that has too little data for a verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unclear {
    /// Waits for more requests.
    #[default]
    Wait,
    /// Proceeds to the next stage once the stage has lasted this long.
    Continue(Duration),
    /// Reverts to the old version once the stage has lasted this long.
    Revert(Duration),
}

/// One planned stage of a rollout.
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

/// The nodes that use the new version of a rollout, selected by name, hash or region.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// Individually selected nodes.
    pub nodes: Vec<NodeId>,
    /// Selects a share of the nodes: those whose hash (see `place`) is at most this value. 0
    /// selects none.
    pub share: u64,
    /// Selects all nodes in these regions.
    pub regions: Vec<String>,
}

words! {
    /// The state of a rollout as the API reports it.
    pub enum RolloutState {
        /// The rollout advances when a stage has succeeded.
        Running = "running",
        /// An operator has paused the rollout.
        Paused = "paused",
        /// All nodes use the new version.
        Completed = "completed",
        /// The orchestrator has restored the old version.
        Reverted = "reverted",
        /// An operator has restored the old version.
        Aborted = "aborted",
    }
}

impl RolloutState {
    /// Whether the rollout is no longer under way.
    pub fn has_ended(self) -> bool {
        !matches!(self, RolloutState::Running | RolloutState::Paused)
    }
}

impl Rollout {
    /// Whether a node uses the new version.
    pub fn includes(&self, node: &NodeId, region: &str) -> bool {
        self.scope.includes(&self.id, node, region)
    }

    /// Describes the current stage, such as `10%`. Returns `None` before the first stage.
    pub fn stage(&self) -> Option<String> {
        match self.stages.get(self.begun.checked_sub(1)?)? {
            Stage::Regions => self.scope.regions.last().map(|region| format!("region {region}")),
            stage => Some(stage.to_string()),
        }
    }
}

impl Scope {
    /// Whether the scope includes a node. `rollout` is the rollout's id. No other code makes this
    /// decision.
    pub fn includes(&self, rollout: &str, node: &NodeId, region: &str) -> bool {
        self.nodes.contains(node)
            || self.regions.iter().any(|known| known.eq_ignore_ascii_case(region))
            || (self.share > 0 && place(rollout, node) <= self.share)
    }

    /// Whether the scope consists only of individually selected nodes.
    pub fn is_single(&self) -> bool {
        self.share == 0 && self.regions.is_empty()
    }
}

/// A hash that ranks a node for the percentage stages of a rollout. Every machine computes the same
/// value, which differs between rollouts and is never 0.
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
    /// Parses `node`, a percentage such as `10%`, `regions`, or the name of a region.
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

    /// The default stages: one node, 10 % of the nodes, and then region by region.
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
    fn widening_rollout_scope_never_removes_nodes() {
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
    }

    #[test]
    fn node_order_differs_between_rollouts() {
        assert!((1..200).any(|number| place("r1", &node(number)) != place("r2", &node(number))));
    }

    #[test]
    fn rollout_stage_round_trips_through_string() {
        for text in ["node", "10%", "100%", "regions", "eu-central-1"] {
            assert_eq!(Stage::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "0%", "101%", "5.5%", "a b", "%"] {
            assert_eq!(Stage::parse(text), None, "{text}");
        }
    }
}
