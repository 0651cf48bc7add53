//! Checks a region drain against the state of the fleet, in order to refuse mistakes.

use tradewind_monitor::fleet::node_state::NodeState::{Gone, ShutDown, Silent};
use tradewind_rules::syntax::problems::closest;

use super::document::FleetDocument;
use super::document::nodes::{NodeEntry, RegionEntry, ShownState};

/// The reason why a region drain was refused. Nothing was written.
#[derive(Debug, thiserror::Error)]
#[error("{cause}; {evidence}")]
pub struct DrainRefused {
    pub cause: String,
    pub evidence: String,
}

/// The regions of a fleet. Nodes without a region are grouped under the empty name.
pub struct RegionStates(Vec<RegionState>);

struct RegionState {
    name: String,
    is_drained: bool,
    /// Whether at least one of the region's nodes runs and is ready.
    has_ready_node: bool,
}

impl RegionStates {
    /// Reads a fleet document. `drained` are the names of the regions that have a drain rule.
    pub fn new(document: &FleetDocument, drained: &[String]) -> RegionStates {
        let regions = document.regions.iter().map(|region| RegionState {
            name: region.name.clone(),
            is_drained: drained.iter().any(|name| name.eq_ignore_ascii_case(&region.name)),
            has_ready_node: has_ready_node(region, &document.nodes),
        });
        RegionStates(regions.collect())
    }

    /// The name of a region as its nodes spell it. Fails if no node is in this region.
    pub fn find(&self, wanted: &str) -> Result<&str, DrainRefused> {
        let names = self.0.iter().map(|region| region.name.as_str());
        let names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
        if let Some(name) = names.iter().copied().find(|name| name.eq_ignore_ascii_case(wanted)) {
            return Ok(name);
        }

        let hint = closest(wanted, &names).map(|name| format!(" (did you mean {name}?)"));
        let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let cause = format!("no nodes found in region {wanted}{}", hint.unwrap_or_default());
        Err(DrainRefused { cause, evidence: format!("regions: {known}") })
    }

    /// Fails if a drain of this region would leave its clients without a region to go to.
    pub fn check_another_serves(&self, name: &str) -> Result<(), DrainRefused> {
        let (own, others): (Vec<&RegionState>, Vec<&RegionState>) =
            self.0.iter().partition(|region| region.name.eq_ignore_ascii_case(name));
        let serves = |region: &&RegionState| region.has_ready_node && !region.is_drained;
        if own.iter().any(|region| region.is_drained) || others.iter().any(serves) {
            return Ok(());
        }

        let states = others.iter().map(|region| {
            let state = if region.is_drained { "is drained" } else { "has no ready node" };
            format!("{} {state}", region.name)
        });
        let states: Vec<String> = states.collect();
        let evidence = if states.is_empty() {
            "the fleet has no other regions".into()
        } else {
            states.join(", ")
        };

        let cause = format!("cannot drain {name} because it is the last region in service");
        Err(DrainRefused { cause, evidence })
    }
}

fn has_ready_node(region: &RegionEntry, all_nodes: &[NodeEntry]) -> bool {
    let nodes = || all_nodes.iter().filter(|node| node.region == region.name);
    let is_stopped = |node: &&NodeEntry| {
        matches!(node.state.known(), Some(ShownState::Assessed(Gone | Silent | ShutDown)))
    };
    let stopped = nodes().filter(is_stopped).count();
    let draining = nodes().filter(|node| !is_stopped(node) && node.draining);

    // Take the larger of the two counts instead of their sum, because with a `ready` rule, draining
    // nodes are also counted as not ready.
    let not_ready = region.not_ready.as_ref().map_or(0, |not_ready| not_ready.nodes);
    let out_of_service = stopped + not_ready.max(draining.count());
    region.nodes > out_of_service
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A fleet with one live node in sin, and two nodes in fra.
    fn fleet(states: [&str; 2], not_ready: u64, drained: &[&str]) -> RegionStates {
        let node =
            |state| json!({ "region": "fra", "state": state, "draining": state == "draining" });
        let document = json!({
            "regions": [
                { "name": "fra", "nodes": 2, "notReady": { "nodes": not_ready } },
                { "name": "sin", "nodes": 1 },
            ],
            "nodes": states.map(node),
        });
        let document = serde_json::from_value(document).unwrap();
        RegionStates::new(&document, &drained.iter().map(ToString::to_string).collect::<Vec<_>>())
    }

    #[test]
    fn drain_requires_ready_node_in_another_region() {
        for (states, not_ready, drained, is_allowed) in [
            (["live", "gone"], 0, &[][..], true),
            (["live", "draining"], 1, &[], true),
            (["shut_down", "gone"], 0, &[], false),
            (["draining", "gone"], 0, &[], false),
            (["live", "live"], 2, &[], false),
            (["live", "gone"], 1, &[], false),
            (["live", "live"], 0, &["FRA"], false),
            (["live", "live"], 0, &["fra", "sin"], true),
        ] {
            let checked = fleet(states, not_ready, drained).check_another_serves("sin");
            assert_eq!(checked.is_ok(), is_allowed, "{states:?}, {not_ready}, {drained:?}");
        }
    }

    #[test]
    fn misspelt_region_is_rejected_with_suggestion() {
        let regions = fleet(["live", "live"], 0, &[]);
        assert_eq!(regions.find("SIN").ok(), Some("sin"));
        let refusal = regions.find("sinn").unwrap_err().to_string();
        assert!(refusal.contains("did you mean sin?"), "{refusal}");
    }
}
