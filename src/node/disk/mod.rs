//! The data directory of a node: its private key and a database with its state.
//!
//! A separate thread stores the newest state and skips intermediate ones. Failures are handled as
//! follows:
//!
//! - If a write fails, the node logs the error once, shows it in its status, and retries until a
//!   write succeeds. It keeps serving meanwhile.
//! - A corrupt file is renamed, with an error in the log, and the node starts with an empty state.
//! - A directory that is deleted while the node runs is created again.
//! - A directory of another program or of a later release is not touched.

mod data_directory;
mod encoding;
mod file;
pub(crate) mod kept_drain;
pub(crate) mod last_outage;
mod node_key;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use tokio::sync::oneshot;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::lock::Locked;
use tradewind_platform::storage::format::NewerFormat;
use tradewind_platform::storage::{deferred, private_file};
use tradewind_replication::config::StoredState;
use tradewind_replication::effects::Ticket;

use self::data_directory::DataDirectory;
use self::file::{DatabaseContent, Files, OpenError};
use self::writer::DiskWriter;

/// The loaded state, and the handle of the thread that stores it.
pub(crate) struct OpenedDisk {
    pub(crate) state: StoredState,
    pub(crate) key: PrivateKey,
    pub(crate) fallback: Fallbacks,
    pub(crate) disk: Disk,
}

/// The last active versions of rules whose newest version this node rejected.
pub(crate) type Fallbacks = BTreeMap<RuleId, (Version, Bytes)>;

/// The handle of the thread that stores the state.
#[derive(Clone)]
pub(crate) struct Disk {
    pending: Arc<Mutex<PendingWrites>>,
    /// Wakes the thread. The channel has a capacity of one, because a second wake-up adds nothing.
    wake: mpsc::SyncSender<()>,
    last_error: LastError,
    position: StoredPosition,
    directory: Arc<Path>,
}

/// The error of the last write, or `None` if that write succeeded.
pub(crate) type LastError = Arc<ArcSwapOption<String>>;

/// The position of the ledger on the disk, if there is one.
type StoredPosition = Arc<ArcSwapOption<Position>>;

/// Why the data directory cannot be used. Nothing in the directory was changed.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// Another process has the database open.
    #[error(
        "{} is in use by another process; each node needs its own --data directory",
        .0.display()
    )]
    InUse(PathBuf),
    /// The directory contains files, but no state of a node.
    #[error(
        "{} contains {found} but no node state; set --data to an empty directory or an existing \
         node data directory",
        .directory.display()
    )]
    NotOurs { directory: PathBuf, found: String },
    /// A newer release wrote the database.
    #[error(
        "{path} was {1}; run that release, restore a backup, or set --data to an empty directory",
        path = .0.display()
    )]
    Newer(PathBuf, NewerFormat),
    /// The directory or one of its files cannot be read or created.
    #[error("cannot {attempted} {}: {reason}", .path.display())]
    Unusable { attempted: &'static str, path: PathBuf, reason: String },
}

/// Requests that the storing thread has not processed yet. They cannot pile up: a newer state
/// replaces an older one, and the engine limits the writes that wait in `extra` and `tickets`.
#[derive(Default)]
struct PendingWrites {
    state: Option<Box<StoredState>>,
    extra: Vec<Override>,
    tickets: Vec<Ticket>,
    fallbacks: BTreeMap<RuleId, Option<(Version, Bytes)>>,
    lending: Option<Lending>,
    end: Option<oneshot::Sender<()>>,
}

/// Steps of a hot restart.
enum Lending {
    /// Close the database so that the other process can open it.
    Lend(oneshot::Sender<()>),
    /// The hot restart failed: open the database again.
    TakeBack,
}

impl Disk {
    /// Stores `state`, or a newer state that arrives before the write. A `ticket` asks for a
    /// confirmation: after the write, it is passed to the `stored` callback of `open`.
    pub(crate) fn store(&self, state: StoredState, extra: Vec<Override>, ticket: Option<Ticket>) {
        self.add(|pending| {
            pending.state = Some(Box::new(state));
            pending.extra.extend(extra);
            pending.tickets.extend(ticket);
        });
    }

    /// Stores the last active version of a rejected rule, or removes it.
    pub(crate) fn fallback(&self, id: RuleId, body: Option<(Version, Bytes)>) {
        self.add(|pending| {
            pending.fallbacks.insert(id, body);
        });
    }

    /// Closes the database so that another process can open it, and resolves when it is closed.
    /// Until `take_back`, states are held in memory, and writes that ask for a confirmation fail.
    pub(crate) fn lend(&self) -> oneshot::Receiver<()> {
        let (done, lent) = oneshot::channel();
        self.add(|pending| pending.lending = Some(Lending::Lend(done)));
        lent
    }

    /// Opens the database again after a failed hot restart.
    pub(crate) fn take_back(&self) {
        self.add(|pending| pending.lending = Some(Lending::TakeBack));
    }

    /// Ends the thread after it has stored everything pending; resolves when the database is
    /// closed.
    pub(crate) fn end(&self) -> oneshot::Receiver<()> {
        let (done, ended) = oneshot::channel();
        self.add(|pending| pending.end = Some(done));
        ended
    }

    /// Returns the error while writes to the data directory are failing.
    pub(crate) fn last_error(&self) -> Option<Arc<String>> {
        self.last_error.load_full().or_else(|| deferred::failure(&self.directory).map(Arc::new))
    }

    /// Returns the position of the ledger that a restart would load.
    pub(crate) fn position(&self) -> Option<Position> {
        self.position.load().as_deref().copied()
    }

