//! The journal, the silences and the notifications of one orchestrator, and their file.
//!
//! The journal is locked before the paging state, and neither is locked during IO.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tradewind_control::wire::fleet::document::problems::{ProblemEntry, Silence, problem_id};
use tradewind_control::wire::paging::{Notification, Paging};
use tradewind_engine::fleet::node_state::Severity;
use tradewind_engine::fleet::problem::{Finding, Next};
use tradewind_engine::traffic::baselines::Baseline;
use tradewind_model::lock::Locked;
use tradewind_platform::storage::private_file;

use super::journal::{Entry, Journal};
use super::silences::{MAX_DURATION_MS, MAX_SILENCES};
use super::webhook::{Undelivered, Webhook};
use super::{message, metric, notifications, silences};

const FILE_NAME: &str = "problems.json";
const FILE_FORMAT: u32 = 1;
const MAX_TEXT_BYTES: usize = 512;

pub(crate) struct OnCall {
    path: PathBuf,
    journal: Mutex<Journal>,
    /// Other orchestrators get it whenever this one changes it.
    pub(crate) paging: watch::Sender<Paging>,
    /// Notified of changes that a crash should not lose.
    pub(crate) unsaved: Notify,
    webhook: Option<Webhook>,
    undelivered: Mutex<Option<Undelivered>>,
    /// What was usual before the open incidents. Without it, a restart would take them for normal.
    pub(crate) baselines: Mutex<Vec<Baseline>>,
}

#[derive(Default, Serialize, Deserialize)]
struct Stored<J, P> {
    format: u32,
    journal: J,
    paging: P,
    #[serde(default)]
    baselines: Vec<Baseline>,
}

/// Why a silence was not changed.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum SilenceError {
    #[error("it is not silenced; `tradewind silence list` shows what is")]
    NotFound,
    #[error("a silence lasts 30 days at the most")]
    TooLong,
    #[error("a silence needs a name and a reason, of at most {MAX_TEXT_BYTES} bytes each")]
    BadText,
    #[error("there are {MAX_SILENCES} silences already; end some, or silence a whole kind")]
    TooMany,
}

