//! Warns when two rules of one host would overwrite each other's sticky cookie.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::record_kind::RecordKind;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_replication::commits::write::Intent;
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_rules::documents::balance_use::StickyUse;
use tradewind_rules::documents::version::RuleVersion;

use super::formats::changed;
use crate::rules_by_host::{RuleCategory, RulesByHost};

/// Warnings about changed rules whose sticky cookie another rule of the same host would overwrite.
pub(crate) fn shared_cookies(held: &RulesByHost, intents: &[Intent]) -> Vec<Warning> {
    let with_cookie = |(id, data): (&RuleId, &Bytes)| {
        let version = RuleVersion::newest(data);
        Some((id.clone(), version.sticky_use()?, version.outline()?))
    };
    let written: Vec<_> = changed(held.ledger(), intents).filter_map(with_cookie).collect();
    if written.is_empty() {
        return Vec::new();
    }

    // Collect the rules that may set a cookie for the same hosts after the write.
    let hosts: BTreeSet<_> =
        written.iter().flat_map(|(_, _, outline)| outline.patterns()).collect();
    let beside = hosts.into_iter().flat_map(|host| held.overlapping(RuleCategory::Sticky, host));
    let mut rules: BTreeMap<&RuleId, Option<&Bytes>> = BTreeMap::new();
    rules.extend(beside.filter_map(|id| held.rule(id)).map(|(id, data)| (id, Some(data))));
    rules.extend(intents.iter().map(|intent| (&intent.id, intent.body.data())));
    let rules = rules.into_iter().filter(|(id, _)| id.kind() == RecordKind::Rule);
    let candidates: Vec<_> = rules.filter_map(|(id, data)| with_cookie((id, data?))).collect();

    // Index by host those that use one of the written cookies.
    let cookies: BTreeSet<_> = written.iter().map(|(_, sticky, _)| &sticky.cookie).collect();
    let mut by_host: HostIndex<(&RuleId, &StickyUse)> = HostIndex::default();
    for (id, sticky, outline) in candidates.iter().filter(|(_, it, _)| cookies.contains(&it.cookie))
    {
        by_host.insert_rule(outline, (id, sticky));
    }

    // Warn where such a rule has the same cookie but other targets.
    let warnings = written.iter().filter_map(|(id, own, outline)| {
        let mut others = by_host.overlapping_rule(outline).into_iter();
        let (other, _) =
            others.find(|(_, it)| it.cookie == own.cookie && it.targets != own.targets)?;
        let text = format!(
            "rule {other} sets the sticky cookie {} for the same host but has different targets, \
             so the rules overwrite each other's cookie; use a different cookie name in one of \
             them",
            own.cookie.0
        );
        Some((id.clone(), text))
    });
    warnings.collect()
}
