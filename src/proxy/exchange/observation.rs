//! Reports the progress and the outcome of an attempt to target selection.
//!
//! An observation outlives the response head, because trailers or a broken body may still turn the
//! attempt into a failure.

use std::sync::atomic::Ordering::Relaxed;

use rand::RngExt;
use tradewind_balancer::{
    AffectedClient, Attempt, Ejected, FailoverCost, HangStep, RequestTraits, TargetCell,
};
use tradewind_model::moment::{Moment, millis};
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};

use crate::exchange::worker::Worker;
use crate::routes::active::{ActiveRoute, ActiveRule};

/// One attempt at a target. Every method must receive the rule with which the attempt began.
pub(crate) struct AttemptObservation {
    index: usize,
    pub(crate) attempt: Attempt,
    /// The target's health as tracked for this rule alone, if that existed when the attempt began.
    /// Otherwise the `TargetCell` that all rules share is used.
    own: Option<TargetCell>,
    /// The client and URL path of the response, and whether its status is 2xx.
    response: Option<(AffectedClient, bool)>,
}

impl AttemptObservation {
    pub(crate) fn begin(rule: &ActiveRule, index: usize, now: Moment) -> AttemptObservation {
        let upstream = &rule.upstreams[index];
        let own = rule.cells().own(&upstream.known.cell).map(TargetCell::share);
        let cell = own.as_ref().unwrap_or(&upstream.known.cell);
        let attempt = cell.begin(&rule.stats.selector, upstream.set, now);
        AttemptObservation { index, attempt, own, response: None }
    }

    /// Records the request's URL path. Returns true if the target seems to hang, so that the caller
    /// should test it against other targets.
    pub(crate) fn ask_for(&mut self, route: &ActiveRoute, path: &str) -> bool {
        let rule = &route.payload;
        let index = self.index;
        let (cell, attempt) = self.at_cell(rule);
        let cost = || ejection_cost(rule, index);
        let selector = &rule.stats.selector;
        let timeout = rule.policy.timeouts.request;
        let step = cell.ask_for(attempt, path, selector, &rule.policy.outlier, timeout, cost);

        if let Some(HangStep::Ejected(ejected)) = step {
            log_ejection(route, index, ejected, "stopped responding to in-flight requests");
        }
        step == Some(HangStep::Compare)
    }

    /// Sets when the wait for the target's response began. `None` pauses the wait while the client
    /// is still uploading.
    pub(crate) fn set_due(&mut self, rule: &ActiveRule, since: Option<Moment>) {
        let (cell, attempt) = self.at_cell(rule);
        match since {
            Some(since) => cell.resume(attempt, &rule.stats.selector, since),
            None => cell.pause_for_upload(attempt, &rule.stats.selector),
        }
    }

    /// Records the client and URL path (`client`) for which the target has responded.
    pub(crate) fn record_client(&mut self, client: AffectedClient, is_2xx: bool) {
        self.response = Some((client, is_2xx));
        self.attempt.set_client(client);
    }

    /// Records that a good response head has arrived.
    pub(crate) fn respond(&mut self, rule: &ActiveRule, now: Moment) {
        let (cell, attempt) = self.at_cell(rule);
        cell.respond(attempt, now, &rule.stats.selector);
    }

    /// Records a response that asks for a replay.
    pub(crate) fn decline(&mut self, rule: &ActiveRule, now: Moment) {
        let (cell, attempt) = self.at_cell(rule);
        cell.decline(attempt, now, &rule.stats.selector);
    }

