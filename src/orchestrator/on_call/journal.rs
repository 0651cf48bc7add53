//! The problems of the last week, each with its beginning, its end and its recurrences.
//!
//! A finding continues the entries of its kind that share a subject with it. An entry therefore survives
//! when `check` groups several nodes or rules into one line, or divides them again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tradewind_control::wire::fleet::document::problems::{ProblemEntry, problem_id};
use tradewind_engine::fleet::node_state::Severity;
use tradewind_engine::fleet::problem::Finding;

/// An error that is over sooner, such as the restart of a node, wakes nobody.
const LASTING_MS: u64 = 20_000;
/// A problem ends when it has been absent for this long. One that keeps returning gets more time.
pub(super) const MIN_HOLD_MS: u64 = 30_000;
const MAX_HOLD_MS: u64 = 600_000;
/// A problem that returns within this time is the same one again.
const RECURRENCE_MS: u64 = 1_800_000;
const RETENTION_MS: u64 = 7 * 86_400_000;
pub(super) const MAX_ENTRIES: usize = 2_000;
/// The subjects, rules and nodes that an entry keeps after its end.
pub(super) const MAX_NAMES: usize = 100;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Journal {
    /// The oldest first.
    pub(super) entries: Vec<Entry>,
    /// The last evaluation, and the first one after a start or a pause of this process.
    #[serde(skip)]
    evaluated: u64,
    #[serde(skip)]
    resumed: u64,
}

/// One problem.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The worst that it has ever been, and the worst since `opened`.
    worst: ProblemEntry,
    pub(super) problem: ProblemEntry,
    /// When each was last affected.
    pub(super) subjects: BTreeMap<String, u64>,
    /// Whether the last evaluation has found it, and the severity with which it was last found.
    is_present: bool,
    severity: String,
    /// When it began, or returned after an end.
    pub(super) opened: u64,
    /// When it last got a further subject.
    #[serde(default)]
    pub(super) grown: u64,
    last_seen: u64,
    last_error: u64,
    /// For how long it has been an error since `opened`.
    error_ms: u64,
    hold_ms: u64,
}

/// The latest entry for each id, among those that can still be continued.
pub(super) type Index = BTreeMap<String, usize>;

impl Journal {
    /// Takes the findings of one evaluation, the worst first. Returns the problems that have begun,
    /// become worse or ended.
    pub(super) fn record(
        &mut self,
        found: &[Finding],
        describe: impl Fn(&Finding) -> ProblemEntry,
        now: u64,
    ) -> Vec<ProblemEntry> {
        let mut elapsed = now.abs_diff(std::mem::replace(&mut self.evaluated, now));
        if elapsed > MIN_HOLD_MS {
            self.resumed = now;
            elapsed = 0;
        }
        let mut index = self.index(now);
        let mut present = BTreeSet::new();
        let mut changes = Vec::new();
        for finding in found.iter().filter(|it| it.kind != "more") {
            let problem = describe(finding);
            let assigned = self.assign(finding, &mut index, now);
            let is_shared = assigned.len() > 1;
            for at in assigned {
                if present.insert(at) && self.entries[at].see(&problem, is_shared, elapsed, now) {
                    changes.push(self.entries[at].problem.clone());
                }
            }
        }
        // After a start, nodes have to report before an absence means anything.
        let can_end = now >= self.resumed + MIN_HOLD_MS;
        for (at, entry) in self.entries.iter_mut().enumerate().filter(|(_, it)| it.is_open()) {
            entry.is_present = present.contains(&at);
            if can_end && entry.expire(now) {
                changes.push(entry.problem.clone());
            }
        }
        self.trim(now);
        changes
    }

