//! A request's place in its rule's queue: first among the waiting requests, and then a slot at the
//! targets.
//!
//! Slots are counted by the targets, which other rules may share. A request that leaves passes its
//! slot on at once, and a periodic test finds the slots that have come free in other ways.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::oneshot;
use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;

use crate::exchange::worker::Worker;
use crate::routes::active::ActiveRoute;
use crate::routes::capacity::free_slots;
use crate::transport::fair_queue::{FairQueue, RuleQueue, Ticket};

/// The maximum number of waiting requests per rule and node: a tenth of the default
/// `--max-requests`.
pub(crate) const MAX_WAITING: u16 = 10_000;
/// How often the targets of waiting requests are tested.
pub(crate) const TEST_INTERVAL: Duration = Duration::from_millis(200);

/// Leaves the queue when it is dropped.
pub(crate) struct QueuePlace {
    queue: ThreadQueue,
    ticket: Ticket,
}

/// A rule's queue, as one thread uses it.
#[derive(Clone)]
struct ThreadQueue {
    worker: Rc<Worker>,
    rule: RuleId,
    shared: Arc<RuleQueue>,
}

impl QueuePlace {
    /// Joins the rule's queue. The receiver gets a message once the request has a slot, which may be
    /// at once. It is closed if the request is evicted.
    pub(crate) fn take(
        worker: &Rc<Worker>,
        route: &ActiveRoute,
        tenant: Option<Arc<str>>,
    ) -> (QueuePlace, oneshot::Receiver<()>) {
        let shared = route.payload.stats.queue.get_or_init(Arc::default);
        let queue =
            ThreadQueue { worker: worker.clone(), rule: route.id.clone(), shared: shared.clone() };
        let (waker, turn) = oneshot::channel();

        let mut requests = shared.requests.locked();
        let ticket = requests.join(tenant, waker);
        queue.admit(&mut requests);
        requests.evict(max_waiting(worker));
        if requests.waiting() > 0 && !shared.is_watched.swap(true, Relaxed) {
            tokio::task::spawn_local(queue.clone().watch());
        }

        (QueuePlace { queue, ticket }, turn)
    }

    /// Records whether a target counts the admitted request among its open ones.
    #[inline(never)]
    pub(super) fn set_placed(&self, is_placed: bool) {
        let mut requests = self.queue.shared.requests.locked();
        requests.set_placed(&self.ticket, is_placed);
        // Another thread may have seen the request both at its target and as unplaced.
        self.queue.admit(&mut requests);
    }

    /// Whether the request has a tenant, and other requests of that tenant have a slot.
    pub(crate) fn is_tenant_served(&self) -> bool {
        self.queue.shared.requests.locked().is_tenant_served(&self.ticket)
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        let mut requests = self.queue.shared.requests.locked();
        requests.leave(&self.ticket);
        self.queue.admit(&mut requests);
    }
}

impl ThreadQueue {
    /// Admits as many requests as the rule's current targets have room for. Admits all if the rule
    /// is gone or has no queue any more.
    fn admit(&self, requests: &mut FairQueue<oneshot::Sender<()>>) {
        if requests.waiting() == 0 {
            return;
        }

        let routes = self.worker.routes.load();
        let rule = routes.route(&self.rule).map(|route| &route.payload);
        let rule = rule.filter(|rule| rule.policy.limits.queue.is_some());
        let free = rule.map_or(usize::MAX, |rule| free_slots(rule, self.worker.clock.now()));
        while let Some(request) = requests.admit(free) {
            // The error means that the request is about to leave, which frees its slot again.
            let _ = request.send(());
        }
    }

    /// Looks for free slots until no request is waiting.
    async fn watch(self) {
        loop {
            tokio::time::sleep(TEST_INTERVAL).await;

            let mut requests = self.shared.requests.locked();
            self.admit(&mut requests);
            if requests.waiting() == 0 {
                return self.shared.is_watched.store(false, Relaxed);
            }
        }
    }
}

/// Whether a further request could go to the rule's targets without waiting.
pub(crate) fn has_room(worker: &Worker, route: &ActiveRoute) -> bool {
    let rule = &route.payload;
    rule.policy.limits.queue.is_none() || {
        let requests = rule.stats.queue.get_or_init(Arc::default).requests.locked();
        requests.has_room(free_slots(rule, worker.clock.now()))
    }
}

/// The length of a queue. On a small node, it stays well below the node's own limits, which would
/// refuse requests without regard to their tenants.
fn max_waiting(worker: &Worker) -> usize {
    let of_descriptors = worker.bounds.descriptors as usize / 4;
    usize::from(MAX_WAITING).min(worker.shedding.most_requests() / 2).min(of_descriptors)
}
