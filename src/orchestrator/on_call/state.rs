//! The journal, the silences and the notifications of one orchestrator, and their file.
//!
//! Lock order: `saving`, `journal`, `paging`. Only `saving` is locked during IO.

use std::cmp::Reverse;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tradewind_control::messages::fleet::document::problems::{ProblemEntry, Silence};
use tradewind_control::messages::not_stored::NotStored;
use tradewind_control::messages::paging::{Notification, Paging};
use tradewind_model::lock::Locked;
use tradewind_model::moment::millis;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{Finding, NextStep};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_monitor::problems::assessment::presentation::ProblemLine;
use tradewind_monitor::traffic::baselines::Baseline;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_platform::storage::deferred;

use super::entry::{JournalEntry, grouped, merge_group, severity};
use super::journal::{MAX_ENTRIES, ProblemJournal};
use super::silences::{ActiveSilences, MAX_DURATION_MS, MAX_SILENCES};
use super::webhook::{DEFAULT_DELAY, Undelivered, Webhook};
use super::{message, metric, notifications, silences};

const FILE_NAME: &str = "problems.json";
const FILE_FORMAT: u32 = 1;
const MAX_TEXT_BYTES: usize = 512;

/// What an orchestrator keeps about the problems that it has found.
pub struct OnCall {
    path: PathBuf,
    /// Held during a save, so that an older state cannot overwrite a newer one.
    saving: Mutex<()>,
    journal: Mutex<ProblemJournal>,
    /// The silences and notifications. Each change is sent to the other orchestrators.
    pub(crate) paging: watch::Sender<Paging>,
    /// Notified of changes that a crash should not lose.
    pub(crate) unsaved: Notify,
    webhook: Option<Webhook>,
    /// The last delivery failure, and the earliest time for the next attempt.
    undelivered: Mutex<Option<(Undelivered, u64)>>,
    /// The normal traffic stats from before the open incidents began. Without them, a restarted
    /// orchestrator would regard the incidents as normal.
    pub(crate) baselines: Mutex<Vec<Baseline>>,
}

#[derive(Default, Serialize, Deserialize)]
struct OnCallFile<J, P> {
    format: u32,
    journal: J,
    paging: P,
    #[serde(default)]
    baselines: Vec<Baseline>,
}

/// Why a silence was not changed.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum SilenceError {
    #[error("silence not found; run `tradewind silence list` to see the active silences")]
    NotFound,
    #[error("a silence can last at most 30 days")]
    TooLong,
    #[error("a silence requires a name and a reason of at most {MAX_TEXT_BYTES} bytes each")]
    BadText,
    #[error(
        "the limit of {MAX_SILENCES} silences has been reached; remove some, or silence all \
         problems of one kind"
    )]
    TooMany,
}

