//! The form in which everything is reported that needs attention in a fleet.

use std::collections::BTreeSet;

use tradewind_model::ids::{NodeId, Revision, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::places::Dimension;

pub use super::next_step::Next;
use super::node_state::Severity;
use crate::places::locator::Location;

/// Something that needs attention.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// A stable word, such as `node_gone`.
    pub kind: &'static str,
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
    /// Subject, cause and evidence, for people.
    pub text: String,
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
    /// All rules and nodes that it is about, where `rule` and `node` cannot name them.
    pub(crate) rules: Vec<RuleId>,
    pub(crate) nodes: Vec<NodeId>,
    /// Empty if they follow from the other fields.
    pub(crate) subjects: Vec<String>,
    /// The region whose relays its requests cannot reach.
    pub(crate) cut_off: Option<String>,
}

impl Finding {
    /// One that is about nothing in particular, and affects no request.
    pub fn new(
        severity: Severity,
        kind: &'static str,
        text: String,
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
            text,
            next,
            command,
            affected: 0.0,
            share: None,
            path: None,
            rules: Vec::new(),
            nodes: Vec::new(),
            subjects: Vec::new(),
            cut_off: None,
        }
    }

    /// Text and next step on one line.
    pub fn line(&self) -> String {
        match self.next.as_str() {
            "" => self.text.clone(),
            next => format!("{}; next: {next}", self.text),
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

    /// What tells it from other problems of its kind: its own subjects, or else its rules, its nodes or its
    /// region. There is at least one, which is empty for a problem of the whole fleet.
    pub fn subjects(&self) -> Vec<String> {
        let rules = self.rules().into_iter().map(ToString::to_string).collect();
        let nodes = self.nodes().into_iter().map(ToString::to_string).collect();
        let named = [self.subjects.clone(), rules, nodes].into_iter().find(|it| !it.is_empty());
        named.unwrap_or_else(|| vec![self.region.clone().unwrap_or_default()])
    }

    /// Sets its subjects, which must stay the same for as long as it lasts.
    pub fn about(mut self, subjects: impl IntoIterator<Item = impl ToString>) -> Finding {
        let subjects: BTreeSet<String> = subjects.into_iter().map(|it| it.to_string()).collect();
        self.subjects = subjects.into_iter().collect();
        self
    }

    /// Sets the node, the region or the path that alone is affected.
    pub(crate) fn located(mut self, location: &Location<'_>) -> Finding {
        self.share = location.share.or(self.share);
        self.path = location.value(Dimension::Path).map(str::to_owned);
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

/// Sorts what clients feel before the rest, and both by severity and by the requests affected.
pub fn worst_first(findings: &mut [Finding]) {
    let rank = |it: &Finding| (it.affected == 0.0, it.severity);
    findings.sort_by(|one, other| {
        rank(one).cmp(&rank(other)).then(other.affected.total_cmp(&one.affected))
    });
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
