//! Checks that the known nodes understand the rules of a write.

use std::collections::BTreeSet;

use bytes::Bytes;
use tradewind_engine::commits::write::Intent;
use tradewind_engine::fleet::followers::Followers;
use tradewind_engine::fleet::problem::named;
use tradewind_engine::protection::older_nodes::{essential_feature, nodes_below};
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::record_kind::RecordKind;
use tradewind_model::rule::RULE_FORMAT;
use tradewind_model::rule::outline::Outline;
use tradewind_model::rule::pool::POOLS_FORMAT;
use tradewind_rules::wire::format::newest_feature;
use tradewind_rules::wire::protection::format_already_lacking;
use tradewind_rules::wire::version::{RuleVersion, RuleVersions};

/// The first rule format for which any field that a node does not know blocks a write. In earlier
/// formats only protection does, because past releases accepted the other fields in fleets with
/// older nodes.
const FIRST_CHECKED_FORMAT: u32 = 6;

/// A rule has a field that some nodes do not know. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{cause} and cannot be activated on {}, whose release is too old{effect}; upgrade these nodes, \
     run `tradewind forget` for any that no longer exist, or pass --force to write it anyway",
    named(&.nodes.iter().map(NodeId::as_str).collect::<Vec<_>>(), "nodes")
)]
pub(crate) struct UnknownField {
    cause: String,
    nodes: Vec<NodeId>,
    effect: &'static str,
}

/// The newest rule format that this orchestrator and all known nodes understand.
pub(crate) fn lowest_format(followers: &Followers) -> u32 {
    followers.iter().map(|follower| follower.hello.rule_format).fold(RULE_FORMAT, u32::min)
}

/// Checks that the nodes of each changed rule know all of its fields.
pub(crate) fn check_formats(
    ledger: &Ledger,
    intents: &[Intent],
    followers: &Followers,
) -> Result<(), UnknownField> {
    let lowest = lowest_format(followers);
    if lowest == RULE_FORMAT {
        return Ok(());
    }

    for (id, data) in changed(ledger, intents) {
        let versions = RuleVersions::of(data);

        // Check pool fields against all nodes, because pools ignore the `nodes` selector.
        if lowest < POOLS_FORMAT
            && let Some(field) = versions.iter().find_map(RuleVersion::pool_field)
        {
            let nodes = nodes_below(POOLS_FORMAT, &[&Outline::default()], followers);
            return Err(UnknownField {
                cause: format!("rule {id} has `{field}`"),
                nodes,
                effect: "",
            });
        }

        // Skip a rule whose newest feature every node knows.
        let new = versions.newest();
        let feature = newest_feature(new.bytes());
        if feature.format <= lowest {
            continue;
        }

        // Describe the feature for the error message. A pool has no outline, and gets the default
        // one.
        let held = held_data(ledger, id).map(RuleVersion::newest);
        let before = held.as_ref().map(|held| held.outline().unwrap_or_default());
        let after = new.outline().unwrap_or_default();
        let of_peer = new.names_peer().then_some("has a peerAddress condition");
        let (cause, effect) = match essential_feature(&after).or(of_peer) {
            Some(text) => (format!("{} {id} {text}", after.noun()), ""),
            None if feature.format < FIRST_CHECKED_FORMAT => continue,
            None => (
                format!("rule {id} has `{}`", feature.text()),
                " and would keep the previous version",
            ),
        };

        // Find the rule's nodes that are too old for the feature.
        let versions: Vec<&Outline> = before.iter().chain([&after]).collect();
        let mut nodes = nodes_below(feature.format, &versions, followers);

        // A node that already cannot apply the stored version does not block the update.
        if let (Some(held), Some(before)) = (&held, &before) {
            let lacking = nodes_below(format_already_lacking(id, held, new), &[before], followers);
            let lacking = BTreeSet::from_iter(lacking);
            nodes.retain(|node| !lacking.contains(node));
        }

        if !nodes.is_empty() {
            return Err(UnknownField { cause, nodes, effect });
        }
    }
    Ok(())
}

/// The rules that a write creates or changes.
pub(super) fn changed<'a>(
    ledger: &'a Ledger,
    intents: &'a [Intent],
) -> impl Iterator<Item = (&'a RuleId, &'a Bytes)> {
    let rules = intents.iter().filter(|intent| intent.id.kind() == RecordKind::Rule);
    let written = rules.filter_map(|intent| Some((&intent.id, intent.body.data()?)));
    written.filter(move |(id, data)| held_data(ledger, id) != Some(*data))
}

pub(super) fn held_data<'a>(ledger: &'a Ledger, id: &RuleId) -> Option<&'a Bytes> {
    ledger.record(id)?.body.data()
}
