//! An entry of the problem journal. It tracks one kind of problem for one subject: when the problem
//! began, when it ended and how often it recurred.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_model::moment::{Moment, millis};
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{Finding, Urgency, named, problem_id};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_rules::word::Word;

/// How long an error must last before it triggers a page. A shorter one, such as the restart of a
/// node, does not.
pub(super) const LASTING_MS: u64 = 20_000;
/// The minimum hold time, which is how long a problem must be absent before it ends. The hold time
/// grows if the problem keeps recurring.
pub(super) const MIN_HOLD_MS: u64 = 30_000;
const MAX_HOLD_MS: u64 = 600_000;
/// The hold time of an urgent problem, as a multiple of the average gap between its failed
/// requests. With sparse traffic, the problem would otherwise end between two failures.
const HELD_GAPS: u64 = 20;
/// The maximum number of rule names, and of node names, that an ended entry keeps.
pub(super) const MAX_NAMES: usize = 100;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct JournalEntry {
    /// The problem at its worst, over all recurrences.
    pub(super) worst: ProblemEntry,
    /// The problem at its worst since `opened`.
    pub(super) problem: ProblemEntry,
    /// What the problem is about, such as a rule or a node, and when it was last seen there. Only
    /// stored entries without a `group` have several subjects.
    subjects: BTreeMap<String, u64>,
    /// The id of this entry's group, which is that of its first problem. A group consists of
    /// problems that began together for the same cause.
    pub(super) group: String,
    /// Whether the last evaluation found the problem.
    pub(super) is_present: bool,
    /// The severity with which the problem was last found.
    severity: Word<Severity>,
    /// Whether the problem was last found as a part of another problem.
    pub(super) is_part: bool,
    /// Whether the problem's rules were muted when it was last found.
    pub(super) is_muted: bool,
    /// Whether the problem was last found as a warning with a deadline. The journal times such a
    /// warning like an error, but alerts keep its severity.
    pub(super) has_deadline: bool,
    /// When the problem began, or recurred after it had ended.
    pub(super) opened: u64,
    pub(super) last_seen: u64,
    /// When the problem was last an error. After a lasting error, a milder finding counts too if it
    /// still affects requests.
    last_error: u64,
    /// How long the problem has been an error since `opened`.
    pub(super) error_ms: u64,
    /// How long the problem has been urgent since `opened`.
    urgent_ms: u64,
    /// How long the problem has been a part of another problem.
    pub(super) part_ms: u64,
    /// Until when the problem is still treated as a part of a larger problem. This keeps it from
    /// being reported as new if it outlasts the larger one by a few seconds.
    part_until: u64,
    /// How long the problem must be absent before it ends.
    hold_ms: u64,
    /// When the last bad request was reported, for a problem that was detected from requests.
    #[serde(skip)]
    pub(super) last_failure: Option<Moment>,
}

impl JournalEntry {
    pub(super) fn new(id: String, now: u64) -> JournalEntry {
        let problem =
            ProblemEntry { id, first_seen: Some(now), ended: Some(now), ..Default::default() };
        JournalEntry { problem, hold_ms: MIN_HOLD_MS, ..JournalEntry::default() }
    }

    /// Converts a stored entry that has no `group`. An open entry is split into one entry per
    /// subject.
    pub(super) fn migrated(mut self) -> Vec<JournalEntry> {
        if !self.group.is_empty() {
            return vec![self];
        }

        self.group.clone_from(&self.problem.id);
        self.urgent_ms = self.error_ms;
        if !self.is_open() {
            return vec![self];
        }

        let subjects = self.subjects.clone().into_iter();
        subjects.map(|(subject, seen)| self.for_subject(subject, seen)).collect()
    }

    /// Returns a copy of the entry that covers only one of its subjects.
    fn for_subject(&self, subject: String, seen: u64) -> JournalEntry {
        let mut entry = self.clone();
        entry.problem.id = problem_id(self.kind(), &subject);

        for names in [
            &mut entry.problem.rules,
            &mut entry.problem.nodes,
            &mut entry.worst.rules,
            &mut entry.worst.nodes,
        ] {
            if names.contains(&subject) && self.subjects.len() > 1 {
                *names = vec![subject.clone()];
            }
        }

        entry.subjects = [(subject, seen)].into();
        entry
    }

    pub(super) fn is_open(&self) -> bool {
        self.problem.ended.is_none()
    }

    pub(super) fn kind(&self) -> &str {
        self.problem.kind.as_deref().unwrap_or_default()
    }

    pub(super) fn subject(&self) -> &str {
        self.subjects.keys().next().map_or("", String::as_str)
    }

