//! The thread that owns the commits. It decides commands, stores and publishes the result, and then
//! replies.
//!
//! Queued commands are handled as a group, which is decided in order, stored once and signed once.
//! With several orchestrators, a group is stored when the shared log has it. If another
//! orchestrator appends first, the group is decided again on top of that entry.
//!
//! Invariants:
//! - No caller and no follower sees a change before it is stored.
//! - A queued command is not decided once its caller has given up.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::mpsc;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ledger::head::Beacon;
use tradewind_model::moment::Moment;
use tradewind_monitor::fleet::followers::{Forgetting, StartupBarrier};
use tradewind_platform::storage::deferred;
use tradewind_replication::commits::fence::Fence;
use tradewind_replication::times::TIMES;

use super::deciding::{DecisionState, GroupEffects, Newest};
use super::log_writer::{Decided, Sharing};
use crate::command::{DriverCommand, DriverError};
use crate::etcd::log::LogPosition;
use crate::shared::OrchestratorContext;
use crate::store::error::StoreError;
use crate::store::{CommitGroup, Store, StoreContents};

/// The handle of the driver's thread.
pub(crate) struct CommitDriver {
    thread: JoinHandle<()>,
}

/// The state of the driver's thread.
pub(crate) struct Loop {
    pub(crate) shared: ErasedArc<OrchestratorContext>,
    pub(crate) store: Arc<Store>,
    /// The state that has been stored and published.
    pub(crate) state: DecisionState,
    /// The log that is shared with other orchestrators, if there is one.
    pub(crate) sharing: Option<Sharing>,
    /// Commands that are not decided yet. Writes are refused while this queue is full.
    pub(crate) waiting: VecDeque<DriverCommand>,
    gate: Option<StartupBarrier>,
    /// Until when writes wait for nodes to send their ledgers.
    merge_until: Moment,
    /// The error after which the store's file has to be reopened.
    pub(crate) broken: Option<String>,
    /// The number of failed writes since a group was last stored.
    failures: u32,
    /// The earliest time at which the store's file is reopened.
    mend_at: Moment,
    tick: u64,
    reserved: u64,
}

impl CommitDriver {
    pub(crate) fn spawn(
        shared: ErasedArc<OrchestratorContext>,
        state: DecisionState,
        sharing: Option<Sharing>,
        tick: u64,
        commands: mpsc::Receiver<DriverCommand>,
    ) -> std::io::Result<CommitDriver> {
        let revision = state.commits.ledger().head().revision.0;
        let gate =
            StartupBarrier::after_start(revision, &shared.fleet.followers(), shared.clock.now());

        let store = shared.records.store.clone();
        let state = Loop {
            shared,
            store,
            state,
            // Without a shared log, hold back writes until the known nodes have reconnected. With
            // one, other orchestrators kept running, so there is no need to wait.
            gate: sharing.is_none().then_some(gate),
            sharing,
            waiting: VecDeque::new(),
            merge_until: Moment::START,
            broken: None,
            failures: 0,
            mend_at: Moment::START,
            tick,
            reserved: tick,
        };

        let builder = std::thread::Builder::new().name("tradewind-commits".to_owned());
        Ok(CommitDriver { thread: builder.spawn(move || state.run(commands))? })
    }

    pub(crate) fn join(self) {
        if self.thread.join().is_err() {
            tracing::error!("the commit thread panicked");
        }
    }
}

impl Loop {
    fn run(mut self, mut commands: mpsc::Receiver<DriverCommand>) {
        self.publish_and_announce(None);
        self.publish_waiting();

        let mut is_ending = false;
        while let Some(first) = commands.blocking_recv() {
            let was_ending = is_ending;
            let more = std::iter::from_fn(|| commands.try_recv().ok());
            for command in std::iter::once(first).chain(more).take(MAX_GROUP_COMMANDS) {
                // During the shutdown, only events of the shared log are handled.
                if !is_ending || matches!(command, DriverCommand::Log(_)) {
                    is_ending |= self.receive_command(command);
                }
            }

            if !was_ending {
                self.process_queue();
                self.publish_waiting();
            }

            // Stop only when no write to the shared log is in flight, so that its commands get
            // their results.
            if is_ending && !self.sharing.as_ref().is_some_and(Sharing::is_writing) {
                break;
            }
        }

        self.store.close();
    }

    /// Queues a command, or handles it at once if it needs no decision. Returns `true` for `Stop`.
    fn receive_command(&mut self, command: DriverCommand) -> bool {
        match command {
            DriverCommand::Stop => return true,
            DriverCommand::Beat => self.beat(),
            DriverCommand::Log(news) => self.handle_log_event(news),
            command => {
                if let (DriverCommand::Greeted(node, _), Some(gate)) = (&command, &mut self.gate) {
                    gate.greeted(node);
                }
                if self.waiting.len() >= MAX_WAITING_COMMANDS && command.writes() {
                    command.fail(&DriverError::Busy);
                } else {
                    self.waiting.push_back(command);
                }
            }
        }
        false
    }

