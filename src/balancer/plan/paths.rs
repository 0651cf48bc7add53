//! Continues an attempt after its connection or its path has failed. None of this uses a retry.
//!
//! A cache fetch tries its parents first. After the parents, or if there are none, a request takes
//! the direct path or the relays. With `via: fallback` it tries both, so the target fails only if
//! both fail.

use std::ops::ControlFlow::Break;

use super::environment::{Environment, PlanTiming, PlanVerdict, TargetReach};
use super::failure::{Blame, FailureCause, SendFailure};
use super::relays::RelayChoice;
use super::retries::Retries;
use super::step::{ConnectionReuse, PathStep};
use crate::parents::TRIED_PARENTS;
use crate::path_health::ForwardingPath;

/// How often a refused HTTP/2 stream is sent again on the same path. Each closing connection causes
/// one refusal, and the next connection may be just as old, and closing too.
const MAX_REFUSED_STREAMS: u8 = 3;
/// How often a late connection is dialled again because a test connection has succeeded.
const MAX_REDIALS: u8 = 16;

/// The forwarding path that one attempt is using, and the paths that have failed it.
#[derive(Clone, Debug)]
pub(super) struct AttemptPaths {
    pub(super) target: usize,
    /// The path of the last send.
    pub(super) path: Option<ForwardingPath>,
    pub(super) connection: ConnectionReuse,
    refused_streams: u8,
    redials: u8,
    /// The paths that have failed. They are boxed because most attempts need only one send.
    failed: Option<Box<FailedPaths>>,
}

#[derive(Clone, Debug, Default)]
struct FailedPaths {
    parents: Vec<ForwardingPath>,
    relays: RelayChoice,
    direct: Option<SendFailure>,
}

impl AttemptPaths {
    #[inline]
    pub(super) fn new(target: usize, connection: ConnectionReuse) -> AttemptPaths {
        AttemptPaths {
            target,
            path: None,
            connection,
            refused_streams: 0,
            redials: 0,
            failed: None,
        }
    }

    #[inline]
    pub(super) fn choose_first_path(&mut self, env: &impl Environment) {
        self.path = match env.parents(self.target).first() {
            Some(parent) => Some(*parent),
            None => self.path_without_parents(env),
        };
    }

    pub(super) fn change_path(&mut self, path: ForwardingPath, connection: ConnectionReuse) {
        self.path = Some(path);
        self.connection = connection;
        self.refused_streams = 0;
    }

    pub(super) fn after_failure(
        &mut self,
        mut failure: SendFailure,
        retries: &Retries<'_>,
        time: PlanTiming,
        env: &mut impl Environment,
    ) -> PathStep {
        let Some(path) = self.path else { return PathStep::Failed(failure) };

        // Try another connection on the same path, or else blame a larger component.
        if failure.blame == Blame::Connection {
            if retries.allows_free_send(&failure) {
                let is_replaced = self.replace_connection(path, &failure);
                if is_replaced {
                    return PathStep::SamePath;
                }
            }
            failure = blame_beyond_connection(path, failure, retries);
        }
        if failure.blame != Blame::Path {
            return PathStep::Failed(failure);
        }

        // Prefer a path that a test has just shown to work.
        if let Some(proven) = env.proven_path() {
            self.give_up_path(path, failure, env);
            let may_go_on = retries.allows_free_send(&failure) && !time.left.is_zero();
            return if may_go_on { PathStep::NextPath(proven) } else { PathStep::Failed(failure) };
        }

        match path {
            ForwardingPath::Parent(_) => self.after_parent(path, failure, retries, env),
            ForwardingPath::Direct => self.after_direct(failure, retries, time, env),
            ForwardingPath::Relay(_) | ForwardingPath::Detour(..) => {
                self.after_relay(path, failure, retries, time, env)
            }
        }
    }

    /// Chooses the next relay or detour. If none is left, a target with `via: fallback` is tried
    /// directly.
    pub(super) fn next_relay(&mut self, env: &mut impl Environment) -> PathStep {
        let target = self.target;
        let failed = self.failed();
        if let Some(step) = failed.relays.next(&env.relays(target), env) {
            return step;
        }

        match failed.direct {
            Some(failure) => PathStep::Failed(failure.blaming(Blame::Replica)),
            None if env.reach(target) == TargetReach::Relays => {
                PathStep::Failed(SendFailure::no_path())
            }
            None => PathStep::NextPath(ForwardingPath::Direct),
        }
    }

    /// The best reachable relay or detour that the attempt may try after its current path.
    pub(super) fn spare_relay(&self, env: &impl Environment) -> Option<ForwardingPath> {
        let mut others = env.relays(self.target);
        others.retain(|it| it.is_reachable && Some(it.path) != self.path);

        let best = match &self.failed {
            Some(failed) => failed.relays.best(&others),
            None => RelayChoice::default().best(&others),
        };
        best.map(|relay| relay.path)
    }

    #[inline]
    fn path_without_parents(&self, env: &impl Environment) -> Option<ForwardingPath> {
        let reach = env.reach(self.target);
        if matches!(reach, TargetReach::Direct | TargetReach::DirectFirst) {
            return Some(ForwardingPath::Direct);
        }

        match RelayChoice::default().best(&env.relays(self.target)) {
            Some(relay) if relay.is_reachable => Some(relay.path),
            _ if reach == TargetReach::RelaysFirst => Some(ForwardingPath::Direct),
            unreachable => unreachable.map(|relay| relay.path),
        }
    }

