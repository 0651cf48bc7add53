//! The threads that compute password hashes, and the checks that wait for them.
//!
//! These threads do nothing else, so a check never waits for a DNS lookup or a disk, as it could in
//! Tokio's blocking pool. They are started when there is work, and end when there is none.
//!
//! Invariant: the checks of one host leave one thread free, so the check of another host starts at
//! once, however long a hash takes.

use std::collections::HashMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::watch;
use tradewind_model::lock::Locked;

use super::fair_queue::FairQueue;
use crate::phases::auth::results::AuthCacheKey;

/// The maximum number of queued checks. With bcrypt's usual cost, one thread needs half a minute
/// for that many.
const MAX_WAITING: usize = 512;

/// Runs password checks on threads of its own. Clones share the threads.
#[derive(Clone)]
pub(super) struct HashPool(Arc<Mutex<State>>);

pub(super) struct PasswordCheck {
    /// Identifies the check. Checks with the same key have the same result, and run only once.
    pub(super) key: AuthCacheKey,
    pub(super) requester: Requester,
    /// Returns whether the password is right.
    pub(super) work: Box<dyn FnOnce() -> bool + Send>,
}

/// The groups of the fair queue that a check belongs to, from the widest to the narrowest.
#[derive(Clone, Copy)]
pub(super) struct Requester {
    /// The request's rule. It is the widest group, because a client could gain extra turns by
    /// inventing hosts that match a wildcard.
    pub(super) rule: AuthCacheKey,
    pub(super) host: AuthCacheKey,
    pub(super) client: AuthCacheKey,
    /// The user name. It gives separate turns to users who share one address behind a NAT.
    pub(super) user: AuthCacheKey,
}

/// A handle to the result of a queued or running check. A check whose tickets are all dropped is
/// skipped.
pub(super) struct CheckTicket(watch::Receiver<Option<bool>>);

struct State {
    threads_per_host: usize,
    waiting: FairQueue<AuthCacheKey, PasswordCheck>,
    /// For each thread, the host of the check that it runs.
    running: Vec<AuthCacheKey>,
    /// Where the result of each waiting or running check is sent.
    results: HashMap<AuthCacheKey, watch::Sender<Option<bool>>>,
}

impl HashPool {
    /// A pool with at most `threads_per_host + 1` threads.
    pub(super) fn new(threads_per_host: usize) -> HashPool {
        HashPool(Arc::new(Mutex::new(State {
            threads_per_host,
            waiting: FairQueue::new(),
            running: Vec::new(),
            results: HashMap::new(),
        })))
    }

    /// Queues a check, unless one with the same key is already queued or running.
    pub(super) fn submit(&self, check: PasswordCheck) -> CheckTicket {
        let mut state = self.state();
        if let Some(result) = state.results.get(&check.key) {
            return CheckTicket(result.subscribe());
        }

        let (sender, receiver) = watch::channel(None);
        state.results.insert(check.key, sender);
        let Requester { rule, host, client, user } = check.requester;
        state.waiting.push(&[rule, host, client, user], check);

        let first = state.start_next();
        if state.waiting.len() > MAX_WAITING
            && let Some(evicted) = state.waiting.evict()
        {
            state.results.remove(&evicted.key);
        }
        drop(state);

        if let Some(first) = first {
            self.spawn(first);
        }
        CheckTicket(receiver)
    }

    fn spawn(&self, first: PasswordCheck) {
        let key = first.key;
        let host = first.requester.host;

        let pool = self.clone();
        let thread = std::thread::Builder::new().name("passwords".to_owned());
        if let Err(error) = thread.spawn(move || pool.run(first)) {
            tracing::warn!(%error, "failed to start a password verification thread");
            self.state().finish(key, host, None);
        }
    }

    /// Runs checks until none is left that may start.
    fn run(&self, first: PasswordCheck) {
        let mut next = Some(first);
        while let Some(PasswordCheck { key, requester, work }) = next {
            let is_right = catch_unwind(AssertUnwindSafe(work)).unwrap_or(false);
            let mut state = self.state();
            state.finish(key, requester.host, Some(is_right));
            next = state.start_next();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.locked()
    }
}

impl fmt::Debug for HashPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HashPool").finish_non_exhaustive()
    }
}

impl CheckTicket {
    /// Waits for the check and returns whether the password is correct. Returns `None` if the check
    /// was dropped because the queue was full.
    pub(super) async fn result(mut self) -> Option<bool> {
        *self.0.wait_for(Option::is_some).await.ok()?
    }
}

