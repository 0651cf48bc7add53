//! Activates rules: parses and compiles changed ones, replaces the route table, reports rejections.
//!
//! The driver activates a small change itself, because waking another thread costs several times
//! more. A separate thread activates all other changes, so that 100,000 rules delay neither the
//! engine nor traffic. The cost is O(changed rules).
//!
//! If a rule cannot be activated, its last active version stays active, and is stored on disk for
//! the next start. Requests that the newest version would protect get a 503.

mod rejections;
mod relayed;
mod staged;
#[cfg(test)]
mod tests;
mod worker;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use bytes::Bytes;
use tokio::sync::watch;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::lock::Locked;
use tradewind_proxy::routes::table::RoutesState;
use tradewind_replication::effects::{Changed, Input};
use tradewind_rules::documents::document::has_expressions;
use tradewind_telemetry::histogram::{FROM_50_MICROSECONDS, Histogram};

pub(crate) use self::staged::StagedRuleState;
pub(crate) use self::worker::{Activated, LocalNode};
use self::worker::{ActivationWorker, RuleStates};
use super::disk::Disk;

/// Activates rules, on the caller's thread or on its own. Only the driver submits changes; any task
/// may ask for the state of a rule.
#[derive(Clone)]
pub(crate) struct Activator {
    jobs: mpsc::Sender<Job>,
    worker: Arc<Mutex<ActivationWorker>>,
    /// The number of changes sent to the activation thread whose results the driver has not
    /// processed yet. While it is above zero, even small changes go to the thread, so that all
    /// changes stay in order.
    in_progress: Arc<AtomicUsize>,
    states: Arc<Mutex<RuleStates>>,
    /// How long each activation takes.
    pub(crate) duration: Arc<Histogram<11>>,
}

/// The state of a rule at this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RuleState {
    /// The rule serves requests.
    Active,
    /// The rule's `nodes` field does not select this node.
    NotHere,
    /// The newest version of the rule could not be activated, for this reason.
    Rejected(String),
    /// The rule does not exist.
    Absent,
}

enum Job {
    Activate { set: Box<RuleSet>, changed: Changed },
    Sync(tokio::sync::oneshot::Sender<()>),
}

impl Activator {
    /// Starts the activation thread, which calls `activated` after each activation. The ledger
    /// position of the active rules is published through `active_at`.
    pub(crate) fn start(
        node: LocalNode,
        disk: Disk,
        routes: Arc<Mutex<RoutesState>>,
        fallback: BTreeMap<RuleId, (Version, Bytes)>,
        active_at: watch::Sender<Option<Position>>,
        activated: impl Fn(Activated) + Send + 'static,
    ) -> std::io::Result<Activator> {
        let (jobs, waiting) = mpsc::channel();
        let states = Arc::new(Mutex::new(RuleStates::default()));
        let duration = Arc::new(Histogram::new(&FROM_50_MICROSECONDS));
        let worker = Arc::new(Mutex::new(ActivationWorker {
            active_at,
            duration: duration.clone(),
            node,
            disk,
            routes,
            states: states.clone(),
            fallback,
            active: BTreeMap::new(),
            refused: VecDeque::new(),
            exposed: BTreeSet::new(),
        }));

        // Activate the queued changes in batches, and wake the tasks that wait for each batch.
        let shared = worker.clone();
        std::thread::Builder::new().name("activation".to_string()).spawn(move || {
            while let Some(batch) = next_batch(&waiting) {
                if let Some((set, changed)) = batch.rules {
                    let result = shared.locked().activate(&set, changed, batch.submissions);
                    activated(result);
                }

                for done in batch.done {
                    // The receiver may have given up waiting.
                    let _ = done.send(());
                }
            }
        })?;

        Ok(Activator { jobs, worker, in_progress: Arc::default(), states, duration })
    }

    /// Activates the changed rules of `set`.
    ///
    /// Returns the result if the change was small enough to activate at once. Otherwise the thread
    /// reports the result later, and the driver must then pass it to `acknowledge`.
    pub(crate) fn activate(&self, set: &RuleSet, changed: Changed) -> Option<Activated> {
        if self.in_progress.load(Ordering::Acquire) == 0 && is_small(set, &changed) {
            let mut worker = self.worker.locked();
            // Even a small change may be slow if it retries rules that the route table refused, or
            // if it changes a pool that many rules use.
            if worker.refused.is_empty() && !worker.routes.locked().has_pool_users() {
                return Some(worker.activate(set, changed, 0));
            }
        }

        self.in_progress.fetch_add(1, Ordering::AcqRel);
        // Sending fails only while the node shuts down.
        let _ = self.jobs.send(Job::Activate { set: Box::new(set.clone()), changed });
        None
    }

