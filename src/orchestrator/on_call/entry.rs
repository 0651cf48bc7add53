//! One problem in the journal: one kind and one subject, with its beginning, its end and its recurrences.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tradewind_control::wire::fleet::document::problems::ProblemEntry;
use tradewind_engine::fleet::node_state::Severity;
use tradewind_engine::fleet::problem::{Finding, Urgency, named, problem_id};
use tradewind_engine::fleet::problem_kind::ProblemKind;
use tradewind_model::moment::{Moment, millis};

/// An error that is over sooner, such as the restart of a node, wakes nobody.
pub(super) const LASTING_MS: u64 = 20_000;
/// A problem ends when it has been absent for this long. One that keeps returning gets more time.
pub(super) const MIN_HOLD_MS: u64 = 30_000;
const MAX_HOLD_MS: u64 = 600_000;
/// An urgent problem with few requests is also held for so many of the gaps between them.
const HELD_GAPS: u64 = 20;
/// The rules and nodes that an entry keeps after its end.
pub(super) const MAX_NAMES: usize = 100;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// The worst that it has ever been, and the worst since `opened`.
    pub(super) worst: ProblemEntry,
    pub(super) problem: ProblemEntry,
    /// The subject with the time at which it was last seen. Files of 0.5.0 have several.
    subjects: BTreeMap<String, u64>,
    /// The id of the first problem that began with this one, for the same cause.
    pub(super) group: String,
    /// Whether the last evaluation has found it, and the severity with which it was last found.
    pub(super) is_present: bool,
    severity: String,
    /// Whether it was last found as a part of another problem, and whether its rules were muted.
    pub(super) is_part: bool,
    pub(super) is_muted: bool,
    /// When it began, or returned after an end.
    pub(super) opened: u64,
    pub(super) last_seen: u64,
    /// When it last was an error, or still cost requests after it had been one.
    last_error: u64,
    /// For how long it has been an error since `opened`, and an urgent one.
    pub(super) error_ms: u64,
    urgent_ms: u64,
    /// For how long it has been a part of another problem.
    pub(super) part_ms: u64,
    /// A part that outlasts its whole by a few seconds is no new problem.
    part_until: u64,
    hold_ms: u64,
    /// When its last bad request was reported, if it is known through those.
    #[serde(skip)]
    pub(super) last_failure: Option<Moment>,
}

impl Entry {
    pub(super) fn new(id: String, now: u64) -> Entry {
        let problem =
            ProblemEntry { id, first_seen: Some(now), ended: Some(now), ..Default::default() };
        Entry { problem, hold_ms: MIN_HOLD_MS, ..Entry::default() }
    }

    /// Gives each subject of an open entry from 0.5.0 an entry of its own.
    pub(super) fn migrated(mut self) -> Vec<Entry> {
        if !self.group.is_empty() {
            return vec![self];
        }
        self.group.clone_from(&self.problem.id);
        self.urgent_ms = self.error_ms;
        if !self.is_open() {
            return vec![self];
        }

        let of_subject = |(subject, seen): (String, u64)| {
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
        };
        self.subjects.clone().into_iter().map(of_subject).collect()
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

    /// Whether the last evaluation has found it as an error.
    pub(super) fn is_failing(&self) -> bool {
        self.is_present && self.last_error == self.last_seen
    }

    /// Whether it has been an error for a while, and has not recovered for long.
    pub(super) fn is_lasting_error(&self) -> bool {
        self.error_ms >= LASTING_MS || self.wakes()
    }

    /// Whether it has been urgent for long enough to wake somebody.
    pub(super) fn wakes(&self) -> bool {
        self.urgent_ms >= LASTING_MS
    }

    /// Whether it has been urgent since it became an error. Alerts keep that label until the error ends.
    pub(super) fn was_urgent(&self) -> bool {
        // A restart makes these urgent for some seconds.
        let may_pass =
            |kind: ProblemKind| kind.is_failure_of_rules() || kind == ProblemKind::NodeSilent;
        self.wakes() || self.urgent_ms > 0 && !ProblemKind::parse(self.kind()).is_some_and(may_pass)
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
        ProblemEntry {
            ended: self.problem.ended,
            resolution: self.problem.resolution.clone(),
            ..self.with_history(self.worst.clone())
        }
    }

    /// Gives a problem the identity and the past of this entry.
    pub(super) fn with_history(&self, problem: ProblemEntry) -> ProblemEntry {
        let ProblemEntry { first_seen, recurrences, .. } = self.problem;
        ProblemEntry { id: self.problem.id.clone(), first_seen, recurrences, ..problem }
    }

    /// Takes a finding with its description. Returns whether it has begun, or has a worse severity than before.
    pub(super) fn see(
        &mut self,
        finding: &Finding,
        problem: ProblemEntry,
        elapsed: u64,
        now: u64,
    ) -> bool {
        let is_first = self.last_seen == 0;
        if !self.is_present && !is_first {
            self.problem.recurrences += 1;
            if self.problem.recurrences > 1 {
                self.hold_ms =
                    (2 * now.saturating_sub(self.last_seen)).clamp(MIN_HOLD_MS, MAX_HOLD_MS);
            }
        }

        if finding.part_of.is_some() {
            self.part_until = now + LASTING_MS;
        }
        self.is_part = now < self.part_until;
        self.is_muted = finding.urgency == Urgency::Muted;
        self.last_failure = finding.harm.map(|it| it.last);
        self.subjects = [(finding.subject().to_owned(), now)].into();
        self.severity.clone_from(&problem.severity);
        self.last_seen = now;
        self.count_time(finding, elapsed);

        let is_news = !self.is_open() || severity(&problem) < severity(&self.problem);
        if !self.is_open() {
            self.opened = now;
            self.group.clone_from(&self.problem.id);
        }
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
        if finding.severity == Severity::Error {
            self.error_ms += elapsed;
        }
        if finding.severity == Severity::Error || goes_on {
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

    /// Forgets an error that has been absent for long enough, and returns whether the whole problem has ended.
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

/// Divides entries into those that began together for one cause, and are in the same state.
pub(super) fn grouped<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Vec<Vec<&'a Entry>> {
    let mut groups: Vec<Vec<&Entry>> = Vec::new();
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

/// Such entries as one problem, with the text of the worst.
pub(super) fn together(
    group: &[&Entry],
    describe: impl Fn(&Entry) -> ProblemEntry,
) -> ProblemEntry {
    let mut all: Vec<_> = group.iter().map(|it| (it.subject(), describe(it))).collect();
    all.sort_by_key(|(_, it)| (severity(it), !it.is_urgent()));
    let (_, mut whole) = all.remove(0);
    if all.is_empty() {
        return whole;
    }

    let likewise = format!(
        "likewise {}",
        named(&Vec::from_iter(all.iter().map(|(subject, _)| *subject)), "more")
    );
    whole.text.extend(["; ", &likewise]);
    whole.title = whole.title.map(|title| format!("{title}; {likewise}"));
    whole.evidence.push(likewise);
    for (_, other) in all {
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

/// The worst is the least.
pub(super) fn severity(problem: &ProblemEntry) -> Option<Severity> {
    Severity::parse(&problem.severity)
}

fn rank(problem: &ProblemEntry) -> impl Ord + use<> {
    (severity(problem), problem.part_of.is_some(), !problem.is_urgent())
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
