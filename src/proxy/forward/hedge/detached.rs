//! A hedged attempt that borrows nothing from its request, so that it can outlive a lost race.
//!
//! Most applications keep working on a cancelled request. The losing attempt therefore stays open
//! until its response head arrives, so that target selection still sees the load.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http::StatusCode;
use tokio::time::{Instant, timeout};
use tradewind_balancer::hedge::{Advance, Hedging};
use tradewind_balancer::plan::{Plan, PlanScope};
use tradewind_balancer::remaining_work;
use tradewind_model::reports::outcome::RequestOutcome;

use crate::exchange::recorder::RequestRecorder;
use crate::exchange::{Exchange, outcome};
use crate::forward::attempt::{SuspendedAttempt, TargetAttempt, TargetResponse};
use crate::forward::sender::{GivenUp, Sender};
use crate::forward::{plan_loop, retry};
use crate::routes::active::ActiveRoute;
use crate::transport::bodies::body::RequestBody;
use crate::transport::fields::headers;

pub(in crate::forward) type AttemptResult = Result<TargetResponse, GivenUp>;

/// A running attempt for a request without a body. Dropping it cancels the attempt.
pub(in crate::forward) struct DetachedAttempt {
    pub(in crate::forward) exchange: Rc<Exchange>,
    running: Pin<Box<dyn Future<Output = (SuspendedAttempt, AttemptResult)>>>,
    begun: Instant,
}

/// An attempt that has its response head, or has failed.
pub(in crate::forward) struct EndedAttempt<'r> {
    pub(in crate::forward) attempt: TargetAttempt<'r>,
    pub(in crate::forward) result: AttemptResult,
    pub(in crate::forward) recorder: Rc<RequestRecorder>,
    pub(in crate::forward) took: Duration,
}

/// Charges the duration of a hedged copy to the rule's hedging budget when dropped.
struct HedgeCharge<'r> {
    route: &'r ActiveRoute,
    target: usize,
    advance: Advance,
    begun: Instant,
    /// When the original request began. `None` once the copy has a result.
    unanswered_since: Option<Instant>,
}

impl DetachedAttempt {
    /// Takes over an attempt that has not sent anything yet. `advance` is the amount that a hedged
    /// copy has prepaid from the hedging budget.
    ///
    /// The caller must poll the returned attempt at least once before dropping it.
    pub(in crate::forward) fn start(
        attempt: &mut TargetAttempt<'_>,
        exchange: Exchange,
        advance: Option<Advance>,
    ) -> DetachedAttempt {
        let route = attempt.route.clone();
        let progress = attempt.progress.clone();
        let state = attempt.suspend();
        let begun = Instant::now();
        let exchange = Rc::new(exchange);
        let own = exchange.clone();

        let running = Box::pin(async move {
            let attempt = TargetAttempt::resume(&own.worker, &route, &progress, state);
            let target = attempt.index;
            let mut charge = advance.map(|advance| HedgeCharge {
                route: &route,
                target,
                advance,
                begun,
                unanswered_since: Some(own.begun()),
            });

            // Prepare the sender. A hedged copy starts late and gets no retries.
            let (retries, body) =
                retry::prepare(&route.payload, &own, RequestBody::empty(&progress));
            let mut sender = Sender::new(&own, PlanScope::Attempt, attempt, body);
            let retries = if charge.is_some() {
                sender.start_as_copy(begun);
                retries.used_up()
            } else {
                retries
            };

            // Send the request, and wait for the response head.
            let mut plan = Plan::new(retries, PlanScope::Attempt, Some(target));
            let first = plan.first(&sender);
            let result = plan_loop::follow(&mut plan, &mut sender, first).await;

            if let Some(charge) = &mut charge {
                charge.unanswered_since = None;
            }
            (sender.attempt_mut().suspend(), result)
        });

        DetachedAttempt { exchange, running, begun }
    }

    /// Polls the attempt. Once it has ended, turns it back into a `TargetAttempt` that borrows the
    /// same worker, route and progress as `home`.
    pub(in crate::forward) fn poll<'r>(
        &mut self,
        home: &TargetAttempt<'r>,
        cx: &mut Context<'_>,
    ) -> Poll<EndedAttempt<'r>> {
        let (state, result) = ready!(self.running.as_mut().poll(cx));
        let attempt = TargetAttempt::resume(home.worker, home.route, home.progress, state);
        let recorder = self.exchange.recorder.clone();
        Poll::Ready(EndedAttempt { attempt, result, recorder, took: self.begun.elapsed() })
    }

    /// Lets the attempt run to its end in the background, and discards its response.
    pub(in crate::forward) fn lose(self, winner: &EndedAttempt<'_>) {
        let route = winner.attempt.route.clone();
        let progress = winner.attempt.progress.clone();
        let DetachedAttempt { exchange, running, .. } = self;

        tokio::task::spawn_local(async move {
            let Ok((state, result)) = timeout(LOSER_TIMEOUT, running).await else { return };
            let mut attempt = TargetAttempt::resume(&exchange.worker, &route, &progress, state);
            attempt.lose();

            match result {
                Ok(response) if is_good(&response) => {
                    attempt.finish(RequestOutcome::Good, response.at);
                    retry::discard(response.lease);
                }
                Ok(response) => attempt.respond(&exchange, &response.head, response.at),
                Err(GivenUp { error, failure }) => attempt.fail_without_response(error, &failure),
            }
        });
    }
}

impl Drop for HedgeCharge<'_> {
    fn drop(&mut self) {
        let rule = &self.route.payload;
        let cell = &rule.upstreams[self.target].known.cell;
        let mut took = self.begun.elapsed();
        if let Some(since) = self.unanswered_since {
            took += remaining_work(since.elapsed());
        }

        Hedging(&rule.stats.selector).settle(self.advance, cell, took);
    }
}

/// Whether a response is not an error and can be forwarded to the client.
pub(in crate::forward) fn is_good(TargetResponse { head, .. }: &TargetResponse) -> bool {
    outcome::of_head(head.status(), head.headers(), false) == RequestOutcome::Good
        && head.status() != StatusCode::SWITCHING_PROTOCOLS
        && headers::framing(head.status(), head.headers(), *head.body()).is_some()
}

/// How long a losing attempt may keep running.
///
/// No client can cancel such an attempt, so it needs a limit even if its rule has none. With a
/// longer limit, a frozen target would not receive the further requests that reveal its hang.
const LOSER_TIMEOUT: Duration = Duration::from_secs(10);