    /// Records that the client has stopped waiting for the response.
    pub(crate) fn note_departure(
        &mut self,
        rule: &ActiveRule,
        request: (AffectedClient, RequestTraits<'_>),
        now: Moment,
    ) {
        let (cell, attempt) = self.at_cell(rule);
        if cell.note_departure(attempt, request, &rule.stats.selector, now) {
            rule.stats.doubts.store(true, Relaxed);
        }
    }

    /// Tells the rule's other targets that this one has served a request, in case their clients have
    /// given up on similar ones.
    pub(crate) fn note_success(&self, rule: &ActiveRule, request: RequestTraits<'_>, now: Moment) {
        let cells = rule.cells();
        let others = rule.upstreams.iter().enumerate().filter(|(index, _)| *index != self.index);
        for cell in others.filter_map(|(_, upstream)| cells.own(&upstream.known.cell)) {
            cell.note_success_elsewhere(&self.attempt, request, now);
        }
    }

    /// Whether the target has answered other requests long after this attempt began.
    pub(crate) fn target_has_worked(&mut self, rule: &ActiveRule) -> bool {
        let (cell, attempt) = self.at_cell(rule);
        cell.has_worked_beside(attempt)
    }

    /// Reports the outcome. Call it exactly once.
    pub(crate) fn end(
        &mut self,
        route: &ActiveRoute,
        worker: &Worker,
        outcome: RequestOutcome,
        now: Moment,
    ) {
        let rule = &route.payload;
        let has_failed = matches!(outcome, RequestOutcome::Failed(_));
        let unit = if has_failed { worker.rng.borrow_mut().random_range(0.0..1.0) } else { 0.0 };

        let (cell, attempt) = self.at_cell(rule);
        let ejected =
            cell.end(*attempt, now, outcome, &rule.stats.selector, &rule.policy.outlier, unit);
        if let Some(ejected) = ejected {
            log_ejection(route, self.index, ejected, evidence(rule, self.index, ejected.fault));
        }

        let doubts = &rule.stats.doubts;
        match self.response {
            Some(_) if has_failed => doubts.store(true, Relaxed),
            // Only a 2xx shows that the URL path works. A redirect to a sign-in page may only mean
            // that this target lacks the client's session.
            Some((client, true)) if outcome == RequestOutcome::Good && doubts.load(Relaxed) => {
                doubts.store(compare_errors(rule, self.index, client), Relaxed);
            }
            _ => {}
        }
    }

    fn at_cell<'a>(&'a mut self, rule: &'a ActiveRule) -> (&'a TargetCell, &'a mut Attempt) {
        (self.own.as_ref().unwrap_or(&rule.upstreams[self.index].known.cell), &mut self.attempt)
    }
}

/// Returns what ejecting a target would cost. The cost is low (`Steering`) only if both hold:
/// - The target's set has less weight than the other sets together, as with a canary.
/// - The rule does not bind requests to targets.
fn ejection_cost(rule: &ActiveRule, index: usize) -> FailoverCost {
    let upstreams = &rule.upstreams;
    if upstreams[index].set.is_none() || rule.binds_requests() {
        return FailoverCost::Moving;
    }

    let cells = rule.cells();
    let mut own_weight = 0;
    let mut other_weight = 0;
    for replicas in
        upstreams.by_name().filter(|it| upstreams.level(it.start) == upstreams.level(index))
    {
        let first = &upstreams[replicas.start];
        if first.set == upstreams[index].set {
            own_weight += u64::from(first.weight);
        } else if upstreams[replicas].iter().any(|it| !it.candidate(&cells).is_out_of_service()) {
            other_weight += u64::from(first.weight);
        }
    }

    if own_weight < other_weight { FailoverCost::Steering } else { FailoverCost::Moving }
}

/// Describes a target's fault for the log, as a phrase that can follow the target's name.
fn evidence(rule: &ActiveRule, index: usize, fault: AttemptFault) -> &'static str {
    let target = &rule.upstreams[index].known;
    if target.endpoint.learned.paths.is_blocked() {
        return "is not reachable through any relay";
    }

    match (fault, target.last_error.current()) {
        (AttemptFault::Unreachable | AttemptFault::NoResponse, Some(error)) => error.as_str(),
        (AttemptFault::Unreachable | AttemptFault::NoResponse, None) => "does not respond",
        (AttemptFault::TimedOut, _) => "is timing out",
        (AttemptFault::CutShort, _) => "is not responding before clients disconnect",
        (AttemptFault::Unavailable { .. }, _) => {
            "responds with 502, 503, 504 or gRPC status UNAVAILABLE"
        }
        (AttemptFault::Application, _) => "returns server errors or incomplete responses",
    }
}

#[cold]
fn log_ejection(route: &ActiveRoute, index: usize, ejected: Ejected, evidence: &str) {
    let upstream = &route.payload.upstreams[index];
    let ip = if ejected.is_of_name { None } else { upstream.replica() };
    tracing::warn!(
        rule = route.id.as_str(),
        url = &*upstream.known.text,
        ip = ip.map(tracing::field::display),
        evidence,
        failures = ejected.failures,
        pause_ms = millis(ejected.pause),
        for_all_rules = ejected.is_for_all_rules,
        "target ejected; other targets are preferred until a trial request succeeds"
    );
}

/// Reports a success at target `index` to all targets of the rule. If a similar request has failed
/// at another target, the success may confirm that the target was at fault and not the client.
/// Returns whether any errors or departures are still unconfirmed.
fn compare_errors(rule: &ActiveRule, index: usize, success: AffectedClient) -> bool {
    let is_costly = rule.binds_requests() || rule.upstreams.is_standby(index);
    let cost = if is_costly { FailoverCost::Moving } else { FailoverCost::Steering };

    let cells = rule.cells();
    let targets = rule.upstreams.iter().map(|upstream| &upstream.known.cell);
    let mut has_doubts = false;
    for cell in targets.clone().chain(targets.filter_map(TargetCell::name)).map(|it| cells.of(it)) {
        cell.compare_errors(success, cost);
        has_doubts |= cell.doubted_error().is_some() || cell.has_departures();
    }
    has_doubts
}
