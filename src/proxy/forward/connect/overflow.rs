//! Sends unsent requests past an overloaded target, even to a standby, and collects the evidence of
//! the overload (`balancer/evidence/overload.rs`).
//!
//! Each request still tries its own target first, so that target keeps as much traffic as it accepts.

use tokio::time::{Instant, sleep, sleep_until};
use tradewind_balancer::TargetCell;
use tradewind_balancer::evidence::MAX_CONNECT_WAIT;
use tradewind_balancer::plan::{Environment, Plan, PlanScope};
use tradewind_model::moment::Moment;
use tradewind_platform::net::happy_eyeballs::STAGGER;

use super::late_connection::WaitEnd;
use crate::compare::{TestQuestion, Tester};
use crate::forward::affected_clients;
use crate::forward::context::SendContext;

/// Tracks how long a request's target has not accepted it.
#[derive(Default)]
pub(in crate::forward) struct Overflow {
    /// Since when the attempt has been waiting for its target to accept a connection.
    unaccepted_since: Option<Instant>,
}

impl Overflow {
    /// Records that the attempt has waited for a connection since `begun`, unless an earlier send
    /// has already waited without success.
    pub(in crate::forward) fn begin_waiting(&mut self, begun: Instant) {
        self.unaccepted_since.get_or_insert(begun);
    }

    /// Ends the wait for a connection. Returns whether there was one.
    pub(in crate::forward) fn stop_waiting(&mut self) -> bool {
        self.unaccepted_since.take().is_some()
    }

    /// Completes once the target is overloaded and another one accepts connections. The request's
    /// connection was `begun` at that moment.
    pub(in crate::forward) async fn until_other_target(
        &self,
        context: SendContext<'_>,
        env: &impl Environment,
        plan: &Plan<'_>,
        begun: Instant,
    ) -> WaitEnd {
        sleep_until(begun + context.usual_connect_time()).await;

        let cell = &context.attempt.target().cell;
        let clock = context.attempt.worker.clock;
        loop {
            if self.unaccepted_since.is_some_and(|since| since.elapsed() >= MAX_CONNECT_WAIT) {
                self.note_expired_connection(context);
            }
            cell.note_late_connection(clock.now());

            if cell.is_overloaded(clock.now())
                && let Some(other) = overflow_target(context, env, plan)
            {
                let tester =
                    Tester::new(context.exchange, context.attempt.route, TestQuestion::Connects);
                if Box::pin(tester.first_passing(&[other])).await.is_some() {
                    return WaitEnd::FasterTarget(other);
                }
            }
            sleep(STAGGER).await;
        }
    }

    /// Records that the request has waited for its target to accept it for as long as it may.
    pub(in crate::forward) fn note_expired_connection(&self, context: SendContext<'_>) {
        self.note_overload(context, TargetCell::note_expired_connection);
    }

    /// Records that the client has left, which matters if the target has not accepted its request.
    pub(in crate::forward) fn note_abandoned_connection(&self, context: SendContext<'_>) {
        self.note_overload(context, |cell, late_since, now| {
            cell.note_abandoned_connection(affected_clients::of(context.exchange), late_since, now);
        });
    }

    /// If the request's connection is late, calls `note` with the moment since which it is, and the
    /// current time.
    fn note_overload(
        &self,
        context: SendContext<'_>,
        note: impl FnOnce(&TargetCell, Moment, Moment),
    ) {
        let policy = &context.attempt.route.payload.policy;
        // A relay ends its wait early, and leaves the rest of it to the sending node.
        let waits_to_the_end = policy.has_default_connect && context.scope != PlanScope::Target;
        let Some(since) = self.unaccepted_since.filter(|_| waits_to_the_end) else { return };

        let clock = context.attempt.worker.clock;
        let (late_since, now) = (clock.at(since.into_std()) + policy.timeouts.connect, clock.now());
        let target = context.attempt.target();
        let was_overloaded = target.cell.is_overloaded(now);
        note(&target.cell, late_since, now);

        if !was_overloaded && target.cell.is_overloaded(now) {
            tracing::warn!(
                rule = context.attempt.route.id.as_str(),
                url = &*target.text,
                ip = context.attempt.upstream().replica().map(tracing::field::display),
                "target is overloaded; excess requests may be sent to other targets"
            );
        }
    }
}

/// Chooses the target that would take the request if no overloaded target were available.
fn overflow_target(
    context: SendContext<'_>,
    env: &impl Environment,
    plan: &Plan<'_>,
) -> Option<usize> {
    let exchange = context.exchange;
    let upstreams = &context.attempt.route.payload.upstreams;
    let has_session = upstreams.sticky().is_some()
        || exchange.hash_key.is_some()
        || exchange.instance().is_some()
        || exchange.upgrade.is_bytes()
        || context.authenticates();
    if has_session || context.scope == PlanScope::Target {
        return None;
    }

    let now = exchange.worker.clock.now();
    let mut avoided = plan.tried().to_vec();
    avoided.extend((0..upstreams.len()).filter(|it| upstreams[*it].known.cell.is_overloaded(now)));
    env.pick_other_in_service(&avoided)
}
