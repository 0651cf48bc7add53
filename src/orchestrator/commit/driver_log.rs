//! The driver's handling of the log that it shares with other orchestrators.
//!
//! The driver applies their entries, completes or repeats its own groups, and merges its local copy
//! into a log that has a different history.

use std::fmt::Display;

use tradewind_control::messages::log_proto::decode_entry;
use tradewind_replication::commits::log_entry::LogEntry;

use super::deciding::GroupEffects;
use super::driver::Loop;
use super::log_reading::LogReading;
use super::log_writer::Decided;
use crate::command::{CommandReply, DriverCommand, DriverError};
use crate::etcd::base::Whole;
use crate::etcd::log::{LogError, LogEvent, LogPosition, Logged, Newer, Proposed};
use crate::store::CommitGroup;
use crate::store::recent_changes::RecentChanges;

impl Loop {
    /// Handles the result of a read from the shared log, or of an append to it.
    pub(crate) fn handle_log_event(&mut self, news: LogEvent) {
        self.take_news(news);

        if self.sharing.as_ref().is_some_and(|sharing| sharing.is_complete) {
            let has_lifted_fence = self.state.commits.has_read();
            if has_lifted_fence {
                self.publish_and_announce(None);
            }
        }
    }

    fn take_news(&mut self, news: LogEvent) {
        let Some(sharing) = &mut self.sharing else { return };

        match news {
            LogEvent::Entries(entries) => self.follow(entries, false),
            LogEvent::Proposed(id, outcome) => {
                // Complete the pending append. There is none if the etcd watch has delivered the
                // entry first.
                if let Some(decided) = sharing.take_pending_write(id) {
                    self.proposed(decided, outcome);
                } else if let Some((reading, entry)) = sharing.take_pending_join(id) {
                    self.joined(reading, entry, outcome);
                }
            }
            LogEvent::Newer(outcome) => {
                sharing.was_read();
                match outcome {
                    Ok(newer) => self.catch_up(newer),
                    Err(error) => self.fail(Vec::new(), &error),
                }
            }
            LogEvent::Whole(outcome) => {
                sharing.was_read();
                match outcome {
                    Ok(whole) => self.join(whole),
                    Err(error) => self.fail(Vec::new(), &error),
                }
            }
            LogEvent::Begun(outcome) => self.begun(outcome),
            LogEvent::State(state) => {
                sharing.handle_state(&state);
                if sharing.is_gone {
                    self.state.commits.lose_unread();
                    self.publish_and_announce(None);
                }

                // Update the list of orchestrators, but only while etcd has a log. Deleting the
                // log's keys also deletes their registrations, although they still run.
                if let Ok(state) = state
                    && state.end.is_some()
                {
                    let named = state.members.into_iter().map(|member| member.url).collect();
                    self.shared.others.members.send_if_modified(|members| {
                        let is_new = *members != named;
                        *members = named;
                        is_new
                    });
                }

                self.publish_store_error();
            }
        }
    }

    fn proposed(&mut self, decided: Decided, outcome: Result<Proposed, LogError>) {
        match outcome {
            Ok(Proposed::Added(position)) => self.finish(decided, Some(position)),
            Ok(Proposed::Overtaken(newer)) => {
                self.wait_again(decided.commands);
                self.catch_up(newer);
            }
            Err(error) => self.fail(decided.commands, &error),
        }
    }

    /// Puts commands back at the front of the queue.
    pub(crate) fn wait_again(&mut self, commands: Vec<DriverCommand>) {
        for command in commands.into_iter().rev() {
            self.waiting.push_front(command);
        }
    }

    fn catch_up(&mut self, newer: Newer) {
        let Some(sharing) = &mut self.sharing else { return };
        match newer {
            Newer::Entries(entries, end) if entries.is_empty() => {
                // Move to `end` only if no later entry has arrived from the etcd watch meanwhile.
                // Moving back would apply such entries twice.
                if end.number == sharing.position.number {
                    sharing.reached(end);
                }
            }
            Newer::Entries(entries, _) => self.follow(entries, true),
            Newer::Elsewhere => sharing.read_whole(),
        }
    }