impl State {
    /// Takes the next check that may run now, and counts it as running.
    fn start_next(&mut self) -> Option<PasswordCheck> {
        if self.running.len() > self.threads_per_host {
            return None;
        }

        loop {
            let check = self.waiting.pop(&|check| {
                let of_host = self.running.iter().filter(|host| **host == check.requester.host);
                of_host.count() < self.threads_per_host
            })?;

            if self.results.get(&check.key).is_some_and(|result| !result.is_closed()) {
                self.running.push(check.requester.host);
                return Some(check);
            }
            self.results.remove(&check.key);
        }
    }

    fn finish(&mut self, key: AuthCacheKey, host: AuthCacheKey, result: Option<bool>) {
        if let Some(index) = self.running.iter().position(|running| *running == host) {
            self.running.swap_remove(index);
        }
        if let Some(sender) = self.results.remove(&key) {
            sender.send_replace(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;
    use crate::phases::auth::results::KeyDigest;

    /// A pool with one thread per host, in which a check of the host `blog` runs until `release`.
    struct BusyPool {
        pool: HashPool,
        gate: Sender<()>,
        /// The passwords of the other checks, in the order in which they ran.
        ran: (Sender<String>, Receiver<String>),
    }

    fn key(text: &str) -> AuthCacheKey {
        let mut digest = KeyDigest::new(&[0; 32]);
        digest.add(text);
        digest.finish()
    }

    fn requester(host: &str, client: &str) -> Requester {
        Requester { rule: key("one"), host: key(host), client: key(client), user: key("anna") }
    }

    impl BusyPool {
        fn start() -> BusyPool {
            let pool = HashPool::new(1);
            let (gate, opened) = channel();
            let work = Box::new(move || opened.recv().is_ok());
            pool.submit(PasswordCheck {
                key: key("slow"),
                requester: requester("blog", "a"),
                work,
            });
            BusyPool { pool, gate, ran: channel() }
        }

        fn submit(&self, host: &str, client: &str, password: &str) -> CheckTicket {
            let (ran, own) = (self.ran.0.clone(), password.to_owned());
            let work = Box::new(move || ran.send(own.clone()).is_ok() && own == "right");
            self.pool.submit(PasswordCheck {
                key: key(password),
                requester: requester(host, client),
                work,
            })
        }

        fn release(&self) {
            self.gate.send(()).unwrap();
        }

        fn ran(&self) -> Vec<String> {
            self.ran.1.try_iter().collect()
        }
    }

    #[tokio::test]
    async fn busy_host_does_not_delay_other_password_checks() {
        let busy = BusyPool::start();
        let _waiting = busy.submit("blog", "b", "wrong");
        assert_eq!(busy.submit("wiki", "a", "right").result().await, Some(true));
        assert_eq!(busy.ran(), ["right"]);
    }

    #[tokio::test]
    async fn duplicate_and_abandoned_password_checks_are_skipped() {
        let busy = BusyPool::start();
        drop(busy.submit("blog", "a", "abandoned"));
        let mut tickets: Vec<CheckTicket> =
            (0..40).map(|_| busy.submit("blog", "a", "right")).collect();
        // The request that has queued the check leaves, and the others still need it.
        tickets.remove(0);
        busy.release();
        for ticket in tickets {
            assert_eq!(ticket.result().await, Some(true));
        }
        assert_eq!(busy.ran(), ["right"]);
    }

    #[tokio::test]
    async fn full_password_queue_drops_checks_of_flooding_client() {
        let busy = BusyPool::start();
        let guess = |number: usize| busy.submit("blog", "a", &number.to_string());
        let mut guesses: Vec<CheckTicket> = (0..MAX_WAITING).map(guess).collect();
        let other = busy.submit("blog", "b", "right");
        assert_eq!(guesses.pop().unwrap().result().await, None);
        busy.release();
        assert_eq!(other.result().await, Some(true));
        assert_eq!(guesses.pop().unwrap().result().await, Some(false));
        assert_eq!(busy.ran()[..3], ["0", "right", "1"]);
    }

    #[tokio::test]
    async fn panicking_password_check_fails_without_blocking_pool() {
        let pool = HashPool::new(1);
        let requester = requester("blog", "a");
        let broken =
            PasswordCheck { key: key("a"), requester, work: Box::new(|| panic!("on purpose")) };
        assert_eq!(pool.submit(broken).result().await, Some(false));
        let next = PasswordCheck { key: key("a"), requester, work: Box::new(|| true) };
        assert_eq!(pool.submit(next).result().await, Some(true));
    }
}