    fn add(&self, request: impl FnOnce(&mut PendingWrites)) {
        request(&mut self.pending.locked());
        // If the channel is full, a wake-up is pending. If it is closed, the node is shutting down.
        let _ = self.wake.try_send(());
    }
}

/// Opens a node's data directory, and creates it if it is missing. After each write that has a
/// ticket, the storing thread calls `stored` with the ticket and whether the write succeeded.
pub(crate) fn open(
    directory: &Path,
    stored: impl Fn(Ticket, bool) + Send + 'static,
) -> Result<OpenedDisk, DiskError> {
    open_with(directory, Files::on_disk(directory.join(DATABASE)), stored)
}

/// Whether a running process has the database of this directory open.
pub(crate) fn is_in_use(directory: &Path) -> bool {
    let open = || redb::Builder::new().open_read_only(directory.join(DATABASE)).map(drop);
    // A debug build of the database library panics where a file is corrupt.
    matches!(std::panic::catch_unwind(open), Ok(Err(redb::DatabaseError::DatabaseAlreadyOpen)))
}

/// Checks that an existing directory is a node's, or is empty.
pub(crate) fn check_directory(directory: &Path) -> Result<(), DiskError> {
    let path = directory.to_owned();
    match foreign_entry(directory) {
        Ok(None) => Ok(()),
        Ok(Some(found)) => Err(DiskError::NotOurs { directory: path, found }),
        Err(error) => {
            Err(DiskError::Unusable { attempted: "list", path, reason: error.to_string() })
        }
    }
}

/// Removes another node's state from a copied data directory.
///
/// That state is the key and the database, which holds the other node's right to write, its
/// overrides, its neighbours and its old rules. The operator's files are kept.
pub(crate) fn reset(directory: &Path) -> std::io::Result<()> {
    // The key is replaced rather than deleted, because it marks the directory as that of a node.
    node_key::write(&directory.join(KEY), &rand::random())?;
    match fs::remove_file(directory.join(DATABASE)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn open_with(
    directory: &Path,
    files: Files,
    stored: impl Fn(Ticket, bool) + Send + 'static,
) -> Result<OpenedDisk, DiskError> {
    let unusable = |attempted: &'static str| {
        let path = directory.to_owned();
        move |error: std::io::Error| DiskError::Unusable {
            attempted,
            path,
            reason: error.to_string(),
        }
    };

    // Make sure that the directory exists, is a node's, and keeps its files private.
    fs::create_dir_all(directory).map_err(unusable("create the directory"))?;
    check_directory(directory)?;
    private_file::correct_all(directory, &[DATABASE, KEY, MEMBERSHIP]);

    let (store, loaded, failure) = load(&files)?;
    let key = node_key::read_or_create(&directory.join(KEY))
        .map_err(unusable("read or store the key in"))?;

    // Set up the writer, and start its thread.
    let last_error = LastError::default();
    let (wake, wakes) = mpsc::sync_channel(1);
    let pending = Arc::new(Mutex::new(PendingWrites::default()));
    let data_directory =
        DataDirectory::new(directory, key.clone()).map_err(unusable("read the metadata of"))?;
    let mut writer = DiskWriter::new(files, data_directory, store, &loaded, last_error.clone());
    if let Some(why) = failure {
        writer.failed(why);
    }

    let position = writer.position.clone();
    let requests = pending.clone();
    std::thread::Builder::new()
        .name("disk".to_string())
        .spawn(move || writer.run(&requests, &wakes, &stored))
        .map_err(unusable("start a thread for"))?;

    let disk = Disk { pending, wake, last_error, position, directory: directory.into() };
    Ok(OpenedDisk { state: loaded.state, key, fallback: loaded.fallback, disk })
}

/// Opens the database and loads its state. If the file is readable but not writable, returns the
/// state and the error, without a database.
fn load(
    files: &Files,
) -> Result<(Option<redb::Database>, DatabaseContent, Option<String>), DiskError> {
    let why = match files.open_or_replace() {
        Ok((store, loaded)) => return Ok((Some(store), loaded, None)),
        Err(OpenError::InUse) => return Err(DiskError::InUse(files.path.clone())),
        Err(OpenError::Newer(format)) => {
            return Err(DiskError::Newer(files.path.clone(), format));
        }
        Err(OpenError::Damaged(why) | OpenError::Unavailable(why)) => why,
    };

    // A node must start with its stored state even if the disk is full or read-only.
    match files.read_only() {
        Ok(loaded) => Ok((None, loaded, Some(why))),
        Err(_) => Err(DiskError::Unusable {
            attempted: "open the database",
            path: files.path.clone(),
            reason: why,
        }),
    }
}

/// Returns the name of a file that suggests that the directory belongs to another program. Returns
/// `None` if the directory is empty or holds a node's state.
fn foreign_entry(directory: &Path) -> std::io::Result<Option<String>> {
    let mut found = None;
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name == KEY || name == DATABASE {
            return Ok(None);
        }

        // Hidden files and a file system's `lost+found` are ignored. So are the files for
        // membership and authentication, which can exist before the node has a state.
        if !name.starts_with('.')
            && !["lost+found", MEMBERSHIP, LOGINS, ISSUER_KEYS].contains(&&*name)
        {
            found = Some(found.map_or(name.clone(), |first: String| first.min(name)));
        }
    }

    Ok(found)
}

const DATABASE: &str = "node.redb";
/// The file with the node's certificate, in a cluster that has a CA.
pub(super) const MEMBERSHIP: &str = "membership";
/// The directory of password files and keys for authentication.
pub(super) const LOGINS: &str = "logins";
/// The directory in which the node keeps the keys that it has fetched from issuers.
pub(super) const ISSUER_KEYS: &str = "issuer-keys";
const KEY: &str = "node.key";
