//! Decides which errors are posted to the URL of `--notify`. An error is posted once when it has
//! lasted long enough, and once when it ends.
//!
//! Orchestrators merge their lists of notifications, so any of them can send those that are due. An
//! error has ended when no orchestrator sees it any more.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_control::messages::paging::{Notification, Resolution};
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Urgency;

use super::entry::{JournalEntry, LASTING_MS, MAX_NAMES, grouped, merge_group, severity};

/// An error is resolved if no orchestrator confirms it for this long. An orchestrator that sees the
/// error confirms it at least twice in this time.
const CONFIRMATION_MS: u64 = 12_000;
/// How long a notification is kept after its error has ended, whether to retry it or to remember
/// that it was sent.
const RETENTION_MS: u64 = 86_400_000;
/// The limit on unresolved notifications. Beyond it, all new errors that are found at one time are
/// combined into a single notification.
const MAX_NOTIFICATIONS: usize = 200;
const MAX_KEPT: usize = 1_000;

/// Confirms the notifications whose errors are still among these open entries.
pub(super) fn confirm(all: &mut [Notification], open: &[&JournalEntry], now: u64) {
    let errors = open.iter().copied().filter(|it| it.is_failing() || it.is_lasting_error());
    let errors: BTreeMap<&String, &JournalEntry> = errors.map(|it| (&it.problem.id, it)).collect();

    let reported = reported(all);
    let unreported: Vec<&JournalEntry> = errors
        .values()
        .copied()
        .filter(|it| it.is_failing() && !reported.contains_key(&it.problem.id))
        .collect();

    for notification in all.iter_mut().filter(|it| !it.is_resolved) {
        let mut own: Vec<&JournalEntry> =
            notification.seen.keys().filter_map(|id| errors.get(id).copied()).collect();
        if !own.iter().any(|it| it.is_failing()) {
            let subjects = notification
                .seen
                .keys()
                .map(|id| subject(id))
                .filter(|it| !it.is_empty())
                .collect();
            own.extend(
                unreported.iter().filter(|it| is_successor(&notification.problem, &subjects, it)),
            );
        }

        notification.seen.extend(own.iter().map(|it| (it.problem.id.clone(), now)));
        forget_recovered(notification);
    }
}

/// Adds notifications for the lasting errors among `unsilenced`. An error that is not urgent has to
/// last for `delay_ms`, and is reported again if it becomes urgent. A warning with a deadline is
/// also reported again when it becomes an error.
pub(super) fn add(
    all: &mut Vec<Notification>,
    unsilenced: &[&JournalEntry],
    delay_ms: u64,
    now: u64,
) {
    // Select the errors that are unreported or have become urgent, and have lasted long enough.
    let reported = reported(all);
    let is_news = |it: &&JournalEntry| {
        reported.get(&it.problem.id).is_none_or(|(was_urgent, was_error)| {
            it.should_page() && !was_urgent && delay_ms > LASTING_MS
                || is_error(&it.problem) && !was_error
        })
    };

    let errors = unsilenced
        .iter()
        .copied()
        .filter(|it| !it.is_part && (it.is_failing() || it.is_lasting_error()));
    let mut groups = grouped(errors.filter(is_news));
    groups.retain(|group| group.iter().any(|it| it.should_page() || it.error_ms >= delay_ms));

    // Combine the groups that exceed the limit into one.
    let room = MAX_NOTIFICATIONS.saturating_sub(all.iter().filter(|it| !it.is_resolved).count());
    if groups.len() > room {
        let rest = groups.split_off(room).concat();
        groups.push(rest);
    }

    // Create a notification for each group.
    for group in groups {
        let mut problem = merge_group(&group, |it| it.problem.clone());
        let urgency =
            if group.iter().any(|it| it.should_page()) { Urgency::High } else { Urgency::Low };
        problem.urgency = Some(urgency.into());
        problem.since = problem.since.or(Some(group[0].opened));
        problem.resolution = None;
        problem.rules.truncate(MAX_NAMES);
        problem.nodes.truncate(MAX_NAMES);

        // Close earlier notifications for the same errors. Otherwise an error that was reported
        // again as urgent would have its end reported twice.
        let seen: BTreeMap<_, _> = group.iter().map(|it| (it.problem.id.clone(), now)).collect();
        for earlier in all.iter_mut() {
            earlier.is_resolved |= earlier.seen.keys().all(|id| seen.contains_key(id));
        }
        all.push(Notification { problem, created: now, seen, ..Notification::default() });
    }
}