    /// Whether the last evaluation found the problem to be an error.
    pub(super) fn is_failing(&self) -> bool {
        self.is_present && self.last_error == self.last_seen
    }

    /// Whether the problem has been an error for `LASTING_MS`. This stays true until the error has
    /// been absent for the hold time.
    pub(super) fn is_lasting_error(&self) -> bool {
        self.error_ms >= LASTING_MS || self.should_page()
    }

    /// Whether the problem has been urgent for long enough to trigger a page.
    pub(super) fn should_page(&self) -> bool {
        self.urgent_ms >= LASTING_MS
    }

    /// Whether the problem has been urgent at some point of the current error. Alerts keep that
    /// label until the error ends.
    pub(super) fn was_urgent(&self) -> bool {
        // Count these kinds as urgent only once they have lasted, because any restart causes them
        // for a few seconds.
        let may_pass =
            |kind: ProblemKind| kind.is_failure_of_rules() || kind == ProblemKind::NodeSilent;
        self.should_page()
            || self.urgent_ms > 0 && !ProblemKind::parse(self.kind()).is_some_and(may_pass)
    }

    /// Whether the problem has not been seen for longer than its hold time. An open entry gets into
    /// this state while the process is not running, so the problem may have ended long ago.
    pub(super) fn is_unconfirmed(&self, now: u64) -> bool {
        now > self.last_seen + self.hold_ms
    }

    /// Returns the severity for alerts, or `None` if no alert should fire. A lasting problem keeps
    /// its severity while it is briefly absent.
    pub(super) fn alert_severity(&self) -> Option<Word<Severity>> {
        if self.is_lasting_error() && !self.has_deadline {
            return Some(Severity::Error.into());
        }

        let is_held =
            self.last_error != self.last_seen && self.last_seen >= self.opened + LASTING_MS;
        (self.is_present || is_held).then(|| self.severity.clone())
    }

    /// The problem as the history shows it.
    pub(super) fn at_its_worst(&self) -> ProblemEntry {
        ProblemEntry {
            ended: self.problem.ended,
            resolution: self.problem.resolution.clone(),
            ..self.with_history(self.worst.clone())
        }
    }

    /// Copies the entry's id, first occurrence and number of recurrences into `problem`.
    pub(super) fn with_history(&self, problem: ProblemEntry) -> ProblemEntry {
        let ProblemEntry { first_seen, recurrences, .. } = self.problem;
        ProblemEntry { id: self.problem.id.clone(), first_seen, recurrences, ..problem }
    }

    /// Updates the entry with a finding and its description. Returns whether the problem has just
    /// begun or become more severe.
    pub(super) fn record_finding(
        &mut self,
        finding: &Finding,
        problem: ProblemEntry,
        elapsed: u64,
        now: u64,
    ) -> bool {
        // Count a recurrence. From the second one on, adapt the hold time to the gaps.
        let is_first = self.last_seen == 0;
        if !self.is_present && !is_first {
            self.problem.recurrences += 1;
            if self.problem.recurrences > 1 {
                self.hold_ms =
                    (2 * now.saturating_sub(self.last_seen)).clamp(MIN_HOLD_MS, MAX_HOLD_MS);
            }
        }

        // Take over the finding's current state.
        if finding.part_of.is_some() {
            self.part_until = now + LASTING_MS;
        }
        self.is_part = now < self.part_until;
        self.is_muted = finding.urgency == Urgency::Muted;
        self.has_deadline = finding.has_deadline;
        self.last_failure = finding.harm.map(|it| it.last);
        self.subjects = [(finding.subject().to_owned(), now)].into();
        self.severity.clone_from(&problem.severity);
        self.last_seen = now;
        self.count_time(finding, elapsed);

        // Open the entry if it is new or had ended.
        let is_news = !self.is_open() || severity(&problem) < severity(&self.problem);
        if !self.is_open() {
            self.opened = now;
            self.group.clone_from(&self.problem.id);
        }

        // Keep the worst description, both of all time and since the entry was opened.
        if is_first || is_as_bad(&problem, &self.worst) {
            self.worst = with_peak(&problem, &self.worst);
        }
        if is_news || is_as_bad(&problem, &self.problem) {
            self.problem = self.with_history(problem);
        }
        self.problem.resolution = None;
        is_news
    }

