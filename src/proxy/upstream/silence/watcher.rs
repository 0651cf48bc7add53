//! Checks a thread's connections once a second, and queries the kernel about the quiet ones.
//!
//! A query takes several system calls. Connections with unacknowledged bytes are queried every few
//! rounds. Idle connections take turns, at most `IDLE_QUESTIONS` per round. Once a path is found
//! lost, its connections no longer wait for their turn.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::{spawn_local, yield_now};
use tokio::time::sleep;
use tradewind_balancer::evidence::{ComparisonResult, ConnectionSilence, Signs};
use tradewind_platform::net::tcp::{self, Unacknowledged};

use super::connection_watch::{ConnectionWatch, WaysKey};
use crate::transport::cuts::{self, Cut};
use crate::upstream::path::{LOST_AFTER_MISSES, NetworkPath};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum number of rounds between two kernel queries about one connection.
const QUESTION_INTERVAL: u32 = 3;
const IDLE_QUESTIONS: usize = 200;
/// How many rounds a connection stays suspect after its path is lost. This is long enough for its
/// keep-alive probes to fail.
const SUSPECT_ROUNDS: u32 = 18;
/// How many connections are checked before yielding to other tasks.
const BATCH_SIZE: usize = 256;

#[derive(Default)]
pub(crate) struct SilenceWatcher {
    added: RefCell<Vec<Entry>>,
    has_connections: Notify,
}

/// What the watcher remembers about one connection.
struct Entry {
    watch: Weak<ConnectionWatch>,
    path: NetworkPath,
    is_relay: bool,
    /// The number of rounds since the last read.
    quiet_rounds: u32,
    /// The number of rounds since the last kernel query.
    unasked_rounds: u32,
    /// How many more rounds the connection is queried out of turn because its path was lost.
    suspect_rounds: u32,
    unanswered: Unacknowledged,
}

/// The comparison probe state shared by silent connections with the same `WaysKey`.
#[derive(Default)]
struct Comparisons {
    is_running: Cell<bool>,
    is_needed: Cell<bool>,
    latest: Cell<Option<ComparisonResult>>,
}

impl SilenceWatcher {
    /// Watches a new connection for as long as it exists.
    pub(crate) fn add(&self, watch: &Rc<ConnectionWatch>, path: NetworkPath, is_relay: bool) {
        self.added.borrow_mut().push(Entry {
            watch: Rc::downgrade(watch),
            path,
            is_relay,
            quiet_rounds: 0,
            unasked_rounds: 0,
            suspect_rounds: 0,
            unanswered: Unacknowledged::KeepAlive(0),
        });
        self.has_connections.notify_one();
    }

    /// Runs for the lifetime of the thread. Time is measured in rounds, so that a pause of the
    /// thread is not mistaken for silence.
    pub(crate) async fn run(&self) {
        let mut entries: Vec<Entry> = Vec::new();
        let mut comparisons = HashMap::new();
        for round in 0..usize::MAX {
            if entries.is_empty() {
                self.has_connections.notified().await;
            }
            sleep(ROUND_INTERVAL).await;

            entries.extend(self.added.take());
            entries.retain(|entry| entry.watch.upgrade().is_some_and(|it| !it.is_ended()));
            entries.shrink_to(2 * entries.len());

            let turns = entries.len().div_ceil(IDLE_QUESTIONS);
            for (number, entry) in entries.iter_mut().enumerate() {
                if let Some(watch) = entry.watch.upgrade() {
                    entry.visit(&watch, number % turns == round % turns, &mut comparisons);
                }
                if number % BATCH_SIZE == BATCH_SIZE - 1 {
                    yield_now().await;
                }
            }

            comparisons.retain(|_, it| it.is_needed.take());
        }
    }
}

