//! The records of the ledger as services see them: the newest commit, its indexes and its history,
//! and the queue of the driver, which alone changes them.

use std::sync::{Arc, Mutex};

use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinError;
use tradewind_model::ids::Revision;
use tradewind_model::limits;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_monitor::problems::readiness::DrainedRegion;
use tradewind_replication::commits::write::{Write, WriteResponse};
use tradewind_rules::documents::rollout_proto::versions;
use tradewind_rules::syntax::read_state::ReadState;
use tradewind_telemetry::clock::Clock;

use super::command::{DriverCommand, DriverError};
use super::indexes::certificate_records::{CertificateRecords, HeldCertificates, HeldUploads};
use super::indexes::facts::{FactIndex, RuleFacts};
use super::indexes::joining::JoiningIndex;
use super::indexes::never_matching::NeverMatching;
use super::indexes::pools::PoolIndex;
use super::indexes::search::SearchIndex;
use super::indexes::sites::SitesIndex;
use super::indexes::staged_rules::{RolloutIndex, RolloutRules};
use super::indexes::targets::TargetIndex;
use super::indexes::unsafe_rules::UnsafeRules;
use super::store::Store;
use super::store::error::StoreError;
use super::store::recent_changes::{Period, RecentChange, RecentChanges};
use super::view::{LedgerView, PublishedView};

/// Reads and writes the records of the ledger.
pub(crate) struct LedgerRecords {
    pub(crate) published: Arc<PublishedView>,
    pub(crate) store: Arc<Store>,
    pub(crate) commands: mpsc::Sender<DriverCommand>,
    pub(crate) changes: RecentChanges,
    pub(crate) rollouts: RolloutIndex,
    facts: FactIndex,
    pub(crate) certificate_records: CertificateRecords,
    pub(crate) never_matching: Arc<NeverMatching>,
    pub(crate) unsafe_rules: Arc<UnsafeRules>,
    pub(crate) pools: PoolIndex,
    pub(crate) joining: JoiningIndex,
    pub(crate) sites: SitesIndex,
    pub(crate) search: SearchIndex,
    pub(crate) targets: TargetIndex,
    /// Why the disk or the shared log accepts no writes at present. A fence in the view may block
    /// writes even if this is `None`.
    pub(crate) store_error: Mutex<Option<String>>,
    /// Whether writes wait for nodes to report: after a start, and while their ledgers are merged.
    pub(crate) awaits_nodes: watch::Sender<bool>,
    pub(crate) clock: Clock,
}

impl LedgerRecords {
    /// Starts with empty indexes, which read the ledger when they are first used.
    pub(crate) fn new(
        published: Arc<PublishedView>,
        store: Store,
        commands: mpsc::Sender<DriverCommand>,
        changes: RecentChanges,
        rollouts: RolloutIndex,
        clock: Clock,
    ) -> LedgerRecords {
        LedgerRecords {
            published,
            store: Arc::new(store),
            awaits_nodes: watch::Sender::new(true),
            commands,
            changes,
            rollouts,
            facts: FactIndex::default(),
            certificate_records: CertificateRecords::default(),
            never_matching: Arc::default(),
            unsafe_rules: Arc::default(),
            joining: JoiningIndex::default(),
            pools: PoolIndex::default(),
            sites: SitesIndex::default(),
            search: SearchIndex::default(),
            targets: TargetIndex::default(),
            store_error: Mutex::default(),
            clock,
        }
    }

    /// The facts about the rules of the newest commit.
    pub(crate) fn facts(&self) -> RuleFacts {
        self.facts.of(&self.view().ledger)
    }

    /// The newest commit.
    pub(crate) fn view(&self) -> Arc<LedgerView> {
        self.published.load()
    }

    /// Returns the state for parsing the rules of a write. With it, the parser recognises rules
    /// that are stored unchanged, or that return to an earlier version.
    pub(crate) fn read_state(&self) -> ReadState {
        let view = self.view();
        let store = self.store.clone();
        ReadState::of_write(Arc::new(move |id, data| {
            let held = view.ledger.record(id).and_then(|record| record.body.data());
            held.is_some_and(|held| versions(held).contains(data)) || store.remembers(id, data)
        }))
    }

    /// Sends a command to the driver, and waits for the reply.
    pub(crate) async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> DriverCommand,
    ) -> Result<T, DriverError> {
        let (reply, answer) = oneshot::channel();
        self.commands.send(command(reply)).await.map_err(|_| DriverError::Stopped)?;
        answer.await.map_err(|_| DriverError::Stopped)
    }

    /// Commits one write through the driver.
    pub(crate) async fn write(&self, write: Write) -> Result<WriteResponse, DriverError> {
        self.ask(|reply| DriverCommand::Write(write, None, reply)).await?
    }

    /// Why the store accepts no writes at present, or `None` if it works.
    pub(crate) fn store_error(&self) -> Option<String> {
        self.store_error.locked().clone()
    }

    pub(crate) fn set_store_error(&self, store_error: Option<String>) {
        *self.store_error.locked() = store_error;
    }

    /// The commits of the last hour, newest first.
    pub(crate) fn recent_changes(&self) -> Vec<Arc<RecentChange>> {
        self.changes.list(self.clock.wall())
    }

    /// Reads one page of the stored commits of a period. Also returns the `before` revision for the
    /// next page.
    pub(crate) async fn stored_changes(
        &self,
        period: Period,
    ) -> Result<Result<(Vec<RecentChange>, Option<Revision>), StoreError>, JoinError> {
        let turn = self.changes.reading.clone().lock_owned().await;

        let store = self.store.clone();
        let ledger = self.view().ledger.clone();
        tokio::task::spawn_blocking(move || {
            let _turn = turn;
            let changes = store.changes(&ledger, period, usize::MAX)?;
            let next = changes.get(limits::RECENT_COMMITS - 1).map(|last| last.position.revision);
            Ok((changes, next))
        })
        .await
    }

    /// The hosts in maintenance, each with its start time. The host `*` means all hosts.
    pub(crate) fn hosts_in_maintenance(&self) -> Vec<(String, WallTime)> {
        self.facts().maintenance.hosts()
    }

    pub(crate) fn drained_regions(&self) -> Vec<DrainedRegion> {
        self.facts().readiness.drained_regions(&self.view().ledger, &self.store)
    }

    /// The fleet's certificates, as the newest commit has them.
    pub(crate) fn certificates(&self) -> HeldCertificates {
        self.certificate_records.of(&self.view().ledger)
    }

    /// The uploaded certificates of the newest commit.
    pub(crate) fn uploads(&self) -> HeldUploads {
        self.certificate_records.uploads(&self.view().ledger)
    }

    /// The rollouts of the newest commit.
    pub(crate) fn rollouts_under_way(&self) -> Vec<RolloutRules> {
        self.rollouts.groups(&self.view().ledger, self.clock.now())
    }
}
