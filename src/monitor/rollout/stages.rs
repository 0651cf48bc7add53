//! Which nodes use the new version next.
//!
//! The choice uses the nodes that are connected when a stage begins. A stage that would add none of
//! them is skipped, because it would yield no new evidence.

use std::collections::BTreeMap;

use tradewind_model::ids::NodeId;
use tradewind_model::limits;
use tradewind_model::rule::rollout::{Rollout, Scope, Stage, place};

/// A connected node that takes part in a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's name.
    pub node: NodeId,
    /// The node's region, or an empty string if it has none.
    pub region: String,
    /// The number of the node's requests in about the last second.
    pub requests: u64,
}

/// The state of a rollout after it advances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The number of stages that have begun after this step.
    pub begun: usize,
    /// The nodes that use the new version after this step.
    pub scope: Scope,
}

/// How many of these nodes use the new version.
pub(crate) fn included(rollout: &str, scope: &Scope, members: &[Member]) -> usize {
    members.iter().filter(|one| scope.includes(rollout, &one.node, &one.region)).count()
}

/// The next stage that adds a node; none after the last stage.
///
/// If no stage of a new rollout selects any node, a single node is used instead, because no version
/// may skip all stages. This happens when the nodes of a named region are down, or not yet known to
/// an orchestrator that has just started.
pub fn next(rollout: &Rollout, members: &[Member]) -> Option<Step> {
    let mut step = Step { begun: rollout.begun, scope: rollout.scope.clone() };
    let before = included(&rollout.id, &step.scope, members);

    // A `Regions` stage repeats until it has added every region.
    let goes_on = rollout.begun.checked_sub(1).and_then(|at| rollout.stages.get(at));
    let goes_on = goes_on.filter(|stage| **stage == Stage::Regions).into_iter();
    let later = rollout.stages.iter().skip(rollout.begun);
    let numbered = goes_on.map(|stage| (0, stage)).chain((1..).zip(later));

    for (more, stage) in numbered {
        step.begun = rollout.begun + more;
        grow(&mut step.scope, stage, &rollout.id, members);
        if included(&rollout.id, &step.scope, members) > before {
            return Some(step);
        }
    }

    if rollout.begun == 0 && step.begun > 0 && !members.is_empty() && before == 0 {
        grow(&mut step.scope, &Stage::Node, &rollout.id, members);
        return Some(step);
    }
    None
}

/// Adds another node to a stage whose nodes are all disconnected.
pub(crate) fn replacement(rollout: &Rollout, members: &[Member]) -> Option<Step> {
    let mut scope = rollout.scope.clone();
    grow(&mut scope, &Stage::Node, &rollout.id, members);
    (scope != rollout.scope).then_some(Step { begun: rollout.begun, scope })
}

/// Adds `node` to the current stage. Returns `None` if the stage already names it, or cannot name
/// more nodes.
pub(crate) fn with_node(rollout: &Rollout, node: &NodeId) -> Option<Step> {
    let mut scope = rollout.scope.clone();
    if scope.nodes.contains(node) || scope.nodes.len() >= limits::SELECTORS {
        return None;
    }

    scope.nodes.push(node.clone());
    Some(Step { begun: rollout.begun, scope })
}

fn grow(scope: &mut Scope, stage: &Stage, rollout: &str, members: &[Member]) {
    let left = || members.iter().filter(|one| !scope.includes(rollout, &one.node, &one.region));
    match stage {
        Stage::Node => {
            let mut left: Vec<&Member> = left().collect();
            if left.iter().any(|one| one.requests > 0) {
                left.retain(|one| one.requests > 0);
            }

            // Choose the node with the median traffic. The busiest has the most to lose, and a
            // quiet one yields evidence slowly.
            left.sort_by_key(|one| (one.requests, place(rollout, &one.node)));
            scope.nodes.extend(left.get(left.len() / 2).map(|one| one.node.clone()));
        }
        Stage::Share(100) => scope.share = u64::MAX,
        Stage::Share(percent) => {
            // Raise the threshold just enough to include the wanted number of nodes.
            let mut ranks: Vec<u64> = left().map(|one| place(rollout, &one.node)).collect();
            ranks.sort_unstable();

            let wanted = (members.len() * usize::from(*percent)).div_ceil(100);
            let missing = wanted.saturating_sub(members.len() - ranks.len());
            let last = missing.checked_sub(1).and_then(|at| ranks.get(at));
            scope.share = last.map_or(scope.share, |last| scope.share.max(*last));
        }
        Stage::Region(region) => scope.regions.push(region.clone()),
        Stage::Regions => {
            // Add the region with the fewest remaining nodes.
            let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
            for member in left() {
                *sizes.entry(&member.region).or_default() += 1;
            }

            let smallest = sizes.into_iter().min_by_key(|(region, size)| (*size, *region));
            let region = smallest.map(|(region, _)| region.to_owned());
            scope.regions.extend(region);
        }
    }
}
