//! Checks that the known nodes understand the rules of a write.

use std::collections::BTreeSet;

use bytes::Bytes;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::record_kind::RecordKind;
use tradewind_model::rule::RULE_FORMAT;
use tradewind_model::rule::outline::Outline;
use tradewind_monitor::fleet::followers::Followers;
use tradewind_monitor::fleet::problem::named;
use tradewind_replication::commits::write::Intent;
use tradewind_rules::documents::format::newest_feature;
use tradewind_rules::documents::protection::format_already_lacking;
use tradewind_rules::documents::version::RuleVersion;

/// A rule has a field that some nodes do not know. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{cause} and cannot be activated on {}, whose release is too old{effect}; upgrade these nodes, \
     run `tradewind forget` for any that no longer exist, or pass --force to write it anyway",
    named(&.nodes.iter().map(NodeId::as_str).collect::<Vec<_>>(), "nodes")
)]
pub(crate) struct NodesTooOld {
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
) -> Result<(), NodesTooOld> {
    let lowest = lowest_format(followers);
    if lowest == RULE_FORMAT {
        return Ok(());
    }

    for (id, data) in changed(ledger, intents) {
        // Skip a rule whose newest feature every node knows.
        let new = RuleVersion::newest(data);
        let Some(feature) = newest_feature(new.bytes()).filter(|it| it.format > lowest) else {
            continue;
        };

        // Find the rule's nodes that lack the feature. A pool has no outline, and gets the default
        // one, which selects all nodes.
        let held = held_data(ledger, id).map(RuleVersion::newest);
        let before = held.as_ref().map(|held| held.outline().unwrap_or_default());
        let after = new.outline().unwrap_or_default();
        let versions: Vec<&Outline> = before.iter().chain([&after]).collect();
        let mut nodes = nodes_below(feature.format, &versions, followers);

        // A node that already cannot apply the stored version does not block the update.
        if let (Some(held), Some(before)) = (&held, &before) {
            let lacking = nodes_below(format_already_lacking(id, held, &new), &[before], followers);
            let lacking = BTreeSet::from_iter(lacking);
            nodes.retain(|node| !lacking.contains(node));
        }

        if !nodes.is_empty() {
            let cause = format!("{} {id} has `{}`", after.noun(), feature.text());
            let effect = if after.protects() { "" } else { " and would keep the previous version" };
            return Err(NodesTooOld { cause, nodes, effect });
        }
    }
    Ok(())
}

/// Returns the known nodes whose rule format is below `format`, and that any of a rule's `versions`
/// selects. The previous version matters because a node that rejects the new version keeps the
/// previous one.
fn nodes_below(format: u32, versions: &[&Outline], followers: &Followers) -> Vec<NodeId> {
    let is_affected = |node: &&Hello| {
        node.rule_format < format && versions.iter().any(|version| selects(version, node))
    };
    let nodes = followers.iter().map(|follower| &follower.hello).filter(is_affected);
    nodes.map(|node| node.node.clone()).collect()
}

/// Whether a rule applies at a node.
pub(super) fn selects(rule: &Outline, node: &Hello) -> bool {
    rule.nodes.selects(&node.region, &node.labels)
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