impl OnCall {
    /// Loads the state from `directory`. An unreadable file is renamed, and the state then starts
    /// empty.
    pub fn open(directory: &Path, webhook: Option<Webhook>) -> OnCall {
        let path = directory.join(FILE_NAME);
        let OnCallFile { journal, paging, baselines, .. } = read(&path).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                let kept = path.with_extension("json.unreadable");
                let _ = std::fs::rename(&path, &kept);
                tracing::warn!(%error, kept = %kept.display(), "failed to read the problem \
                    journal; starting with no problem history or silences");
            }
            OnCallFile::default()
        });

        OnCall {
            path,
            saving: Mutex::default(),
            journal: Mutex::new(journal),
            paging: watch::Sender::new(paging),
            unsaved: Notify::new(),
            webhook,
            undelivered: Mutex::default(),
            baselines: Mutex::new(baselines),
        }
    }

    /// Writes the state to its file. A failed write is retried automatically. This blocks.
    pub(crate) fn save(&self) -> Result<(), NotStored> {
        let _saving = self.saving.locked();
        let bytes = {
            let journal = self.journal.locked();
            serde_json::to_vec(&OnCallFile {
                format: FILE_FORMAT,
                journal: &*journal,
                paging: &*self.paging.borrow(),
                baselines: self.baselines.locked().clone(),
            })
        };
        let bytes = bytes.map_err(|error| NotStored { why: error.to_string() })?;

        deferred::write(&self.path, &bytes);
        deferred::failure(&self.path).map_or(Ok(()), |why| Err(NotStored { why }))
    }

    /// Records the findings of one evaluation, and returns the problems that have begun, become
    /// worse or ended.
    pub fn record(
        &self,
        found: &[Finding],
        traffic: &FleetTraffic,
        describe: impl Fn(&Finding) -> ProblemEntry,
        now: u64,
    ) -> Vec<ProblemEntry> {
        let mut journal = self.journal.locked();
        let changes = journal.record(found, describe, now);
        journal.note_recoveries(traffic);

        self.paging.send_if_modified(|paging| {
            notifications::confirm(&mut paging.notifications, &Vec::from_iter(journal.open()), now);
            paging.notifications.iter().any(|it| !it.is_resolved)
        });
        if !changes.is_empty() {
            self.unsaved.notify_one();
        }
        changes
    }

    pub(crate) fn has_open_problems(&self) -> bool {
        self.journal.locked().open().next().is_some()
    }

    /// Describes the lines of `tradewind check`, each with its history and its silence.
    pub(crate) fn annotated(
        &self,
        lines: &[ProblemLine<'_>],
        describe: impl Fn(&Finding) -> ProblemEntry,
        now: u64,
    ) -> Vec<ProblemEntry> {
        let journal = self.journal.locked();
        let index = journal.index(now);
        let silences = self.active_silences(now);

        let entry_of = |finding: &Finding| index.get(&finding.id()).map(|at| &journal.entries[*at]);
        let silence_of = |finding: &&Finding| match entry_of(finding).filter(|it| it.is_open()) {
            Some(entry) => silences.of_entry(entry),
            None => silences.find(&describe(finding), finding.subject()),
        };

        let annotate = |line: &ProblemLine<'_>| {
            let entries = line.members.iter().filter_map(|it| entry_of(it));
            let problem = with_newest_history(describe(&line.shown), entries.collect());

            // A line is silenced only if all of its findings are.
            let silenced: Option<Vec<_>> = line.members.iter().map(silence_of).collect();
            ProblemEntry { silence: silenced.and_then(|mut each| each.pop()).cloned(), ..problem }
        };
        lines.iter().map(annotate).collect()
    }

    /// Returns the problems that are open or have ended within `period_ms`. If there are too many,
    /// only the worst are returned.
    pub(crate) fn history(&self, period_ms: u64, now: u64) -> Vec<ProblemEntry> {
        let journal = self.journal.locked();
        let from = now.saturating_sub(period_ms);
        let mut groups = grouped(journal.entries.iter().filter(|it| {
            it.problem.ended.is_none_or(|at| at >= from) && it.worst.part_of.is_none()
        }));
        if groups.len() > MAX_ENTRIES {
            groups.sort_by_key(|group| (severity(&group[0].worst), Reverse(group[0].last_seen)));
            groups.truncate(MAX_ENTRIES);
            groups.sort_by_key(|group| group[0].problem.first_seen);
        }

        let silences = self.active_silences(now);
        let describe = |entry: &JournalEntry| ProblemEntry {
            silence: silences.of_entry(entry).cloned(),
            ..entry.at_its_worst()
        };
        groups.iter().map(|group| merge_group(group, describe)).collect()
    }

    /// Returns the most recent errors and warnings that are no longer found.
    pub(crate) fn past(&self, most: usize) -> Vec<ProblemEntry> {
        self.journal.locked().past(most)
    }

    pub(crate) fn write_metrics(&self, now: u64, text: &mut String) {
        let journal = self.journal.locked();
        metric::write(&self.confirmed(&journal, now), now, text);
    }

    /// Returns the open entries that were seen recently. The flag beside each entry is whether it
    /// is silenced or muted.
    fn confirmed<'a>(
        &self,
        journal: &'a ProblemJournal,
        now: u64,
    ) -> Vec<(&'a JournalEntry, bool)> {
        let silences = self.active_silences(now);
        let open = journal.open().filter(|it| !it.is_unconfirmed(now));
        open.map(|entry| (entry, entry.is_muted || silences.of_entry(entry).is_some())).collect()
    }

    fn active_silences(&self, now: u64) -> ActiveSilences {
        ActiveSilences::of(&self.paging.borrow().silences, now)
    }

    /// The silences that apply now.
    pub(crate) fn silences(&self, now: u64) -> Vec<Silence> {
        self.paging.borrow().silences.iter().filter(|it| now < it.until).cloned().collect()
    }

    /// Records a silence that begins now. A duration of zero ends the active silence with the same
    /// scope and name.
    pub(crate) fn set_silence(&self, mut silence: Silence) -> Result<(), SilenceError> {
        let now = silence.since;
        let is_same = |it: &Silence| it.scope == silence.scope && it.name == silence.name;
        let active = self.silences(now);
        let is_new = !active.iter().any(is_same);

        let is_valid = |text: &str| !text.trim().is_empty() && text.len() <= MAX_TEXT_BYTES;
        match silence.until - now {
            0 if is_new => return Err(SilenceError::NotFound),
            0 => silence.reason.clear(),
            duration if duration > MAX_DURATION_MS => return Err(SilenceError::TooLong),
            _ if !is_valid(&silence.name) || !is_valid(&silence.reason) => {
                return Err(SilenceError::BadText);
            }
            _ if is_new && active.len() >= MAX_SILENCES => return Err(SilenceError::TooMany),
            _ => {}
        }

        // Date the new silence after the previous one, so that it wins the merge. The previous one
        // may come from an orchestrator whose clock is ahead.
        let previous =
            self.paging.borrow().silences.iter().find(|it| is_same(it)).map(|it| it.since);
        silence.since = previous.map_or(now, |since| now.max(since + 1));
        self.merge(Paging { silences: vec![silence], ..Paging::default() }, now);
        Ok(())
    }

    /// Adds silences and notifications of this or another orchestrator.
    pub fn merge(&self, more: Paging, now: u64) {
        // Compare only the parts that are worth forwarding or saving. That leaves out when each
        // error was last seen, which changes every few seconds.
        let essence = |paging: &Paging| {
            let states =
                paging.notifications.iter().map(|it| (it.created, it.is_sent, it.is_resolved));
            (paging.silences.clone(), Vec::from_iter(states))
        };

        let has_changed = self.paging.send_if_modified(|paging| {
            let before = essence(paging);
            silences::merge(&mut paging.silences, more.silences, now);
            notifications::merge(&mut paging.notifications, more.notifications, now);
            essence(paging) != before
        });
        if has_changed {
            self.unsaved.notify_one();
        }
    }

    /// Posts all due notifications as one message. They stay due if the receiver does not accept
    /// it.
    pub(crate) async fn notify(&self, cluster: &str, now: u64) {
        let Some(webhook) = &self.webhook else { return };
        let notifications = self.due(now);
        if self.undelivered.locked().as_ref().is_some_and(|(_, retry_at)| now < *retry_at) {
            return;
        }

        let mut result = Ok(());
        if !notifications.is_empty() {
            let problems = notifications.iter().map(|it| &it.problem).collect();
            result = webhook.post(&message::of_problems(webhook.format, cluster, problems)).await;
        }

        if result.is_ok() {
            self.merge(Paging { notifications, ..Paging::default() }, now);
        }
        *self.undelivered.locked() = result.err().map(|failure| {
            let retry_at = now + millis(failure.retry_after);
            (failure, retry_at)
        });
    }

    /// Returns the notifications to send now. Pass them to `merge` once they are delivered.
    pub fn due(&self, now: u64) -> Vec<Notification> {
        let journal = self.journal.locked();
        let open = self.confirmed(&journal, now).into_iter();
        let unsilenced: Vec<_> =
            open.filter(|(_, is_silenced)| !is_silenced).map(|(entry, _)| entry).collect();
        let delay = self.webhook.as_ref().map_or(DEFAULT_DELAY, |it| it.delay);

        self.paging.send_if_modified(|paging| {
            let before = paging.notifications.len();
            notifications::add(&mut paging.notifications, &unsilenced, millis(delay), now);
            paging.notifications.len() > before
        });
        notifications::due(&self.paging.borrow().notifications, &journal.entries, now)
    }

    /// Posts a test message. Returns `None` if no webhook is configured.
    pub(crate) async fn send_test(&self, cluster: &str) -> Option<Result<(), Undelivered>> {
        let webhook = self.webhook.as_ref()?;
        Some(webhook.post(&message::test(webhook.format, cluster)).await)
    }

    /// Returns a warning if the last delivery failed.
    pub(crate) fn delivery_problem(&self) -> Option<Finding> {
        let text = self.undelivered.locked().as_ref()?.0.to_string();
        let next = NextStep::advise(Undelivered::NEXT, "tradewind notify test");
        Some(Finding::new(Severity::Warning, ProblemKind::NotifyFailing, text, next))
    }
}

/// Gives a problem the id and the history of the newest group among its journal entries. The ids of
/// earlier groups are listed in `includes`.
fn with_newest_history(problem: ProblemEntry, mut entries: Vec<&JournalEntry>) -> ProblemEntry {
    entries.sort_by_key(|it| (it.opened, it.group != it.problem.id));
    let groups = grouped(entries);
    let Some((newest, earlier)) = groups.split_last() else { return problem };

    let id_of = |group: &Vec<&JournalEntry>| {
        if group.len() > 1 { group[0].group.clone() } else { group[0].problem.id.clone() }
    };
    ProblemEntry {
        id: id_of(newest),
        includes: earlier.iter().map(id_of).collect(),
        ..newest[0].with_history(problem)
    }
}

fn read(path: &Path) -> io::Result<OnCallFile<ProblemJournal, Paging>> {
    let mut stored: OnCallFile<ProblemJournal, Paging> =
        serde_json::from_slice(&std::fs::read(path)?)?;
    if stored.format > FILE_FORMAT {
        return Err(io::Error::other("the file was written by a newer release"));
    }
    stored.journal.entries =
        stored.journal.entries.into_iter().flat_map(JournalEntry::migrated).collect();
    Ok(stored)
}
