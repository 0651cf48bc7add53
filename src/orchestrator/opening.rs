//! Opens the store of an orchestrator, which is either standalone or a copy of a shared log.
//!
//! Invariant: a start never moves the rules of a standalone store into a shared log. Only
//! `tradewind orchestrator move` does that.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tradewind_model::moment::WallTime;
use tradewind_replication::commits::fence::Fence;

use super::etcd::address::EtcdOptions;
use super::etcd::log::{LogError, LogPosition, SharedLog};
use super::store::error::StoreError;
use super::store::key_file::KeyFile;
use super::store::recent_changes::RecentChanges;
use super::store::{OpenedStore, STORE_FILE, Store};

/// Where an orchestrator keeps its data.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    /// The directory of the store.
    pub(crate) data: PathBuf,
    /// The directory of the keys.
    pub(crate) keys: PathBuf,
    /// The etcd cluster with the log that is shared with other orchestrators.
    pub(crate) shared: Option<EtcdOptions>,
}

impl Storage {
    fn of(data: &Path, keys: Option<&Path>, shared: Option<EtcdOptions>) -> Storage {
        Storage { data: data.to_owned(), keys: keys.unwrap_or(data).to_owned(), shared }
    }
}

/// An opened store.
pub(crate) struct Start {
    pub(crate) opened: OpenedStore,
    pub(crate) changes: RecentChanges,
    /// The shared log, and the position of the local copy in it.
    pub(crate) log: Option<(Arc<SharedLog>, LogPosition)>,
}

/// Opens the store, and reads the changes of the last hour.
pub(crate) async fn open(storage: Storage, now: WallTime) -> Result<Start, StoreError> {
    let Some(options) = storage.shared.clone() else {
        let opened = blocking(move || open_single(&storage)).await?;
        return complete(opened, None, now).await;
    };

    let log = Arc::new(SharedLog::new(&options)?);
    let has_store = storage.data.join(STORE_FILE).exists();

    // Without a local copy there is nothing to serve, so a first start waits for etcd.
    let until = Instant::now() + ETCD_START_TIMEOUT;
    let mut state = log.state().await;
    while let Err(error) = &state
        && !has_store
        && error.is_transient()
        && Instant::now() < until
    {
        tracing::warn!(%error, "waiting for etcd");
        state = log.state().await;
    }

    let end = match state {
        Ok(state) => state.end,
        // etcd cannot be read, so start from the local copy. That is enough to serve nodes.
        Err(error) if has_store && !error.is_refusal() => {
            tracing::warn!(%error, "starting from the local copy of the shared store");
            let mut opened =
                blocking(move || Store::open_copy(&storage.data, &storage.keys)).await?;
            let position = opened.held.position.ok_or(error)?;
            fence_if_empty(&mut opened, Fence::Unread);
            return complete(opened, Some((log, position)), now).await;
        }
        Err(error) => return Err(error.into()),
    };

    // Open the local store.
    let path = storage.data.join(STORE_FILE);
    let mut opened = match &end {
        Some(_) => blocking(move || Store::open_copy(&storage.data, &storage.keys)).await?,
        // There is no log to fill a missing store from. If the key exists, the rules were lost, and
        // `Store::open` blocks writes.
        None => blocking(move || Store::open(&storage.data, &storage.keys)).await?,
    };

    // Find the store's position in the log, and refuse a store that belongs elsewhere. A new
    // cluster begins the log here.
    let other = |why| Err(StoreError::OtherLog(path, why));
    let position = match (&end, opened.held.position) {
        (Some((_, key)), _) if !opened.keys.trust().knows(key) => return other(OTHER_KEY),
        (_, Some(position)) => position,
        (_, None) if has_store && !is_untouched(&opened) => return other(IS_SINGLE),
        (Some((end, _)), None) => LogPosition::start(end.log),
        (None, None) if opened.held.commits.fence().is_some() => LogPosition::nowhere(),
        (None, None) => {
            let begun = log.begin(opened.keys.key.public(), None).await?;
            let begun = begun.ok_or_else(|| StoreError::Log(BEGUN.to_owned()))?;
            return complete(opened, Some((log, begun)), now).await;
        }
    };

    // Block an empty store if its rules are lost or not read yet.
    match end {
        None => fence_if_empty(&mut opened, Fence::LostStore),
        Some((end, _)) if !position.is_end(&end) => fence_if_empty(&mut opened, Fence::Unread),
        Some(_) => {}
    }
    complete(opened, Some((log, position)), now).await
}

/// Reads the files that `open` needs besides the store, which a running orchestrator has locked.
pub(crate) fn dry_run(storage: &Storage) -> Result<(), StoreError> {
    if let Some(options) = &storage.shared {
        SharedLog::new(options)?;
    }

    let key_file = KeyFile::within(&storage.keys);
    let has_key = key_file.settled()?.is_some() || key_file.unfinished()?.is_some();
    if !has_key && storage.data.join(STORE_FILE).exists() {
        return Err(StoreError::KeyLost(key_file.path().to_owned()));
    }
    Ok(())
}

/// Blocks an empty store with this fence. It must not serve nodes while rules exist, or existed,
/// elsewhere.
fn fence_if_empty(opened: &mut OpenedStore, fence: Fence) {
    if is_untouched(opened) {
        opened.held.commits.raise_fence(fence);
    }
}