    fn is_busy(&self) -> bool {
        self.sharing.as_ref().is_some_and(Sharing::is_busy)
    }

    /// Decides and stores the queued commands, group by group.
    fn process_queue(&mut self) {
        while !self.is_busy() && self.broken.is_none() {
            let group = self.next_group();
            if group.is_empty() {
                return;
            }

            let newest = self.newest();
            let decided = self.decide(group, newest);

            // Without a shared log, store the group locally.
            let Some(sharing) = &mut self.sharing else {
                self.finish(decided, None);
                continue;
            };
            if sharing.is_gone {
                self.finish_alone(decided);
                continue;
            }

            // Otherwise append the group's changes to the log.
            let entry = decided.turn.log_entry(&self.state.commits, &decided.after.commits);

            // Read the log first if the decision may rest on outdated rules. An append would detect
            // that, because it succeeds only at the end of the log. But a group that changes
            // nothing, such as a refused write, appends nothing.
            let is_in_doubt = decided.turn.is_in_doubt
                || entry.is_empty()
                    && newest == Newest::Perhaps
                    && !decided.commands.iter().all(DriverCommand::is_local);

            if is_in_doubt {
                sharing.read();
                self.wait_again(decided.commands);
            } else if entry.is_empty() {
                self.finish(decided, None);
            } else {
                sharing.write(decided, &entry);
            }
        }

        self.refuse_waiting();
    }

    /// While the store is broken, fails the queued commands that have a caller, because the repair
    /// may take longer than callers wait.
    fn refuse_waiting(&mut self) {
        let Some(why) = self.broken.clone().map(DriverError::Unavailable) else { return };
        for command in std::mem::take(&mut self.waiting) {
            if command.has_caller() {
                command.fail(&why);
            } else {
                self.waiting.push_back(command);
            }
        }
    }

    /// Whether this orchestrator has the newest state of the cluster.
    fn newest(&mut self) -> Newest {
        let is_lost = self.state.commits.fence() == Some(&Fence::LostStore);
        match &mut self.sharing {
            Some(sharing) if !(sharing.is_gone && is_lost) => sharing.newest(),
            _ => Newest::Yes,
        }
    }

    /// Takes the next commands that can be decided now from the queue.
    fn next_group(&mut self) -> Vec<DriverCommand> {
        let writes_wait = self.writes_wait();
        let log_error = self.sharing.as_ref().and_then(|sharing| sharing.error.clone());
        let is_gone = self.sharing.as_ref().is_some_and(|sharing| sharing.is_gone);
        // Whether writes are blocked for a reason that no merge resolves. Ledgers from nodes are
        // then only kept for a recovery, which works without the log.
        let is_fenced = self.state.commits.fence().is_some_and(|fence| !fence.awaits_merge());

        // Add each command to the group, leave it queued or fail it. The `Some` arms apply while
        // the shared log accepts no entries.
        let mut group = Vec::new();
        let mut rest = VecDeque::new();
        while let Some(command) = self.waiting.pop_front() {
            match &log_error {
                _ if command.is_abandoned() => {}
                _ if group.len() >= MAX_GROUP_COMMANDS => rest.push_back(command),
                Some(_) if is_gone && matches!(command, DriverCommand::Recover(..)) => {
                    group.push(command)
                }
                Some(why) if command.has_caller() => {
                    command.fail(&DriverError::Unavailable(why.clone()));
                }
                _ if writes_wait && command.writes() => rest.push_back(command),
                Some(_) if is_fenced && matches!(command, DriverCommand::OfferedLedger(..)) => {
                    group.push(command)
                }
                Some(_)
                    if matches!(
                        command,
                        DriverCommand::AdoptionRequest(..) | DriverCommand::OfferedLedger(..)
                    ) =>
                {
                    rest.push_back(command);
                }
                _ => group.push(command),
            }
        }

        self.waiting = rest;
        group
    }

    /// Whether writes must wait, either for known nodes to reconnect after a start, or for a node's
    /// ledger to arrive.
    fn writes_wait(&mut self) -> bool {
        let now = self.shared.clock.now();
        if self.gate.as_ref().is_some_and(|gate| gate.is_open(now)) {
            self.gate = None;
        }
        match self.state.commits.fence() {
            None => self.gate.is_some(),
            Some(fence) => fence.awaits_merge() && now < self.merge_until,
        }
    }