    /// Handles an error of the shared log. Overrides, ledgers and hellos from nodes are queued
    /// again, and all other commands fail.
    fn fail(&mut self, commands: Vec<DriverCommand>, error: &LogError) {
        let why = error.to_string();
        if !commands.is_empty() {
            tracing::warn!(error = %why, "failed to write to the shared store");
        }

        let failure = if error.may_be_done() {
            DriverError::Unknown(why.clone())
        } else {
            DriverError::Unavailable(why.clone())
        };
        let (retried, failed): (Vec<DriverCommand>, Vec<DriverCommand>) =
            commands.into_iter().partition(|command| {
                matches!(
                    command,
                    DriverCommand::AdoptionRequest(..)
                        | DriverCommand::OfferedLedger(..)
                        | DriverCommand::Greeted(..)
                )
            });
        for command in failed {
            command.fail(&failure);
        }
        self.wait_again(retried);

        // Record why the log accepts no writes.
        match (error, &mut self.sharing) {
            (LogError::Gone, Some(sharing)) => sharing.lose_log(),
            (LogError::Newer | LogError::Damaged(_), _) => self.lose_track(why),
            (_, Some(sharing)) => sharing.error = Some(why),
            (_, None) => {}
        }
        self.publish_store_error();
    }

    /// Applies entries of the shared log. `checked` means that the entries are already known to
    /// continue the local history, which is not so for entries from the watch.
    fn follow(&mut self, entries: Vec<Logged>, checked: bool) {
        for logged in entries {
            let Some(sharing) = &mut self.sharing else { return };
            sharing.count(&logged, &self.store);
            if logged.number <= sharing.position.number || self.broken.is_some() {
                continue;
            }

            // Check that the entry continues the local history.
            let Some(position) = sharing.position.after(&logged, checked) else {
                // Read the log, to get the missing entries or to learn that its history differs. A
                // request that is already in flight does the same.
                if !sharing.is_busy() {
                    sharing.read();
                }
                return;
            };

            // Complete our own pending write, if this is its entry.
            if let Some(decided) = sharing.take_pending_write(logged.id) {
                self.finish(decided, Some(position));
                continue;
            }

            // Apply the entry of another orchestrator.
            let followed = match decode_entry(logged.entry) {
                Ok(entry) => self.follow_entry(entry, position),
                Err(_) => false,
            };
            if !followed {
                // Replay the log from its beginning. The entry does not fit the local copy, but it
                // may fit the replayed state.
                if let Some(sharing) = self.sharing.as_mut().filter(|sharing| !sharing.is_busy()) {
                    sharing.read_whole();
                }
                return;
            }
        }
    }

    fn follow_entry(&mut self, entry: LogEntry, position: LogPosition) -> bool {
        let mut after = self.state.clone();
        let Ok(forgotten) = after.follow(&entry) else { return false };

        let before = self.state.commits.ledger();
        let turn = GroupEffects::of_entry(entry, before, after.commits.ledger(), forgotten);
        if let Err(error) = self.store(&after, &turn, Some(position)) {
            self.handle_store_failure(&error);
        }

        self.state = after;
        if self.apply_effects(turn, Some(position)) {
            self.shared.records.published.announce();
        }
        true
    }

    /// Switches to a log that does not continue the local copy. Changes that only the copy has are
    /// first appended to the log.
    fn join(&mut self, whole: Whole) {
        match LogReading::of(whole, &self.shared.cluster) {
            Ok(reading) => self.join_reading(reading),
            Err(why) => self.lose_track(unfollowable(&why)),
        }
    }

    fn join_reading(&mut self, reading: LogReading) {
        if self.broken.is_some() {
            return;
        }
        let copy = &self.state.commits;
        if copy.is_contained_in(&reading.state.commits) {
            return self.go_on_from(reading);
        }

        let held = match self.store.filed() {
            Ok(held) => held,
            Err(error) => return drop(self.handle_store_failure(&error)),
        };
        match (reading.entry_of(copy, &held, &self.shared.cluster), &mut self.sharing) {
            (Ok(entry), Some(sharing)) => sharing.join(reading, entry),
            (Err(why), _) => self.lose_track(unfollowable(&why)),
            (_, None) => {}
        }
    }

    fn joined(
        &mut self,
        mut reading: LogReading,
        entry: LogEntry,
        outcome: Result<Proposed, LogError>,
    ) {
        match outcome {
            Ok(Proposed::Added(position)) => {
                reading.position = position;
                if let Err(why) = reading.follow(entry) {
                    return self.lose_track(unfollowable(&why));
                }

                let position = reading.state.commits.ledger().position();
                tracing::warn!(
                    ?position,
                    "merged the diverged rule history in etcd with the local copy"
                );
                self.go_on_from(reading);
            }
            Ok(Proposed::Overtaken(Newer::Entries(entries, end))) => {
                match reading.go_on(entries, end) {
                    Ok(()) => self.join_reading(reading),
                    Err(why) => self.lose_track(unfollowable(&why)),
                }
            }
            Ok(Proposed::Overtaken(Newer::Elsewhere)) => self.catch_up(Newer::Elsewhere),
            Err(error) => self.fail(Vec::new(), &error),
        }
    }

