//! The order in which the requests of one rule get a slot at its full targets.
//!
//! The tenant with the fewest open requests goes next, and among equals the oldest request. If the
//! queue is too long, the tenant with the most waiting requests loses its newest. Requests without a
//! tenant count as one tenant. Waiting and the capacity of targets are handled elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

type Tenant = Option<Arc<str>>;

/// The queue of one rule, which all threads share.
#[derive(Debug, Default)]
pub(crate) struct RuleQueue {
    /// A request is told when it is admitted. Its sender is dropped if it is evicted.
    pub(crate) requests: Mutex<FairQueue<oneshot::Sender<()>>>,
    /// Whether a task looks for free slots. It changes only while `requests` is locked.
    pub(crate) is_watched: AtomicBool,
}

/// Identifies a request, from its arrival until it leaves. Older requests have lower numbers.
#[derive(Debug)]
pub(crate) struct Ticket {
    tenant: Tenant,
    number: u64,
}

/// The waiting and the admitted requests of a rule. `W` wakes a waiting request.
#[derive(Debug)]
pub(crate) struct FairQueue<W> {
    /// The tenants that have a request.
    tenants: BTreeMap<Tenant, TenantRequests<W>>,
    /// The waiting tenants, by their number of open requests and their oldest waiting one.
    by_turn: BTreeMap<(usize, u64), Tenant>,
    /// The waiting tenants, by their number of waiting requests and their newest one.
    by_length: BTreeMap<(usize, u64), Tenant>,
    waiting: usize,
    /// The admitted requests that no target counts at the moment: those before their first attempt,
    /// or between two attempts.
    unplaced: BTreeSet<u64>,
    last_number: u64,
}

#[derive(Debug)]
struct TenantRequests<W> {
    open: BTreeSet<u64>,
    waiting: BTreeMap<u64, W>,
}

impl<W> FairQueue<W> {
    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Whether a new request would be admitted at once, if the targets have `free` slots.
    pub(crate) fn has_room(&self, free: usize) -> bool {
        self.waiting == 0 && free > self.unplaced.len()
    }

    /// Whether the request has a tenant, and that tenant has another open request.
    pub(crate) fn is_tenant_served(&self, ticket: &Ticket) -> bool {
        let requests = self.tenants.get(&ticket.tenant);
        ticket.tenant.is_some()
            && requests.is_some_and(|it| it.open.iter().any(|open| *open != ticket.number))
    }

    /// Adds a waiting request.
    pub(crate) fn join(&mut self, tenant: Tenant, waker: W) -> Ticket {
        self.last_number += 1;
        let number = self.last_number;
        self.update(&tenant, |requests| requests.waiting.insert(number, waker));
        Ticket { tenant, number }
    }

    /// Admits the next request, if the targets have room for it in their `free` slots.
    pub(crate) fn admit(&mut self, free: usize) -> Option<W> {
        let (&(_, number), tenant) = self.by_turn.first_key_value()?;
        if free <= self.unplaced.len() {
            return None;
        }

        self.unplaced.insert(number);
        self.update(&tenant.clone(), |requests| {
            requests.open.insert(number);
            requests.waiting.remove(&number)
        })
    }

    /// Removes one request if more than `most` are waiting.
    pub(crate) fn evict(&mut self, most: usize) -> Option<W> {
        let (&(_, number), tenant) =
            self.by_length.last_key_value().filter(|_| self.waiting > most)?;
        self.update(&tenant.clone(), |requests| requests.waiting.remove(&number))
    }

    /// Records whether a target counts this admitted request among its open ones.
    pub(crate) fn set_placed(&mut self, ticket: &Ticket, is_placed: bool) {
        if is_placed {
            self.unplaced.remove(&ticket.number);
        } else {
            self.unplaced.insert(ticket.number);
        }
    }

    /// Removes a request, whether it is waiting, admitted or evicted.
    pub(crate) fn leave(&mut self, ticket: &Ticket) {
        self.unplaced.remove(&ticket.number);
        self.update(&ticket.tenant, |requests| {
            requests.open.remove(&ticket.number);
            requests.waiting.remove(&ticket.number);
        });
    }

