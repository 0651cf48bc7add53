//! Reads the histories of the rules and sites whose requests go wrong, so that a problem can name the
//! commit that caused it.
//!
//! The histories are in the store, so they survive a restart. A history is read only if its rule
//! has changed within the last hour. For other suspects, the current version is taken from the
//! ledger.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use tradewind_model::ids::{Revision, RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Record;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::rule::outline::{Outline, RuleChange};
use tradewind_monitor::problems::refusal_problems::suspects;
use tradewind_monitor::problems::rule_problems::sources;
use tradewind_monitor::refusals::changes::{BLAME_PERIOD, PastVersion, Versions};
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::Rules;
use tradewind_replication::commits::history_entry::RuleHistoryEntry;
use tradewind_rules::documents::rollout_proto::rollout_of;
use tradewind_rules::documents::version::RuleVersion;

use super::records::LedgerRecords;

/// How many rule histories one evaluation reads for each kind of possible cause, such as failing
/// rules or their auth services.
const SUSPECTS_MAX: usize = 20;
/// The maximum number of suspected rules and sites whose current version is read.
const OUTLINES_MAX: usize = 200;
/// The prefix of the commit messages of `sync`, which is followed by the description of the source.
const SYNC_MESSAGE: &str = "sync with ";

/// Collects the rule versions that may be to blame for failed or refused requests.
pub(super) fn versions(
    records: &LedgerRecords,
    traffic: &FleetTraffic,
    rules: &Rules,
    now: Moment,
) -> Versions {
    let view = records.view();
    let wall = records.clock.wall();
    let has_changed = |id: &RuleId| {
        view.ledger.record(id).is_none_or(|record| age(record.changed, wall) < BLAME_PERIOD)
    };

    // Read the history of each recently changed suspect, and only the current version of the
    // others.
    let suspects = suspects(traffic, now);
    let history = |id: &RuleId| (id.clone(), past_versions(records, &view.ledger, id, wall));
    let changed = suspects.iter().filter(|id| has_changed(id)).take(SUSPECTS_MAX);
    let mut versions: Versions = changed.map(history).collect();
    for id in suspects.iter().take(OUTLINES_MAX) {
        let current = || view.ledger.record(id).map(|record| current_version(record, wall));
        versions.entry(id.clone()).or_insert_with(|| current().into_iter().collect());
    }

    // A change to the rule of a suspect's auth service may be the cause too.
    let outlines = versions.values().filter_map(|versions| versions.first()?.outline.as_ref());
    let services: BTreeSet<RuleId> = outlines.flat_map(|it| it.auth_rules.clone()).collect();
    versions.extend(services.iter().filter(|id| has_changed(id)).take(SUSPECTS_MAX).map(history));

    // Add the rules that have incidents, and their pools.
    let with_incidents: Vec<RuleId> = traffic.rules_with_incidents(now).cloned().collect();
    let sources: BTreeSet<&RuleId> =
        with_incidents.iter().flat_map(|id| sources(id, rules)).collect();
    versions
        .extend(sources.into_iter().filter(|id| has_changed(id)).take(SUSPECTS_MAX).map(history));

    // Add the rules that have lost their good requests, the most recently changed first.
    let mut unserved: Vec<RuleId> = traffic.unserved_rules(now).cloned().collect();
    unserved.retain(|id| has_changed(id));
    unserved.sort_by_key(|id| Reverse(view.ledger.record(id).map(|record| record.revision)));
    versions.extend(unserved.iter().take(SUSPECTS_MAX).map(history));
    versions
}

/// Describes the current version of a rule, of which only the outline is needed. This version is
/// never blamed, because its predecessor is unknown.
fn current_version(record: &Record, now: WallTime) -> PastVersion {
    PastVersion {
        version: record.version,
        revision: record.revision,
        age: age(record.changed, now),
        author: String::new(),
        sync_source: None,
        outline: outline(record),
        targets: BTreeSet::new(),
        is_first: false,
        is_staged: false,
        has_moved_protection: false,
    }
}

/// The versions of a rule, the newest first.
fn past_versions(
    records: &LedgerRecords,
    ledger: &Ledger,
    id: &RuleId,
    now: WallTime,
) -> Vec<PastVersion> {
    let mut versions: Vec<PastVersion> =
        active_versions(records, id).into_iter().map(|filed| past_version(filed, now)).collect();
    if let Some(current) = versions.first_mut() {
        current.has_moved_protection = has_moved_protection(records, ledger, id, current.revision);
    }
    versions
}

fn past_version(
    RuleHistoryEntry { record, note, .. }: RuleHistoryEntry,
    now: WallTime,
) -> PastVersion {
    let rollout = record.body.data().and_then(rollout_of);
    PastVersion {
        version: record.version,
        revision: record.revision,
        age: age(rollout.as_ref().map_or(record.changed, |rollout| rollout.began), now),
        sync_source: note.message().strip_prefix(SYNC_MESSAGE).map(str::to_owned),
        outline: outline(&record),
        targets: primary_targets(&record),
        is_first: record.version == Version::FIRST || record.created == record.changed,
        is_staged: rollout.is_some(),
        author: rollout.map_or_else(|| note.author().to_owned(), |rollout| rollout.author),
        has_moved_protection: false,
    }
}

/// Whether the commit at `revision` removed protection from a rule other than `id`, and none of the
/// commit's rules has changed since.
fn has_moved_protection(
    records: &LedgerRecords,
    ledger: &Ledger,
    id: &RuleId,
    revision: Revision,
) -> bool {
    let commits = records.recent_changes();
    let Some(commit) = commits.iter().find(|commit| commit.position.revision == revision) else {
        return false;
    };

    let is_unchanged = |id: &RuleId| ledger.record(id).is_some_and(|it| it.revision == revision);
    let is_loosened = |id: &RuleId| {
        let versions = active_versions(records, id);
        let [after, before] = [0, 1].map(|index| outline(&versions.get(index)?.record));
        RuleChange { id: id.clone(), before, after }.loosened().is_some()
    };

    let mut rules = commit.rules.iter().map(|rule| &rule.id);
    commit.rules.len() == commit.rules_total
        && rules.clone().all(is_unchanged)
        && rules.any(|other| other != id && is_loosened(other))
}

/// The versions of a rule that were active, newest first. Read errors are ignored, because a
/// failing store is reported as a problem of its own.
fn active_versions(records: &LedgerRecords, id: &RuleId) -> Vec<RuleHistoryEntry> {
    let history = records.store.history(id).unwrap_or_default();
    history.into_iter().map(|entry| entry.filed).filter(RuleHistoryEntry::was_in_force).collect()
}

fn outline(record: &Record) -> Option<Outline> {
    // A pool has no outline. It gets an empty one, because `None` would mean a deleted rule.
    Some(RuleVersion::newest(record.body.data()?).outline().unwrap_or_default())
}

fn primary_targets(record: &Record) -> BTreeSet<String> {
    let version = record.body.data().map(RuleVersion::newest);
    let targets = version.iter().filter_map(RuleVersion::message).flat_map(|it| &it.targets);
    targets
        .filter(|it| it.weight != Some(0) && it.priority.unwrap_or(0) == 0 && !it.url.is_empty())
        .map(|it| it.url.clone())
        .collect()
}

fn age(time: WallTime, now: WallTime) -> Duration {
    Duration::from_millis(now.0.saturating_sub(time.0))
}
