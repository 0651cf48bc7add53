//! The journal of the last week's problems. Each finding has its own entry, even if `tradewind
//! check` shows several in one line.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_control::messages::paging::Resolution;
use tradewind_model::ids::RuleId;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;

use super::entry::{JournalEntry, LASTING_MS, MIN_HOLD_MS, grouped, merge_group, severity};

/// A problem that recurs within this time continues its earlier entry.
const RECURRENCE_MS: u64 = 1_800_000;
const RETENTION_MS: u64 = 7 * 86_400_000;
/// The maximum number of entries, not counting open errors and warnings, which are always kept.
pub(super) const MAX_ENTRIES: usize = 2_000;
/// The dashboard's history leaves out problems that were shorter than this.
const MIN_SHOWN_MS: u64 = 8_000;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct ProblemJournal {
    /// The entries, oldest first.
    pub(super) entries: Vec<JournalEntry>,
    /// The time of the last evaluation.
    #[serde(skip)]
    evaluated: u64,
    /// The time of the first evaluation after this process started or was paused.
    #[serde(skip)]
    resumed: u64,
}

impl ProblemJournal {
    /// Records the findings of one evaluation, which are sorted worst first. Returns the problems
    /// that have begun, become worse or ended.
    pub(super) fn record(
        &mut self,
        found: &[Finding],
        describe: impl Fn(&Finding) -> ProblemEntry,
        now: u64,
    ) -> Vec<ProblemEntry> {
        // Measure the time since the last evaluation. A long gap means a start or a pause of this
        // process.
        let mut elapsed = now.abs_diff(self.evaluated);
        self.evaluated = now;
        if elapsed > MIN_HOLD_MS {
            self.resumed = now;
            elapsed = 0;
        }

        let mut index = self.index(now);
        let mut present = BTreeMap::new();
        let mut changed = Vec::new();

        // Update or create the entry of each finding.
        let mut noticed = BTreeSet::new();
        for mut finding in found {
            // Notices raise no alert, so one entry is enough for a whole group of them.
            if let Some(group) = &finding.group
                && finding.severity == Severity::Notice
            {
                let is_first_of_group = noticed.insert(Arc::as_ptr(group));
                if !is_first_of_group {
                    continue;
                }
                finding = group;
            }

            let at = *index.entry(finding.id()).or_insert_with_key(|id| {
                self.entries.push(JournalEntry::new(id.clone(), now));
                self.entries.len() - 1
            });
            let is_duplicate = present.insert(at, finding).is_some();
            if is_duplicate {
                continue;
            }

            let is_new_or_worse =
                self.entries[at].record_finding(finding, describe(finding), elapsed, now);
            if is_new_or_worse {
                changed.push(at);
            }
        }
        self.join_groups(&present, now);

        // End the problems that have been absent for long enough. Wait with that after a start,
        // when a problem may be absent only because the nodes have not reported yet.
        let can_end = now >= self.resumed + MIN_HOLD_MS;
        for (at, entry) in self.entries.iter_mut().enumerate().filter(|(_, it)| it.is_open()) {
            entry.is_present = present.contains_key(&at);
            if !can_end {
                continue;
            }

            let has_ended = entry.expire(now);
            if has_ended {
                changed.push(at);
            }
        }

        // Report one change for each group, and leave out parts of larger problems.
        let changed = changed
            .into_iter()
            .map(|at| &self.entries[at])
            .filter(|it| it.problem.part_of.is_none());
        let changes = grouped(changed)
            .iter()
            .map(|group| merge_group(group, |it| it.problem.clone()))
            .collect();

        self.trim(now);
        changes
    }

    /// Sets the resolution of each open problem that is no longer found. The resolution depends on
    /// whether a successful request has followed the last bad one.
    pub(super) fn note_recoveries(&mut self, traffic: &FleetTraffic) {
        for entry in self.entries.iter_mut().filter(|it| it.is_open() && !it.is_present) {
            let mut rules =
                entry.problem.rules.iter().filter_map(|id| RuleId::parse(id)).peekable();
            let is_served = entry.last_failure.is_none()
                || rules.peek().is_none()
                || rules.any(|id| traffic.last_served(&id) > entry.last_failure);

            let resolution = if !is_served {
                Resolution::NoTraffic
            } else if entry.problem.path.is_some() || entry.problem.host.is_some() {
                Resolution::NoFailures
            } else {
                Resolution::Recovered
            };
            entry.problem.resolution = Some(resolution.as_str().to_owned());
        }
    }

    pub(super) fn open(&self) -> impl Iterator<Item = &JournalEntry> {
        self.entries.iter().filter(|entry| entry.is_open())
    }

    /// Returns the most recent errors and warnings that are no longer found, including those that
    /// are still within their hold time.
    pub(super) fn past(&self, most: usize) -> Vec<ProblemEntry> {
        let alone_ms = |it: &JournalEntry| {
            it.last_seen.saturating_sub(it.problem.first_seen.unwrap_or(0) + it.part_ms)
        };
        let past = self.entries.iter().filter(|it| {
            !it.is_present
                && severity(&it.worst) != Some(Severity::Notice)
                && it.worst.part_of.is_none()
                && alone_ms(it) >= MIN_SHOWN_MS
        });

        let mut groups = grouped(past);
        groups.sort_by_key(|group| Reverse(group[0].last_seen));
        let ended =
            |it: &JournalEntry| ProblemEntry { ended: Some(it.last_seen), ..it.at_its_worst() };
        groups.iter().take(most).map(|group| merge_group(group, ended)).collect()
    }

    /// Maps each problem id to the position of its latest entry. Entries that are too old to be
    /// continued are left out.
    pub(super) fn index(&self, now: u64) -> BTreeMap<String, usize> {
        let all = self.entries.iter().enumerate();
        let recent = all.filter(|(_, it)| it.is_open() || now < it.last_seen + RECURRENCE_MS);
        recent.map(|(at, entry)| (entry.problem.id.clone(), at)).collect()
    }

    /// Groups the new problems that `tradewind check` shows in one line. A rule, node or target
    /// that fails later stays separate, so that it is reported too.
    fn join_groups(&mut self, present: &BTreeMap<usize, &Finding>, now: u64) {
        let mut firsts = BTreeMap::new();
        for (at, finding) in present {
            let entry = &mut self.entries[*at];
            if let Some(line) = &finding.group
                && now < entry.opened + LASTING_MS
                && entry.group == entry.problem.id
            {
                let first_id =
                    firsts.entry(Arc::as_ptr(line)).or_insert_with(|| entry.problem.id.clone());
                entry.group.clone_from(first_id);
            }
        }
    }

    /// Removes expired entries and enforces `MAX_ENTRIES`. A full journal first drops entries that
    /// belong to another entry's group or problem, then notices, then warnings. Within each class,
    /// the oldest go first.
    fn trim(&mut self, now: u64) {
        self.entries.retain(|it| it.is_open() || now < it.last_seen + RETENTION_MS);

        let is_needed =
            |it: &JournalEntry| it.is_open() && severity(&it.worst) != Some(Severity::Notice);
        let room = MAX_ENTRIES + self.entries.iter().filter(|it| is_needed(it)).count();
        if self.entries.len() <= room {
            return;
        }

        self.entries.sort_by_key(|it| {
            let is_included = it.group != it.problem.id || it.worst.part_of.is_some();
            (!is_needed(it), is_included, !it.is_open(), severity(&it.worst), Reverse(it.last_seen))
        });
        self.entries.truncate(room);
        self.entries.sort_by_key(|it| it.problem.first_seen);
    }
}