    /// Records that the driver has processed a result from the activation thread.
    pub(crate) fn acknowledge(&self, result: &Activated) {
        self.in_progress.fetch_sub(result.submissions, Ordering::AcqRel);
    }

    /// Waits until every change submitted so far is active or rejected.
    pub(crate) async fn settled(&self) {
        let (done, waiting) = tokio::sync::oneshot::channel();
        self.notify_settled(done);
        // Waiting fails only while the node shuts down.
        let _ = waiting.await;
    }

    /// Sends to `done` when every change submitted so far is active or rejected.
    pub(crate) fn notify_settled(&self, done: tokio::sync::oneshot::Sender<()>) {
        if self.in_progress.load(Ordering::Acquire) == 0 {
            // The receiver may have given up waiting.
            let _ = done.send(());
        } else {
            // If the thread has ended, this drops the sender, which ends the wait too.
            let _ = self.jobs.send(Job::Sync(done));
        }
    }

    pub(crate) fn rule_state(&self, id: &RuleId) -> RuleState {
        let states = self.states.locked();
        if let Some(rejected) = states.rejected.get(id) {
            RuleState::Rejected(rejected.why.clone())
        } else if states.active.contains(id) {
            RuleState::Active
        } else if states.elsewhere.contains(id) {
            RuleState::NotHere
        } else {
            RuleState::Absent
        }
    }

    /// Returns the rules that are in a rollout.
    pub(crate) fn staged(&self) -> Vec<(RuleId, StagedRuleState)> {
        let states = self.states.locked();
        states.staged.iter().map(|(id, staged)| (id.clone(), staged.clone())).collect()
    }

    /// The numbers of active rules, rules for other nodes, and rejected rules.
    pub(crate) fn counts(&self) -> (usize, usize, usize) {
        let states = self.states.locked();
        (states.active.len(), states.elsewhere.len(), states.rejected.len())
    }
}

impl Activated {
    pub(crate) fn input(self) -> Input {
        Input::Activated { position: self.position, rejected: self.rejected }
    }
}

/// Whether a change is fast enough to activate on the driver's task.
fn is_small(set: &RuleSet, changed: &Changed) -> bool {
    let Changed::Rules(ids) = changed else { return false };
    if ids.len() > MAX_INLINE_RULES {
        return false;
    }

    let data: Vec<Bytes> = ids.iter().filter_map(|id| Some(set.serving(id)?.data)).collect();
    data.iter().map(Bytes::len).sum::<usize>() <= MAX_INLINE_BYTES
        && !data.iter().any(has_expressions)
}

/// All jobs in the queue, merged into one.
struct JobBatch {
    rules: Option<(Box<RuleSet>, Changed)>,
    submissions: usize,
    done: Vec<tokio::sync::oneshot::Sender<()>>,
}

fn next_batch(waiting: &mpsc::Receiver<Job>) -> Option<JobBatch> {
    let first = waiting.recv().ok()?;
    let mut batch = JobBatch { rules: None, submissions: 0, done: Vec::new() };

    for job in std::iter::once(first).chain(waiting.try_iter()) {
        match job {
            Job::Sync(done) => batch.done.push(done),
            Job::Activate { set, changed } => {
                let changed = match (batch.rules.take(), changed) {
                    (None, changed) => changed,
                    (Some((_, Changed::Rules(mut some))), Changed::Rules(more)) => {
                        some.extend(more);
                        Changed::Rules(some)
                    }
                    _ => Changed::Everything,
                };

                batch.rules = Some((set, changed));
                batch.submissions += 1;
            }
        }
    }

    Some(batch)
}

/// The most rules in a change that the driver activates itself.
const MAX_INLINE_RULES: usize = 8;
/// The most bytes of rule data in a change that the driver activates itself.
const MAX_INLINE_BYTES: usize = 16 << 10;