    /// Replaces the local copy with the replayed log, which must contain everything that the copy
    /// has.
    fn go_on_from(&mut self, reading: LogReading) {
        let position = Some(reading.position);
        let mut state = reading.state;
        state.commits = self.state.commits.go_on_from(state.commits);

        // Write all replayed entries to the local store, followed by the new position.
        let groups = reading.groups.iter();
        let groups = groups.map(|group| group.turn.group(&group.before, &group.after));
        let last = CommitGroup {
            position,
            merged: true,
            ..CommitGroup::between(state.commits.ledger(), &state.commits)
        };
        let groups: Vec<CommitGroup<'_>> = groups.chain([last]).collect();

        let stored = self.store.check_file_identity(&self.shared.cluster.keys);
        if let Err(error) = stored.and_then(|()| self.store.write_all(&groups)) {
            self.handle_store_failure(&error);
        }

        // Switch to the new state in memory, and publish it.
        self.state = state;
        let ledger = self.state.commits.ledger();
        let now = self.shared.clock.wall();
        if let Ok(changes) = RecentChanges::read(&self.store, ledger, now) {
            self.shared.records.changes.replace(changes);
        }

        let dismissed = reading.groups.into_iter().flat_map(|group| group.turn.dismissed).collect();
        let turn = GroupEffects { is_merged: true, dismissed, ..GroupEffects::default() };
        if self.apply_effects(turn, position) {
            self.shared.records.published.announce();
        }

        if let (Some(sharing), Some(position)) = (&mut self.sharing, position) {
            sharing.reached(position);
        }
        self.publish_store_error();
    }

    /// Completes a group while etcd has no log. A recovery begins a new log, and any other group is
    /// only stored locally.
    pub(crate) fn finish_alone(&mut self, decided: Decided) {
        if !decided.turn.is_merged {
            return self.finish(decided, None);
        }

        let Decided { commands, replies, after, turn } = decided;
        if let Err(error) = self.write(&after, &turn, None) {
            let why = DriverError::Unknown(self.handle_store_failure(&error));
            for command in commands {
                command.fail(&why);
            }
            return;
        }

        self.state = after;
        if self.apply_effects(turn, None) {
            self.shared.records.published.announce();
        }

        if let Some(sharing) = &mut self.sharing {
            sharing.begin(commands.into_iter().zip(replies).collect(), self.store.clone());
        }
    }

    /// Handles the result of beginning a new log, which completes a recovery.
    fn begun(&mut self, outcome: Result<Option<LogPosition>, LogError>) {
        let Some(sharing) = &mut self.sharing else { return };
        let waiting: Vec<(DriverCommand, CommandReply)> = sharing.take_pending_begin();

        match outcome {
            Ok(position) => {
                if let Some(position) = position {
                    sharing.reached(position);
                    sharing.is_gone = false;
                    sharing.error = None;
                    if let Err(error) =
                        self.write(&self.state, &GroupEffects::default(), Some(position))
                    {
                        self.handle_store_failure(&error);
                    }
                }

                // Reply even if another orchestrator began a log first. The local copy is then
                // merged into that log next.
                for (command, reply) in waiting {
                    command.answer(reply);
                }
                self.publish_store_error();
            }
            Err(error) => {
                self.fail(waiting.into_iter().map(|(command, _)| command).collect(), &error);
            }
        }
    }

    /// Refuses writes because the log cannot be applied, not even from its beginning. Nodes keep
    /// their rules.
    fn lose_track(&mut self, why: String) {
        let Some(sharing) = &mut self.sharing else { return };
        if sharing.lose_track(&why) {
            tracing::error!(error = %why, "refusing writes");
        }
        self.publish_store_error();
    }
}

fn unfollowable(why: &dyn Display) -> String {
    format!(
        "failed to apply a log entry from etcd ({why}); if another orchestrator runs a newer \
         release, upgrade this one too. Otherwise restore etcd from a backup, or delete all keys \
         under the --store prefix and run `tradewind orchestrator recover` to start a new log \
         from the local rules"
    )
}
