//! Decides whether a node with a lower rule format can safely join with the fleet's current rules.
//!
//! A node is refused if it would serve a host without its protection (open it) or answer 503 for it
//! (close it). A node that merely lacks some rules may join.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::rule::outline::{Outline, host_text};
use tradewind_monitor::fleet::followers::Followers;
use tradewind_rules::documents::version::{RuleVersion, RuleVersions};

use super::formats::selects;
use super::ledger_index::LedgerIndex;

/// The rule versions that a node with a lower format could mishandle, by serving a host unprotected
/// or answering 503 for it. The index stays empty until such a node joins.
#[derive(Default)]
pub(crate) struct JoiningIndex(Mutex<LedgerIndex<Vec<Entry>>>);

struct Entry {
    id: RuleId,
    outline: Outline,
    /// The rule format that the rule's filters require. A node with a lower format does not know
    /// one of the filters, and assumes that it is protection.
    format_of_filters: u32,
}

/// What a node does with the hosts of a rule that it cannot apply.
#[derive(Clone, Copy)]
enum HostEffect {
    Opens,
    Closes,
}

impl JoiningIndex {
    /// Returns the reason why a node must not join, if there is one. `members` is the result of
    /// `members_as_old_as`. This call may read all rules.
    pub(crate) fn refusal(
        &self,
        ledger: &Ledger,
        node: &Hello,
        members: &[Hello],
    ) -> Option<String> {
        let mut index = self.0.locked();
        index.follow(ledger, entries_of);

        // Collect the rule versions that apply at this node. Skip rules that the ledger no longer
        // has, because the index may have missed their deletion.
        let live = index.rules.iter().filter(|(id, _)| ledger.record(id).is_some());
        let entries = live.flat_map(|(_, versions)| versions);
        let entries = entries.filter(|it| selects(&it.outline, node));

        // Find one whose hosts the node would leave unprotected or close. Ignore rules that already
        // apply at an equally old node of the fleet. An operator has accepted that with `--force`.
        let (rule, harm) = entries
            .filter_map(|it| Some((it, it.harm(node.rule_format)?)))
            .find(|(rule, _)| !members.iter().any(|it| selects(&rule.outline, it)))?;

        let host = host_text(rule.outline.hosts.first());
        let effect = match harm {
            HostEffect::Opens => format!("serve {host} without those access restrictions"),
            HostEffect::Closes => format!("return 503 for {host}"),
        };
        Some(format!(
            "the node's release is too old for {} {}, so it would {effect}; upgrade the node, or \
             exclude it from the rule with `nodes`",
            rule.outline.noun(),
            rule.id
        ))
    }
}

impl Entry {
    fn harm(&self, format: u32) -> Option<HostEffect> {
        let outline = &self.outline;
        if format >= outline.format {
            return None;
        }
        if outline.protects() || format < self.format_of_filters {
            return Some(HostEffect::Closes);
        }

        // A node that rejects a site serves the site's rules without its limits.
        (outline.is_site && outline.has_limits).then_some(HostEffect::Opens)
    }
}

/// Returns the known nodes whose rule format is no newer than that of `node`. Nodes with equal
/// region and labels use the same rules, so only one of them is listed.
pub(crate) fn members_as_old_as(node: &Hello, followers: &Followers) -> Vec<Hello> {
    let older =
        followers.iter().map(|it| &it.hello).filter(|it| it.rule_format <= node.rule_format);
    let distinct: BTreeMap<_, &Hello> = older.map(|it| ((&it.region, &it.labels), it)).collect();
    distinct.into_values().cloned().collect()
}

fn entries_of(record: &Record) -> Option<Vec<Entry>> {
    if !record.is_live_rule() {
        return None;
    }

    let versions = RuleVersions::of(record.body.data()?);
    let entries: Vec<Entry> =
        versions.iter().filter_map(|version| version_entry(record, version)).collect();
    (!entries.is_empty()).then_some(entries)
}

/// Reads one version of a rule. Returns `None` if it could not make any node serve a host
/// unprotected or answer 503.
fn version_entry(record: &Record, version: &RuleVersion) -> Option<Entry> {
    let format_of_filters = version.format_of_closing_filters();
    if format_of_filters == LOWEST_RULE_FORMAT && !version.is_site && !version.protects {
        return None;
    }

    let outline = version.outline().filter(|it| it.format > LOWEST_RULE_FORMAT)?;
    Some(Entry { id: record.id.clone(), outline, format_of_filters })
}
