//! Decides commands one after another, and notes what is to be stored, published and answered.
//!
//! This module neither stores nor replies. It works on a copy of the state, so a group of commands
//! that is not stored leaves no trace.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tradewind_model::ids::{NodeId, RuleId, WriteId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::delta::Refusal;
use tradewind_model::ledger::head::{Head, SignedHead};
use tradewind_model::ledger::overrides::Override;
use tradewind_model::ledger::record::Body;
use tradewind_model::limits;
use tradewind_model::protocol::follow::Settled;
use tradewind_monitor::fleet::followers::Forgetting;
use tradewind_replication::commits::adoption::Adoption;
use tradewind_replication::commits::history_entry::{HistoryKind, RuleHistoryEntry};
use tradewind_replication::commits::log_entry::LogEntry;
use tradewind_replication::commits::recovery::{OfferedLedger, RecoverError};
use tradewind_replication::commits::sequencer::Commits;
use tradewind_replication::commits::write::{Write, WriteResponse};
use tradewind_replication::commits::write_memory::Remembered;
use tradewind_rules::documents::protection::StoredRules;

use crate::command::{CommandReply, DriverCommand, DriverError, RecoveryOutcome, RecoveryRequest};
use crate::expressions::ExpressionSizes;
use crate::host_claim::{HostClaim, check_overrides};
use crate::indexes::formats::check_formats;
use crate::indexes::ports::{PortIndex, check_names};
use crate::records::LedgerRecords;
use crate::rules_by_host::RulesByHost;
use crate::shared::OrchestratorContext;
use crate::store::CommitGroup;
use crate::store::node_table::NodeChange;
use crate::store::recent_changes::RecentChange;

/// The state against which commands are decided.
#[derive(Clone)]
pub(crate) struct DecisionState {
    pub(crate) commits: Commits,
    pub(crate) expressions: ExpressionSizes,
    /// The index from hosts to rules. Invariant: between commands, it matches the ledger in
    /// `commits`.
    pub(crate) hosts: RulesByHost,
    /// Ledgers that nodes sent, for an operator to recover from; bounded by OFFERED_LEDGERS.
    offers: Vec<OfferedLedger>,
}

/// The accumulated effects of one group of commands.
#[derive(Default)]
pub(crate) struct GroupEffects {
    pub(crate) filed: Vec<RuleHistoryEntry>,
    pub(crate) answers: Vec<(WriteId, Remembered)>,
    /// How many of the oldest remembered write results are dropped to make room for `answers`.
    pub(crate) forgotten: usize,
    pub(crate) nodes: Vec<NodeChange>,
    /// Nodes that an operator removed, or that have left their group.
    pub(crate) dismissed: Vec<NodeId>,
    /// Archived versions that an operator discarded.
    pub(crate) discarded: Vec<RuleHistoryEntry>,
    pub(crate) tick: Option<u64>,
    /// Whether there is something to store.
    pub(crate) is_dirty: bool,
    /// Whether another history was merged. Followers must then be updated even if the ledger has
    /// not changed.
    pub(crate) is_merged: bool,
    /// Whether the state was replaced by a snapshot (base) from the shared log. The history of
    /// every rule then starts afresh.
    pub(crate) is_base: bool,
    /// Whether writes have to wait for the ledger of a node.
    pub(crate) awaits_merge: bool,
    /// Whether the group must be decided again after reading the shared log. For example, a node's
    /// ledger may look new only because this orchestrator has not read the others' latest commits.
    pub(crate) is_in_doubt: bool,
    pub(crate) commits: u64,
    pub(crate) adopted: u64,
    pub(crate) conflicts: u64,
    pub(crate) refused: u64,
    pub(crate) changes: Vec<RecentChange>,
}

/// Whether the state is the newest one of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Newest {
    Yes,
    /// Other orchestrators may have newer commits.
    Perhaps,
    /// Other orchestrators may have newer commits, and the shared log cannot be read now.
    Unknown,
}

impl DecisionState {
    pub(crate) fn new(commits: Commits) -> DecisionState {
        let hosts = RulesByHost::of(commits.ledger());
        DecisionState::with_index(commits, hosts)
    }

    /// Creates the state with an existing host index of the rules in `commits`.
    pub(crate) fn with_index(commits: Commits, hosts: RulesByHost) -> DecisionState {
        DecisionState {
            expressions: ExpressionSizes::of(commits.ledger()),
            hosts,
            commits,
            offers: Vec::new(),
        }
    }

    /// Applies a log entry of another orchestrator. Returns how many of the oldest remembered write
    /// results were dropped.
    pub(crate) fn follow(&mut self, entry: &LogEntry) -> Result<usize, Refusal> {
        let forgotten = self.commits.take_entry(entry)?;
        match &entry.delta {
            Some(delta) if delta.is_replace() => {
                self.read_all_rules();
            }
            Some(delta) => self.index(delta.records.iter().map(|it| (&it.id, &it.body))),
            None => {}
        }
        Ok(forgotten)
    }

