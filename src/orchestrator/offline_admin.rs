//! Maintenance of an orchestrator's data directory: showing and rotating its key, backup and
//! recovery.
//!
//! This module decides nothing about history. `recover` starts the orchestrator on private ports,
//! and asks it to recover. Invariant: existing data is never overwritten.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use tradewind_identity::authority::{Voucher, begin_renewal, finish_renewal};
use tradewind_identity::sealing::SealingKey;
use tradewind_model::ids::Epoch;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::key::{KeyLink, PublicKey};
use tradewind_model::limits;
use tradewind_replication::commits::recovery::{AcceptedLosses, RecoverError};

use super::command::RecoveryRequest;
pub use super::opening::{move_from_etcd, move_to_etcd};
use super::recover::{self, FailedRecovery};
use super::server::{Orchestrator, OrchestratorError, OrchestratorOptions};
use super::store::backup;
use super::store::error::StoreError;
use super::store::key_file::{ClusterKeys, KeyFile, new_key};

/// How to recover a stopped orchestrator.
#[derive(Clone)]
pub struct RecoverOptions {
    /// The orchestrator's data directory, which must contain the cluster key.
    pub data: PathBuf,
    /// Peer ports of nodes that may hold the ledger, as URLs.
    pub from: Vec<String>,
    /// The cluster token, if the nodes require it.
    pub token: Option<String>,
    /// Whether to begin without rules if no node has a ledger.
    pub new_fleet: bool,
    /// Whether to continue without changes that nodes are known to have, but do not send.
    pub accept_loss: bool,
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoverReport {
    /// The position at which the history continues.
    pub position: Position,
    /// The position at which the new history branches from the old one. For a new fleet, it equals
    /// `position`.
    pub branch: Position,
    /// The number of live rules after the recovery.
    pub rules: usize,
    /// The number of rule versions that the recovery has archived. They remain in the rules'
    /// histories.
    pub orphaned: usize,
    /// The nodes that supplied no ledger, each with the reason.
    pub failures: Vec<(String, String)>,
}

/// Why a stopped orchestrator was not recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverFailure {
    /// There is no cluster key. Nothing was touched.
    #[error(
        "cluster key not found at {}; nodes cannot verify this orchestrator without it",
        .0.display()
    )]
    NoKey(PathBuf),
    /// The orchestrator could not be started. Nothing was touched.
    #[error("{0}")]
    Start(OrchestratorError),
    /// The orchestrator needs no recovery, or the nodes did not supply the ledgers that it needs.
    /// Nothing was touched.
    #[error("{0}")]
    Refused(RecoverError),
    /// More nodes are named than one recovery can query. Nothing was touched.
    #[error("too many nodes specified")]
    TooManyNodes,
    /// The store failed. Whether the recovery succeeded is unknown until the orchestrator starts
    /// again.
    #[error(
        "recovery may be incomplete because of a storage error; check the disk, then start the \
         orchestrator"
    )]
    Unknown,
}

/// Recovers a stopped orchestrator from the nodes in `options.from`.
///
/// # Errors
/// `RecoverFailure` lists the causes.
pub async fn recover(options: RecoverOptions) -> Result<RecoverReport, RecoverFailure> {
    let key_file = KeyFile::within(&options.data);
    if !key_file.path().exists() {
        return Err(RecoverFailure::NoKey(key_file.path().to_owned()));
    }

    let local = OrchestratorOptions::local(&options.data);
    let orchestrator = Orchestrator::start(local).await.map_err(RecoverFailure::Start)?;
    let token = options.token.as_deref();
    let consent = AcceptedLosses { new_fleet: options.new_fleet, loss: options.accept_loss };
    let request = RecoveryRequest { consent, dry_run: false };
    let done = recover::recover(orchestrator.shared(), &options.from, token, request).await;
    orchestrator.shutdown().await;

    let done = done.map_err(|failure| match failure {
        FailedRecovery::Recover(error) => RecoverFailure::Refused(error),
        FailedRecovery::TooManyNodes => RecoverFailure::TooManyNodes,
        // Treat any error of the driver as a failure of the store. It cannot be a refused write,
        // because a recovery writes no rules of its own.
        FailedRecovery::Driver(_) => RecoverFailure::Unknown,
    })?;
    Ok(RecoverReport {
        position: done.outcome.position,
        branch: done.outcome.recovered.branch,
        rules: done.outcome.rules,
        orphaned: done.outcome.recovered.archived().count(),
        failures: done.failures,
    })
}

/// Replaces the cluster key, and the CA if there is one. A running orchestrator uses them after its
/// next start.
///
/// # Errors
/// Fails if there is no key, or if the new key cannot be written. The old key and CA then stay in
/// use.
pub fn rotate_keys(directory: &Path) -> Result<PublicKey, StoreError> {
    let key_file = KeyFile::within(directory);
    let missing = || StoreError::KeyLost(key_file.path().to_owned());
    let ClusterKeys { key: old, mut links, mut previous_account_keys, .. } =
        key_file.settled()?.ok_or_else(missing)?;

    let cluster = links.first().map_or_else(|| old.public(), |link| link.old).cluster();
    let serial = links.last().map_or(1, |link| link.serial + 1);
    if links.len() >= limits::KEY_LINKS {
        let why = format!(
            "the cluster key has been rotated too many times ({serial}); create a new fleet"
        );
        return Err(StoreError::io("replace", key_file.path())(io::Error::other(why)));
    }

    let key = new_key(key_file.path())?;
    let vouched = begin_renewal(directory, cluster, &old);
    let vouched = vouched.map_err(StoreError::io("replace the CA in", directory))?;

    links.push(KeyLink::sign(
        &old,
        key.public(),
        (cluster, serial, Epoch(serial * EPOCHS_PER_KEY)),
    ));
    previous_account_keys.insert(serial, SealingKey::for_account(&old));
    let public = key.public();
    let keys = ClusterKeys { key, links, vouched, previous_account_keys };
    key_file.replace(&keys)?;

    let voucher = Voucher { cluster, key: &keys.key, links: &keys.links, vouched };
    finish_renewal(directory, voucher).map_err(StoreError::io("replace the CA in", directory))?;
    Ok(public)
}

/// The number of epochs reserved for each cluster key, which is more than recoveries and merges
/// ever use.
const EPOCHS_PER_KEY: u64 = 1_000_000;

/// Returns the public cluster key, for `--trust` at the nodes. This works while the orchestrator
/// runs.
///
/// # Errors
/// There is no key, or it cannot be read.
pub fn show_key(data: &Path) -> Result<PublicKey, StoreError> {
    let key_file = KeyFile::within(data);
    let missing = || StoreError::KeyLost(key_file.path().to_owned());
    Ok(key_file.settled()?.ok_or_else(missing)?.key.public())
}

/// Copies the store into a new file, and checks the copy. This works while the orchestrator runs.
/// The copy does not contain the cluster key.
///
/// # Errors
/// Fails if `to` already exists, or if the store is corrupt.
pub fn back_up(data: &Path, to: &Path) -> Result<(), StoreError> {
    backup::write(data, KeyFile::within(data).settled()?.as_ref(), to)
}

impl fmt::Debug for RecoverOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecoverOptions")
            .field("data", &self.data)
            .field("from", &self.from)
            .field("new_fleet", &self.new_fleet)
            .field("accept_loss", &self.accept_loss)
            .field("token", &self.token.as_ref().map(|_| "(secret)"))
            .finish()
    }
}
