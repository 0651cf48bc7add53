//! The result of explaining a request: the steps that it passes, and its outcome.

use http::header::LOCATION;
use http::{Response, StatusCode};
use tradewind_model::ids::{RuleId, Version};
use tradewind_rules::documents::explanation::StepResult;

use super::targets::ExplainedTarget;
use crate::exchange::body::response::ProxyBody;
use crate::routes::active::ActiveRoute;
use crate::transport::failure::RequestFailure;

/// What a node does with a request, and why.
pub struct Explanation {
    /// The rule that matches. This can also be a site that answers a request without a matching
    /// rule, or a rejected rule or site that would protect the request.
    pub rule: Option<RuleId>,
    pub(crate) version: Option<Version>,
    /// The internal rule to which `rule` dispatches the request.
    pub internal_rule: Option<RuleId>,
    pub(crate) alternative: usize,
    /// The sites of the host, the most specific one first.
    pub sites: Vec<RuleId>,
    /// Further sites and rules that contribute only their protecting filters, such as access rules
    /// and authentication.
    pub protecting: Vec<RuleId>,
    /// The other rules of the host, each with the reason why it does not take the request.
    pub(crate) other_rules: Vec<(RuleId, String)>,
    pub(crate) trace: Trace,
    pub verdict: RequestVerdict,
    /// The targets of the rule, whether or not the request reaches them. Only a node knows them.
    pub targets: Vec<ExplainedTarget>,
}

/// The findings that are collected during the walk through the phases.
#[derive(Default)]
pub(crate) struct Trace {
    pub(crate) steps: Vec<ExplainedStep>,
    /// The unchecked conditions on which the verdict depends, such as "the password is right".
    pub(crate) assumptions: Vec<String>,
    /// Sentences for the user about information that the explanation lacks.
    pub(crate) notes: Vec<String>,
}

/// One phase or filter, and what it does with the request.
#[derive(Clone, Debug)]
pub(crate) struct ExplainedStep {
    /// The step's name: the key of a filter or rule field, the flag of a node, or `admission`.
    pub(crate) phase: &'static str,
    /// The rule or site that causes the step. `None` if the node acts without a rule.
    pub(crate) from: Option<StepOwner>,
    pub(crate) result: StepResult,
    pub(crate) text: String,
}

/// The rule or site that a step comes from.
#[derive(Clone, Debug)]
pub(crate) struct StepOwner {
    pub(crate) id: RuleId,
    /// The kind of owner: `rule` or `site`.
    pub(crate) noun: &'static str,
}

/// The outcome of an explained request.
#[derive(Clone, Debug)]
pub struct RequestVerdict {
    /// The name of the action that ends the request, or `targets` if it is forwarded. The
    /// protocol's manual lists the names.
    pub(crate) action: &'static str,
    /// The step that decides.
    pub(crate) step: ExplainedStep,
    /// The status of the node's own response; `None` if a target responds.
    pub status: Option<StatusCode>,
    pub(super) failure: Option<RequestFailure>,
    pub(crate) location: Option<String>,
    /// A suggested next step for the user, such as a command to run.
    pub(crate) next: Option<String>,
}

/// The result of explaining one phase. `Err` skips the remaining phases, just as a `LocalReply`
/// ends a real request.
pub(super) type Flow = Result<(), Box<RequestVerdict>>;

/// The verdict's `action` for a request that gets as far as target selection.
pub(super) const TARGETS: &str = "targets";

impl Explanation {
    /// The verdict as one sentence.
    pub(crate) fn summary(&self) -> String {
        let RequestVerdict { step, status, failure, .. } = &self.verdict;
        let outcome = match status {
            None => match &self.internal_rule {
                Some(rule) => format!("the request is forwarded to a target of the rule `{rule}`"),
                None => "the request is forwarded to a target".to_owned(),
            },
            Some(_) if *failure == Some(RequestFailure::Closed) => {
                format!("no response: {}", step.cited())
            }
            Some(status) => {
                let reason = status.canonical_reason().map(|reason| format!(" {reason}"));
                format!("{}{}: {}", status.as_u16(), reason.unwrap_or_default(), step.cited())
            }
        };

        match self.trace.assumptions.as_slice() {
            [] => outcome,
            assumptions => format!("if {}: {outcome}", assumptions.join(" and ")),
        }
    }