    /// Changes the requests of a tenant, and keeps the indexes in step.
    fn update<T>(
        &mut self,
        tenant: &Tenant,
        change: impl FnOnce(&mut TenantRequests<W>) -> T,
    ) -> T {
        let new = || TenantRequests { open: BTreeSet::new(), waiting: BTreeMap::new() };
        let requests = self.tenants.entry(tenant.clone()).or_insert_with(new);
        if let Some([turn, length]) = requests.ranks() {
            self.by_turn.remove(&turn);
            self.by_length.remove(&length);
        }
        self.waiting -= requests.waiting.len();

        let result = change(requests);

        self.waiting += requests.waiting.len();
        if let Some([turn, length]) = requests.ranks() {
            self.by_turn.insert(turn, tenant.clone());
            self.by_length.insert(length, tenant.clone());
        } else if requests.open.is_empty() {
            self.tenants.remove(tenant);
        }
        result
    }
}

impl<W> TenantRequests<W> {
    /// The tenant's keys in `by_turn` and `by_length`. `None` if no request is waiting.
    fn ranks(&self) -> Option<[(usize, u64); 2]> {
        let (oldest, _) = self.waiting.first_key_value()?;
        let (newest, _) = self.waiting.last_key_value()?;
        Some([(self.open.len(), *oldest), (self.waiting.len(), *newest)])
    }
}

impl<W> Default for FairQueue<W> {
    fn default() -> Self {
        FairQueue {
            tenants: BTreeMap::new(),
            by_turn: BTreeMap::new(),
            by_length: BTreeMap::new(),
            waiting: 0,
            unplaced: BTreeSet::new(),
            last_number: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Adds one request for each name, such as `a1` of the tenant `a`.
    fn queue_of(names: &[&'static str]) -> (FairQueue<&'static str>, Vec<Ticket>) {
        let mut queue = FairQueue::default();
        let tickets = names.iter().map(|name| queue.join(Some(name[..1].into()), *name)).collect();
        (queue, tickets)
    }

    #[test]
    fn tenant_with_the_fewest_open_requests_goes_next() {
        let (mut queue, _) = queue_of(&["a1", "a2", "a3", "b1", "b2", "c1"]);

        let order = Vec::from_iter(std::iter::from_fn(|| queue.admit(usize::MAX)));

        assert_eq!(order, ["a1", "b1", "c1", "a2", "b2", "a3"]);
    }

    #[test]
    fn tenant_with_the_most_waiting_requests_loses_its_newest() {
        let (mut queue, _) = queue_of(&["a1", "a2", "a3", "b1", "c1"]);

        let order = Vec::from_iter(std::iter::from_fn(|| queue.evict(2)));

        assert_eq!(order, ["a3", "a2", "c1"]);
    }

    #[test]
    fn request_keeps_its_slot_while_no_target_counts_it() {
        let (mut queue, tickets) = queue_of(&["a1", "a2"]);
        assert_eq!([queue.admit(1), queue.admit(1)], [Some("a1"), None]);

        queue.set_placed(&tickets[0], true);
        queue.set_placed(&tickets[0], false);
        assert_eq!(queue.admit(1), None);

        queue.leave(&tickets[0]);
        assert_eq!(queue.admit(1), Some("a2"));
    }

    proptest! {
        #[test]
        fn queue_is_empty_once_all_have_left(steps in prop::collection::vec((0..5_u8, 0..4_usize), 0..60)) {
            let (mut queue, mut tickets) = (FairQueue::default(), Vec::new());

            for (step, number) in steps {
                match step {
                    0 => _ = queue.admit(number),
                    1 => _ = queue.evict(number),
                    2 if number < tickets.len() => queue.leave(&tickets.remove(number)),
                    _ => tickets.push(queue.join((number > 0).then(|| number.to_string().into()), ())),
                }
                prop_assert!(queue.waiting() + queue.unplaced.len() <= tickets.len());
            }
            tickets.iter().for_each(|ticket| queue.leave(ticket));

            prop_assert!(queue.has_room(1) && queue.tenants.is_empty());
            prop_assert!(queue.by_turn.is_empty() && queue.by_length.is_empty());
        }
    }
}