    /// Prepares another send on the same path. Returns `false` if the send would need a retry, or
    /// the connection has been replaced too often.
    fn replace_connection(&mut self, path: ForwardingPath, failure: &SendFailure) -> bool {
        if failure.cause == FailureCause::RefusedStream {
            self.refused_streams += 1;
            return self.refused_streams <= MAX_REFUSED_STREAMS;
        }

        if failure.cause != FailureCause::StaleConnection {
            self.redials = self.redials.saturating_add(1);
            return self.redials <= MAX_REDIALS;
        }

        // Do not resend for free if the target may have received the request. The request itself
        // may have made the target close the connection, so repeating it is charged to the retry
        // budget.
        if path == ForwardingPath::Direct && !failure.is_intact() {
            return false;
        }
        if self.connection == ConnectionReuse::New {
            return false;
        }

        self.connection = ConnectionReuse::New;
        true
    }

    fn give_up_path(
        &mut self,
        path: ForwardingPath,
        failure: SendFailure,
        env: &mut impl Environment,
    ) {
        if failure.cause == FailureCause::RelaySilent {
            env.record(PlanVerdict::RelayUnreachable);
        }

        match path {
            ForwardingPath::Direct => self.failed().direct = Some(failure),
            relay => self.failed().relays.give_up(relay, failure),
        }
    }

    /// Chooses the next path after a parent has failed. A cache fetch has no body and a safe
    /// method, so it can always be sent again.
    fn after_parent(
        &mut self,
        parent: ForwardingPath,
        failure: SendFailure,
        retries: &Retries<'_>,
        env: &mut impl Environment,
    ) -> PathStep {
        if matches!(failure.cause, FailureCause::RelayBroken | FailureCause::RelaySilent) {
            env.record(PlanVerdict::RelayUnreachable);
        }
        if !retries.has_free_send() {
            return PathStep::Failed(failure);
        }

        let usable = env.parents(self.target);
        let asked = &mut self.failed().parents;
        asked.push(parent);
        if failure.cause != FailureCause::ParentUnusable
            && asked.len() < TRIED_PARENTS
            && let Some(other) = usable.iter().find(|other| !asked.contains(other))
        {
            return PathStep::NextPath(*other);
        }

        match self.path_without_parents(env) {
            Some(path) => PathStep::NextPath(path),
            None => PathStep::Failed(SendFailure::no_path()),
        }
    }

    /// Chooses the next path after this node failed to connect to the target.
    fn after_direct(
        &mut self,
        failure: SendFailure,
        retries: &Retries<'_>,
        time: PlanTiming,
        env: &mut impl Environment,
    ) -> PathStep {
        let target = self.target;
        if env.reach(target) == TargetReach::Direct
            || !self.failed().relays.can_replace_direct_path(&env.relays(target))
        {
            return PathStep::Failed(failure.blaming(Blame::Replica));
        }
        if !self.may_take_next_path(&failure, retries, time, env) {
            return PathStep::Failed(failure);
        }

        self.failed().direct = Some(failure);
        self.next_relay(env)
    }

    fn after_relay(
        &mut self,
        relay: ForwardingPath,
        failure: SendFailure,
        retries: &Retries<'_>,
        time: PlanTiming,
        env: &mut impl Environment,
    ) -> PathStep {
        let candidates = env.relays(self.target);
        if let Break(last) = self.failed().relays.add_failure(relay, failure, &candidates, env) {
            return PathStep::Failed(last);
        }
        if !self.may_take_next_path(&failure, retries, time, env) {
            return PathStep::Failed(failure);
        }

        self.next_relay(env)
    }

    /// Whether the request may use a further path. If not, the blame stays with the path that
    /// failed last.
    fn may_take_next_path(
        &self,
        failure: &SendFailure,
        retries: &Retries<'_>,
        time: PlanTiming,
        env: &impl Environment,
    ) -> bool {
        if !retries.allows_free_send(failure) {
            return false;
        }
        if !failure.is_unreached() && failure.cause != FailureCause::CheckFails {
            return !time.left.is_zero();
        }

        // After a connect timeout, try another path only if that leaves time for another target,
        // because this target may simply be dead.
        let has_other_target = env.replicas_of(self.target).len() < env.target_count();
        if failure.cause == FailureCause::ConnectTimeout && has_other_target {
            let two_timeouts = retries.rule.connect_timeout.saturating_mul(2);
            return time.waited < two_timeouts && time.left > two_timeouts;
        }
        true
    }

    fn failed(&mut self) -> &mut FailedPaths {
        self.failed.get_or_insert_default()
    }
}

/// Assigns the blame for a failed connection that is not replaced within the attempt.
fn blame_beyond_connection(
    path: ForwardingPath,
    failure: SendFailure,
    retries: &Retries<'_>,
) -> SendFailure {
    match failure.cause {
        FailureCause::ConnectTimeout | FailureCause::RelaySilent => {
            return failure.blaming(Blame::Path);
        }
        FailureCause::ResponseTimeout => return failure.blaming(Blame::Target),
        _ => {}
    }
    if path != ForwardingPath::Direct {
        return SendFailure { cause: FailureCause::RelayBroken, blame: Blame::Path, ..failure };
    }

    // Keep the blame on a stale connection if the request can safely be sent again. A target is
    // allowed to close an idle connection.
    if failure.cause == FailureCause::StaleConnection && retries.is_safe_after(&failure) {
        return failure;
    }
    failure.blaming(Blame::Replica)
}
