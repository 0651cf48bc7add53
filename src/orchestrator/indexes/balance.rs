//! Checks a write of rules with levels, hedging or sticky cookies against the fleet and against other rules.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_engine::commits::write::Intent;
use tradewind_engine::fleet::followers::Followers;
use tradewind_engine::fleet::problem::named;
use tradewind_engine::protection::host_index::HostIndex;
use tradewind_engine::protection::warnings::Warning;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::record_kind::RecordKind;
use tradewind_model::rule::RULE_FORMAT;
use tradewind_model::rule::outline::OutlineReader;
use tradewind_rules::wire::balance_use::{StickyUse, balance_field, sticky_use};
use tradewind_rules::wire::protection::{StoredRules, newest};

/// A rule has a field for the choice of targets, which some nodes do not know. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "rule {rule} has `{field}`, and cannot be put in force at {nodes}, whose release is too old for \
     it and would keep the previous version; update these nodes, or `tradewind forget` those that are \
     gone; --force writes it all the same"
)]
pub(crate) struct BalanceUnknown {
    rule: RuleId,
    field: &'static str,
    nodes: String,
}

/// Checks that the nodes of each changed rule understand how it chooses and reaches its targets.
pub(crate) fn check_formats(
    ledger: &Ledger,
    intents: &[Intent],
    followers: &Followers,
) -> Result<(), BalanceUnknown> {
    let nodes = followers.iter().map(|follower| &follower.hello);
    let older: Vec<&Hello> = nodes.filter(|node| node.rule_format < RULE_FORMAT).collect();
    if older.is_empty() {
        return Ok(());
    }
    for (id, data) in changed(ledger, intents) {
        let Some((field, format)) = balance_field(data) else { continue };
        // A node that rejects the new version keeps the previous one, whichever nodes the new one is for.
        let versions = held(ledger, id).into_iter().chain([data]);
        let versions: Vec<_> = versions.filter_map(|it| StoredRules.outline(&newest(it))).collect();
        let affected = older.iter().filter(|node| {
            node.rule_format < format
                && versions.iter().any(|version| version.nodes.selects(&node.region, &node.labels))
        });
        let affected: Vec<&str> = affected.map(|node| node.node.as_str()).collect();
        if !affected.is_empty() {
            return Err(BalanceUnknown {
                rule: id.clone(),
                field,
                nodes: named(&affected, "nodes"),
            });
        }
    }
    Ok(())
}

/// Warnings about changed rules whose sticky cookie another rule of the same host would overwrite.
/// Only a write with such a cookie costs a look at all rules.
pub(crate) fn shared_cookies(ledger: &Ledger, intents: &[Intent]) -> Vec<Warning> {
    let with_cookie = |(id, data): (&RuleId, &Bytes)| {
        Some((id.clone(), sticky_use(data)?, StoredRules.outline(&newest(data))?))
    };
    let written: Vec<_> = changed(ledger, intents).filter_map(with_cookie).collect();
    if written.is_empty() {
        return Vec::new();
    }
    let mut rules: BTreeMap<&RuleId, Option<&Bytes>> = BTreeMap::new();
    rules
        .extend(ledger.records().filter(|it| it.is_live_rule()).map(|it| (&it.id, it.body.data())));
    rules.extend(intents.iter().map(|intent| (&intent.id, intent.body.data())));
    let rules = rules.into_iter().filter(|(id, _)| id.kind() == RecordKind::Rule);
    let all: Vec<_> = rules.filter_map(|(id, data)| with_cookie((id, data?))).collect();
    let cookies: BTreeSet<_> = written.iter().map(|(_, sticky, _)| &sticky.cookie).collect();
    let mut by_host: HostIndex<(&RuleId, &StickyUse)> = HostIndex::default();
    for (id, sticky, outline) in all.iter().filter(|(_, it, _)| cookies.contains(&it.cookie)) {
        by_host.insert_rule(outline, (id, sticky));
    }
    let warnings = written.iter().filter_map(|(id, own, outline)| {
        let mut others = by_host.overlapping_rule(outline).into_iter();
        let (other, _) = others.find(|(_, it)| it.cookie == own.cookie && it.targets != own.targets)?;
        let text = format!(
            "rule {other} sets the sticky cookie {} for the same host and has other targets, so each \
             rule overwrites the cookie of the other; give one of them another cookie name",
            own.cookie.0
        );
        Some((id.clone(), text))
    });
    warnings.collect()
}

/// The rules that a write creates or changes.
fn changed<'a>(
    ledger: &'a Ledger,
    intents: &'a [Intent],
) -> impl Iterator<Item = (&'a RuleId, &'a Bytes)> {
    let rules = intents.iter().filter(|intent| intent.id.kind() == RecordKind::Rule);
    let written = rules.filter_map(|intent| Some((&intent.id, intent.body.data()?)));
    written.filter(move |(id, data)| held(ledger, id) != Some(*data))
}

fn held<'a>(ledger: &'a Ledger, id: &RuleId) -> Option<&'a Bytes> {
    ledger.record(id)?.body.data()
}
