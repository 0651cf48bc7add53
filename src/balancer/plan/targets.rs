//! Chooses the target for the next attempt after an attempt has failed.

use std::time::Duration;

use super::environment::{Binding, Environment, PlanTiming};
use super::failure::{Blame, FailureCause, Pushback, SendFailure};
use super::further_targets;
use super::retries::Retries;
use super::step::{ConnectionReuse, StopReason};
use crate::path_health::ForwardingPath;

/// A host name has failed once this many of its replicas refuse a connection. A replica that times
/// out uses half of this limit.
const MAX_REPLICA_FAILURES: u8 = 16;

/// How far a plan may move its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanScope {
    /// The request may go to any target of the rule.
    Rule,
    /// The request stays among the replicas of its target, which another node has chosen.
    Target,
    /// The request has a single attempt, because it is one of the racing copies of a hedged
    /// request.
    Attempt,
}

/// The targets that one request has tried.
#[derive(Clone, Debug)]
pub(super) struct TargetChoice {
    pub(super) scope: PlanScope,
    pub(super) tried: Vec<usize>,
    /// Which connections further sends may use. It becomes `New` after a retry for a broken
    /// connection.
    pub(super) connection: ConnectionReuse,
    /// Whether the current attempt has used a retry.
    cost: AttemptCost,
    /// The failures among the replicas of the current host name, as counted towards
    /// `MAX_REPLICA_FAILURES`.
    replica_failures: u8,
    /// How many targets were replaced because relays reported them as down.
    replaced: usize,
    /// Whether the request has moved to one of the `further_targets`.
    has_moved: bool,
}

pub(super) struct FailedAttempt {
    pub(super) target: usize,
    pub(super) path: Option<ForwardingPath>,
    pub(super) failure: SendFailure,
}

pub(super) struct NextAttempt {
    pub(super) target: usize,
    pub(super) pause: Duration,
    cost: AttemptCost,
}

/// Whether an attempt uses one of `retry.attempts`.
///
/// The retry budget is separate. It is charged for every further attempt, except that a
/// `replacement` is free and all `further_targets` together cost one retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AttemptCost {
    Free,
    /// The attempt uses a retry, which is refunded if its target turns out to be gone, so that
    /// another target can be tried.
    RefundableRetry,
    Retry,
}

impl TargetChoice {
    #[inline]
    pub(super) fn new(scope: PlanScope) -> TargetChoice {
        TargetChoice {
            scope,
            tried: Vec::new(),
            connection: ConnectionReuse::Any,
            cost: AttemptCost::Free,
            replica_failures: 0,
            replaced: 0,
            has_moved: false,
        }
    }

    /// Chooses the next attempt, and charges it to the request's retries and the rule's budget.
    pub(super) fn next(
        &mut self,
        failed: &FailedAttempt,
        retries: &mut Retries<'_>,
        time: PlanTiming,
        env: &impl Environment,
    ) -> Result<NextAttempt, StopReason> {
        let failure = &failed.failure;
        if failure.blame == Blame::Client {
            return Err(StopReason::ClientError);
        }
        if failure.blame == Blame::Network {
            return Err(StopReason::NoOtherTarget);
        }

        // A request that was never sent may move to a replacement for free.
        if failure.is_intact() {
            if self.cost == AttemptCost::RefundableRetry {
                retries.refund();
            }
            if retries.has_free_send() {
                let target = match self.replacement(failed, env) {
                    None => self.further_target(failed, retries, time, env)?,
                    replacement => replacement,
                };
                if let Some(target) = target {
                    self.cost = AttemptCost::Free;
                    return Ok(NextAttempt::at_once(target, AttemptCost::Free));
                }
            }
        }

        // Otherwise repeat it on a new connection, or as an ordinary retry.
        let next = if self.is_worth_new_connection(failed, retries, env) {
            self.connection = ConnectionReuse::New;
            self.after_broken_connection(failed, retries, env)
        } else {
            self.retry(failed, retries, time, env)?
        };

        // Charge the attempt.
        retries.spend_budget(failure, time.now)?;
        if next.cost != AttemptCost::Free {
            retries.take();
        }
        self.cost = next.cost;
        Ok(next)
    }

