//! Keeps waiting for a slow connection or TLS handshake until a comparison probe finds a better
//! option. A comparison probe tests the slow target, other paths to it, and other targets.
//!
//! The comparison probe starts before the timeout, so that a request can leave a dead target as
//! soon as the timeout expires.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};
use tradewind_balancer::FailoverCost;
use tradewind_balancer::evidence::{ComparisonResult, WaitDecision};
use tradewind_balancer::path_health::ForwardingPath;
use tradewind_balancer::plan::{
    Binding, Blame, Environment, FailureCause, Plan, PlanScope, SendFailure,
};
use tradewind_model::reports::outcome_counts::TargetError;

use crate::compare::{TestQuestion, Tester};
use crate::exchange::grpc;
use crate::forward::attempt::TargetAttempt;
use crate::forward::context::SendContext;
use crate::forward::target_path::TargetPath;

/// How long a comparison probe takes if the suspected target is nearby and fails its tests.
const COMPARISON_TIME: Duration = Duration::from_millis(1_500);
/// The extra time that a comparison probe may take if it shares its tests with other comparison
/// probes.
const COMPARISON_MARGIN: Duration = Duration::from_millis(750);
/// The minimum time between two comparison probes for one request.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(1);

/// Why a request has stopped waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitEnd {
    /// The timeout has expired, and no comparison probe was needed or possible.
    Timeout,
    /// A fresh connection works, so only the request's connection is stuck.
    NewConnection,
    OtherPath(ForwardingPath),
    /// The target with this index accepts connections. It suits the request equally well, or the
    /// request's own target is overloaded.
    FasterTarget(usize),
    /// The target fails on all paths, while another one works.
    LostComparison,
    NothingWorks,
    /// The node is full, and needs the room for a new connection or request.
    Displaced,
}

/// A request's wait for a target that is slow to accept its connection or to answer its hello.
pub(in crate::forward) struct LateConnection<'a, E> {
    context: SendContext<'a>,
    env: &'a E,
    plan: &'a Plan<'a>,
    /// When the wait began.
    begun: Instant,
}

/// Another path to the target, which worked in a test while the path of the last send did not.
/// Boxed because it is rarely set.
#[derive(Default)]
pub(in crate::forward) struct ProvenPath(Option<Box<ForwardingPath>>);

impl<'a, E: Environment> LateConnection<'a, E> {
    pub(in crate::forward) fn new(
        context: SendContext<'a>,
        env: &'a E,
        plan: &'a Plan<'a>,
        begun: Instant,
    ) -> LateConnection<'a, E> {
        LateConnection { context, env, plan, begun }
    }

    /// Tests the slow target against its alternatives until the request should stop waiting.
    /// Never completes before `limit`.
    pub(in crate::forward) async fn outwait(
        &self,
        question: TestQuestion,
        limit: Instant,
    ) -> WaitEnd {
        // Start so that the first comparison probe ends at about `limit`.
        sleep_until(limit - COMPARISON_TIME).await;

        // Repeat the comparison probe until it has a result or the request runs out of time.
        let tester = Tester::new(self.context.exchange, self.context.attempt.route, question);
        let comparing = async {
            loop {
                let next = Instant::now() + COMPARISON_INTERVAL;
                if let Some(end) = self.compare_once(&tester).await {
                    return end;
                }
                sleep_until(next).await;
            }
        };

        // Give way to other requests only after the first comparison probe, which may find a
        // standby.
        let displaced = self.context.attempt.worker.until_displaced(limit + COMPARISON_MARGIN);
        let deadline = self.context.head_deadline();
        let end = tokio::select! {
            () = displaced => WaitEnd::Displaced,
            end = timeout_at(deadline, Box::pin(comparing)) => end.unwrap_or(WaitEnd::NothingWorks),
            () = self.until_sender_decides(limit), if self.context.scope == PlanScope::Target => {
                WaitEnd::NothingWorks
            }
        };

        // Wait out the rest of the timeout.
        let due = limit.max(Instant::now());
        sleep_until(due).await;
        self.context.attempt.worker.lag.note(due, Instant::now());
        end
    }

    /// Whether the target `other` is untried and suits the request as well as the current target.
    pub(in crate::forward) fn is_free_to_take(&self, other: usize) -> bool {
        let own = self.context.attempt.index;
        self.env.binding(own) == Binding::Free
            && self.env.level(other) == self.env.level(own)
            && self.context.upstream(other).set == self.context.upstream(own).set
            && !self.plan.tried().contains(&other)
    }

    /// Runs one comparison probe. Returns `None` if the request should keep waiting.
    async fn compare_once(&self, tester: &Tester) -> Option<WaitEnd> {
        let target = self.context.attempt.index;

        // Choose the alternatives to test, unless further waiting is pointless.
        let alternatives = match self.wait_decision() {
            WaitDecision::Undeserved => return Some(WaitEnd::Timeout),
            WaitDecision::Exhausted => return Some(WaitEnd::NothingWorks),
            WaitDecision::Busy => tester.alternatives(target, |other| self.is_free_to_take(other)),
            WaitDecision::Silent => tester.alternatives(target, |_| true),
        };

        // Run the tests, and translate their result.
        let clock = self.context.attempt.worker.clock;
        let compared = clock.now();
        let via = self.context.attempt.path.node().cloned();
        let result = tester.compare(target, &via, &alternatives, FailoverCost::Steering).await;
        if matches!(result, ComparisonResult::SuspectPasses | ComparisonResult::OtherPath(_)) {
            self.context.attempt.target().cell.note_accepted_test(clock.now());
        }

        match result {
            ComparisonResult::SuspectPasses => Some(WaitEnd::NewConnection),
            ComparisonResult::OtherPath(path) => Some(WaitEnd::OtherPath(path)),
            ComparisonResult::OtherTarget(other) if self.wait_decision() == WaitDecision::Busy => {
                self.is_free_to_take(other).then_some(WaitEnd::FasterTarget(other))
            }
            ComparisonResult::OtherTarget(_) => {
                self.context.attempt.target().cell.lose_comparison(compared, clock.now());
                Some(WaitEnd::LostComparison)
            }
            ComparisonResult::Untestable => Some(WaitEnd::Timeout),
            ComparisonResult::NothingPasses => {
                if self.context.attempt.path.node().is_none()
                    && !self.context.exchange.upgrade.is_bytes()
                {
                    let now = self.context.exchange.worker.clock.now();
                    self.context.attempt.target().last_error.set(TargetError::ConnectTimeout, now);
                }
                None
            }
        }
    }

    /// Completes when a relay should leave the decision to the node that sent the request. A relay
    /// compares only replicas, while the sending node knows the other paths and targets.
    async fn until_sender_decides(&self, limit: Instant) {
        let has_siblings = self.context.attempt.upstream().has_siblings;
        sleep_until(if has_siblings { limit + COMPARISON_MARGIN } else { limit }).await;

        let is_only_target =
            self.env.replicas_of(self.context.attempt.index).len() == self.env.target_count();
        if is_only_target && self.wait_decision() == WaitDecision::Busy {
            std::future::pending().await
        }
    }

    fn wait_decision(&self) -> WaitDecision {
        let clock = self.context.attempt.worker.clock;
        let cells = self.context.attempt.route.payload.cells();
        cells.of(&self.context.attempt.target().cell).wait_decision(
            clock.at(self.begun.into_std()),
            grpc::is_call(&self.context.exchange.parts),
            clock.now(),
        )
    }
}

