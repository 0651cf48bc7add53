//! Tracks the requests and tunnels that give way when a limit is reached, because they only wait
//! for something that may never come.
//!
//! These are silent, half-closed tunnels, whose peer has often forgotten its socket, and requests
//! that wait for an unreachable target to return.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use tokio::sync::Semaphore;
use tokio::time::Instant;
use tradewind_model::lock::Locked;

#[derive(Debug, Default)]
pub(crate) struct Displaceable(Mutex<Lists>);

/// A limit against which a request or tunnel is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    /// The requests, descriptors and memory of the node.
    Node,
    /// A traffic thread's share of `--max-connections`, identified by the address of its semaphore.
    Thread(usize),
    /// The `maxInFlight` of a rule or site, identified by the address of its counter.
    Rule(usize),
}

/// The time from which an entry may be ended, and a random number that makes the key unique.
type Key = (Instant, u64);

#[derive(Debug, Default)]
struct Lists {
    /// The waker and the limits of each entry. Removing an entry ends its request or tunnel.
    entries: BTreeMap<Key, (Waker, Vec<Limit>)>,
    by_limit: BTreeMap<Limit, BTreeSet<Key>>,
}

/// Keeps a request or tunnel listed in `Displaceable` until it is dropped.
pub(crate) struct DisplaceableEntry {
    all: Arc<Displaceable>,
    key: Key,
}

impl Limit {
    pub(crate) fn of_thread(connections: &Semaphore) -> Limit {
        Limit::Thread(std::ptr::from_ref(connections).addr())
    }

    pub(crate) fn of_rule(in_flight: &AtomicU32) -> Limit {
        Limit::Rule(std::ptr::from_ref(in_flight).addr())
    }
}

impl Displaceable {
    pub(crate) fn list(
        self: &Arc<Self>,
        kept_until: Instant,
        limits: Vec<Limit>,
    ) -> DisplaceableEntry {
        let key = (kept_until, rand::random());
        let mut lists = self.0.locked();
        for limit in &limits {
            lists.by_limit.entry(*limit).or_default().insert(key);
        }
        lists.entries.insert(key, (Waker::noop().clone(), limits));
        DisplaceableEntry { all: self.clone(), key }
    }

    /// Ends the entry under `limit` that has been displaceable the longest, and returns whether
    /// there was one. The capacity is freed when the entry's task next runs.
    #[cold]
    pub(crate) fn end_one(&self, limit: Limit) -> bool {
        let mut lists = self.0.locked();
        let Some(&key @ (kept_until, _)) = lists.by_limit.get(&limit).and_then(BTreeSet::first)
        else {
            return false;
        };
        if Instant::now() < kept_until {
            return false;
        }

        if let Some(task) = lists.remove(key) {
            task.wake();
        }
        true
    }
}

impl Lists {
    fn remove(&mut self, key: Key) -> Option<Waker> {
        let (task, limits) = self.entries.remove(&key)?;
        for limit in limits {
            let keys = self.by_limit.entry(limit).or_default();
            keys.remove(&key);
            if keys.is_empty() {
                self.by_limit.remove(&limit);
            }
        }
        Some(task)
    }
}

impl DisplaceableEntry {
    /// Returns `Ready` once the request or tunnel has to end.
    pub(crate) fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut lists = self.all.0.locked();
        let Some((task, _)) = lists.entries.get_mut(&self.key) else { return Poll::Ready(()) };
        task.clone_from(cx.waker());
        Poll::Pending
    }
}

impl Drop for DisplaceableEntry {
    fn drop(&mut self) {
        self.all.0.locked().remove(self.key);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const MINUTE: Duration = Duration::from_mins(1);

    #[tokio::test(start_paused = true)]
    async fn limit_evicts_only_matching_tunnels_after_grace_period() {
        let all = Arc::<Displaceable>::default();
        let has_ended = |it: &DisplaceableEntry| {
            it.poll_ended(&mut Context::from_waker(Waker::noop())).is_ready()
        };

        let oldest = all.list(Instant::now() + MINUTE, vec![Limit::Node]);
        tokio::time::advance(Duration::from_secs(1)).await;
        let limited = all.list(Instant::now() + MINUTE, vec![Limit::Node, Limit::Rule(1)]);
        let young = all.list(Instant::now() + MINUTE, vec![Limit::Node]);
        assert!(!all.end_one(Limit::Rule(1)));

        assert!(!all.end_one(Limit::Node));

        tokio::time::advance(MINUTE).await;
        assert!(!all.end_one(Limit::Rule(2)));
        assert!(all.end_one(Limit::Rule(1)));
        assert!(!has_ended(&oldest));
        assert!(has_ended(&limited));
        assert!(!has_ended(&young));

        assert!(all.end_one(Limit::Node));
        assert!(has_ended(&oldest));
        assert!(!has_ended(&young));

        drop(young);
        assert!(!all.end_one(Limit::Node));
    }
}