    fn count_time(&mut self, finding: &Finding, elapsed: u64) {
        let goes_on = self.is_lasting_error()
            && finding.affected > 0.0
            && finding.kind != ProblemKind::RuleSlow;

        let is_error = finding.severity == Severity::Error || finding.has_deadline;
        if is_error {
            self.error_ms += elapsed;
        }
        if is_error || goes_on {
            self.last_error = self.last_seen;
        }
        if finding.urgency == Urgency::High {
            self.urgent_ms += if finding.has_lasted { LASTING_MS } else { elapsed.max(1) };
        }
        if self.is_part {
            self.part_ms += elapsed;
        }

        if let Some(harm) = finding.harm
            && finding.urgency == Urgency::High
        {
            let gap_ms = millis(harm.duration.div_f64(harm.requests.max(1.0)));
            self.hold_ms = self.hold_ms.max(gap_ms * HELD_GAPS).min(MAX_HOLD_MS);
        }
    }

    /// Ends the problem if it has been absent for the hold time, and returns whether it did. Also
    /// resets the error durations if it has not been an error for that long.
    pub(super) fn expire(&mut self, now: u64) -> bool {
        if now.abs_diff(self.last_error) >= self.hold_ms {
            self.error_ms = 0;
            self.urgent_ms = 0;
        }
        if now.abs_diff(self.last_seen) < self.hold_ms {
            return false;
        }

        self.problem.ended = Some(self.last_seen);
        for problem in [&mut self.problem, &mut self.worst] {
            problem.rules.truncate(MAX_NAMES);
            problem.nodes.truncate(MAX_NAMES);
        }
        true
    }
}

/// Groups the entries that began together for the same cause. Open and ended entries are never in
/// one group.
pub(super) fn grouped<'a>(
    entries: impl IntoIterator<Item = &'a JournalEntry>,
) -> Vec<Vec<&'a JournalEntry>> {
    let mut groups: Vec<Vec<&JournalEntry>> = Vec::new();
    let mut latest: BTreeMap<_, usize> = BTreeMap::new();
    for entry in entries {
        let key = (&entry.group, entry.is_open());
        match latest.get(&key) {
            Some(&index) if groups[index][0].opened.abs_diff(entry.opened) <= LASTING_MS => {
                groups[index].push(entry)
            }
            _ => {
                latest.insert(key, groups.len());
                groups.push(vec![entry]);
            }
        }
    }
    groups
}

/// Merges a group of entries into one problem, which has the text of the worst entry.
pub(super) fn merge_group(
    group: &[&JournalEntry],
    describe: impl Fn(&JournalEntry) -> ProblemEntry,
) -> ProblemEntry {
    // Start from the worst entry.
    let mut others: Vec<_> = group.iter().map(|it| (it.subject(), describe(it))).collect();
    others.sort_by_key(|(_, it)| (severity(it), !it.is_urgent()));
    let (_, mut whole) = others.remove(0);
    if others.is_empty() {
        return whole;
    }

    // Mention the other subjects in its texts.
    let likewise = format!(
        "likewise {}",
        named(&Vec::from_iter(others.iter().map(|(subject, _)| *subject)), "more")
    );
    whole.text.extend(["; ", &likewise]);
    whole.title = whole.title.map(|title| format!("{title}; {likewise}"));
    whole.evidence.push(likewise);

    // Add their rules, nodes and stats.
    for (_, other) in others {
        whole.rules.extend(other.rules);
        whole.nodes.extend(other.nodes);
        whole.affected += other.affected;
        whole.ended = whole.ended.max(other.ended);
        whole.silence = whole.silence.and(other.silence);
    }

    for names in [&mut whole.rules, &mut whole.nodes] {
        names.sort();
        names.dedup();
    }
    whole
}

/// A problem's severity, if this release knows it. The worst severity sorts first.
pub(super) fn severity(problem: &ProblemEntry) -> Option<Severity> {
    problem.severity.known()
}

fn rank(problem: &ProblemEntry) -> impl Ord + use<> {
    (severity(problem), problem.part_of.is_some(), !problem.is_urgent())
}

/// Returns `new` with the higher `affected` and `share` of both problems, if they are at the same
/// place and equally severe. A problem that fades slowly would otherwise lower the recorded peak
/// step by step.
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

/// Whether `new` is bad enough to replace the `known` description. A later description is preferred
/// because it often names the cause, unless the problem is fading.
fn is_as_bad(new: &ProblemEntry, known: &ProblemEntry) -> bool {
    /// A rate of at least this share of the known rate is treated as unchanged, because rates vary
    /// from one evaluation to the next.
    const SIMILAR_SHARE: f64 = 0.9;

    let has_more_subjects =
        new.rules.len() > known.rules.len() || new.nodes.len() > known.nodes.len();
    let has_shrunk = new.affected < known.affected * SIMILAR_SHARE
        || new.rules.len() < known.rules.len()
        || new.nodes.len() < known.nodes.len()
        || new.target.is_none() && known.target.is_some();

    rank(new) < rank(known) || rank(new) == rank(known) && (has_more_subjects || !has_shrunk)
}