impl WaitEnd {
    /// Sets the blame for a timeout according to why the wait has ended.
    pub(in crate::forward) fn explain(
        self,
        timeout: SendFailure,
        attempt: &mut TargetAttempt<'_>,
        proven_path: &mut ProvenPath,
    ) -> SendFailure {
        let blame = match self {
            WaitEnd::LostComparison if timeout.cause == FailureCause::ConnectTimeout => {
                Blame::Replica
            }
            WaitEnd::LostComparison | WaitEnd::Timeout => timeout.blame,
            WaitEnd::NewConnection => Blame::Connection,
            WaitEnd::FasterTarget(winner) => {
                return SendFailure {
                    cause: FailureCause::LostRace(winner),
                    blame: Blame::Replica,
                    is_cut_short: false,
                    ..timeout
                };
            }
            WaitEnd::OtherPath(path) => {
                proven_path.0 = Some(Box::new(path));
                attempt.wait_for_node();
                Blame::Path
            }
            WaitEnd::NothingWorks => {
                attempt.wait_for_node();
                Blame::Network
            }
            // The client still gets the timeout. This cause only rules out any further wait.
            WaitEnd::Displaced => {
                attempt.wait_for_node();
                return SendFailure {
                    cause: FailureCause::Overloaded,
                    blame: Blame::Network,
                    ..timeout
                };
            }
        };
        SendFailure { blame, ..timeout }
    }
}

impl ProvenPath {
    pub(in crate::forward) fn path(&self) -> Option<ForwardingPath> {
        self.0.as_deref().copied()
    }

    pub(in crate::forward) fn forget(&mut self) {
        self.0 = None;
    }
}

/// Whether the request is allowed to wait beyond `limit` for a comparison probe, and has enough
/// time left.
pub(in crate::forward) fn may_outwait(context: SendContext<'_>, limit: Instant) -> bool {
    let attempt = context.attempt;
    attempt.route.payload.policy.has_default_connect
        && attempt.longest == Duration::MAX
        && !matches!(attempt.path, TargetPath::Parent(_))
        && context.exchange.mirrored.is_none()
        && context.head_deadline() > limit + COMPARISON_MARGIN
}

/// Whether the request may wait for a whole comparison probe after a relay has `reported` a connect
/// timeout.
pub(in crate::forward) fn may_outwait_report(context: SendContext<'_>, reported: Instant) -> bool {
    may_outwait(context, reported + COMPARISON_TIME)
}