    /// Publishes whether writes are waiting for nodes. Calls that need an up-to-date list of
    /// revocations wait for the same condition.
    fn publish_waiting(&mut self) {
        let writes_wait = self.writes_wait();
        self.shared.records.awaits_nodes.send_replace(writes_wait);
    }

    fn decide(&self, commands: Vec<DriverCommand>, newest: Newest) -> Decided {
        let mut after = self.state.clone();
        let is_dirty = after.commits.begin_epoch_of_key(&self.shared.cluster.keys.key);
        let mut turn = GroupEffects { is_dirty, ..GroupEffects::default() };

        let mut decide = |command| after.decide(command, newest, &self.shared, &mut turn);
        let replies = commands.iter().map(&mut decide).collect();

        after.commits.seal(&self.shared.cluster.keys.key);
        Decided { commands, replies, after, turn }
    }

    /// Stores a decided group, publishes it, and replies. `position` is the group's position in the
    /// shared log, if it was appended there.
    pub(crate) fn finish(&mut self, decided: Decided, position: Option<LogPosition>) {
        let Decided { commands, replies, after, turn } = decided;
        self.shared.metrics.refused_writes.add(turn.refused);
        if turn.awaits_merge {
            self.merge_until = self.shared.clock.now() + TIMES.merge;
        }

        let is_dirty = turn.is_dirty || position.is_some();
        let stored = if is_dirty { self.store(&after, &turn, position) } else { Ok(()) };
        if let Err(error) = stored {
            let why = self.handle_store_failure(&error);
            // Fail the commands, unless the group is in the shared log. There it is durable even
            // without the local copy.
            if position.is_none() {
                for (command, reply) in commands.into_iter().zip(replies) {
                    if reply.is_refusal() {
                        command.answer(reply);
                    } else {
                        command.fail(&DriverError::Unknown(why.clone()));
                    }
                }
                return;
            }
        }

        self.state = after;
        let is_news = self.apply_effects(turn, position);

        // Replies go first, so that writers do not wait until all followers are woken.
        for (command, reply) in commands.into_iter().zip(replies) {
            command.answer(reply);
        }
        if is_news {
            self.shared.records.published.announce();
        }
    }

    /// Applies the effects of a stored group in memory. Returns whether a new view of the ledger
    /// was published, which the caller must then announce.
    pub(crate) fn apply_effects(
        &mut self,
        mut turn: GroupEffects,
        position: Option<LogPosition>,
    ) -> bool {
        if let (Some(sharing), Some(position)) = (&mut self.sharing, position) {
            sharing.position = position;
        }

        for node in &turn.dismissed {
            if self.shared.fleet.forget(node) == Forgetting::Connected {
                // The node has reconnected meanwhile, so it must be stored again.
                let followers = self.shared.fleet.followers();
                let hello = followers.get(node).map(|known| Box::new(known.hello.clone()));
                self.waiting.push_back(DriverCommand::Greeted(node.clone(), hello));
            }
        }

        self.shared.records.changes.add(std::mem::take(&mut turn.changes));
        self.publish(&turn, None)
    }

    /// Stores a group, and resets the count of failures on success.
    pub(crate) fn store(
        &mut self,
        after: &DecisionState,
        turn: &GroupEffects,
        position: Option<LogPosition>,
    ) -> Result<(), StoreError> {
        self.write(after, turn, position)?;
        if self.failures > 0 {
            self.failures = 0;
            tracing::info!("the store has recovered");
        }
        Ok(())
    }

    pub(crate) fn write(
        &self,
        after: &DecisionState,
        turn: &GroupEffects,
        position: Option<LogPosition>,
    ) -> Result<(), StoreError> {
        let before = self.state.commits.ledger();
        let group = CommitGroup { position, ..turn.group(before, &after.commits) };
        self.store.check_file_identity(&self.shared.cluster.keys)?;
        self.store.write(&group)
    }

    /// Handles a failure of the store, and returns its message. Whether the last group was stored
    /// is unknown until the file is reopened.
    pub(crate) fn handle_store_failure(&mut self, error: &StoreError) -> String {
        let why = error.to_string();
        if self.failures == 0 {
            tracing::error!(error = %why, "storage error; refusing writes until the store recovers");
        }

        self.mend_at =
            self.shared.clock.now() + REOPEN_BACKOFF * self.failures.min(MAX_BACKOFF_STEPS);
        self.failures += 1;

        if matches!(error, StoreError::Deleted(..)) {
            self.state.commits.raise_fence(Fence::StoreFailed(why.clone()));
            self.publish_and_announce(None);
        } else {
            self.broken = Some(why.clone());
            self.refuse_waiting();
            self.publish_store_error();
        }
        why
    }

