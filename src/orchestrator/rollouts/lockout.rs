//! Detects a rollout whose new protection refuses nearly all requests, so that it is paused until a
//! person decides.

use tradewind_monitor::rollout::decision::lockout;
use tradewind_monitor::rollout::stats::NodeStats;
use tradewind_rules::documents::rollout_proto::rollout_of;
use tradewind_rules::documents::version::RuleVersion;

use crate::indexes::staged_rules::{RolloutRules, RuleInRollout};
use crate::records::LedgerRecords;
use crate::store::history::OWN_AUTHOR;

/// Returns why a rollout is or must be paused, if its new protection refuses nearly all requests.
/// Once a person has resumed the rollout, it is not paused again.
pub(super) fn reason(
    records: &LedgerRecords,
    group: &RolloutRules,
    nodes: &[Vec<NodeStats>],
) -> Option<String> {
    if group.rollout().paused
        && let Some(why) = pause_message(records, group, 1)
    {
        return Some(why);
    }

    let mut rules = group.0.iter().zip(nodes);
    let why = rules.find_map(|(staged, nodes)| {
        let why = lockout(nodes)?;
        if !changes_protection(staged) {
            return None;
        }
        Some(format!("rollout {} paused: {}: {why}", group.rollout().id, staged.id))
    })?;

    pause_message(records, group, usize::MAX).is_none().then_some(why)
}

fn changes_protection(staged: &RuleInRollout) -> bool {
    let old = staged.data.old.as_ref().and_then(|data| RuleVersion::oldest(data).outline());
    let new = RuleVersion::oldest(&staged.data.rollout.next).outline();
    new != old && new.is_some_and(|new| !new.protections.is_empty() || new.has_limits)
}

/// Returns the message with which an orchestrator has paused the rollout. Searches only the newest
/// `versions` entries of the history.
fn pause_message(records: &LedgerRecords, group: &RolloutRules, versions: usize) -> Option<String> {
    let history = records.store.history(&group.0[0].id).ok()?;
    history.into_iter().take(versions).find_map(|entry| {
        let rollout = rollout_of(entry.filed.record.body.data()?)?;
        let note = entry.filed.note;
        let is_pause =
            rollout.paused && rollout.id == group.rollout().id && note.author() == OWN_AUTHOR;
        is_pause.then(|| note.message().to_owned())
    })
}
