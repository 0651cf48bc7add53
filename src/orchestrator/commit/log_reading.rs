//! Replays the whole shared log, for an orchestrator that cannot catch up from its local copy.
//!
//! This happens when an orchestrator starts with an empty directory, and after etcd was restored,
//! emptied or moved. Invariant: the copy stays unchanged until the log contains everything that the
//! copy has.

use std::collections::BTreeMap;

use tradewind_control::messages::log_proto::{decode_entries, decode_entry};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::delta::Refusal;
use tradewind_model::ledger::record::Record;
use tradewind_proto::error::WireError;
use tradewind_replication::commits::history_entry::{HistoryKind, RuleHistoryEntry};
use tradewind_replication::commits::log_entry::LogEntry;
use tradewind_replication::commits::sequencer::Commits;

use super::deciding::{DecisionState, GroupEffects};
use crate::etcd::base::Whole;
use crate::etcd::log::{LogPosition, Logged};
use crate::identity::ClusterIdentity;
use crate::store::history::is_same;

/// The result of replaying the shared log from its beginning.
pub(crate) struct LogReading {
    pub(crate) position: LogPosition,
    pub(crate) state: DecisionState,
    /// The replayed entries. Storing the first one replaces everything in the copy on disk.
    pub(crate) groups: Vec<Followed>,
}

/// One replayed entry, with the state before and after it.
pub(crate) struct Followed {
    pub(crate) before: Ledger,
    pub(crate) after: Commits,
    pub(crate) turn: GroupEffects,
}

/// Why a log cannot be followed from its beginning.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unfollowable {
    #[error("{0}")]
    Wire(#[from] WireError),
    #[error("it {0}")]
    Refused(#[from] Refusal),
}

impl LogReading {
    pub(crate) fn of(whole: Whole, cluster: &ClusterIdentity) -> Result<LogReading, Unfollowable> {
        let ledger = Ledger::genesis(cluster.id, |head| head.sign(&cluster.keys.key));
        let state = DecisionState::new(
            Commits::new(ledger, cluster.keys.key.public(), None).trusting(cluster.trust().clone()),
        );
        let mut reading = LogReading { position: whole.end, state, groups: Vec::new() };

        reading.follow(LogEntry::default())?;
        for group in &mut reading.groups {
            group.turn.is_base = true;
        }

        for entry in decode_entries(whole.base)? {
            reading.follow(entry)?;
        }
        for entry in whole.entries {
            reading.follow(decode_entry(entry)?)?;
        }
        Ok(reading)
    }

    /// Applies the entries that were appended meanwhile, which lead to `end`.
    pub(crate) fn go_on(
        &mut self,
        entries: Vec<Logged>,
        end: LogPosition,
    ) -> Result<(), Unfollowable> {
        for logged in entries {
            self.follow(decode_entry(logged.entry)?)?;
        }
        self.position = end;
        Ok(())
    }

    pub(crate) fn follow(&mut self, entry: LogEntry) -> Result<(), Refusal> {
        let before = self.state.commits.ledger().clone();
        let forgotten = self.state.follow(&entry)?;
        let after = self.state.commits.clone();
        let turn = GroupEffects::of_entry(entry, &before, after.ledger(), forgotten);
        self.groups.push(Followed { before, after, turn });
        Ok(())
    }

    /// Builds the log entry with the changes that only the local copy has. `held` contains the
    /// copy's rule histories, grouped by rule.
    pub(crate) fn entry_of(
        &self,
        copy: &Commits,
        held: &[RuleHistoryEntry],
        cluster: &ClusterIdentity,
    ) -> Result<LogEntry, Refusal> {
        let before = &self.state.commits;
        let mut after = before.clone();
        let taken = after.merge_copy(copy, &cluster.keys.key, cluster.clock.wall())?;
        after.seal(&cluster.keys.key);

        let mut filed = self.lacking(copy.ledger(), held, after.ledger());
        filed.extend(taken.filed);
        let known = Some(after.known().clone());
        Ok(LogEntry { filed, answers: taken.answers, known, ..LogEntry::between(before, &after) })
    }

    /// Returns the rule versions that the local copy has and the log lacks. For each rule, these
    /// are the versions after the last one that both have.
    fn lacking(
        &self,
        copy: &Ledger,
        held: &[RuleHistoryEntry],
        after: &Ledger,
    ) -> Vec<RuleHistoryEntry> {
        let mut logged: BTreeMap<&RuleId, Vec<&Record>> = BTreeMap::new();
        for filed in self.groups.iter().flat_map(|group| &group.turn.filed) {
            logged.entry(&filed.record.id).or_default().push(&filed.record);
        }

        let mut lacking = Vec::new();
        for versions in held.chunk_by(|one, next| one.record.id == next.record.id) {
            let id = &versions[0].record.id;
            let known = logged.get(id).map_or(&[][..], Vec::as_slice);
            let is_known =
                |one: &RuleHistoryEntry| known.iter().any(|known| is_same(known, &one.record));
            let common = versions.iter().rposition(is_known).map_or(0, |at| at + 1);

            let own = copy.record(id);
            let next = after.record(id);
            let stays = own.map(|record| &record.body) == next.map(|record| &record.body);
            for filed in &versions[common..] {
                let lost = !stays && filed.was_in_force();
                if !lost {
                    lacking.push(filed.clone());
                } else if !own.is_some_and(|own| is_same(own, &filed.record)) {
                    // File an older version that the merge discards as orphaned. The copy's current
                    // version needs no entry here, because the merge archives it.
                    lacking.push(RuleHistoryEntry { kind: HistoryKind::Orphaned, ..filed.clone() });
                }
            }
        }

        lacking
    }
}
