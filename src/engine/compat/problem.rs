//! `Problem`: the released form of a `Finding`, without its command and the affected requests.

use tradewind_model::ids::{NodeId, Revision, RuleId};
use tradewind_model::moment::Moment;

use super::next_command::next_command;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::Finding;
use crate::fleet::problem_kind::ProblemKind;
use crate::problems::assessment::presentation::shown;

/// Something that needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// How serious the problem is.
    pub severity: Severity,
    /// A stable identifier, such as `node_gone`.
    pub kind: &'static str,
    /// The affected node, if any.
    pub node: Option<NodeId>,
    /// The affected region, if any.
    pub region: Option<String>,
    /// The affected rule, if any.
    pub rule: Option<RuleId>,
    /// The URL of the affected target, if any.
    pub target: Option<String>,
    /// The commit that caused the problem, if known.
    pub revision: Option<Revision>,
    /// When the problem began, if known.
    pub since: Option<Moment>,
    /// A human-readable description with subject, cause and evidence.
    pub text: String,
    /// The suggested next step, as human-readable text. May be empty.
    pub next: String,
}

impl Problem {
    /// Creates a problem whose optional fields are all `None`.
    pub fn new(severity: Severity, kind: &'static str, text: String, next: String) -> Problem {
        Problem {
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
        }
    }

    /// The command in the next step, ready for a shell, if there is exactly one.
    pub fn command(&self) -> Option<String> {
        next_command(&self.next)
    }

    /// Formats the description and the next step as one line.
    pub fn line(&self) -> String {
        self.to_finding().line()
    }

    pub(super) fn of(found: Finding) -> Problem {
        let text = found.text();
        let kind = found.kind.as_str();
        let Finding { severity, node, region, rule, target, revision, since, next, .. } = found;
        Problem { severity, kind, node, region, rule, target, revision, since, text, next }
    }

    pub(super) fn list(findings: Vec<Finding>) -> Vec<Problem> {
        shown(&findings).into_iter().map(Problem::of).collect()
    }

    pub(super) fn to_finding(&self) -> Finding {
        let Problem { severity, kind, node, region, rule, target, revision, since, text, next } =
            self.clone();
        Finding {
            node,
            region,
            rule,
            target,
            revision,
            since,
            ..Finding::new(
                severity,
                ProblemKind::parse(kind).unwrap_or(ProblemKind::More),
                text,
                next,
            )
        }
    }
}
