//! Tracks the rules that were edited on both sides of a partition, until they are written again.
//!
//! The table holds only rule ids, because the losing version is in the rule's history. A stored
//! table may be outdated, so each entry is checked against the history when it is read.

use redb::{ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use tradewind_model::ids::RuleId;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{Finding, NextStep};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_platform::storage::format::open_table;
use tradewind_replication::commits::history_entry::{HistoryKind, RuleHistoryEntry};
use tradewind_rules::documents::version::RuleVersion;

use super::error::StoreError;
use super::{CommitGroup, Store};

/// Two concurrent edits of one rule.
pub(crate) struct EditConflict {
    in_force: RuleHistoryEntry,
    pub(crate) lost: RuleHistoryEntry,
}

impl Store {
    /// Returns up to `most` open conflicts, sorted by rule id.
    pub(crate) fn conflicts(&self, most: usize) -> Result<Vec<EditConflict>, StoreError> {
        let read = self.database()?.begin_read()?;
        let Some(table) = open_table(&read, CONFLICTS)? else { return Ok(Vec::new()) };
        let ids = table.iter()?.filter_map(|line| RuleId::parse(line.ok()?.0.value()));
        ids.filter_map(|id| self.conflict_of(&id).transpose()).take(most).collect()
    }

    pub(crate) fn conflict_of(&self, id: &RuleId) -> Result<Option<EditConflict>, StoreError> {
        let read = self.database()?.begin_read()?;
        let Some(table) = open_table(&read, CONFLICTS)? else { return Ok(None) };
        if table.get(id.as_str())?.is_none() {
            return Ok(None);
        }

        let history = self.history(id)?;
        let versions = history.iter().map(|entry| &entry.filed);
        let Some(in_force) = versions.clone().find(|it| it.was_in_force()) else { return Ok(None) };
        let has_lost =
            |it: &&RuleHistoryEntry| it.needs_decision() && it.record.body != in_force.record.body;
        let lost = versions.take_while(|it| !ends_conflict(it)).find(has_lost);
        Ok(lost.map(|lost| EditConflict { in_force: in_force.clone(), lost: lost.clone() }))
    }
}

impl EditConflict {
    /// Returns a finding that names both versions, and the commands for choosing between them.
    pub(crate) fn problem(&self) -> Finding {
        let id = &self.lost.record.id;
        let in_force = name(&self.in_force);
        let lost = name(&self.lost);

        let text = format!(
            "rule {id} was edited on both sides of a partition: {in_force} is active and {lost} is \
             not; run `tradewind rule discard {id}` to keep the active version"
        );
        let next = NextStep::advise(
            "to restore the inactive edit",
            format!("tradewind rule rollback {id} --conflict"),
        );
        Finding::new(Severity::Warning, ProblemKind::RuleConflict, text, next).with_rule(id.clone())
    }
}

/// Describes a version, such as `v3 from node sin1`.
fn name(RuleHistoryEntry { record, node, .. }: &RuleHistoryEntry) -> String {
    let written_at =
        node.as_ref().map_or("the orchestrator".to_owned(), |node| format!("node {node}"));
    let kind = if record.body.is_retired() { "the deletion " } else { "" };
    format!("{kind}v{} from {written_at}", record.version.get())
}

/// Whether this version resolves a conflict, which only a write or deletion at the orchestrator
/// does. The author of an edit at a node may still be cut off, and not know of the conflict.
fn ends_conflict(filed: &RuleHistoryEntry) -> bool {
    matches!(filed.kind, HistoryKind::Written | HistoryKind::Retired)
}

/// Records the conflicts that a group of commits opens and resolves.
pub(super) fn write(
    transaction: &WriteTransaction,
    group: &CommitGroup<'_>,
) -> Result<(), redb::Error> {
    let mut table = transaction.open_table(CONFLICTS)?;
    for filed in group.filed {
        let id = filed.record.id.as_str();
        // Conflicts of pools are skipped, because a pool's source rewrites its current targets
        // anyway.
        if filed.needs_decision()
            && !filed.record.body.data().is_some_and(|it| RuleVersion::oldest(it).is_pool)
        {
            table.insert(id, ())?;
        } else if ends_conflict(filed) {
            table.remove(id)?;
        }
    }

    for accepted in group.discarded.iter().filter(|it| it.kind == HistoryKind::Conflict) {
        table.remove(accepted.record.id.as_str())?;
    }
    Ok(())
}

const CONFLICTS: TableDefinition<'_, &str, ()> = TableDefinition::new("conflicts");