    /// Updates the indexes after these rules have changed in the ledger.
    fn index<'r>(&mut self, changed: impl Iterator<Item = (&'r RuleId, &'r Body)>) {
        for (id, body) in changed {
            self.expressions.set(id, body);
        }
        self.hosts.follow(self.commits.ledger());
    }

    /// Builds the indexes again, after the ledger was replaced or merged.
    fn read_all_rules(&mut self) {
        self.expressions = ExpressionSizes::of(self.commits.ledger());
        self.hosts = RulesByHost::of(self.commits.ledger());
    }

    pub(crate) fn decide(
        &mut self,
        command: &DriverCommand,
        newest: Newest,
        shared: &OrchestratorContext,
        turn: &mut GroupEffects,
    ) -> CommandReply {
        match command {
            DriverCommand::Write(write, claim, _) => {
                CommandReply::Write(self.write(write, claim.as_deref(), shared, turn))
            }
            DriverCommand::AdoptionRequest(overrides, _) => {
                CommandReply::AdoptionRequest(self.adopt_submitted(overrides, shared, turn))
            }

            DriverCommand::Greeted(node, hello) => {
                // Store the hello, unless the node belongs to a group and is no longer known. Such
                // a node has left its group while this command was queued.
                let is_known = || shared.fleet.followers().get(node).is_some();
                if let Some(hello) = hello
                    && (hello.group().is_none() || is_known())
                {
                    self.commits.admit(node.clone(), hello.key);
                    turn.is_dirty = true;
                    turn.nodes.push(NodeChange::Hello(hello.clone()));
                }
                CommandReply::Done
            }

            DriverCommand::ShutDown(node) => {
                if shared.fleet.followers().get(node).is_some() {
                    turn.is_dirty = true;
                    turn.nodes.push(NodeChange::ShutDown(node.clone()));
                }
                CommandReply::Done
            }

            DriverCommand::Forget(node, _) => {
                let forgetting = shared.fleet.followers().may_forget(node);
                if forgetting == Forgetting::Done {
                    self.commits.dismiss(node);
                    turn.is_dirty = true;
                    turn.dismissed.push(node.clone());
                }
                CommandReply::Forget(Ok(forgetting))
            }

            DriverCommand::Discard(rule, number, _) => {
                CommandReply::Discard(discard(rule, *number, &shared.records, turn))
            }

            DriverCommand::Saw(node, signed, _) => {
                self.handle_head(node, signed, newest, turn);
                CommandReply::Done
            }

            DriverCommand::CatchUp(_) => {
                turn.is_in_doubt |= newest == Newest::Perhaps;
                CommandReply::Done
            }

            DriverCommand::OfferedLedger(offer, asked) => {
                self.take_offer(offer, asked, shared, turn);
                CommandReply::Done
            }

            DriverCommand::Recover(offers, request, _) => {
                CommandReply::Recover(Ok(self.recover(offers, *request, shared, turn)))
            }
            DriverCommand::Beat | DriverCommand::Log(_) | DriverCommand::Stop => CommandReply::Done,
        }
    }

    fn adopt_submitted(
        &mut self,
        overrides: &[Override],
        shared: &OrchestratorContext,
        turn: &mut GroupEffects,
    ) -> Vec<Settled> {
        // Decide no override while writes are blocked. A decision would make the node drop its
        // copy.
        if self.commits.fence().is_some() {
            return Vec::new();
        }

        let (allowed, refused) = check_overrides(overrides, &self.hosts);

        let before = self.commits.ledger().clone();
        let adoption = self.commits.adopt_overrides(&allowed, &StoredRules, shared.clock.wall());
        self.note_change(&before, adopted_note(&adoption), turn);
        turn.take_adoption(&adoption);

        let adopted = adoption.filed.iter().filter(|it| it.kind == HistoryKind::Adopted);
        self.index(adopted.map(|it| (&it.record.id, &it.record.body)));
        [adoption.settled, refused].concat()
    }

    fn write(
        &mut self,
        write: &Write,
        claim: Option<&HostClaim>,
        shared: &OrchestratorContext,
        turn: &mut GroupEffects,
    ) -> Result<WriteResponse, DriverError> {
        if let Some(why) = claim.and_then(|claim| claim.refusal(&self.hosts)) {
            turn.refused += 1;
            return Err(DriverError::Forbidden(why));
        }

        // Apply the write, and keep the previous state for undoing it.
        let revision = self.commits.ledger().head().revision.0;
        let before = self.commits.clone();
        let decision = self.commits.decide(write, shared.clock.wall()).map_err(|error| {
            turn.refused += 1;
            DriverError::Write(error)
        })?;

        // Undo the write if the nodes could not apply it.
        if self.commits.ledger().head().revision.0 > revision || write.dry_run {
            match self.check(write, before.ledger(), shared) {
                Ok(_) if write.dry_run => {}
                Ok(expressions) => self.expressions = expressions,
                Err(refused) => {
                    self.commits = before;
                    turn.refused += 1;
                    return Err(refused);
                }
            }
        }

        // Record the effects, unless this is a repetition of an earlier write.
        if !decision.repeated {
            self.hosts.follow(self.commits.ledger());
            self.note_change(before.ledger(), write.note.clone(), turn);
            turn.filed.extend(decision.filed);
            turn.forgotten += decision.forgotten;
            turn.answers.extend(decision.remembered);
            turn.is_dirty = true;
        }
        Ok(decision.answer)
    }

    /// Checks that the nodes can apply a write. Returns the index of path expressions after the
    /// write.
    fn check(
        &self,
        write: &Write,
        before: &Ledger,
        shared: &OrchestratorContext,
    ) -> Result<ExpressionSizes, DriverError> {
        if !write.note.is_forced() {
            let checked = check_formats(before, &write.intents, &shared.fleet.followers());
            checked.map_err(DriverError::NodesTooOld)?;
            check_names(before, &write.intents, &shared.fleet.followers())
                .map_err(DriverError::Port)?;
        }

        let published = &shared.records.view().ledger;
        let index = || shared.records.facts().ports;
        let checked = PortIndex::check_conflicts(index, published, before, &write.intents);
        checked.map_err(DriverError::Port)?;
        self.expressions.after(write).map_err(DriverError::Expressions)
    }

    fn handle_head(
        &mut self,
        node: &NodeId,
        signed: &SignedHead,
        newest: Newest,
        turn: &mut GroupEffects,
    ) {
        if newest != Newest::Yes && self.commits.judge(signed).is_news() {
            turn.is_in_doubt |= newest == Newest::Perhaps;
            return;
        }

        let before = self.commits.fence().cloned();
        if self.commits.saw(node, signed) && before.is_none() {
            let position = signed.position();
            tracing::warn!(%node, ?position, "pausing writes until newer rules from a node are merged");
            turn.awaits_merge = true;
        }
        turn.is_dirty |= before.as_ref() != self.commits.fence();
    }

    /// Merges the ledger that a node has sent. If an operator has to decide first, keeps the ledger
    /// for the recovery.
    fn take_offer(
        &mut self,
        offer: &OfferedLedger,
        asked: &Head,
        shared: &OrchestratorContext,
        turn: &mut GroupEffects,
    ) {
        let fence = self.commits.fence();
        if fence.is_some_and(|fence| !fence.awaits_merge()) {
            self.offers.push(offer.clone());
            self.offers.sort_by_key(|offer| Reverse(offer.ledger.position()));
            self.offers.truncate(limits::OFFERED_LEDGERS);
            return;
        }

        let before = self.commits.ledger().clone();
        match self.commits.merge(offer, &shared.cluster.keys.key, shared.clock.wall()) {
            Ok(filed) => {
                let position = self.commits.ledger().position();
                tracing::info!(from = ?offer.from, ?position, "merged rules from a node");
                self.read_all_rules();
                turn.file_merge(filed);
            }
            // Keep blocking writes. Fetching the same ledger again would only repeat the refusal.
            Err(refusal) => {
                tracing::error!(from = ?offer.from, "the merged ledger {refusal}");
                return;
            }
        }

        // Stop waiting for the requested head if the node has moved on from it.
        if offer.ledger.head() != asked {
            self.commits.forget_head(asked);
        }

        self.note_change(&before, CommitNote::new("", MERGE_MESSAGE), turn);
        turn.is_dirty = true;
        turn.is_merged = true;
    }

    fn recover(
        &mut self,
        offers: &[OfferedLedger],
        request: RecoveryRequest,
        shared: &OrchestratorContext,
        turn: &mut GroupEffects,
    ) -> Result<RecoveryOutcome, RecoverError> {
        // Merge the given ledgers and those that nodes have sent.
        let offers = offers.iter().chain(&self.offers).cloned().collect();
        let before = self.commits.clone();
        let now = shared.clock.wall();
        let recovered =
            self.commits.recover(offers, request.consent, &shared.cluster.keys.key, now)?;

        let ledger = self.commits.ledger();
        let position = ledger.position();
        let rules = ledger.live_count();

        // Undo the merge after a dry run.
        if request.dry_run {
            self.commits = before;
            return Ok(RecoveryOutcome { recovered, position, rules });
        }

        self.offers.clear();
        self.read_all_rules();

        // Record the merge, so that it is stored and published.
        let note = CommitNote::new("", MERGE_MESSAGE);
        let change = RecentChange::between(before.ledger(), self.commits.ledger(), note);
        turn.changes.extend(change);
        turn.file_merge(recovered.filed.clone());
        turn.is_dirty = true;
        turn.is_merged = true;

        tracing::info!(?position, "recovered");
        Ok(RecoveryOutcome { recovered, position, rules })
    }

    /// Counts the commits since `before`, and adds their changes to the list of recent changes.
    fn note_change(&self, before: &Ledger, note: CommitNote, turn: &mut GroupEffects) {
        let after = self.commits.ledger();
        turn.commits += after.head().revision.0 - before.head().revision.0;

        let Some(change) = RecentChange::between(before, after, note) else { return };
        let revision = change.position.revision.0;
        for rule in &change.rules {
            tracing::debug!(
                rule = rule.id.as_str(),
                version = rule.to,
                revision,
                "committing a rule"
            );
        }
        turn.changes.push(change);
    }
}