fn open_single(storage: &Storage) -> Result<OpenedStore, StoreError> {
    let opened = Store::open(&storage.data, &storage.keys)?;
    match opened.held.position {
        Some(_) => Err(StoreError::OtherLog(storage.data.join(STORE_FILE), IS_COPY)),
        None => Ok(opened),
    }
}

/// Whether a store has no commits, as after an interrupted first start.
fn is_untouched(opened: &OpenedStore) -> bool {
    opened.held.commits.ledger().head().revision.0 == 0
}

async fn complete(
    opened: OpenedStore,
    log: Option<(Arc<SharedLog>, LogPosition)>,
    now: WallTime,
) -> Result<Start, StoreError> {
    blocking(move || {
        if let (Some((_, position)), None) = (&log, opened.held.position)
            && position.log != LogPosition::nowhere().log
        {
            // Storing the position marks the store as a copy of this log, even while it is empty.
            opened.store.set_log_position(&opened.held.commits, Some(*position))?;
        }

        let changes = RecentChanges::read(&opened.store, opened.held.commits.ledger(), now)?;
        Ok(Start { opened, changes, log })
    })
    .await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| StoreError::Damaged("the task opening the store failed".to_owned()))?
}

impl From<LogError> for StoreError {
    fn from(error: LogError) -> StoreError {
        StoreError::Log(error.to_string())
    }
}

/// Copies the rules of a stopped orchestrator into an etcd prefix that has none yet. The data
/// directory then holds a copy of the shared store.
///
/// # Errors
/// After an error, either nothing was copied, or `to` holds everything and the directory is
/// unchanged.
pub async fn move_to_etcd(
    data: &Path,
    keys: Option<&Path>,
    to: &EtcdOptions,
) -> Result<(), StoreError> {
    let storage = Storage::of(data, keys, None);
    let log = SharedLog::new(to)?;
    let path = storage.data.join(STORE_FILE);

    let state = log.state().await?;
    if state.end.is_some() {
        return Err(StoreError::Log(format!(
            "{to} already contains rules; use a different prefix"
        )));
    }
    require_store(&path)?;

    // Read everything from the local store.
    let (opened, entries) = blocking(move || {
        let opened = Store::open(&storage.data, &storage.keys)?;
        if opened.held.commits.fence() == Some(&Fence::LostStore) {
            return Err(StoreError::Log(Fence::LostStore.to_string()));
        }
        let (_, entries) = opened.store.entries()?;
        Ok((opened, entries))
    })
    .await?;

    // Begin a log in etcd with it.
    let base = tradewind_control::messages::log_proto::join_entries(&entries);
    let position = log.begin(opened.keys.key.public(), Some(base)).await?;
    let position = position.ok_or_else(|| StoreError::Log(BEGUN.to_owned()))?;

    // Mark the local store as a copy of that log.
    blocking(move || {
        opened.store.set_log_position(&opened.held.commits, Some(position))?;
        opened.store.close();
        Ok(())
    })
    .await
}

/// Turns a stopped orchestrator's copy of the shared store into a standalone store, and ends the
/// log in etcd. The other orchestrators then accept no more writes.
///
/// # Errors
/// Nothing was changed.
pub async fn move_from_etcd(
    data: &Path,
    keys: Option<&Path>,
    from: &EtcdOptions,
) -> Result<(), StoreError> {
    let path = data.join(STORE_FILE);
    require_store(&path)?;
    let start = open(Storage::of(data, keys, Some(from.clone())), WallTime(0)).await?;
    let Some((log, position)) = start.log else { return Ok(()) };

    let is_complete = match log.end(position).await {
        // The log is gone, so it cannot have newer entries than the copy.
        Err(LogError::Gone) => true,
        ended => ended?,
    };
    if !is_complete {
        let why = "is missing recent entries of the shared log; to catch up, start its \
                   orchestrator, stop all the others, then stop that orchestrator and retry";
        return Err(StoreError::OtherLog(path, why));
    }

    blocking(move || {
        start.opened.store.set_log_position(&start.opened.held.commits, None)?;
        start.opened.store.close();
        Ok(())
    })
    .await
}

fn require_store(path: &Path) -> Result<(), StoreError> {
    if !path.exists() {
        return Err(StoreError::io("open", path)(std::io::ErrorKind::NotFound.into()));
    }
    Ok(())
}

/// How long a first start waits for etcd, which may start at the same time.
const ETCD_START_TIMEOUT: Duration = Duration::from_secs(30);
const OTHER_KEY: &str = "belongs to a different fleet than the store in etcd; use a different prefix, or use that \
     fleet's cluster.key with an empty --data directory. If the key was rotated, copy cluster.key \
     and authority.key from the orchestrator that rotated it";
const IS_SINGLE: &str = "contains the rules of an orchestrator that does not use etcd; copy them with `tradewind \
     orchestrator move --to`, or use an empty --data directory";
const IS_COPY: &str = "is a local copy of a store in etcd; start with --store, or convert it to a standalone store \
     with `tradewind orchestrator move --from`";
const BEGUN: &str =
    "another orchestrator has just initialised the store in etcd; restart with its cluster.key";
