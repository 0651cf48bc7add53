//! Waits for a late connection, or for the answer to a hello, until a comparison shows something better.
//!
//! The comparison begins before the limit, so that a request leaves a dead target right at that limit.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};
use tradewind_model::lock::Locked;
use tradewind_model::reports::outcome_counts::TargetError;
use tradewind_routing::balance::Stake;
use tradewind_routing::evidence::{Finding, Patience};
use tradewind_routing::path_health::Path;
use tradewind_routing::plan::{Binding, Blame, Cause, Environment, Plan, Scope, SendFailure};

use crate::compare::{Question, Tester};
use crate::exchange::grpc;
use crate::forward::sender::Sender;
use crate::forward::target_path::TargetPath;

/// How long a comparison takes in which a near suspect fails.
const COMPARISON_TIME: Duration = Duration::from_millis(1_500);
/// How much longer it may take if it shares its tests.
const COMPARISON_MARGIN: Duration = Duration::from_millis(750);
/// The least time between the comparisons of one request.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(1);

/// Why a request has stopped waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitEnd {
    /// The limit is over, and no comparison was needed or possible.
    Timeout,
    /// A fresh connection works, so only that of the request is stuck.
    NewConnection,
    OtherPath(Path),
    /// The target with this index is just as good for the request, and has room.
    FasterTarget(usize),
    /// The target fails on all paths, while another one works.
    LostComparison,
    NothingWorks,
}

impl Sender<'_> {
    /// Whether the request may wait beyond this moment for a comparison, and has the time for that.
    pub(crate) fn may_outwait(&self, limit: Instant) -> bool {
        let attempt = &self.attempt;
        let deadline = self.exchange.head_deadline(attempt.progress.moved());
        attempt.route.payload.policy.has_default_connect
            && attempt.longest == Duration::MAX
            && !matches!(attempt.path, TargetPath::Parent(_))
            && self.exchange.mirrored.is_none()
            && deadline > limit + COMPARISON_MARGIN
    }

    /// Returns when the request shall stop waiting for what it has begun then, and never before the limit.
    pub(crate) async fn outwait(
        &self,
        question: Question,
        begun: Instant,
        limit: Instant,
        plan: &Plan<'_>,
    ) -> WaitEnd {
        sleep_until(limit - COMPARISON_TIME).await;
        let tester = Tester::new(self.exchange, self.attempt.route, question);
        let comparing = async {
            loop {
                let next = Instant::now() + COMPARISON_INTERVAL;
                if let Some(end) = self.compare_once(&tester, begun, plan).await {
                    return end;
                }
                sleep_until(next).await;
            }
        };

        let deadline = self.exchange.head_deadline(self.attempt.progress.moved());
        let end = tokio::select! {
            end = timeout_at(deadline, Box::pin(comparing)) => end.unwrap_or(WaitEnd::NothingWorks),
            () = self.until_sender_decides(begun, limit), if self.scope == Scope::Target => {
                WaitEnd::NothingWorks
            }
        };

        let due = limit.max(Instant::now());
        sleep_until(due).await;
        self.attempt.worker.lag.note(due, Instant::now());
        end
    }

    /// Waits after a relay has reported that the target accepts no connection, as if it were this node's.
    pub(crate) async fn outwait_report(
        &mut self,
        failure: SendFailure,
        begun: Instant,
        plan: &Plan<'_>,
    ) -> SendFailure {
        let reported = Instant::now();
        if !failure.is_intact() || !self.may_outwait(reported + COMPARISON_TIME) {
            return failure;
        }

        let end = self.outwait(Question::Connects, begun, reported, plan).await;
        self.waited += reported.elapsed();
        self.explain_timeout(failure, end)
    }

    /// Gives a timeout the blame that follows from the end of its wait.
    pub(crate) fn explain_timeout(&mut self, timeout: SendFailure, end: WaitEnd) -> SendFailure {
        let blame = match end {
            WaitEnd::LostComparison if timeout.cause == Cause::ConnectTimeout => Blame::Replica,
            WaitEnd::LostComparison | WaitEnd::Timeout => timeout.blame,
            WaitEnd::NewConnection => Blame::Connection,
            WaitEnd::FasterTarget(winner) => {
                return SendFailure {
                    cause: Cause::LostRace(winner),
                    blame: Blame::Replica,
                    is_cut_short: false,
                    ..timeout
                };
            }
            WaitEnd::OtherPath(path) => {
                self.proven_path = Some(Box::new(path));
                self.attempt.wait_for_node();
                Blame::Path
            }
            WaitEnd::NothingWorks => {
                self.attempt.wait_for_node();
                Blame::Network
            }
        };
        SendFailure { blame, ..timeout }
    }

    /// Whether the request could go to another target just as well.
    pub(crate) fn is_free_to_take(&self, other: usize, plan: &Plan<'_>) -> bool {
        let own = self.attempt.index;
        self.binding(own) == Binding::Free
            && self.level(other) == self.level(own)
            && self.upstream(other).set == self.upstream(own).set
            && !plan.tried().contains(&other)
    }

    async fn compare_once(
        &self,
        tester: &Tester,
        begun: Instant,
        plan: &Plan<'_>,
    ) -> Option<WaitEnd> {
        let target = self.attempt.index;
        let alternatives = match self.patience(begun) {
            Patience::Undeserved => return Some(WaitEnd::Timeout),
            Patience::Exhausted => return Some(WaitEnd::NothingWorks),
            Patience::Busy => {
                tester.alternatives(target, |other| self.is_free_to_take(other, plan))
            }
            Patience::Silent => tester.alternatives(target, |_| true),
        };

        let clock = self.attempt.worker.clock;
        let compared = clock.now();
        match tester
            .compare(target, &self.attempt.path.node().cloned(), &alternatives, Stake::Steering)
            .await
        {
            Finding::SuspectPasses => Some(WaitEnd::NewConnection),
            Finding::OtherPath(path) => Some(WaitEnd::OtherPath(path)),
            Finding::OtherTarget(other) if self.patience(begun) == Patience::Busy => {
                self.is_free_to_take(other, plan).then_some(WaitEnd::FasterTarget(other))
            }
            Finding::OtherTarget(_) => {
                self.attempt.target().cell.lose_comparison(compared, clock.now());
                Some(WaitEnd::LostComparison)
            }
            Finding::Untestable => Some(WaitEnd::Timeout),
            Finding::NothingPasses => {
                if self.attempt.path.node().is_none() && !self.exchange.upgrade.is_bytes() {
                    *self.attempt.target().last_error.locked() = Some(TargetError::ConnectTimeout);
                }
                None
            }
        }
    }

    /// A relay compares only replicas. The node that has sent the request knows its other ways.
    async fn until_sender_decides(&self, begun: Instant, limit: Instant) {
        let has_siblings = self.attempt.upstream().has_siblings;
        sleep_until(if has_siblings { limit + COMPARISON_MARGIN } else { limit }).await;

        let is_only_target = self.replicas_of(self.attempt.index).len() == self.target_count();
        if is_only_target && self.patience(begun) == Patience::Busy {
            std::future::pending().await
        }
    }

    fn patience(&self, begun: Instant) -> Patience {
        let clock = self.attempt.worker.clock;
        let cells = self.attempt.route.payload.cells();
        cells.of(&self.attempt.target().cell).patience(
            clock.at(begun.into_std()),
            grpc::is_call(&self.exchange.parts),
            clock.now(),
        )
    }
}
