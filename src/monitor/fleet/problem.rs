//! Findings, the common form of all problems that are reported for a fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tradewind_model::ids::{NodeId, Revision, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::protocol::report_details::NodeWarning;
use tradewind_model::reports::fault_locations::Dimension;
use tradewind_model::words;

pub use super::next_step::NextStep;
use super::node_state::Severity;
use super::problem_kind::ProblemKind;
pub use crate::detector::harm::Harm;
use crate::fault_locations::locator::SymptomLocation;

words! {
    /// Whether a problem should page an operator. The most urgent level comes first.
    pub enum Urgency {
        /// Clients are harmed, or will be.
        High = "high",
        /// The problem can wait for working hours.
        Low = "low",
        /// All rules of the problem have `notify: false`.
        Muted = "muted",
    }
}

/// The purpose of one clause in the text of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClauseRole {
    /// Where the problem occurs.
    Place,
    /// Evidence for the problem, or further facts.
    Evidence,
    /// The probable cause of the problem.
    Cause,
    /// The commit that probably caused the problem. This clause continues the preceding sentence.
    Commit,
    /// Another problem that follows from this one.
    Effect,
}

/// A problem that needs attention, identified by its kind and its subject.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// How serious the problem is.
    pub severity: Severity,
    /// The kind of problem.
    pub kind: ProblemKind,
    /// The affected node, if the problem concerns a single node.
    pub node: Option<NodeId>,
    /// The affected region, if the problem concerns a single region.
    pub region: Option<String>,
    /// The affected rule, if the problem concerns a single rule.
    pub rule: Option<RuleId>,
    /// The URL of the affected target, if the problem concerns a single target.
    pub target: Option<String>,
    /// The commit that caused the problem, if known.
    pub revision: Option<Revision>,
    /// When the problem began, if known.
    pub since: Option<Moment>,
    /// A human-readable text that names the subject and what is wrong with it.
    pub what: String,
    /// The place, the evidence and the cause, in the order in which people read them.
    pub clauses: Vec<(ClauseRole, String)>,
    /// Advice for the operator, which may be empty.
    pub next: String,
    /// The command of the next step, ready for a shell.
    pub command: Option<String>,
    /// The number of requests per second that the problem affects.
    pub affected: f64,
    /// The affected share of the rules' requests. It refers to `node` or `region` if one is set.
    pub share: Option<f64>,
    /// The affected path, such as `POST /checkout`, if other paths are fine.
    pub path: Option<String>,
    /// The affected host, if other hosts are fine.
    pub host: Option<String>,
    /// The bad requests through which the problem was detected, if any.
    pub harm: Option<Harm>,
    /// Whether the problem should page an operator, as decided by `assess`.
    pub urgency: Urgency,
    /// Whether `urgency` already accounts for the minimum time that a problem must last.
    pub has_lasted: bool,
    /// Whether the problem is a warning that becomes an outage at a known time. Such a warning is
    /// posted like an error, and sets its own urgency.
    pub has_deadline: bool,
    /// The id of the problem that includes this one.
    pub part_of: Option<String>,
    /// The summary that is shown for this finding and for the others with the same cause.
    pub group: Option<Arc<Finding>>,
    /// The rules that dispatch or replay requests to the affected rules.
    pub public_rules: BTreeSet<RuleId>,
    /// Whether the problem leaves a rule without any target.
    pub(crate) is_of_last_target: bool,
    /// Whether `region` has no relay apart from those that have shut down normally.
    pub(crate) is_of_stopped_relays: bool,
    /// Whether `what` begins with `region`, and is the problem's headline.
    pub(crate) is_of_region: bool,
    /// The affected rules, if `rule` cannot name them all.
    pub(crate) rules: Vec<RuleId>,
    /// The affected nodes, if `node` cannot name them all.
    pub(crate) nodes: Vec<NodeId>,
    /// The subject in the problem's id. With `None`, the rule, node or region is the subject.
    pub(crate) subject: Option<String>,
    /// The region whose relays the affected requests cannot reach.
    pub(crate) cut_off: Option<String>,
}