    pub(super) fn mark_tried(&mut self, target: usize) {
        if !self.tried.contains(&target) {
            self.tried.push(target);
        }
    }

    /// Finds a target that can take an unsent request without using a retry.
    fn replacement(&mut self, failed: &FailedAttempt, env: &impl Environment) -> Option<usize> {
        // Choose again for free if relays report a failed health check. A node in the target's
        // region would have known that, and never chosen this target.
        if failed.failure.cause == FailureCause::CheckFails && self.replaced < env.target_count() {
            self.replaced += 1;
            return env.pick_target(&self.tried);
        }

        if let FailureCause::LostRace(winner) = failed.failure.cause {
            self.mark_tried(failed.target);
            return Some(winner);
        }
        self.other_replica(failed, env)
    }

    /// Moves an unsent request to the next of the `further_targets`. Returns `None` if it should get
    /// an ordinary retry instead, which may go to a target that is ejected or has already failed.
    fn further_target(
        &mut self,
        failed: &FailedAttempt,
        retries: &Retries<'_>,
        time: PlanTiming,
        env: &impl Environment,
    ) -> Result<Option<usize>, StopReason> {
        let FailedAttempt { target, path, failure } = failed;
        if self.scope != PlanScope::Rule || !retries.allows_further_target(failure, *path) {
            return Ok(None);
        }

        self.mark_tried(*target);
        let further = further_targets::choose(&self.tried, retries, time, env);
        match (further, self.has_moved) {
            (None, true) => return Err(StopReason::NoAttemptsLeft),
            (Some(_), false) => retries.spend_budget(failure, time.now)?,
            _ => {}
        }

        self.has_moved |= further.is_some();
        Ok(further)
    }

    /// Chooses another replica of the failed target's host name. If it gives up, all replicas are
    /// marked as tried, because the rule treats the name as one target.
    fn other_replica(&mut self, failed: &FailedAttempt, env: &impl Environment) -> Option<usize> {
        let replicas = env.replicas_of(failed.target);
        if replicas.len() == 1 {
            return None;
        }
        self.mark_tried(failed.target);

        // Weigh the failure. A timeout uses half of the limit, and a failure that another replica
        // cannot mend uses all of it.
        self.replica_failures += match failed.failure.cause {
            FailureCause::ConnectTimeout | FailureCause::RelaySilent
                if failed.failure.is_cut_short =>
            {
                MAX_REPLICA_FAILURES
            }
            FailureCause::ConnectTimeout | FailureCause::RelaySilent => MAX_REPLICA_FAILURES / 2,
            FailureCause::NameUnknown | FailureCause::Overloaded | FailureCause::DetourFull => {
                MAX_REPLICA_FAILURES
            }
            _ => 1,
        };

        if self.replica_failures < MAX_REPLICA_FAILURES
            && let Some(other) = env.pick_replica(failed.target, &self.tried)
            && !self.tried.contains(&other)
        {
            return Some(other);
        }

        // Give up on the whole host name.
        self.replica_failures = 0;
        for replica in replicas {
            self.mark_tried(replica);
        }
        None
    }

    /// Whether a possibly delivered request may have lost only its connection, and not its target.
    fn is_worth_new_connection(
        &self,
        failed: &FailedAttempt,
        retries: &Retries<'_>,
        env: &impl Environment,
    ) -> bool {
        let FailedAttempt { target, failure, .. } = failed;
        if failure.is_intact() || !retries.is_safe_after(failure) {
            return false;
        }

        // A second broken connection is the target's fault, and no longer bad luck.
        if self.connection == ConnectionReuse::New {
            return false;
        }
        if failure.blame == Blame::Connection {
            return true;
        }

        // Also try a new connection for a sticky session, or for a host name with several replicas.
        // An ordinary retry would lose the session, or abandon the name although only one replica
        // has stopped.
        retries.is_retried_by_default(failure)
            && (env.binding(*target) == Binding::Cookie || env.replicas_of(*target).len() > 1)
    }