impl GroupEffects {
    /// Builds the log entry that passes these effects to other orchestrators.
    pub(crate) fn log_entry(&self, before: &Commits, after: &Commits) -> LogEntry {
        LogEntry {
            filed: self.filed.clone(),
            answers: self.answers.clone(),
            known: self.is_merged.then(|| after.known().clone()),
            dismissed: self.dismissed.clone(),
            discarded: self.discarded.clone(),
            ..LogEntry::between(before, after)
        }
    }

    /// Returns the effects of another orchestrator's log entry.
    pub(crate) fn of_entry(
        entry: LogEntry,
        before: &Ledger,
        after: &Ledger,
        forgotten: usize,
    ) -> GroupEffects {
        GroupEffects {
            commits: after.head().revision.0 - before.head().revision.0,
            changes: RecentChange::filed(before, after, &entry.filed),
            filed: entry.filed,
            answers: entry.answers,
            forgotten,
            is_merged: entry.known.is_some(),
            dismissed: entry.dismissed,
            discarded: entry.discarded,
            is_dirty: true,
            ..GroupEffects::default()
        }
    }

    /// Returns what the store must write to get from `before` to `after`.
    pub(crate) fn group<'a>(&'a self, before: &'a Ledger, after: &'a Commits) -> CommitGroup<'a> {
        CommitGroup {
            filed: &self.filed,
            answers: &self.answers,
            forgotten: self.forgotten,
            nodes: &self.nodes,
            dismissed: &self.dismissed,
            discarded: &self.discarded,
            tick: self.tick,
            merged: self.is_merged,
            is_base: self.is_base,
            ..CommitGroup::between(before, after)
        }
    }

    fn file_merge(&mut self, filed: Vec<RuleHistoryEntry>) {
        for lost in filed.iter().filter(|filed| filed.kind == HistoryKind::Archived) {
            let rule = &lost.record.id;
            let version = lost.record.version;
            tracing::warn!(%rule, %version, "archived a rule version superseded by a merge");
        }
        self.filed.extend(filed);
    }

    fn take_adoption(&mut self, adoption: &Adoption) {
        use tradewind_model::protocol::follow::SettledOutcome::Adopted;
        let adopted = adoption.settled.iter().filter(|settled| settled.outcome == Adopted);
        self.adopted += adopted.count() as u64;
        self.conflicts += adoption.conflicts.len() as u64;

        for rule in &adoption.conflicts {
            tracing::warn!(%rule, "rule has conflicting changes on a node and on this \
                                   orchestrator; see the rule history");
        }

        self.is_dirty |= !adoption.filed.is_empty() || adoption.pinned;
        self.filed.extend(adoption.filed.iter().cloned());
    }
}

fn discard(
    rule: &RuleId,
    number: Option<u64>,
    records: &LedgerRecords,
    turn: &mut GroupEffects,
) -> Result<u64, DriverError> {
    let named = records.store.discardable(rule, number);
    let named = named.map_err(|error| DriverError::Unavailable(error.to_string()))?;
    let discarded = named.len();
    turn.discarded.extend(named);
    turn.is_dirty |= discarded > 0;
    Ok(discarded as u64)
}

/// Builds the commit note of an adoption, with the authors of all adopted overrides and the first
/// message.
fn adopted_note(adoption: &Adoption) -> CommitNote {
    let adopted = adoption.filed.iter().filter(|filed| filed.kind == HistoryKind::Adopted);
    let authors: BTreeSet<&str> = adopted.clone().map(|filed| filed.note.author()).collect();
    let authors: Vec<&str> = authors.into_iter().collect();
    let message = adopted.map(|filed| filed.note.message()).next().unwrap_or_default();
    CommitNote::new(&authors.join(", "), message)
}

/// The commit message of a merge.
const MERGE_MESSAGE: &str = "merge rules from nodes after a restore, recovery or partition";