    pub(super) fn open(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.is_open())
    }

    /// The last errors and warnings that are no longer found, also those that are held open for a return.
    pub(super) fn past(&self, most: usize) -> Vec<ProblemEntry> {
        let (present, mut past): (Vec<_>, Vec<_>) =
            self.entries.iter().partition(|it| it.is_present);
        past.sort_by_key(|it| Reverse(it.last_seen));
        let listed = past.into_iter().filter(|entry| {
            rank(&entry.worst) != Some(Severity::Notice)
                && !present.iter().any(|it| it.has_absorbed(entry))
        });
        listed
            .take(most)
            .map(|it| ProblemEntry { ended: Some(it.last_seen), ..it.at_its_worst() })
            .collect()
    }

    pub(super) fn index(&self, now: u64) -> Index {
        let all = self.entries.iter().enumerate();
        let recent = all.filter(|(_, it)| it.is_open() || now < it.last_seen + RECURRENCE_MS);
        recent.flat_map(|(at, entry)| entry.ids().map(move |id| (id, at))).collect()
    }

    /// Gives each subject of a finding an entry, and returns those entries.
    fn assign(&mut self, finding: &Finding, index: &mut Index, now: u64) -> BTreeSet<usize> {
        let subjects = finding.subjects();
        let known = subjects.iter().filter_map(|it| index.get(&problem_id(finding.kind, it)));
        let mut entries: BTreeSet<usize> = known.copied().collect();
        // A further rule, node or target that fails later is news.
        let mut growing = entries.iter().copied().find(|at| {
            let entry = &self.entries[*at];
            !entry.is_open() || now < entry.opened + LASTING_MS
        });
        for subject in subjects {
            let id = problem_id(finding.kind, &subject);
            let at = *index.entry(id.clone()).or_insert_with(|| {
                *growing.get_or_insert_with(|| {
                    self.entries.push(Entry::new(id, now));
                    self.entries.len() - 1
                })
            });
            if self.entries[at].subjects.insert(subject, now).is_none() {
                self.entries[at].grown = now;
            }
            entries.insert(at);
        }
        entries
    }

    /// A full journal loses notices first, then warnings, and of those the oldest.
    fn trim(&mut self, now: u64) {
        self.entries.retain(|it| it.is_open() || now < it.last_seen + RETENTION_MS);
        if self.entries.len() > MAX_ENTRIES {
            self.entries.sort_by_key(|it| {
                (!it.is_open(), rank(&it.worst), now.saturating_sub(it.last_seen))
            });
            self.entries.truncate(MAX_ENTRIES);
            self.entries.sort_by_key(|it| it.problem.first_seen);
        }
    }
}

impl Entry {
    fn new(id: String, now: u64) -> Entry {
        let problem =
            ProblemEntry { id, first_seen: Some(now), ended: Some(now), ..Default::default() };
        Entry { problem, hold_ms: MIN_HOLD_MS, ..Entry::default() }
    }

    pub(super) fn is_open(&self) -> bool {
        self.problem.ended.is_none()
    }

    pub(super) fn kind(&self) -> &str {
        self.problem.kind.as_deref().unwrap_or_default()
    }

    /// One for each subject.
    pub(super) fn ids(&self) -> impl Iterator<Item = String> {
        self.subjects.keys().map(|subject| problem_id(self.kind(), subject))
    }

    /// Whether the last evaluation has found it as an error.
    pub(super) fn is_failing(&self) -> bool {
        self.is_present && self.last_error == self.last_seen
    }

    /// Whether it has been an error for long enough to wake somebody, and has not recovered for long.
    pub(super) fn is_lasting_error(&self) -> bool {
        self.error_ms >= LASTING_MS
    }

    /// Whether it is only open because this process was not running. It may have ended long ago.
    pub(super) fn is_unconfirmed(&self, now: u64) -> bool {
        now > self.last_seen + self.hold_ms
    }

    /// What alerts see. They do not see the pauses of a problem that has lasted.
    pub(super) fn alert_severity(&self) -> Option<&str> {
        if self.is_lasting_error() {
            return Some(Severity::Error.as_str());
        }
        let is_held =
            self.last_error != self.last_seen && self.last_seen >= self.opened + LASTING_MS;
        (self.is_present || is_held).then_some(&self.severity)
    }

    /// The problem as the history shows it.
    pub(super) fn at_its_worst(&self) -> ProblemEntry {
        ProblemEntry { ended: self.problem.ended, ..self.with_history(self.worst.clone()) }
    }