impl OnCall {
    /// Reads the file in this directory. One that is unusable is set aside.
    pub(crate) fn open(directory: &Path, webhook: Option<Webhook>) -> OnCall {
        let path = directory.join(FILE_NAME);
        let Stored { journal, paging, baselines, .. } = read(&path).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                let kept = path.with_extension("json.unreadable");
                let _ = std::fs::rename(&path, &kept);
                tracing::warn!(%error, kept = %kept.display(), "the problem journal cannot be read; starting without it and its silences");
            }
            Stored::default()
        });
        OnCall {
            path,
            journal: Mutex::new(journal),
            paging: watch::Sender::new(paging),
            unsaved: Notify::new(),
            webhook,
            undelivered: Mutex::default(),
            baselines: Mutex::new(baselines),
        }
    }

    pub(crate) fn save(&self) -> io::Result<()> {
        let bytes = {
            let journal = self.journal.locked();
            serde_json::to_vec(&Stored {
                format: FILE_FORMAT,
                journal: &*journal,
                paging: &*self.paging.borrow(),
                baselines: self.baselines.locked().clone(),
            })?
        };
        private_file::replace(&self.path, &bytes)
    }

    /// Takes the findings of one evaluation, and returns the problems that have begun, become worse or ended.
    pub(crate) fn record(
        &self,
        found: &[Finding],
        describe: impl Fn(&Finding) -> ProblemEntry,
        now: u64,
    ) -> Vec<ProblemEntry> {
        let mut journal = self.journal.locked();
        let changes = journal.record(found, describe, now);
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

    /// Adds their past and their silences to the problems that were made from these findings.
    pub(crate) fn annotate(&self, problems: &mut [ProblemEntry], found: &[Finding], now: u64) {
        let journal = self.journal.locked();
        let index = journal.index(now);
        for (problem, finding) in problems.iter_mut().zip(found) {
            let subjects = finding.subjects();
            let entries = subjects.iter().filter_map(|it| index.get(&problem_id(finding.kind, it)));
            let entries = Vec::from_iter(
                BTreeSet::from_iter(entries).into_iter().map(|at| &journal.entries[*at]),
            );
            if let Some((newest, earlier)) = entries.split_last() {
                *problem = newest.with_history(std::mem::take(problem));
                problem.includes = earlier.iter().map(|it| it.problem.id.clone()).collect();
            }
            let of_entries: Option<Vec<_>> =
                entries.iter().map(|it| self.silence_of(it, now)).collect();
            problem.silence = of_entries.and_then(|mut all| all.pop()).or_else(|| {
                silences::find(
                    &self.paging.borrow().silences,
                    problem,
                    &Vec::from_iter(&subjects),
                    now,
                    now,
                )
                .cloned()
            });
        }
    }

    /// The problems that are open, or have ended within this period.
    pub(crate) fn history(&self, period_ms: u64, now: u64) -> Vec<ProblemEntry> {
        let journal = self.journal.locked();
        let from = now.saturating_sub(period_ms);
        let recent =
            journal.entries.iter().filter(|it| it.problem.ended.is_none_or(|at| at >= from));
        let problem = |entry: &Entry| ProblemEntry {
            silence: self.silence_of(entry, now),
            ..entry.at_its_worst()
        };
        recent.map(problem).collect()
    }

    /// The last errors and warnings that are no longer found.
    pub(crate) fn past(&self, most: usize) -> Vec<ProblemEntry> {
        self.journal.locked().past(most)
    }

    pub(crate) fn write_metrics(&self, now: u64, text: &mut String) {
        let journal = self.journal.locked();
        let open = journal
            .open()
            .filter(|it| !it.is_unconfirmed(now))
            .map(|entry| (entry, self.silence_of(entry, now).is_some()));
        metric::write(&Vec::from_iter(open), now, text);
    }

    fn silence_of(&self, entry: &Entry, now: u64) -> Option<Silence> {
        if !entry.is_open() {
            return None;
        }
        let subjects = Vec::from_iter(entry.subjects.keys());
        silences::find(&self.paging.borrow().silences, &entry.problem, &subjects, entry.grown, now)
            .cloned()
    }

    /// Those that apply now.
    pub(crate) fn silences(&self, now: u64) -> Vec<Silence> {
        self.paging.borrow().silences.iter().filter(|it| now < it.until).cloned().collect()
    }

    /// Records a silence that begins now. One without a duration ends the silence of its name.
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
        // The orchestrator that recorded the previous one may have a clock that is ahead.
        let previous =
            self.paging.borrow().silences.iter().find(|it| is_same(it)).map(|it| it.since);
        silence.since = previous.map_or(now, |since| now.max(since + 1));
        self.merge(Paging { silences: vec![silence], ..Paging::default() }, now);
        Ok(())
    }

    /// Adds silences and notifications of this or another orchestrator.
    pub(crate) fn merge(&self, more: Paging, now: u64) {
        // Confirmations come every few seconds, and are neither passed on nor worth a write to the disk.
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

    /// Posts what is due as one message. What the receiver does not accept stays due.
    pub(crate) async fn notify(&self, cluster: &str, now: u64) {
        let Some(webhook) = &self.webhook else { return };
        let notifications = self.due(now);
        let mut result = Ok(());
        if !notifications.is_empty() {
            let problems = notifications.iter().map(|it| &it.problem).collect();
            result = webhook.post(&message::of_problems(cluster, problems)).await;
        }
        if result.is_ok() {
            self.merge(Paging { notifications, ..Paging::default() }, now);
        }
        *self.undelivered.locked() = result.err();
    }

    pub(super) fn due(&self, now: u64) -> Vec<Notification> {
        let journal = self.journal.locked();
        let unsilenced = Vec::from_iter(
            journal
                .open()
                .filter(|it| !it.is_unconfirmed(now) && self.silence_of(it, now).is_none()),
        );
        self.paging.send_if_modified(|paging| {
            let before = paging.notifications.len();
            notifications::add(&mut paging.notifications, &unsilenced, now);
            paging.notifications.len() > before
        });
        notifications::due(&self.paging.borrow().notifications, now)
    }

    /// Posts a test, if there is a receiver.
    pub(crate) async fn send_test(&self, cluster: &str) -> Option<Result<(), Undelivered>> {
        Some(self.webhook.as_ref()?.post(&message::test(cluster)).await)
    }

    /// The warning that notifications do not arrive.
    pub(crate) fn delivery_problem(&self) -> Option<Finding> {
        let text = self.undelivered.locked().as_ref()?.to_string();
        let next = Next::advise(Undelivered::NEXT, "tradewind notify test");
        Some(Finding::new(Severity::Warning, "notify_failing", text, next))
    }
}

fn read(path: &Path) -> io::Result<Stored<Journal, Paging>> {
    let stored: Stored<Journal, Paging> = serde_json::from_slice(&std::fs::read(path)?)?;
    if stored.format > FILE_FORMAT {
        return Err(io::Error::other("a later release has written it"));
    }
    Ok(stored)
}
