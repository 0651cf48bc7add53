//! The form in which everything is reported that needs attention in a fleet.

use std::ops::{Deref, DerefMut};

use tradewind_model::ids::{NodeId, Revision, RuleId};
use tradewind_model::moment::Moment;

use super::next_command::next_command;
pub use super::next_step::Next;
use super::node_state::Severity;

/// Something that needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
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
}

impl Problem {
    /// One that is about nothing in particular; fields say more.
    pub fn new(severity: Severity, kind: &'static str, text: String, next: String) -> Problem {
        let (node, region, rule, target, since) = (None, None, None, None, None);
        Problem { severity, kind, node, region, rule, target, revision: None, since, text, next }
    }

    /// The command in the next step, ready for a shell, if there is exactly one.
    pub fn command(&self) -> Option<String> {
        next_command(&self.next)
    }

    /// Text and next step on one line.
    pub fn line(&self) -> String {
        match self.next.as_str() {
            "" => self.text.clone(),
            next => format!("{}; next: {next}", self.text),
        }
    }
}

/// A problem with the fields that its released shape has no room for.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// What is wrong.
    pub problem: Problem,
    /// The command of the next step, ready for a shell.
    pub(crate) command: Option<String>,
    /// The requests a second that go wrong because of it.
    pub affected: f64,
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
        Finding { problem: Problem::new(severity, kind, text, next), command, affected: 0.0 }
    }

    /// The command that it was created with.
    pub fn command(&self) -> Option<String> {
        self.command.clone()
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

/// For a problem whose next step has no command.
impl From<Problem> for Finding {
    fn from(problem: Problem) -> Finding {
        Finding { command: None, problem, affected: 0.0 }
    }
}

impl Deref for Finding {
    type Target = Problem;

    fn deref(&self) -> &Problem {
        &self.problem
    }
}

impl DerefMut for Finding {
    fn deref_mut(&mut self) -> &mut Problem {
        &mut self.problem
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