impl Entry {
    fn visit(
        &mut self,
        watch: &ConnectionWatch,
        is_its_turn: bool,
        comparisons: &mut HashMap<WaysKey, Rc<Comparisons>>,
    ) {
        // Note the activity since the last round. Any read ends the silence.
        let earlier = watch.silence.take();
        if watch.has_written.take() && self.unanswered == Unacknowledged::KeepAlive(0) {
            self.unanswered = Unacknowledged::Bytes(0);
        }
        if watch.has_read.take() {
            return self.received();
        }

        self.count_round();
        if self.is_question_due(is_its_turn) {
            self.ask_kernel(watch);
        }

        // Begin or extend the silence, if the signs show one.
        let signs = self.signs(watch);
        let silence = match earlier {
            Some(silence) => silence.after(ROUND_INTERVAL, signs),
            None => ConnectionSilence::begin(
                signs,
                self.age_when_noticed(),
                self.is_relay && watch.pinged.get().is_some(),
            ),
        };
        let Some(mut silence) = silence else { return };

        // Test whether another path or target works.
        if silence.needs_comparison()
            && let Some(finding) =
                comparisons.entry(watch.ways_key.get()).or_default().keep_comparing(watch)
        {
            silence.compared(finding);
        }
        watch.silence.replace(Some(Box::new(silence)));

        // Close a dead connection, but ask the kernel again first, because its last report may be
        // out of date.
        if silence.is_fatal() {
            self.ask_kernel(watch);
            if silence.after(Duration::ZERO, self.signs(watch)).is_some() {
                tracing::debug!(
                    addresses = ?watch.addresses, ?silence,
                    "closing an unresponsive target connection"
                );
                cuts::note(Cut::Unresponsive);
                watch.end();
            }
        }
    }

    fn received(&mut self) {
        self.path.confirm();
        self.quiet_rounds = 0;
        self.unasked_rounds = 0;
        self.suspect_rounds = 0;

        self.unanswered = match self.unanswered {
            // The last write may still be unacknowledged.
            Unacknowledged::Bytes(_) => Unacknowledged::Bytes(0),
            Unacknowledged::KeepAlive(_) => Unacknowledged::KeepAlive(0),
        };
    }

    fn count_round(&mut self) {
        self.quiet_rounds = self.quiet_rounds.saturating_add(1);
        self.unasked_rounds = self.unasked_rounds.saturating_add(1);
        self.suspect_rounds = self.suspect_rounds.saturating_sub(1);

        if self.path.is_lost() {
            self.path.confirm();
            self.suspect_rounds = SUSPECT_ROUNDS;
        }
    }

    fn is_question_due(&self, is_its_turn: bool) -> bool {
        let is_waiting = self.unanswered != Unacknowledged::KeepAlive(0);
        let is_probed = self.quiet_rounds * ROUND_INTERVAL > tcp::QUICK_PROBE_AFTER;
        self.unasked_rounds >= QUESTION_INTERVAL
            && (is_waiting || is_probed && (is_its_turn || self.suspect_rounds > 0))
    }

    fn ask_kernel(&mut self, watch: &ConnectionWatch) {
        let Some((local, peer)) = watch.addresses else { return };
        let was_lost = self.misses() > LOST_AFTER_MISSES;
        self.unasked_rounds = 0;
        self.unanswered = tcp::unanswered(local, peer);

        // Report each outage only once. Reporting it again would also stop the reuse of connections
        // that were opened since the recovery.
        if self.misses() > LOST_AFTER_MISSES && !was_lost && self.suspect_rounds == 0 {
            self.path.report_loss();
        }
    }

    /// Collects the evidence of silence. TCP acknowledgements alone are not enough, because a
    /// frozen relay's kernel and a detour's transit relay still send them.
    fn signs(&self, watch: &ConnectionWatch) -> Signs {
        let misses_ping =
            watch.pinged.get().is_some_and(|since| since.elapsed() >= ROUND_INTERVAL / 2);
        let waits_in_vain = watch.awaits_answer.get() && self.path.fails_probes();
        Signs { misses: self.misses(), owes_answer: misses_ping || waits_in_vain }
    }

    fn misses(&self) -> u32 {
        let (Unacknowledged::Bytes(misses) | Unacknowledged::KeepAlive(misses)) = self.unanswered;
        misses
    }

    fn age_when_noticed(&self) -> Duration {
        match self.unanswered {
            // The silence began at an unknown time before the first probe, so add half of that
            // wait.
            Unacknowledged::KeepAlive(probes @ 2..) => {
                probes * ROUND_INTERVAL + tcp::QUICK_PROBE_AFTER / 2
            }
            _ => 2 * ROUND_INTERVAL,
        }
    }
}

impl Comparisons {
    /// Starts the next comparison probe unless one is running, and returns the latest result.
    fn keep_comparing(self: &Rc<Self>, watch: &ConnectionWatch) -> Option<ComparisonResult> {
        self.is_needed.set(true);

        if let Some(ways) = &*watch.ways.borrow()
            && !self.is_running.get()
        {
            self.is_running.set(true);
            let comparing = ways.compare();
            let shared = self.clone();
            spawn_local(async move {
                shared.latest.set(Some(comparing.await));
                shared.is_running.set(false);
            });
        }

        self.latest.get()
    }
}
