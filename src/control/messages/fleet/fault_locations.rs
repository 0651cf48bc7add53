//! The keys `origins` and `traits` of a rule in the fleet document: where its requests go wrong.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::reports::fault_locations::Dimension;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{Outcomes, Symptom};

use super::document::rules::{Origin, Trait};
use super::document::traffic::TrafficStats;
use super::facts::FleetFacts;
use super::stats::{rounded_share, stats};

/// The maximum number of nodes that are listed after the regions.
const MAX_NODES: usize = 50;

/// Lists a rule's stats for all regions, and then for the worst nodes. Nodes are ranked by
/// failures, then by all unsuccessful requests.
pub(super) fn origins(id: &RuleId, facts: &FleetFacts<'_>, seconds: f64) -> Vec<Origin> {
    let by_node = facts.traffic.recent_origins(id, facts.now);
    let mut regions: BTreeMap<&str, Outcomes> = BTreeMap::new();
    let mut nodes = Vec::new();
    for (node, traffic) in facts.traffic.nodes(facts.now) {
        let Some(outcomes) = by_node.get(node) else { continue };
        regions.entry(&traffic.region).or_default().add(outcomes);
        nodes.push((node, &traffic.region, outcomes));
    }

    nodes.sort_by_key(|(.., it)| Reverse((it[Symptom::Failed], it.symptoms.iter().sum::<u64>())));
    let regions = regions.iter().map(|(region, sums)| origin(None, region, sums, seconds));
    let nodes = nodes.iter().map(|(node, region, own)| origin(Some(node), region, own, seconds));
    regions.chain(nodes.take(MAX_NODES)).collect()
}

fn origin(node: Option<&NodeId>, region: &str, outcomes: &Outcomes, seconds: f64) -> Origin {
    let part = |symptom| Some(rounded_share(outcomes[symptom], outcomes.requests));
    let stats = TrafficStats {
        refused_share: part(Symptom::Refused),
        rejected_share: part(Symptom::Rejected),
        ..stats(outcomes.answered(), outcomes.unanswered(), &Latencies::default(), seconds)
    };
    Origin { region: region.to_owned(), node: node.map(NodeId::to_string), stats }
}

/// Lists what a rule's bad requests have in common. For each outcome, the traits that most nodes
/// report come first.
pub(super) fn traits(id: &RuleId, facts: &FleetFacts<'_>) -> Vec<Trait> {
    let mut votes: BTreeMap<_, usize> = BTreeMap::new();
    let places = facts.traffic.places(id, facts.now);
    let places = places.filter(|place| {
        !matches!(place.dimension, Dimension::Client | Dimension::BrokenPath | Dimension::Victims)
    });
    for place in places {
        *votes.entry((place.symptom, place.dimension, &place.value)).or_default() += 1;
    }

    let mut votes = Vec::from_iter(votes);
    votes.sort_by_key(|((symptom, ..), nodes)| (*symptom, Reverse(*nodes)));
    let traits = votes.into_iter().map(|((symptom, dimension, value), _)| Trait {
        outcome: symptom.as_str().to_owned(),
        dimension: dimension.as_str().to_owned(),
        value: value.clone(),
    });
    traits.collect()
}
