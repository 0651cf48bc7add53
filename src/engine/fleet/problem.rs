//! The form in which everything is reported that needs attention in a fleet.

use std::collections::BTreeSet;
use std::sync::Arc;

use tradewind_model::ids::{NodeId, Revision, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::places::Dimension;
use tradewind_model::words;

pub use super::next_step::Next;
use super::node_state::Severity;
use super::problem_kind::ProblemKind;
pub use crate::detector::harm::Harm;
use crate::places::locator::Location;

words! {
    /// Whether a problem wakes somebody, the most urgent first.
    pub enum Urgency {
        /// Visitors are harmed, or will be.
        High = "high",
        /// It can wait for working hours.
        Low = "low",
        /// All of its rules have `notify: false`.
        Muted = "muted",
    }
}

/// What a clause adds to a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Where it is.
    Place,
    /// What shows it, or what else is known.
    Evidence,
    /// Why it has probably happened.
    Cause,
    /// The commit that has probably caused it. This clause continues the sentence before it.
    Commit,
    /// Another problem that follows from it.
    Effect,
}

/// Something that needs attention. Its kind and its subject are its identity.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// What kind of problem it is.
    pub kind: ProblemKind,
    /// The node, where it is about one.
    pub node: Option<NodeId>,
    /// The region, where it is about one.
    pub region: Option<String>,
    /// The rule, where it is about one.
    pub rule: Option<RuleId>,
    /// The URL of the target, where it is about one.
    pub target: Option<String>,
    /// The commit that caused it, where that is known.
    pub revision: Option<Revision>,
    /// Since when, where that is known.
    pub since: Option<Moment>,
    /// The subject and what is wrong with it, for people.
    pub what: String,
    /// The place, the evidence and the cause, in the order in which people read them.
    pub clauses: Vec<(Role, String)>,
    /// What to do about it, for people; may be empty.
    pub next: String,
    /// The command of the next step, ready for a shell.
    pub command: Option<String>,
    /// The requests a second that go wrong because of it.
    pub affected: f64,
    /// The share of its rules' requests that go wrong, at `node` or in `region` if it has one.
    pub share: Option<f64>,
    /// Such as `POST /checkout`, if only these requests go wrong.
    pub path: Option<String>,
    /// The host, if only its requests go wrong.
    pub host: Option<String>,
    /// Its bad requests, if it is known through those.
    pub harm: Option<Harm>,
    /// Whether it wakes somebody. `assess` decides that.
    pub urgency: Urgency,
    /// Whether its urgency already includes the wait for a problem to last.
    pub has_lasted: bool,
    /// The id of the problem that includes this one.
    pub part_of: Option<String>,
    /// The line that people see for this finding and the others with the same cause.
    pub group: Option<Arc<Finding>>,
    /// Whether it leaves a rule without any target.
    pub(crate) is_of_last_target: bool,
    /// All rules and nodes that it is about, where `rule` and `node` cannot name them.
    pub(crate) rules: Vec<RuleId>,
    pub(crate) nodes: Vec<NodeId>,
    /// None if it follows from the other fields.
    pub(crate) subject: Option<String>,
    /// The region whose relays its requests cannot reach.
    pub(crate) cut_off: Option<String>,
}

impl Finding {
    /// One that is about nothing in particular, and affects no request.
    pub fn new(
        severity: Severity,
        kind: ProblemKind,
        what: String,
        next: impl Into<Next>,
    ) -> Finding {
        let Next { text: next, command } = next.into();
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
            part_of: None,
            group: None,
            is_of_last_target: false,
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

    /// The findings of several subjects with the same cause, which are shown as one. `word` describes any
    /// part of them.
    pub fn each<T>(alike: &[T], word: impl Fn(&[T]) -> Finding) -> Vec<Finding> {
        let group = (alike.len() > 1).then(|| Arc::new(word(alike)));
        alike.chunks(1).map(|one| Finding { group: group.clone(), ..word(one) }).collect()
    }

    /// All that is known, as one sentence.
    pub fn text(&self) -> String {
        let mut text = self.what.clone();
        for (role, clause) in &self.clauses {
            text.extend([if *role == Role::Commit { " " } else { "; " }, clause]);
        }
        text
    }

    /// Adds clauses with this role.
    pub fn with(
        mut self,
        role: Role,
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

    /// The rules that it is about.
    pub fn rules(&self) -> BTreeSet<&RuleId> {
        self.rules.iter().chain(&self.rule).collect()
    }

    /// The nodes that it is about.
    pub fn nodes(&self) -> BTreeSet<&NodeId> {
        self.nodes.iter().chain(&self.node).collect()
    }

    /// What tells it from other problems of its kind: its own subject, or else its rule, its node or its
    /// region. It is empty for a problem of the whole fleet.
    pub fn subject(&self) -> &str {
        let rule = self.rule.iter().chain(&self.rules).map(RuleId::as_str);
        let node = self.node.iter().chain(&self.nodes).map(NodeId::as_str);
        let mut names = self.subject.as_deref().into_iter().chain(rule).chain(node);
        names.next().or(self.region.as_deref()).unwrap_or_default()
    }

    /// `KIND:SUBJECT`.
    pub fn id(&self) -> String {
        problem_id(self.kind.as_str(), self.subject())
    }

    /// Sets its subject, which must stay the same for as long as it lasts.
    pub fn about(mut self, subject: impl ToString) -> Finding {
        self.subject = Some(subject.to_string());
        self
    }

    /// Sets the node, the region, the host or the path that alone is affected.
    pub(crate) fn located(mut self, location: &Location<'_>) -> Finding {
        self.share = location.share.or(self.share);
        self.path = location.value(Dimension::Path).map(str::to_owned);
        self.host = location.value(Dimension::Host).map(str::to_owned);
        self.with_node(location.value(Dimension::Node).and_then(NodeId::parse))
            .with_region(location.value(Dimension::Region).map(str::to_owned))
    }

    /// Adds rules that it is about.
    pub fn with_rules<'a>(mut self, rules: impl IntoIterator<Item = &'a RuleId>) -> Finding {
        self.rules.extend(rules.into_iter().cloned());
        self
    }

    /// Sets the nodes that it is about, and `node` if there is only one.
    pub fn with_nodes<'a>(mut self, nodes: impl IntoIterator<Item = &'a NodeId>) -> Finding {
        self.nodes = BTreeSet::from_iter(nodes).into_iter().cloned().collect();
        self.node = (self.nodes.len() == 1).then(|| self.nodes[0].clone());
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
    pub fn with_region(mut self, region: impl Into<Option<String>>) -> Finding {
        self.region = region.into();
        self
    }

    /// Sets `since`.
    pub fn with_since(mut self, since: impl Into<Option<Moment>>) -> Finding {
        self.since = since.into();
        self
    }
}

/// The identity of a problem.
pub fn problem_id(kind: &str, subject: &str) -> String {
    if subject.is_empty() { kind.to_owned() } else { format!("{kind}:{subject}") }
}

/// `fra1`, or `9 nodes (fra1, fra2, fra3 and 6 more)`.
pub fn named(all: &[&str], what: &str) -> String {
    let first = || all.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
    match (all.len(), all.len().saturating_sub(NAMED)) {
        (1, _) => first(),
        (count, 0) => format!("{count} {what} ({})", first()),
        (count, more) => format!("{count} {what} ({} and {more} more)", first()),
    }
}

/// Those that a text names.
const NAMED: usize = 3;
