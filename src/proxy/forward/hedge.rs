//! `retry.hedge`: sends a copy of a late request to a second target, and takes the first good response.
//!
//! `balancer/hedge.rs` decides when and where. The caller sees a single attempt, that of the winner, so
//! neither the client nor the cache gets anything from the loser.

pub(super) mod detached;

use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use http::{Method, request};
use http_body::Body;
use tokio::time::{Instant, timeout};
use tradewind_balancer::hedge::Hedging;
use tradewind_balancer::plan::Plan;
use tradewind_balancer::sticky::Visit;
use tradewind_model::reports::hedges::HedgeResult;
use tradewind_model::rule::Balance;

use crate::exchange::Exchange;
use crate::exchange::queue_place::has_room;
use crate::forward::attempt::TargetAttempt;
use crate::forward::hedge::detached::{AttemptResult, DetachedAttempt, EndedAttempt, is_good};
use crate::forward::plan_loop;
use crate::forward::selection::second_target;
use crate::forward::sender::{GivenUp, Sender};
use crate::routes::active::ActiveRule;
use crate::transport::bodies::body::RequestBody;
use crate::upstream::connection_auth;
use crate::upstream::relays::Relay;

/// The first attempt of a hedged request, and its race against a copy.
struct HedgeRace<'a, 'r> {
    exchange: &'a Exchange,
    /// The request's own attempt. Its state moves into a `DetachedAttempt` when the race begins.
    home: &'a mut TargetAttempt<'r>,
}

/// Records the hedging result of a late request when dropped, even if the client disconnects during
/// the race.
struct LateRequest<'e> {
    exchange: &'e Exchange,
    rule: &'e ActiveRule,
    result: HedgeResult,
}

/// Returns why a request cannot be hedged, as text for `explain`. `sends_data` is whether the
/// request has a body or asks for an upgrade.
pub(crate) fn exclusion(
    rule: &ActiveRule,
    parts: &request::Parts,
    sends_data: bool,
    visit: Visit,
) -> Option<&'static str> {
    if !matches!(parts.method, Method::GET | Method::HEAD) {
        Some("the method is not GET or HEAD")
    } else if sends_data {
        Some("the request has a body or is an upgrade request")
    } else if may_end_sign_in(parts) {
        Some("the request may be a sign-in callback with a single-use code")
    } else if rule.policy.replay_headers().is_some() {
        Some("the rule has a replay filter")
    } else if rule.policy.retry.attempts < 2 {
        Some("retry.attempts is 1")
    } else if rule.upstreams.len() < 2 {
        Some("the rule has only one target")
    } else if matches!(rule.policy.balance, Balance::First | Balance::Hash(_))
        || visit.target.is_some()
        || connection_auth::is_used(&parts.headers)
    {
        Some("the request is pinned to one target")
    } else {
        None
    }
}

/// Whether the request may complete a sign-in with a one-time code.
///
/// This applies to browser navigations from another origin, such as an identity provider or a link
/// in an email, and to OAuth callbacks (RFC 6749, section 4.1.2).
fn may_end_sign_in(parts: &request::Parts) -> bool {
    let has_header =
        |name, value: &str| parts.headers.get(name).is_some_and(|found| found == value);
    if has_header("sec-fetch-mode", "navigate") && !has_header("sec-fetch-site", "same-origin") {
        return true;
    }

    let parameters = parts.uri.query().unwrap_or_default().split('&');
    let has_parameter = |name| parameters.clone().any(|pair| pair.split('=').next() == Some(name));
    has_parameter("code") && has_parameter("state")
}

/// Whether a request whose rule has `retry.hedge` may be hedged.
pub(super) fn applies(rule: &ActiveRule, exchange: &Exchange, body: &RequestBody) -> bool {
    let sends_data = !body.is_end_stream() || exchange.upgrade.is_tunnel();
    exclusion(rule, &exchange.parts, sends_data, exchange.sticky.get()).is_none()
        && exchange.preferred_target.get().is_none()
        && exchange.client.known_bound_connections().is_none()
}

/// Runs the first attempt of a request, and sends a copy if the response is late. After a failure,
/// the plan takes over.
pub(super) async fn run(
    exchange: &Exchange,
    plan: &mut Plan<'_>,
    sender: &mut Sender<'_>,
) -> AttemptResult {
    let attempt = sender.context().attempt;
    let hedging = Hedging(&attempt.route.payload.stats.selector);
    let begun = Instant::now();

    // Send the request without hedging while the rule has too few latency samples.
    let Some(delay) = hedging.delay(&attempt.target().cell) else {
        let first = plan.first(sender);
        let result = plan_loop::follow(plan, sender, first).await;
        if plan.tried().is_empty() && !sender.has_awaited_target() {
            earn(sender.context().attempt, &result, begun.elapsed());
        }
        return result;
    };

    // Race a copy after the delay.
    let mut race = HedgeRace { exchange, home: sender.attempt_mut() };
    let ended = race.run_with_copy_after(delay, plan).await;
    earn(&ended.attempt, &ended.result, ended.took);
    exchange.recorder.adopt_attempt(&ended.recorder, ended.attempt.index);

    // Adopt the winning attempt. Return an acceptable response, or let the plan decide on a retry.
    let path = Relay::path_of(ended.attempt.path.node().map(|it| &**it));
    let failure = match sender.adopt(ended.attempt, ended.result, begun.elapsed(), plan) {
        Ok(response) => return Ok(response),
        Err(failure) => failure,
    };

    let next = plan.after_hedge(path, failure, sender.timing(), sender);
    plan_loop::follow(plan, sender, next).await
}