impl Finding {
    /// Creates a finding that has no subject and affects no requests.
    pub fn new(
        severity: Severity,
        kind: ProblemKind,
        what: String,
        next: impl Into<NextStep>,
    ) -> Finding {
        let NextStep { text: next, command } = next.into();
        Finding {
            severity,
            kind,
            node: None,
            region: None,
            rule: None,
            target: None,
            revision: None,
            since: None,
            what,
            clauses: Vec::new(),
            host: None,
            harm: None,
            urgency: if severity == Severity::Error { Urgency::High } else { Urgency::Low },
            has_lasted: false,
            has_deadline: false,
            part_of: None,
            group: None,
            public_rules: BTreeSet::new(),
            is_of_last_target: false,
            is_of_stopped_relays: false,
            is_of_region: false,
            next,
            command,
            affected: 0.0,
            share: None,
            path: None,
            rules: Vec::new(),
            nodes: Vec::new(),
            subject: None,
            cut_off: None,
        }
    }

    /// Creates a finding for each of several subjects with the same cause, grouped so that they are
    /// shown as one. `word` builds the finding for any subset of `alike`.
    pub fn each<T>(alike: &[T], word: impl Fn(&[T]) -> Finding) -> Vec<Finding> {
        let group = (alike.len() > 1).then(|| Arc::new(word(alike)));
        alike.chunks(1).map(|one| Finding { group: group.clone(), ..word(one) }).collect()
    }

