//! Implements `waitForTarget`, which holds requests while no target of their rule accepts
//! connections or passes its health check.
//!
//! Waiting requests send nothing. One task per rule and thread tests the targets, and then releases
//! the requests one after another. Requests that are replayed to one instance have a queue and a
//! task of their own, so that they neither hold up other requests nor are released by other
//! targets.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};
use tradewind_balancer::plan::PlanScope;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;

use crate::compare::{TestQuestion, Tester};
use crate::exchange::Exchange;
use crate::exchange::instance::Instance;
use crate::exchange::queue_place::{MAX_WAITING, TEST_INTERVAL};
use crate::exchange::worker::Worker;
use crate::forward::attempt::TargetAttempt;
use crate::forward::context::SendContext;
use crate::forward::selection::{first_replica, first_target};
use crate::forward::waiting::unless_evicted;
use crate::routes::active::{ActiveRoute, ActiveRule, RouteTraffic};
use crate::transport::bodies::body::BodyProgress;
use crate::transport::failure::RequestFailure;

/// The interval between released requests. It is shortened if releasing all requests would exceed
/// `MAX_RELEASE_TIME`.
const RELEASE_INTERVAL: Duration = Duration::from_millis(5);
const MAX_RELEASE_TIME: Duration = Duration::from_secs(3);

/// The state that one request keeps across its waits for a target.
#[derive(Default)]
pub(super) struct TargetWait {
    deadline: Option<Instant>,
    has_ended: bool,
}

/// What requests wait for: any target of a rule, or one instance.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct QueueKey {
    rule: RuleId,
    instance: Option<Instance>,
}

/// The requests at this thread that wait for the same targets.
#[derive(Default)]
struct WaitQueue {
    /// One channel per request, which delivers the delay before the request continues.
    requests: Vec<oneshot::Sender<Duration>>,
    has_failed_test: bool,
}

/// Counts a waiting request until it is dropped.
pub(super) struct WaitingGuard<'r>(&'r AtomicU16);

thread_local! {
    static QUEUES: RefCell<BTreeMap<QueueKey, WaitQueue>> = RefCell::default();
}

/// Chooses the target for a request's first attempt, unless other requests are waiting for a target
/// and have found none.
#[inline]
pub(super) fn first_target_unless_waiting(
    route: &Arc<ActiveRoute>,
    exchange: &Exchange,
    now: Moment,
) -> Option<usize> {
    let must_wait = !route.payload.policy.forwarding.wait_for_target.is_zero()
        && QUEUES.with_borrow(|queues| {
            !queues.is_empty()
                && queues.get(&QueueKey::of(route, exchange)).is_some_and(|it| it.has_failed_test)
        });
    if must_wait { None } else { first_target(route, exchange, now) }
}

/// Chooses the target for the attempt after a wait. Returns `None` if the target has gone again.
pub(super) async fn target_after_wait(context: SendContext<'_>) -> Option<usize> {
    let TargetAttempt { route, index, .. } = *context.attempt;
    let now = context.exchange.worker.clock.now();
    if context.scope == PlanScope::Target {
        first_replica(context.exchange, route, index, now).await
    } else {
        first_target_unless_waiting(route, context.exchange, now)
    }
}

