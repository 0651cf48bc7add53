//! Runs blocking DNS queries, with one thread for each concurrent query.
//!
//! Invariants: a name has at most one query at a time, however many tasks wait for it, and the
//! number of threads is bounded. A thread ends when it has been idle for a while.
//!
//! The threads are split evenly among three queues: new names, names whose last query was fast, and
//! names whose last query was slow. Queries that hang therefore cannot take the threads of the fast
//! names.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tradewind_model::lock::Locked;

/// A name is considered slow if its query takes at least this long. Resolvers wait at least 1 s
/// before they repeat an unanswered query.
pub(super) const SLOW_QUERY: Duration = Duration::from_secs(1);
/// The maximum number of remembered names, including those with a running or queued query.
pub(super) const MAX_NAMES: usize = 20_000;
/// How long a thread waits for its next query.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The running and queued DNS queries.
pub(super) struct Lookups {
    query: Box<dyn Fn(&str) -> ResolverAnswer + Send + Sync>,
    state: Mutex<State>,
    /// One condition variable per queue, which wakes an idle thread when a name is added.
    added: [Condvar; 3],
}

/// What the resolver returned, and how long that took.
pub(super) struct ResolverAnswer {
    pub(super) addresses: io::Result<Vec<SocketAddr>>,
    pub(super) duration: Duration,
}

struct State {
    names: HashMap<String, NameLookup>,
    /// One queue for each `Speed`.
    queues: [LookupQueue; 3],
    max_threads: usize,
}

#[derive(Default)]
struct NameLookup {
    speed: Speed,
    /// Delivers the result of the running or queued query to the waiting tasks.
    pending: Option<watch::Sender<Option<SharedResult>>>,
}

/// How fast the last query of a name ended, with or without an address.
#[derive(Clone, Copy, Default)]
enum Speed {
    #[default]
    Unknown,
    Prompt,
    Slow,
}

#[derive(Default)]
struct LookupQueue {
    waiting: VecDeque<String>,
    threads: usize,
    idle_threads: usize,
}

type SharedResult = Result<Vec<SocketAddr>, Arc<io::Error>>;

impl Lookups {
    pub(super) fn new(
        query: impl Fn(&str) -> ResolverAnswer + Send + Sync + 'static,
        max_threads: usize,
    ) -> Arc<Lookups> {
        let state = State { names: HashMap::new(), queues: Default::default(), max_threads };
        Arc::new(Lookups {
            query: Box::new(query),
            state: Mutex::new(state),
            added: Default::default(),
        })
    }

    pub(super) fn set_max_threads(&self, threads: usize) {
        self.state().max_threads = threads;
    }

    /// Resolves a name. A query that has started keeps running if the future is dropped.
    pub(super) async fn look_up(self: &Arc<Self>, name: &str) -> io::Result<Vec<SocketAddr>> {
        let mut pending = self.subscribe(name)?;
        let result = pending.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        let result = result.ok_or_else(|| io::Error::other("the DNS lookup was cancelled"))?;
        result.map_err(|error| io::Error::new(error.kind(), error.to_string()))
    }

    /// Joins the pending query of a name, or starts one.
    fn subscribe(
        self: &Arc<Self>,
        name: &str,
    ) -> io::Result<watch::Receiver<Option<SharedResult>>> {
        let mut state = self.state();
        let State { names, queues, max_threads } = &mut *state;

        // Make room for a new name by forgetting the names without a pending query.
        if names.len() >= MAX_NAMES && !names.contains_key(name) {
            names.retain(|_, known| known.pending.is_some());
            if names.len() >= MAX_NAMES {
                return Err(io::Error::other("too many DNS lookups are pending"));
            }
        }

        let known = names.entry(name.to_owned()).or_default();
        if let Some(pending) = &known.pending {
            return Ok(pending.subscribe());
        }

        // Wake an idle thread of the name's queue, or start one if the limit allows.
        let speed = known.speed;
        let threads_per_queue = (*max_threads / queues.len()).max(1);
        let queue = &mut queues[speed as usize];
        if queue.waiting.len() < queue.idle_threads {
            self.added[speed as usize].notify_one();
        } else if queue.threads < threads_per_queue {
            let lookups = self.clone();
            let thread = std::thread::Builder::new().name("dns".to_owned());
            match thread.spawn(move || lookups.work(speed)) {
                Ok(_) => queue.threads += 1,
                Err(error) if queue.threads == 0 => return Err(error),
                // A running thread will pick up the name later.
                Err(_) => {}
            }
        }

        queue.waiting.push_back(name.to_owned());
        let (tx, rx) = watch::channel(None);
        known.pending = Some(tx);
        Ok(rx)
    }

    /// Runs the queries of one queue on this thread, until the queue stays empty.
    fn work(&self, speed: Speed) {
        while let Some(name) = self.next(speed) {
            let ResolverAnswer { addresses, duration } = (self.query)(&name);
            let speed = if duration < SLOW_QUERY { Speed::Prompt } else { Speed::Slow };

            let before = self.state().names.insert(name, NameLookup { speed, pending: None });
            if let Some(pending) = before.and_then(|known| known.pending) {
                pending.send_replace(Some(addresses.map_err(Arc::new)));
            }
        }
    }

    /// Waits for the next queued name that a task still needs. If there is none, returns `None` and
    /// counts the calling thread as ended.
    fn next(&self, speed: Speed) -> Option<String> {
        let mut state = self.state();
        state.queues[speed as usize].idle_threads += 1;
        let is_empty = |state: &mut State| state.queues[speed as usize].waiting.is_empty();
        let woken = self.added[speed as usize].wait_timeout_while(state, IDLE_TIMEOUT, is_empty);
        let (mut state, _) = woken.unwrap_or_else(PoisonError::into_inner);

        let State { names, queues, .. } = &mut *state;
        let queue = &mut queues[speed as usize];
        queue.idle_threads -= 1;

        while let Some(name) = queue.waiting.pop_front() {
            let Some(known) = names.get_mut(&name) else { continue };
            if known.pending.as_ref().is_some_and(|pending| !pending.is_closed()) {
                return Some(name);
            }
            known.pending = None;
        }

        queue.threads -= 1;
        None
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }
}