    /// Records that the request cannot reach any target, because their relays are not usable.
    pub fn block_by_relays(&mut self) {
        if self.verdict.status.is_some() {
            return;
        }

        let failure = RequestFailure::NoRelay;
        let step = ExplainedStep { text: failure.detail().to_owned(), ..self.verdict.step.clone() };
        self.verdict = *step.refuses(TARGETS, failure);
        for step in self.trace.steps.iter_mut().filter(|step| step.phase == TARGETS) {
            step.clone_from(&self.verdict.step);
        }
    }
}

impl RequestVerdict {
    /// Whether the request gets as far as target selection.
    pub(crate) fn is_forwarded(&self) -> bool {
        self.action == TARGETS
    }

    /// The status as a number, which is 0 if the connection is closed without a response.
    pub(crate) fn status_code(&self) -> Option<u16> {
        let is_closed = self.failure == Some(RequestFailure::Closed);
        self.status.map(|status| if is_closed { 0 } else { status.as_u16() })
    }

    pub(super) fn with_next(mut self: Box<Self>, next: impl Into<String>) -> Box<RequestVerdict> {
        self.next = Some(next.into());
        self
    }
}

impl Trace {
    pub(super) fn assume(&mut self, assumption: String) {
        if !self.assumptions.contains(&assumption) {
            self.assumptions.push(assumption);
        }
    }
}

impl ExplainedStep {
    /// A step that lets the request continue.
    pub(super) fn new(
        phase: &'static str,
        from: Option<&ActiveRoute>,
        text: impl Into<String>,
    ) -> ExplainedStep {
        let owner = |route: &ActiveRoute| StepOwner {
            id: route.id.clone(),
            noun: if route.is_site() { "site" } else { "rule" },
        };
        ExplainedStep {
            phase,
            from: from.map(owner),
            result: StepResult::Passes,
            text: text.into(),
        }
    }

    pub(super) fn with_result(self, result: StepResult) -> ExplainedStep {
        ExplainedStep { result, ..self }
    }

    /// Turns the step into a verdict that refuses the request.
    pub(super) fn refuses(
        self,
        action: &'static str,
        failure: RequestFailure,
    ) -> Box<RequestVerdict> {
        let mut verdict = self.with_result(StepResult::Refuses).decides(action);
        verdict.status = Some(failure.status());
        verdict.failure = Some(failure);
        verdict
    }

    /// Turns the step into a verdict that answers the request with `status`.
    pub(super) fn responds(self, action: &'static str, status: StatusCode) -> Box<RequestVerdict> {
        let mut verdict = self.with_result(StepResult::Responds).decides(action);
        verdict.status = Some(status);
        verdict
    }

    /// Turns the step into a verdict that redirects, and appends the location to the step's text.
    pub(super) fn redirects(mut self, response: &Response<ProxyBody>) -> Box<RequestVerdict> {
        let location = response.headers().get(LOCATION);
        let location = location.map(|text| String::from_utf8_lossy(text.as_bytes()).into_owned());
        self.text = format!("{} {}", self.text, location.as_deref().unwrap_or_default());

        let mut verdict = self.responds("redirect", response.status());
        verdict.location = location;
        verdict
    }

    pub(super) fn decides(self, action: &'static str) -> Box<RequestVerdict> {
        Box::new(RequestVerdict {
            action,
            step: self,
            status: None,
            failure: None,
            location: None,
            next: None,
        })
    }

    /// The text with its source: "needs a password: `basicAuth` of the site `office`".
    fn cited(&self) -> String {
        match &self.from {
            Some(StepOwner { id, noun }) => {
                format!("{}: `{}` of the {noun} `{id}`", self.text, self.phase)
            }
            None => self.text.clone(),
        }
    }
}