    /// Whether this open problem has taken the place of that one, whose target is its cause.
    fn has_absorbed(&self, other: &Entry) -> bool {
        other.kind().starts_with("target_")
            && self.problem.target == other.problem.target
            && self.opened < other.last_seen + MIN_HOLD_MS
            && other.opened <= self.opened
    }

    /// Gives a problem the identity and the past of this entry.
    pub(super) fn with_history(&self, problem: ProblemEntry) -> ProblemEntry {
        let ProblemEntry { first_seen, recurrences, .. } = self.problem;
        ProblemEntry { id: self.problem.id.clone(), first_seen, recurrences, ..problem }
    }

    /// Returns whether it has begun, or has a worse severity than before. A text that `is_shared` with other
    /// entries may be mainly about those.
    fn see(&mut self, problem: &ProblemEntry, is_shared: bool, elapsed: u64, now: u64) -> bool {
        let is_first = self.last_seen == 0;
        if !self.is_present && !is_first {
            self.problem.recurrences += 1;
            if self.problem.recurrences > 1 {
                self.hold_ms =
                    (2 * now.saturating_sub(self.last_seen)).clamp(MIN_HOLD_MS, MAX_HOLD_MS);
            }
        }
        let is_news = !self.is_open() || rank(problem) < rank(&self.problem);
        if !self.is_open() {
            self.opened = now;
            self.subjects.retain(|_, seen| *seen == now);
        }
        if is_news || !is_shared && is_as_bad(problem, &self.problem) {
            self.problem = self.with_history(problem.clone());
        }
        if is_first || (is_news || !is_shared) && is_as_bad(problem, &self.worst) {
            self.worst = with_peak(problem, &self.worst);
        }
        if problem.is_error() {
            self.error_ms += elapsed;
            self.last_error = now;
        }
        self.severity.clone_from(&problem.severity);
        self.last_seen = now;
        is_news
    }

    /// Forgets what has been absent for long enough, and returns whether the whole problem has ended.
    fn expire(&mut self, now: u64) -> bool {
        let hold_ms = self.hold_ms;
        let is_recent = |seen: u64| now.abs_diff(seen) < hold_ms;
        if !is_recent(self.last_error) {
            self.error_ms = 0;
        }
        if self.is_present {
            self.subjects.retain(|_, seen| is_recent(*seen));
        }
        if is_recent(self.last_seen) {
            return false;
        }
        self.problem.ended = Some(self.last_seen);
        self.subjects = std::mem::take(&mut self.subjects).into_iter().take(MAX_NAMES).collect();
        for problem in [&mut self.problem, &mut self.worst] {
            problem.rules.truncate(MAX_NAMES);
            problem.nodes.truncate(MAX_NAMES);
        }
        true
    }
}

/// The worst is the least.
fn rank(problem: &ProblemEntry) -> Option<Severity> {
    Severity::parse(&problem.severity)
}

/// Keeps the highest figures. A problem that fades slowly would otherwise lower them step by step.
fn with_peak(new: &ProblemEntry, known: &ProblemEntry) -> ProblemEntry {
    let mut peak = new.clone();
    let is_same_place =
        (&new.rules, &new.node, &new.region) == (&known.rules, &known.node, &known.region);
    if is_same_place && rank(new) == rank(known) {
        peak.affected = new.affected.max(known.affected);
        peak.share = new.share.map(|share| share.max(known.share.unwrap_or_default()));
    }
    peak
}

/// A later text often knows the cause, but that of a fading problem understates it.
fn is_as_bad(new: &ProblemEntry, known: &ProblemEntry) -> bool {
    /// Rates vary from one evaluation to the next.
    const SIMILAR_SHARE: f64 = 0.9;
    let has_more_subjects =
        new.rules.len() > known.rules.len() || new.nodes.len() > known.nodes.len();
    let has_shrunk = new.affected < known.affected * SIMILAR_SHARE
        || new.rules.len() < known.rules.len()
        || new.nodes.len() < known.nodes.len()
        || new.target.is_none() && known.target.is_some();
    rank(new) < rank(known) || rank(new) == rank(known) && (has_more_subjects || !has_shrunk)
}