impl TargetWait {
    /// Waits until a target seems available. Returns `None` if waiting is not allowed or times out.
    ///
    /// Unless this node is the relay, `attempt` becomes a placeholder with the rule's current targets.
    pub(super) async fn wait<'r>(
        &mut self,
        exchange: &'r Exchange,
        scope: PlanScope,
        attempt: &mut TargetAttempt<'r>,
    ) -> Option<()> {
        let (_counted, deadline) = self.begin(exchange, attempt)?;
        if scope == PlanScope::Target {
            until_replica(deadline, exchange, attempt).await?;
        } else {
            until_target(deadline, exchange, attempt).await?;
        }

        self.has_ended = true;
        Some(())
    }

    /// Whether the request has waited for a target, and has then gone on.
    #[inline]
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Registers another wait and returns its deadline, or `None` if the request may not wait.
    fn begin<'r>(
        &mut self,
        exchange: &Exchange,
        attempt: &TargetAttempt<'r>,
    ) -> Option<(WaitingGuard<'r>, Instant)> {
        let TargetAttempt { route, progress, .. } = *attempt;
        let head_deadline = exchange.head_deadline(progress.moved());
        let own_deadline = head_deadline.min(Instant::now() + limit(route));
        let deadline = *self.deadline.get_or_insert(own_deadline);

        if deadline <= Instant::now() || exchange.mirrored.is_some() {
            return None;
        }
        Some((WaitingGuard::below_limit(&route.payload.stats.waiting)?, deadline))
    }
}

impl QueueKey {
    fn of(route: &ActiveRoute, exchange: &Exchange) -> QueueKey {
        QueueKey { rule: route.id.clone(), instance: exchange.required_instance().cloned() }
    }

    /// The indexes of the awaited targets in the rule's current `route`.
    fn targets(&self, route: &ActiveRoute) -> Range<usize> {
        match self.instance.as_ref().map(|it| it.find(route)) {
            None => 0..route.payload.upstreams.len(),
            Some(Ok(Some(index))) => index..index + 1,
            Some(_) => 0..0,
        }
    }
}