/// Returns the notifications to send. Each is already marked as sent, ready to be merged once the
/// receiver accepts it.
pub(super) fn due(all: &[Notification], entries: &[JournalEntry], now: u64) -> Vec<Notification> {
    let mut due = Vec::new();
    for notification in all.iter().filter(|notification| !notification.is_resolved) {
        let is_resolved = now > last_seen(notification) + CONFIRMATION_MS;
        if notification.is_sent && !is_resolved {
            continue;
        }

        let problem = ProblemEntry {
            ended: is_resolved.then(|| last_seen(notification)),
            resolution: if is_resolved { resolution(notification, entries) } else { None },
            ..notification.problem.clone()
        };
        due.push(Notification { problem, is_sent: true, is_resolved, ..notification.clone() });
    }
    due
}

/// Merges notifications that come from another orchestrator, or that were just sent, into `all`.
pub(super) fn merge(all: &mut Vec<Notification>, more: Vec<Notification>, now: u64) {
    for other in more {
        let is_same = |it: &&mut Notification| {
            it.created == other.created && it.problem.id == other.problem.id
        };
        let Some(known) = all.iter_mut().find(is_same) else {
            all.push(other);
            continue;
        };

        known.is_sent |= other.is_sent;
        known.is_resolved |= other.is_resolved;
        for (id, seen) in other.seen {
            let latest = known.seen.entry(id).or_default();
            *latest = seen.max(*latest);
        }
        forget_recovered(known);
    }

    all.retain(|it| now.saturating_sub(last_seen(it)) < RETENTION_MS);
    all.sort_by_key(|it| (it.is_resolved, std::cmp::Reverse(it.created)));
    all.truncate(MAX_KEPT);
}

/// Maps the id of each problem in an unresolved notification to whether it was reported as urgent,
/// and whether as an error.
fn reported(all: &[Notification]) -> BTreeMap<String, (bool, bool)> {
    let mut ids = BTreeMap::new();
    for notification in all.iter().filter(|it| !it.is_resolved) {
        for id in notification.seen.keys() {
            let (was_urgent, was_error): &mut (bool, bool) = ids.entry(id.clone()).or_default();
            *was_urgent |= notification.problem.is_urgent();
            *was_error |= is_error(&notification.problem);
        }
    }
    ids
}

fn is_error(problem: &ProblemEntry) -> bool {
    severity(problem) == Some(Severity::Error)
}

/// Returns why the errors of a notification have ended, if this orchestrator has seen them.
fn resolution(notification: &Notification, entries: &[JournalEntry]) -> Option<String> {
    let own = entries.iter().filter(|it| notification.seen.contains_key(&it.problem.id));
    let latest: BTreeMap<&String, &JournalEntry> = own.map(|it| (&it.problem.id, it)).collect();

    let all = latest.values().filter_map(|it| {
        if it.is_present {
            Some(Resolution::NoError)
        } else {
            Resolution::parse(it.problem.resolution.as_ref()?)
        }
    });
    all.min().map(|it| it.as_str().to_owned())
}

/// Whether `entry` continues the incident `before` under another kind, as when a rule that hung
/// begins to fail. An error that affects requests never continues one that did not.
fn is_successor(before: &ProblemEntry, subjects: &BTreeSet<&str>, entry: &JournalEntry) -> bool {
    let after = &entry.problem;
    let is_related = subjects.contains(entry.subject())
        || before.target.as_deref() == Some(entry.subject())
        || before.affected > 0.0 && before.rules.iter().any(|it| it == entry.subject());
    is_related && (before.affected > 0.0 || after.affected == 0.0)
}

/// Removes the errors that have ended from a notification whose other errors continue. If they
/// recur, they are then reported as new.
fn forget_recovered(notification: &mut Notification) {
    let last = last_seen(notification);
    notification.seen.retain(|_, seen| last - *seen <= CONFIRMATION_MS);
}

fn last_seen(notification: &Notification) -> u64 {
    notification.seen.values().copied().max().unwrap_or_default()
}

fn subject(id: &str) -> &str {
    id.split_once(':').map_or("", |(_, subject)| subject)
}