    /// Chooses where to retry a request, without a pause, after its connection broke. If a pooled
    /// connection was merely stale, a request with affinity stays at its target, and does not fail
    /// over to a standby.
    fn after_broken_connection(
        &mut self,
        failed: &FailedAttempt,
        retries: &Retries<'_>,
        env: &impl Environment,
    ) -> NextAttempt {
        let FailedAttempt { target: current, path, failure } = *failed;
        let is_stale = failure.blame == Blame::Connection;
        let binding = env.binding(current);
        let replicas = env.replicas_of(current);

        // Staying at the same host name is free if the rule has other targets, so that the retry is
        // left for them.
        let cost_of_staying = if replicas.len() < env.target_count() {
            AttemptCost::Free
        } else {
            AttemptCost::RefundableRetry
        };

        // Stay if the request is bound to its target, or may not be retried elsewhere.
        if is_stale && binding != Binding::Free {
            return NextAttempt::at_once(current, cost_of_staying);
        }
        if binding == Binding::Cookie || retries.check(&failure, path).is_err() {
            return NextAttempt::at_once(current, AttemptCost::RefundableRetry);
        }

        // Look for another replica, and then for another target.
        self.mark_tried(current);
        let other = match env.pick_replica(current, &self.tried) {
            Some(sibling) if sibling != current => sibling,
            _ if self.scope == PlanScope::Rule => env.pick_target(&self.tried).unwrap_or(current),
            _ => current,
        };

        // Move there, unless a mere stale connection would put a later level into use.
        if other == current {
            NextAttempt::at_once(current, AttemptCost::RefundableRetry)
        } else if replicas.contains(&other) {
            NextAttempt::at_once(other, cost_of_staying)
        } else if is_stale && env.level(other) > env.level(current) {
            NextAttempt::at_once(current, cost_of_staying)
        } else {
            NextAttempt::at_once(other, AttemptCost::Retry)
        }
    }

    /// Chooses the target for an ordinary retry. An untried target is used at once, and a target
    /// that has failed only after a backoff.
    fn retry(
        &mut self,
        failed: &FailedAttempt,
        retries: &mut Retries<'_>,
        time: PlanTiming,
        env: &impl Environment,
    ) -> Result<NextAttempt, StopReason> {
        if self.scope != PlanScope::Rule {
            return Err(StopReason::LeftToSender);
        }
        if retries.take_spare(&failed.failure) {
            self.mark_tried(failed.target);
            let tried = &self.tried;
            let other =
                further_targets::choose_in_other_locality(failed.target, tried, retries, time, env);
            return Ok(NextAttempt::at_once(
                other.ok_or(StopReason::NoAttemptsLeft)?,
                AttemptCost::Free,
            ));
        }
        retries.check(&failed.failure, failed.path)?;

        self.mark_tried(failed.target);
        let target = env.pick_target(&self.tried).ok_or(StopReason::NoOtherTarget)?;
        let has_failed = self.tried.contains(&target);
        if has_failed && !retries.is_retried_by_rule(&failed.failure, failed.path) {
            return Err(StopReason::NoOtherTarget);
        }

        let pause = match failed.failure.cause {
            FailureCause::Status(Pushback::Pause(pause)) => pause,
            _ if has_failed => retries.backoff(env.random()),
            _ => Duration::ZERO,
        };

        // Stop if no time would be left. The next target would time out at once, and be blamed for
        // the slowness of the last one.
        if pause >= time.left {
            return Err(StopReason::NoTimeLeft);
        }
        Ok(NextAttempt { target, pause, cost: AttemptCost::Retry })
    }
}

impl NextAttempt {
    fn at_once(target: usize, cost: AttemptCost) -> NextAttempt {
        NextAttempt { target, pause: Duration::ZERO, cost }
    }
}