    /// Creates the findings for the warnings that nodes report about themselves. A warning that
    /// several nodes share is shown once.
    pub fn of_warnings<'a>(
        nodes: impl IntoIterator<Item = (&'a NodeId, &'a [NodeWarning])>,
    ) -> Vec<Finding> {
        let mut alike: BTreeMap<&NodeWarning, Vec<&NodeId>> = BTreeMap::new();
        for (node, warnings) in nodes {
            for warning in warnings {
                alike.entry(warning).or_default().push(node);
            }
        }

        let mut findings = Vec::new();
        for (warning, nodes) in alike {
            let Some(kind) = ProblemKind::parse(&warning.kind) else { continue };
            let severity =
                if kind == ProblemKind::RuleUnsafe { Severity::Error } else { Severity::Warning };
            findings.extend(Finding::each(&nodes, |nodes| {
                let names = Vec::from_iter(nodes.iter().map(|node| node.as_str()));
                let text = format!("{}: {}", named(&names, "nodes"), warning.text);
                Finding::new(severity, kind, text, &*warning.next).with_nodes(nodes.iter().copied())
            }));
        }
        findings
    }

    /// Joins `what` and all clauses into one sentence.
    pub fn text(&self) -> String {
        let mut text = self.what.clone();
        for (role, clause) in &self.clauses {
            text.extend([if *role == ClauseRole::Commit { " " } else { "; " }, clause]);
        }
        text
    }

    /// Adds clauses with this role.
    pub fn with(
        mut self,
        role: ClauseRole,
        clauses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Finding {
        self.clauses.extend(clauses.into_iter().map(|clause| (role, clause.into())));
        self
    }

    /// Text and next step on one line.
    pub fn line(&self) -> String {
        match self.next.as_str() {
            "" => self.text(),
            next => format!("{}; next: {next}", self.text()),
        }
    }

    /// Returns all affected rules.
    pub fn rules(&self) -> BTreeSet<&RuleId> {
        self.rules.iter().chain(&self.rule).collect()
    }

    /// Whether the problem affects the rule, or requests that the rule hands to an internal rule.
    pub fn concerns(&self, id: &RuleId) -> bool {
        self.rules().contains(id) || self.public_rules.contains(id)
    }

    /// Returns all affected nodes.
    pub fn nodes(&self) -> BTreeSet<&NodeId> {
        self.nodes.iter().chain(&self.node).collect()
    }

    /// Returns the name that distinguishes this problem from others of its kind: the explicit
    /// subject, or else its rule, node or region. Empty for a problem of the whole fleet.
    pub fn subject(&self) -> &str {
        let rule = self.rule.iter().chain(&self.rules).map(RuleId::as_str);
        let node = self.node.iter().chain(&self.nodes).map(NodeId::as_str);
        let mut names = self.subject.as_deref().into_iter().chain(rule).chain(node);
        names.next().or(self.region.as_deref()).unwrap_or_default()
    }

    /// Returns the problem's id, in the form `KIND:SUBJECT`.
    pub fn id(&self) -> String {
        problem_id(self.kind.as_str(), self.subject())
    }

    /// Sets the subject, which must stay the same for as long as the problem lasts.
    pub fn about(mut self, subject: impl ToString) -> Finding {
        self.subject = Some(subject.to_string());
        self
    }

    /// Narrows the finding to the node, region, host or path in `location`.
    pub(crate) fn located(mut self, location: &SymptomLocation<'_>) -> Finding {
        self.share = location.share.or(self.share);
        self.path = location.value(Dimension::Path).map(str::to_owned);
        self.host = location.value(Dimension::Host).map(str::to_owned);
        self.with_node(location.value(Dimension::Node).and_then(NodeId::parse))
            .with_region(location.value(Dimension::Region).map(str::to_owned))
    }

    /// Adds affected rules.
    pub fn with_rules<'a>(mut self, rules: impl IntoIterator<Item = &'a RuleId>) -> Finding {
        self.rules.extend(rules.into_iter().cloned());
        self
    }

    /// Sets the affected nodes, and also `node` if there is only one.
    pub fn with_nodes<'a>(mut self, nodes: impl IntoIterator<Item = &'a NodeId>) -> Finding {
        self.nodes = BTreeSet::from_iter(nodes).into_iter().cloned().collect();
        self.node = (self.nodes.len() == 1).then(|| self.nodes[0].clone());
        self
    }

    /// Marks a warning as having a deadline. It is urgent if the deadline `is_imminent`.
    pub(crate) fn with_deadline(mut self, is_imminent: bool) -> Finding {
        self.has_deadline = self.severity == Severity::Warning;
        if self.has_deadline && is_imminent {
            self.urgency = Urgency::High;
        }
        self
    }

    /// Sets `rule`.
    pub fn with_rule(mut self, rule: impl Into<Option<RuleId>>) -> Finding {
        self.rule = rule.into();
        self
    }

    /// Sets `node`.
    pub fn with_node(mut self, node: impl Into<Option<NodeId>>) -> Finding {
        self.node = node.into();
        self
    }

    /// Sets `region`.
    pub(crate) fn with_region(mut self, region: impl Into<Option<String>>) -> Finding {
        self.region = region.into();
        self
    }

    /// Sets `since`.
    pub fn with_since(mut self, since: impl Into<Option<Moment>>) -> Finding {
        self.since = since.into();
        self
    }
}

/// Formats a problem's id as `KIND:SUBJECT`, or as `KIND` if the subject is empty.
pub fn problem_id(kind: &str, subject: &str) -> String {
    if subject.is_empty() { kind.to_owned() } else { format!("{kind}:{subject}") }
}

/// Abbreviates a list of names, as in `fra1` or `9 nodes (fra1, fra2, fra3 and 6 more)`.
pub fn named(all: &[&str], what: &str) -> String {
    let first = || all.iter().take(MAX_NAMES).copied().collect::<Vec<_>>().join(", ");
    match (all.len(), all.len().saturating_sub(MAX_NAMES)) {
        (1, _) => first(),
        (count, 0) => format!("{count} {what} ({})", first()),
        (count, more) => format!("{count} {what} ({} and {more} more)", first()),
    }
}

/// The maximum number of names that `named` spells out.
const MAX_NAMES: usize = 3;