/// Records the latency of a target's good response, and credits the rule's hedging budget.
fn earn(attempt: &TargetAttempt<'_>, result: &AttemptResult, took: Duration) {
    if result.as_ref().is_ok_and(is_good) && !attempt.is_from_parents_cache() {
        Hedging(&attempt.route.payload.stats.selector).earn(&attempt.target().cell, took);
    }
}

impl<'r> HedgeRace<'_, 'r> {
    async fn run_with_copy_after(
        &mut self,
        delay: Duration,
        plan: &mut Plan<'_>,
    ) -> EndedAttempt<'r> {
        let exchange = self.exchange;
        let interim = exchange.interim.as_ref().map(|_| Rc::default());
        let own = Exchange { interim, parent: exchange.parent.clone(), ..exchange.for_attempt() };
        let mut first = DetachedAttempt::start(self.home, own, None);
        if let Ok(ended) = timeout(delay, self.wait_alone(&mut first)).await {
            return ended;
        }

        let rule = &self.home.route.payload;
        let mut late = LateRequest { exchange, rule, result: HedgeResult::Withheld };
        let Some(copy) = self.start_copy(plan) else {
            drop(late);
            return self.wait_alone(&mut first).await;
        };

        late.result = HedgeResult::Lost;
        let ended = self.race(first, copy, plan).await;
        if ended.attempt.index != self.home.index {
            late.result = HedgeResult::Won;
        }
        ended
    }

    /// Waits for the first attempt while no copy is running, and forwards its early hints.
    async fn wait_alone(&self, first: &mut DetachedAttempt) -> EndedAttempt<'r> {
        poll_fn(|cx| {
            let polled = first.poll(self.home, cx);
            if let (Some(client), Some(hints)) = (&self.exchange.interim, &first.exchange.interim) {
                client.take_from(hints);
            }
            polled
        })
        .await
    }

    /// Starts the hedged copy, or returns `None` if it is withheld. The copy bypasses parents,
    /// because there it would only join the slow fetch.
    fn start_copy(&self, plan: &mut Plan<'_>) -> Option<DetachedAttempt> {
        let exchange = self.exchange;
        let TargetAttempt { worker, route, progress, .. } = *self.home;
        if !plan.retries().has_any()
            || exchange.recorder.is_limit_reached()
            || !has_room(worker, route)
        {
            return None;
        }

        let target = second_target(&route.payload, exchange, self.home.index)?;
        let advance = Hedging(&route.payload.stats.selector).spend()?;

        plan.count_hedge(target);
        exchange.recorder.attempt(target);
        let mut copy = TargetAttempt::begin(worker, route, target, progress, worker.clock.now());
        Some(DetachedAttempt::start(&mut copy, exchange.for_attempt(), Some(advance)))
    }

    /// Races both attempts and returns the winner. If neither wins, returns the first attempt, as
    /// without hedging.
    async fn race(
        &self,
        mut first: DetachedAttempt,
        mut copy: DetachedAttempt,
        plan: &Plan<'_>,
    ) -> EndedAttempt<'r> {
        let mut earlier = poll_fn(|cx| match copy.poll(self.home, cx) {
            Poll::Pending => first.poll(self.home, cx),
            ended @ Poll::Ready(_) => ended,
        })
        .await;

        let mut other = if earlier.attempt.index == self.home.index { copy } else { first };
        if self.is_won_by(&earlier, plan) {
            other.lose(&earlier);
            return earlier;
        }

        record_error(&mut earlier, self.exchange);
        let mut later = poll_fn(|cx| other.poll(self.home, cx)).await;
        if later.attempt.index == self.home.index || self.is_won_by(&later, plan) {
            return later;
        }

        record_error(&mut later, self.exchange);
        earlier
    }

    /// Whether the ended attempt wins the race.
    ///
    /// A 4xx response to the first attempt wins unless the rule retries it, so that hedging never
    /// delays it. A 4xx response to the copy does not win, because its target may be refusing every
    /// request at once.
    fn is_won_by(&self, ended: &EndedAttempt<'_>, plan: &Plan<'_>) -> bool {
        let Ok(response) = &ended.result else { return false };
        let status = response.head.status();
        is_good(response)
            || ended.attempt.index == self.home.index
                && status.is_client_error()
                && !plan.retries().names(status, None)
    }
}

fn record_error(ended: &mut EndedAttempt<'_>, exchange: &Exchange) {
    let result = match &ended.result {
        Ok(response) => {
            ended.attempt.respond(exchange, &response.head, response.at);
            Ok(response.head.status().as_u16())
        }
        Err(GivenUp { error, failure }) => {
            ended.attempt.fail_without_response(*error, failure);
            Err(*error)
        }
    };

    if let Some(trace) = &exchange.trace {
        trace.attempt_ended(ended.attempt.index, result);
    }
}

impl Drop for LateRequest<'_> {
    fn drop(&mut self) {
        self.exchange.recorder.hedged(self.result);
        self.rule.stats.counters.count(self.result.counter());
    }
}
