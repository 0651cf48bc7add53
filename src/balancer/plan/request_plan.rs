//! The plan of one request. It asks `paths` whether the attempt can continue, and otherwise
//! `targets` whether another attempt follows.

use super::environment::{Environment, PlanTiming, PlanVerdict};
use super::failure::{RequestDelivery, SendFailure};
use super::paths::AttemptPaths;
use super::retries::Retries;
use super::step::{NextSend, PathStep, PlanStep, Purpose, StopReason};
use super::targets::{FailedAttempt, PlanScope, TargetChoice};
use crate::path_health::ForwardingPath;

/// Decides where a request goes next, and counts its sends and retries.
#[derive(Clone, Debug)]
pub struct Plan<'r> {
    retries: Retries<'r>,
    targets: TargetChoice,
    attempt: AttemptPaths,
    /// The target of the attempt that begins after the current pause.
    after_backoff: Option<usize>,
    has_first_target: bool,
    /// Whether a target may have processed any failed attempt.
    was_delivered: bool,
    /// Whether any failed attempt has received an error response.
    was_answered: bool,
}

impl<'r> Plan<'r> {
    /// The plan of a request whose first attempt goes to `target`, or that has found no target.
    #[inline]
    pub fn new(retries: Retries<'r>, scope: PlanScope, target: Option<usize>) -> Plan<'r> {
        let targets = TargetChoice::new(scope);
        Plan {
            retries,
            attempt: AttemptPaths::new(target.unwrap_or_default(), targets.connection),
            targets,
            after_backoff: None,
            has_first_target: target.is_some(),
            was_delivered: false,
            was_answered: false,
        }
    }

    /// The first step, which is a send if the request has a target.
    #[inline]
    pub fn first(&mut self, env: &impl Environment) -> PlanStep {
        if !self.has_first_target {
            return self.without_target();
        }

        self.attempt.choose_first_path(env);
        self.send(Purpose::First)
    }

    /// The step after a failed send.
    pub fn next(
        &mut self,
        failure: SendFailure,
        time: PlanTiming,
        env: &mut impl Environment,
    ) -> PlanStep {
        let step = self.attempt.after_failure(failure, &self.retries, time, env);
        self.continue_attempt(step, time, env)
    }

    /// The step after `PlanStep::Wait`.
    pub fn resume(&mut self, time: PlanTiming, env: &mut impl Environment) -> PlanStep {
        if let Some(target) = self.after_backoff.take() {
            return self.begin_attempt(target, env);
        }

        let step = self.attempt.next_relay(env);
        self.continue_attempt(step, time, env)
    }

    /// The step after `PlanStep::AwaitTarget`, with the target that was chosen when the wait ended.
    ///
    /// The rule may have other targets by now, so the plan forgets which ones it has tried. It keeps
    /// counting the request's sends.
    pub fn after_wait(&mut self, target: Option<usize>, env: &impl Environment) -> PlanStep {
        let Some(target) = target else { return self.without_target() };

        self.targets = TargetChoice::new(self.scope());
        self.retries.renew(self.was_delivered);
        self.begin_attempt(target, env)
    }

    fn without_target(&self) -> PlanStep {
        // A client's request may wait even without `waitForTarget`, for a first health check.
        if self.scope() == PlanScope::Rule || self.retries.rule.waits_for_target {
            PlanStep::AwaitTarget(SendFailure::no_target())
        } else {
            PlanStep::Stop(StopReason::LeftToSender, SendFailure::no_target())
        }
    }

    /// The step after a hedged attempt has failed on `path`. The hedged attempt had its own plan.
    pub fn after_hedge(
        &mut self,
        path: ForwardingPath,
        failure: SendFailure,
        time: PlanTiming,
        env: &mut impl Environment,
    ) -> PlanStep {
        self.attempt.path = Some(path);
        self.after_attempt(failure, time, env)
    }

    /// The step after an attempt that has no path left.
    fn after_attempt(
        &mut self,
        failure: SendFailure,
        time: PlanTiming,
        env: &mut impl Environment,
    ) -> PlanStep {
        if self.scope() == PlanScope::Attempt {
            return PlanStep::Stop(StopReason::LeftToSender, failure);
        }
        env.record(PlanVerdict::AttemptFailed(failure));
        self.was_delivered |= failure.delivery != RequestDelivery::Unsent;
        self.was_answered |= failure.delivery == RequestDelivery::Answered;

        // Begin the next attempt, at once or after a pause. If there is none, wait for a target or
        // stop.
        let failed =
            FailedAttempt { target: self.attempt.target, path: self.attempt.path, failure };
        match self.targets.next(&failed, &mut self.retries, time, env) {
            Ok(next) if next.pause.is_zero() => self.begin_attempt(next.target, env),
            Ok(next) => {
                self.after_backoff = Some(next.target);
                PlanStep::Wait(next.pause)
            }
            // An earlier error response is better than a wait.
            Err(_) if !self.was_answered && self.retries.waits_after(&failure) => {
                PlanStep::AwaitTarget(failure)
            }
            Err(reason) => {
                // Record the timeout as a sign of overload, but only if the request asked for a
                // retry. Other requests do not show whether retries help.
                if failure.is_timeout_under_load() && !self.tried().is_empty() {
                    let rule = self.retries.rule;
                    rule.budget.timed_out(&rule.retry.budget, time.now);
                }
                PlanStep::Stop(reason, failure)
            }
        }
    }

    /// Records that a hedged copy goes to this target. The copy uses one of `retry.attempts`, but
    /// not the retry budget, because hedging has its own.
    pub fn count_hedge(&mut self, target: usize) {
        self.retries.take();
        self.targets.mark_tried(self.attempt.target);
        self.targets.mark_tried(target);
    }

    /// The retries that the request has left.
    #[inline]
    pub fn retries(&self) -> &Retries<'r> {
        &self.retries
    }

    /// How far the plan may move the request.
    #[inline]
    pub fn scope(&self) -> PlanScope {
        self.targets.scope
    }

    /// The targets that further attempts avoid.
    pub fn tried(&self) -> &[usize] {
        &self.targets.tried
    }

    /// A reachable relay or detour that could take the place of the last send's path.
    pub fn spare_relay(&self, env: &impl Environment) -> Option<ForwardingPath> {
        self.attempt.spare_relay(env)
    }

    fn continue_attempt(
        &mut self,
        step: PathStep,
        time: PlanTiming,
        env: &mut impl Environment,
    ) -> PlanStep {
        match step {
            PathStep::SamePath => self.send(Purpose::SamePath),
            PathStep::NextPath(path) => {
                self.attempt.change_path(path, self.targets.connection);
                self.send(Purpose::NextPath)
            }
            PathStep::Wait(pause) => PlanStep::Wait(pause),
            PathStep::Failed(failure) => self.after_attempt(failure, time, env),
        }
    }

    fn begin_attempt(&mut self, target: usize, env: &impl Environment) -> PlanStep {
        self.attempt = AttemptPaths::new(target, self.targets.connection);
        self.attempt.choose_first_path(env);
        self.send(Purpose::NextAttempt)
    }

    #[inline]
    fn send(&mut self, purpose: Purpose) -> PlanStep {
        self.retries.count_send();
        let AttemptPaths { target, path, connection, .. } = self.attempt;
        PlanStep::Send(NextSend { target, path, connection, purpose })
    }
}
