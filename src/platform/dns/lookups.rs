//! Runs blocking DNS queries, on as many threads as there are queries at a time.
//!
//! Invariants: a name has at most one query at a time, however many tasks wait for it, and the
//! number of threads is bounded. Names that were answered promptly, slow names and new names each
//! have a third of the threads. So even more unanswered names than there are threads delay no name
//! that was answered promptly the last time. A thread ends when it has been idle for a while.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tradewind_model::lock::Locked;

/// A name whose query takes this long is slow: resolvers repeat a query after 1 s at the earliest.
pub(super) const SLOW_QUERY: Duration = Duration::from_secs(1);
/// Names that are remembered, including those with a query that runs or waits.
pub(super) const MAX_NAMES: usize = 20_000;
/// How long a thread waits for its next query.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The queries that run or wait for a thread.
pub(super) struct Lookups {
    query: Box<dyn Fn(&str) -> Answer + Send + Sync>,
    state: Mutex<State>,
    /// Wakes an idle thread of each queue.
    added: [Condvar; 3],
}

/// What the resolver returned, and how long that took.
pub(super) struct Answer {
    pub(super) addresses: io::Result<Vec<SocketAddr>>,
    pub(super) duration: Duration,
}

struct State {
    names: HashMap<String, Name>,
    /// One for each `Speed`.
    queues: [Queue; 3],
    max_threads: usize,
}

#[derive(Default)]
struct Name {
    speed: Speed,
    /// Receives the result of the query that runs or waits.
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
struct Queue {
    waiting: VecDeque<String>,
    threads: usize,
    idle_threads: usize,
}

type SharedResult = Result<Vec<SocketAddr>, Arc<io::Error>>;

impl Lookups {
    pub(super) fn new(
        query: impl Fn(&str) -> Answer + Send + Sync + 'static,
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

    /// The addresses of a name. A query that has begun runs on if the future is dropped.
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
        if names.len() >= MAX_NAMES && !names.contains_key(name) {
            names.retain(|_, known| known.pending.is_some());
            if names.len() >= MAX_NAMES {
                return Err(io::Error::other("too many DNS lookups are waiting for an answer"));
            }
        }
        let known = names.entry(name.to_owned()).or_default();
        if let Some(pending) = &known.pending {
            return Ok(pending.subscribe());
        }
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
                // A thread that runs takes the name later.
                Err(_) => {}
            }
        }
        queue.waiting.push_back(name.to_owned());
        let (tx, rx) = watch::channel(None);
        known.pending = Some(tx);
        Ok(rx)
    }

    /// Runs the queries of one queue until none comes any more.
    fn work(&self, speed: Speed) {
        while let Some(name) = self.next(speed) {
            let Answer { addresses, duration } = (self.query)(&name);
            let speed = if duration < SLOW_QUERY { Speed::Prompt } else { Speed::Slow };
            let before = self.state().names.insert(name, Name { speed, pending: None });
            if let Some(pending) = before.and_then(|known| known.pending) {
                pending.send_replace(Some(addresses.map_err(Arc::new)));
            }
        }
    }

    /// The next name that a task still waits for. After `None` the thread is no longer counted.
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