    /// Reopens a broken store once its backoff has passed, and continues from the stored state.
    fn reopen_store(&mut self) {
        let Some(broken) = &self.broken else { return };
        if self.shared.clock.now() < self.mend_at {
            return;
        }

        match self.store.reopen(&self.shared.cluster.keys) {
            Ok(StoreContents { mut commits, position, .. }) => {
                // Continue from what the file contains.
                self.broken = None;
                if self.state.commits.fence() == Some(&Fence::Unread) {
                    commits.raise_fence(Fence::Unread);
                }
                self.state = DecisionState::new(commits);
                if let (Some(sharing), Some(position)) = (&mut self.sharing, position) {
                    sharing.position = position;
                }
                self.publish_and_announce(None);
            }
            Err(error) => {
                // Stay broken, and fail all queued commands.
                let why = error.to_string();
                if *broken != why {
                    tracing::error!(error = %why, "failed to reopen the store");
                }
                for command in self.waiting.drain(..) {
                    command.fail(&DriverError::Unavailable(why.clone()));
                }
                self.broken = Some(why);
            }
        }

        self.publish_store_error();
    }

    /// Publishes why writes are refused.
    pub(crate) fn publish_store_error(&self) {
        // A missing log is not reported if the `LostStore` fence already reports it.
        let is_lost = self.state.commits.fence() == Some(&Fence::LostStore);
        let sharing = self.sharing.as_ref().filter(|sharing| !(sharing.is_gone && is_lost));
        let shared = sharing.and_then(|sharing| sharing.error.clone());
        self.shared.records.set_store_error(self.broken.clone().or(shared));
    }

    /// Publishes a signed heartbeat (beacon) with the next tick. Ticks are reserved on disk in
    /// ranges, so a new range is stored first if the current one is used up.
    fn beat(&mut self) {
        self.reopen_store();
        deferred::retry(self.store.directory());
        if self.state.commits.fence().is_some() {
            return;
        }

        self.tick = self.shared.others.next_tick(self.tick, self.shared.clock.wall());
        if self.tick > self.reserved && self.broken.is_none() {
            self.reserved = self.tick + RESERVED_TICKS;
            let turn = GroupEffects { tick: Some(self.reserved), ..GroupEffects::default() };
            if let Err(error) = self.write(&self.state, &turn, None) {
                self.handle_store_failure(&error);
            }
        }

        let head = self.state.commits.ledger().signed().head;
        let beacon = Beacon::sign(head, self.tick, &self.shared.cluster.keys.key);
        self.publish_and_announce(Some(beacon));
    }

    /// Publishes the current state and wakes the followers, if anything has changed.
    pub(crate) fn publish_and_announce(&self, beacon: Option<Beacon>) {
        if self.publish(&GroupEffects::default(), beacon) {
            self.shared.records.published.announce();
        }
    }

    /// Publishes a new view if anything has changed. Returns whether it did, in which case the
    /// caller must announce the view.
    fn publish(&self, turn: &GroupEffects, beacon: Option<Beacon>) -> bool {
        let commits = &self.state.commits;
        let ledger = commits.ledger();
        let fence = commits.fence();

        let metrics = &self.shared.metrics;
        metrics.commits.add(turn.commits);
        metrics.adopted.add(turn.adopted);
        metrics.conflicts.add(turn.conflicts);

        let last = self.shared.records.view();
        let moved = *last.ledger.signed() != *ledger.signed() || last.fence.as_ref() != fence;
        let is_news = moved || beacon.is_some() || turn.is_merged;
        // Skip an unchanged view, because each view wakes every follower. Also skip a view that is
        // older than the published one, as can happen after the store was reopened.
        if !is_news || ledger.position() < last.ledger.position() {
            return false;
        }

        // Build the next view, and publish it.
        let now = self.shared.clock.now();
        let signed = *ledger.signed();
        let (view, bytes) = last.advance(commits, &self.state.hosts, beacon);
        metrics.frame_bytes.add(bytes as u64);

        let at = (turn.commits > 0).then_some(now);
        self.shared.fleet.followers().propagation.committed(signed, at);
        self.shared.records.published.store(view);
        if turn.is_merged {
            self.shared.fleet.fetches.clear();
        }
        true
    }
}

/// The maximum number of commands in one group, which bounds the latency of the first command.
const MAX_GROUP_COMMANDS: usize = 256;
/// The queue length at which further writes are refused.
const MAX_WAITING_COMMANDS: usize = 1_024;
/// How much the delay before reopening the store grows with each failure, up to `MAX_BACKOFF_STEPS`
/// times.
const REOPEN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF_STEPS: u32 = 10;
/// How many beacon ticks are reserved at once. A tick is a millisecond, so the reservation is
/// written to disk once a minute.
const RESERVED_TICKS: u64 = 60_000;