impl<'r> WaitingGuard<'r> {
    /// Counts a request whose queue has a limit of its own.
    pub(super) fn count(waiting: &'r AtomicU16) -> WaitingGuard<'r> {
        waiting.fetch_add(1, Relaxed);
        WaitingGuard(waiting)
    }

    fn below_limit(waiting: &'r AtomicU16) -> Option<WaitingGuard<'r>> {
        waiting
            .try_update(Relaxed, Relaxed, |count| (count < MAX_WAITING).then_some(count + 1))
            .ok()?;
        Some(WaitingGuard(waiting))
    }
}

impl Drop for WaitingGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Waits in the rule's queue, and then switches to the rule's current targets.
async fn until_target<'r>(
    deadline: Instant,
    exchange: &'r Exchange,
    attempt: &mut TargetAttempt<'r>,
) -> Option<()> {
    let TargetAttempt { worker, route, progress, .. } = *attempt;
    let head_deadline = exchange.head_deadline(progress.moved());

    let turn = async { join_queue(exchange, route).await.or(Err(RequestFailure::NoTarget)) };
    exchange.client.activity.has_awaited_target.set(true);
    let delay = wait_until(deadline, exchange, progress, turn).await?;
    sleep(delay.min((head_deadline - Instant::now()) / 2)).await;

    let present = exchange.start_over(with_present_targets(worker, route)?)?;
    *attempt = TargetAttempt::placeholder(worker, present, 0, progress);
    Some(())
}

/// Waits at a relay until a replica of the target is available.
///
/// Requests normally wait at the client's node, but that node cannot resend a large upload.
async fn until_replica(
    deadline: Instant,
    exchange: &Exchange,
    attempt: &TargetAttempt<'_>,
) -> Option<()> {
    let TargetAttempt { route, index, progress, .. } = *attempt;
    let tester = Tester::new(exchange, route, TestQuestion::Connects);
    let available = async {
        loop {
            // Jitter keeps the waiting requests from reaching the target all at once.
            sleep(rand::random_range(TEST_INTERVAL..2 * TEST_INTERVAL)).await;
            if tester.finds_replica(index).await {
                return Ok(());
            }
        }
    };
    wait_until(deadline, exchange, progress, available).await
}

/// Awaits `available`. Returns `None` if it fails, the deadline passes, or the node needs the room.
pub(super) async fn wait_until<T>(
    deadline: Instant,
    exchange: &Exchange,
    progress: &BodyProgress,
    available: impl Future<Output = Result<T, RequestFailure>>,
) -> Option<T> {
    tokio::select! {
        biased;
        result = timeout_at(deadline, unless_evicted(progress, available)) => result.ok()?.ok(),
        () = exchange.worker.until_displaced(Instant::now()) => None,
    }
}

/// Returns how long a request may wait for a target. If a health check selects targets by their
/// role, a request waits for its first result even without `waitForTarget`.
fn limit(route: &ActiveRoute) -> Duration {
    let unchecked = route.payload.upstreams.iter().find(|target| target.awaits_role());
    let first_result =
        unchecked.and_then(|it| it.check.as_ref()).map(|it| it.max_first_result_time());
    route.payload.policy.forwarding.wait_for_target.max(first_result.unwrap_or_default())
}

fn join_queue(exchange: &Exchange, route: &Arc<ActiveRoute>) -> oneshot::Receiver<Duration> {
    let (request, turn) = oneshot::channel();
    QUEUES.with_borrow_mut(|queues| {
        let queue = queues.entry(QueueKey::of(route, exchange)).or_insert_with_key(|key| {
            let tester = Tester::new(exchange, route, TestQuestion::Connects);
            tokio::task::spawn_local(serve_queue(exchange.worker.clone(), key.clone(), tester));
            WaitQueue::default()
        });
        queue.requests.push(request);
    });
    turn
}

/// Tests the awaited targets until one passes, all requests have left, or the rule is gone.
async fn serve_queue(worker: Rc<Worker>, key: QueueKey, mut tester: Tester) {
    let rule = &key.rule;
    tracing::debug!(rule = rule.as_str(), "queuing requests until a target is available");
    let waiting_at_node = loop {
        sleep(TEST_INTERVAL).await;
        let route = worker.routes.load().route(rule).cloned();
        let Some(route) = route.filter(|route| route.forwards()) else { break 0 };

        if tester.finds_any_target(&route, key.targets(&route), TEST_INTERVAL).await {
            break route.payload.stats.waiting.load(Relaxed);
        }

        // Forget the requests that have left, and stop if none remains.
        let is_empty = QUEUES.with_borrow_mut(|queues| {
            let queue = queues.entry(key.clone()).or_default();
            queue.has_failed_test = true;
            queue.requests.retain(|request| !request.is_closed());
            queue.requests.is_empty()
        });
        if is_empty {
            break 0;
        }
    };

    let requests =
        QUEUES.with_borrow_mut(|queues| queues.remove(&key)).unwrap_or_default().requests;
    tracing::debug!(
        rule = rule.as_str(),
        requests = requests.len(),
        "stopped waiting for a target"
    );

    // Release the requests at even intervals.
    let release_time = MAX_RELEASE_TIME.min(RELEASE_INTERVAL * u32::from(waiting_at_node));
    let interval = release_time / requests.len().max(1) as u32;
    for (position, request) in (0..).zip(requests) {
        // Ignore the error, which means that the request's client has left.
        let _ = request.send(interval * position);
    }
}

/// Returns the route with its rule's current targets. Returns `None` if the rule is gone, or has
/// changed so that it might reject the request.
pub(super) fn with_present_targets(
    worker: &Worker,
    route: &ActiveRoute,
) -> Option<Arc<ActiveRoute>> {
    let present = worker.routes.load().route(&route.id)?.clone();
    let admits_the_same = present.rule.hosts == route.rule.hosts
        && present.rule.alternatives == route.rule.alternatives
        && present.rule.filters == route.rule.filters
        && present.rule.internal == route.rule.internal;
    if !admits_the_same
        || !present.forwards()
        || !Arc::ptr_eq(&present.payload.stats, &route.payload.stats)
    {
        return None;
    }

    Some(Arc::new(present.with_payload(ActiveRule {
        upstreams: present.payload.upstreams.clone(),
        stats: route.payload.stats.clone(),
        policy: route.payload.policy.clone(),
        version: present.payload.version,
    })))
}
