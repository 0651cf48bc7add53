//! Decides which errors are reported to the URL of `--notify`, once when they last and once when they end.
//!
//! Orchestrators merge their lists, so any of them can send what is due. An error is over when none of
//! them has it any more.

use tradewind_control::wire::fleet::document::problems::ProblemEntry;
use tradewind_control::wire::paging::Notification;

use super::journal::{Entry, MAX_NAMES};

/// An orchestrator that has an error confirms it at least twice in this time.
const CONFIRMATION_MS: u64 = 12_000;
/// For how long a message is retried after its error has ended, and a sent one is remembered.
const RETENTION_MS: u64 = 86_400_000;
const MAX_NOTIFICATIONS: usize = 200;

/// Confirms the notifications whose errors are still among these open entries.
pub(super) fn confirm(all: &mut [Notification], open: &[&Entry], now: u64) {
    let errors = || open.iter().copied().filter(|it| it.is_failing() || it.is_lasting_error());
    let unreported: Vec<&Entry> =
        errors().filter(|it| it.is_failing() && !is_reported(all, it)).collect();
    for notification in all.iter_mut().filter(|it| !it.is_resolved) {
        let mut own: Vec<&Entry> = errors().filter(|it| stands_for(notification, it)).collect();
        if !own.iter().any(|it| it.is_failing()) {
            own.extend(unreported.iter().filter(|it| is_successor(notification, it)));
        }
        let ids = own.iter().flat_map(|it| it.ids().take(MAX_NAMES));
        notification.seen.extend(ids.map(|id| (id, now)));
        // `check` lists a dead target with the rule that fails for it, and no longer by itself.
        for target in errors().filter_map(|it| it.problem.target.as_ref()) {
            let same = notification.seen.iter_mut().filter(|(id, _)| subject(id) == target);
            same.for_each(|(_, seen)| *seen = now);
        }
        forget_recovered(notification);
    }
}

/// Adds a notification for each of these entries that needs one.
pub(super) fn add(all: &mut Vec<Notification>, unsilenced: &[&Entry], now: u64) {
    for entry in unsilenced.iter().filter(|it| it.is_lasting_error()) {
        let has_room = all.iter().filter(|it| !it.is_resolved).count() < MAX_NOTIFICATIONS;
        if has_room && !is_reported(all, entry) {
            let mut problem = entry.problem.clone();
            problem.since = problem.since.or(Some(entry.opened));
            problem.rules.truncate(MAX_NAMES);
            problem.nodes.truncate(MAX_NAMES);
            let seen = entry.ids().take(MAX_NAMES).map(|id| (id, now)).collect();
            all.push(Notification { problem, created: now, seen, ..Notification::default() });
        }
    }
}

/// What has to be sent, in the state that it has once the receiver has accepted it.
pub(super) fn due(all: &[Notification], now: u64) -> Vec<Notification> {
    let changed = all.iter().filter(|it| !it.is_resolved).filter_map(|it| {
        let is_resolved = now > last_seen(it) + CONFIRMATION_MS;
        (is_resolved || !it.is_sent).then(|| {
            let problem =
                ProblemEntry { ended: is_resolved.then(|| last_seen(it)), ..it.problem.clone() };
            Notification { problem, is_sent: true, is_resolved, ..it.clone() }
        })
    });
    changed.collect()
}

/// Adds what another orchestrator knows, or what was just sent.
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
    all.truncate(2 * MAX_NOTIFICATIONS);
}

fn is_reported(all: &[Notification], entry: &Entry) -> bool {
    all.iter().any(|it| !it.is_resolved && stands_for(it, entry))
}

fn stands_for(notification: &Notification, entry: &Entry) -> bool {
    entry.ids().take(MAX_NAMES).any(|id| notification.seen.contains_key(&id))
}

/// Whether an error is the same incident under another kind, as when a rule that hung begins to fail.
/// It is news if it is the first to cost requests.
fn is_successor(notification: &Notification, entry: &Entry) -> bool {
    let (before, after) = (&notification.problem, &entry.problem);
    let mut subjects = notification.seen.keys().map(|id| subject(id)).filter(|it| !it.is_empty());
    let is_related = subjects.any(|it| entry.subjects.contains_key(it))
        || before.target.as_ref().is_some_and(|it| entry.subjects.contains_key(it))
        || before.affected > 0.0 && before.rules.iter().any(|it| entry.subjects.contains_key(it));
    is_related && (before.affected > 0.0 || after.affected == 0.0)
}

/// A subject that has recovered while others still fail is reported again if it fails again.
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
