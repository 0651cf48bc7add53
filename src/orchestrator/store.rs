//! The embedded store: a directory with the database `store.redb` and the separate file
//! `cluster.key`.
//!
//! Each group of commits is one transaction, which is on disk before any caller gets a reply. The
//! store makes no decisions. If orchestrators share a log, each has such a store with a copy of the
//! log's content.
//!
//! Invariant: data that is read back matches its signed head, or is refused with an error.

pub(super) mod archive;
pub(super) mod backup;
pub(super) mod conflicts;
mod entries;
pub mod error;
mod file;
pub(crate) mod history;
pub(super) mod key_file;
pub(super) mod node_table;
pub(super) mod recent_changes;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};

use redb::{
    Database, Durability, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    TableDefinition, WriteTransaction,
};
use tradewind_control::messages::admin_proto::{decode_remembered, encode_remembered};
use tradewind_control::messages::ledger_proto as coding;
use tradewind_model::ids::{NodeId, WriteId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::delta::{Basis, Delta};
use tradewind_model::ledger::head::SignedHead;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::record::Record;
use tradewind_model::ledger::trust::Trust;
use tradewind_model::limits;
use tradewind_model::lock::Locked;
use tradewind_platform::storage::format::{FORMAT_NAME, META, NewerFormat};
use tradewind_platform::storage::{format, private_file};
use tradewind_replication::commits::fence::Fence;
use tradewind_replication::commits::recovery::named_ledger;
use tradewind_replication::commits::sequencer::{Commits, HistoryKind, RuleHistoryEntry};
use tradewind_replication::commits::write_memory::Remembered;

use self::error::StoreError;
use self::file::StoreFile;
use self::history::{HISTORY, read_history_entry};
use self::key_file::{ClusterKeys, KeyFile};
use self::node_table::{NodeChange, StoredNodes, read_nodes, write_nodes};
use super::etcd::log::LogPosition;

/// An open store; one per directory.
pub(crate) struct Store {
    // The open file, or `None` once the store is closed. It is closed explicitly to release its
    // lock, because streams may keep the `Store` alive briefly after a shutdown.
    database: Mutex<Option<StoreFile>>,
    path: PathBuf,
    directory_of_keys: PathBuf,
    /// The current cluster key, and the trusted keys with which the stored ledger is verified.
    keys: OnceLock<(PublicKey, Trust)>,
    /// The device and inode of the file when it was opened. They are needed to detect that the file
    /// was deleted, because writes to a deleted file still succeed.
    opened: Option<(u64, u64)>,
    backup_hangs: AtomicBool,
}

/// What a store held when it was opened.
pub(crate) struct OpenedStore {
    pub(crate) store: Store,
    pub(crate) keys: ClusterKeys,
    pub(crate) held: StoreContents,
    /// Whether the cluster key was created just now.
    pub(crate) is_new: bool,
}

pub(crate) struct StoreContents {
    pub(crate) commits: Commits,
    pub(crate) nodes: StoredNodes,
    /// An upper bound on the timestamps (ticks) of all beacons that this orchestrator has signed so
    /// far.
    pub(crate) tick: u64,
    /// The position of this copy in the shared log. `None` in a standalone store.
    pub(crate) position: Option<LogPosition>,
}

/// The changes that are written to disk atomically.
pub(crate) struct CommitGroup<'a> {
    pub(crate) before: &'a Ledger,
    pub(crate) commits: &'a Commits,
    pub(crate) filed: &'a [RuleHistoryEntry],
    pub(crate) answers: &'a [(WriteId, Remembered)],
    /// How many of the oldest remembered write results are dropped to make room for `answers`.
    pub(crate) forgotten: usize,
    pub(crate) nodes: &'a [NodeChange],
    /// Nodes that an operator removed.
    pub(crate) dismissed: &'a [NodeId],
    /// Archived versions that an operator discarded.
    pub(crate) discarded: &'a [RuleHistoryEntry],
    pub(crate) tick: Option<u64>,
    /// Whether another history was merged.
    pub(crate) merged: bool,
    /// The position in the shared log after this group.
    pub(crate) position: Option<LogPosition>,
    /// Whether the stored histories of all rules are cleared first.
    pub(crate) is_base: bool,
}

impl<'a> CommitGroup<'a> {
    /// Creates a group with only the changes between two ledgers.
    pub(crate) fn between(before: &'a Ledger, commits: &'a Commits) -> CommitGroup<'a> {
        CommitGroup {
            before,
            commits,
            filed: &[],
            answers: &[],
            forgotten: 0,
            nodes: &[],
            dismissed: &[],
            discarded: &[],
            tick: None,
            merged: false,
            position: None,
            is_base: false,
        }
    }
}

impl Store {
    /// Opens the store in `directory`, or creates it. The cluster key is in the directory `keys`.
    pub(crate) fn open(directory: &Path, keys: &Path) -> Result<OpenedStore, StoreError> {
        let key_file = KeyFile::within(keys);
        let store = Store::open_file(directory, keys)?;
        let head = store.head()?;

        match (key_file.settled()?, head) {
            (Some(key), Some(head)) => store.read(key, &head),
            (Some(key), None) => store.begin(key, Some(Fence::LostStore)),
            (None, None) => {
                let opened = store.begin(key_file.begun()?, None)?;
                key_file.settle()?;
                Ok(OpenedStore { is_new: true, ..opened })
            }
            (None, Some(head)) => match key_file.unfinished()? {
                Some(keys) if keys.key.public() == head.key => {
                    key_file.settle()?;
                    store.read(keys, &head)
                }
                _ => Err(StoreError::KeyLost(key_file.path().to_owned())),
            },
        }
    }

    /// Opens the store as a copy of an existing shared log. An empty directory is not treated as
    /// data loss.
    pub(crate) fn open_copy(directory: &Path, keys: &Path) -> Result<OpenedStore, StoreError> {
        let key_file = KeyFile::within(keys);
        let key = key_file.settled()?;
        let key = key.ok_or_else(|| StoreError::NoSharedKey(key_file.path().to_owned()))?;

        let store = Store::open_file(directory, keys)?;
        match store.head()? {
            Some(head) => store.read(key, &head),
            None => store.begin(key, None),
        }
    }

    fn open_file(directory: &Path, keys: &Path) -> Result<Store, StoreError> {
        for directory in [directory, keys] {
            fs::create_dir_all(directory).map_err(StoreError::io("make", directory))?;
            private_file::correct_all(directory, &[STORE_FILE, ".key", ".token"]);
        }

        let path = directory.join(STORE_FILE);
        let newer = |format: NewerFormat| StoreError::Newer(path.clone(), format.to_string());
        format::check_file(&path, FORMAT).map_err(newer)?;
        let file = StoreFile::open(&path)?;
        let read = file.database.begin_read()?;
        format::check(&read, FORMAT).map_err(newer)?;
        drop(read);

        Ok(Store {
            database: Mutex::new(Some(file)),
            opened: file_identity(&path),
            path,
            directory_of_keys: keys.to_owned(),
            keys: OnceLock::new(),
            backup_hangs: AtomicBool::new(false),
        })
    }

    /// Opens the file again after it failed, and reads what it holds.
    pub(crate) fn reopen(&self, keys: &ClusterKeys) -> Result<StoreContents, StoreError> {
        self.check_file_identity(keys)?;

        let mut database = self.database.locked();
        // The old handle is closed first, because the file cannot be open twice.
        drop(database.take());
        database.insert(StoreFile::open(&self.path)?).writable(&self.path)?;
        drop(database);

        let head = self.head()?.ok_or_else(|| StoreError::Damaged("the head".to_owned()))?;
        self.load(keys, &head)
    }

    /// Checks that the store's file was not deleted or replaced. If it was, restores a missing key
    /// file, because the key is enough to recover the rules from the nodes.
    pub(crate) fn check_file_identity(&self, keys: &ClusterKeys) -> Result<(), StoreError> {
        if file_identity(&self.path) == self.opened {
            return Ok(());
        }

        let restored = KeyFile::within(&self.directory_of_keys).restore(keys);
        let key = match restored {
            Ok(()) => "the cluster key is intact or has been restored",
            Err(_) => "the cluster key could not be rewritten and must be restored from a backup",
        };
        Err(StoreError::Deleted(self.path.clone(), key))
    }

    /// Writes a group, and syncs it to disk.
    ///
    /// # Errors
    /// After an error, the group may or may not be on disk.
    pub(crate) fn write(&self, group: &CommitGroup<'_>) -> Result<(), StoreError> {
        self.write_all([group])
    }

    /// Writes consecutive groups in one transaction.
    ///
    /// # Errors
    /// After an error, the groups may or may not be on disk.
    pub(crate) fn write_all<'a, 'g: 'a>(
        &self,
        groups: impl IntoIterator<Item = &'a CommitGroup<'g>>,
    ) -> Result<(), StoreError> {
        let _no_backup = backup::exclude(self.directory(), &self.backup_hangs);
        let mut transaction = self.begin_write()?;
        transaction.set_durability(Durability::Immediate)?;
        for group in groups {
            write_group(&transaction, group)?;
        }
        Ok(transaction.commit()?)
    }

    /// Marks the store as a copy of a shared log at `position`, or as standalone for `None`.
    pub(crate) fn set_log_position(
        &self,
        commits: &Commits,
        position: Option<LogPosition>,
    ) -> Result<(), StoreError> {
        if position.is_none() {
            let transaction = self.begin_write()?;
            transaction.open_table(META)?.remove(LOG_POSITION)?;
            transaction.commit()?;
        }
        self.write(&CommitGroup { position, ..CommitGroup::between(commits.ledger(), commits) })
    }

    /// Closes the store and releases its lock. Every later call fails.
    pub(crate) fn close(&self) {
        drop(self.database.locked().take());
    }

    pub(crate) fn database(&self) -> Result<Arc<Database>, StoreError> {
        let database = self.database.locked();
        database.as_ref().map(|file| file.database.clone()).ok_or(StoreError::Closed)
    }

    fn begin_write(&self) -> Result<WriteTransaction, StoreError> {
        let database =
            self.database.locked().as_ref().ok_or(StoreError::Closed)?.writable(&self.path)?;
        Ok(database.begin_write()?)
    }

    pub(crate) fn directory(&self) -> &Path {
        self.path.parent().expect("the path was joined from the directory")
    }

    fn head(&self) -> Result<Option<SignedHead>, StoreError> {
        let read = self.database()?.begin_read()?;
        let Some(table) = format::open_table(&read, META)? else { return Ok(None) };
        let Some(head) = table.get("head")? else { return Ok(None) };
        coding::decode_signed_head(head.value()).map(Some).map_err(corrupt("the head"))
    }

    /// Begins an empty history.
    fn begin(self, keys: ClusterKeys, fence: Option<Fence>) -> Result<OpenedStore, StoreError> {
        let ledger = Ledger::genesis(keys.cluster(), |head| head.sign(&keys.key));
        let commits = Commits::new(ledger.clone(), keys.key.public(), fence).trusting(keys.trust());
        self.trust(&keys);

        self.write(&CommitGroup { tick: Some(0), ..CommitGroup::between(&ledger, &commits) })?;
        let held =
            StoreContents { commits, nodes: StoredNodes::default(), tick: 0, position: None };
        Ok(OpenedStore { store: self, keys, held, is_new: false })
    }

    fn read(self, keys: ClusterKeys, head: &SignedHead) -> Result<OpenedStore, StoreError> {
        let held = self.load(&keys, head)?;
        Ok(OpenedStore { store: self, keys, held, is_new: false })
    }

    fn load(&self, keys: &ClusterKeys, head: &SignedHead) -> Result<StoreContents, StoreError> {
        self.trust(keys);
        if !keys.trust().knows(&head.key) {
            return Err(StoreError::Damaged(
                "the store was signed with a different cluster key".to_owned(),
            ));
        }
        self.reader()?.held()
    }

    /// Returns a reader of the current state, which later writes do not affect.
    pub(crate) fn reader(&self) -> Result<StoreReader, StoreError> {
        let transaction = self.database()?.begin_read()?;
        Ok(StoreReader { transaction, keys: self.keys.get().cloned() })
    }

    fn trust(&self, keys: &ClusterKeys) {
        self.keys.get_or_init(|| (keys.key.public(), keys.trust()));
    }
}

/// Reads the tables of a store from one consistent snapshot.
pub(crate) struct StoreReader {
    pub(crate) transaction: ReadTransaction,
    keys: Option<(PublicKey, Trust)>,
}

impl StoreReader {
    /// Reads and verifies everything that the orchestrator needs to continue from this store.
    pub(crate) fn held(&self) -> Result<StoreContents, StoreError> {
        let read = self;

        // Read the ledger, and any fence that blocks writes.
        let head = read.meta("head")?.ok_or_else(|| StoreError::Damaged("the head".to_owned()))?;
        let head = coding::decode_signed_head(&head).map_err(corrupt("the head"))?;
        let ledger = read_ledger(&read.transaction, &head, read.keys.as_ref())?;

        let fence = read.meta("fence")?;
        let fence = fence.and_then(|words| Fence::parse(&String::from_utf8_lossy(&words)));
        let mut commits = match &read.keys {
            Some((key, trust)) => Commits::new(ledger, *key, fence).trusting(trust.clone()),
            None => Commits::new(ledger, head.key, fence),
        };

        // Restore what is remembered about earlier writes, overrides and merges.
        for (id, answer) in read.answers()? {
            commits.remember(id, answer);
        }
        for (node, author) in read.pinned()? {
            commits.pin(node, author);
        }
        for filed in read.settled()? {
            commits.remember_settled(&filed);
        }
        let known = archive::read_known(&read.transaction)?;
        commits.restore_known(known);

        // Read the beacon tick and the position in the shared log.
        let tick = read.meta("tick")?.and_then(|tick| tick.try_into().ok());
        let tick = u64::from_le_bytes(tick.unwrap_or_default());
        let name = read.meta(LOG_POSITION_NAME)?;
        let position = read.meta(LOG_POSITION)?;
        let position = position.and_then(|bytes| LogPosition::decode(&bytes, name.as_deref()));

        let nodes = read_nodes(&read.transaction)?;
        for hello in &nodes.hellos {
            commits.admit(hello.node.clone(), hello.key);
        }
        Ok(StoreContents { commits, nodes, tick, position })
    }

    fn meta(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        let table = self.transaction.open_table(META)?;
        let value = table.get(name)?;
        Ok(value.map(|value| value.value().to_vec()))
    }

    pub(crate) fn answers(&self) -> Result<Vec<(WriteId, Remembered)>, StoreError> {
        let table = self.transaction.open_table(WRITES)?;
        let answers = table.iter()?.map(|line| {
            let (_, value) = line?;
            let (id, answer) = value.value();
            let id = WriteId::parse(id);
            let id = id.ok_or_else(|| StoreError::Damaged("a write id".to_owned()))?;
            Ok((id, decode_remembered(answer).map_err(corrupt("an answer"))?))
        });
        answers.collect()
    }

    fn pinned(&self) -> Result<Vec<(NodeId, PublicKey)>, StoreError> {
        let table = self.transaction.open_table(PINNED)?;
        let pinned = table.iter()?.map(|line| {
            let (node, key) = line?;
            let pinned = NodeId::parse(node.value()).zip(key.value().try_into().ok());
            let pinned = pinned.map(|(node, key)| (node, PublicKey(key)));
            pinned.ok_or_else(|| StoreError::Damaged("a pinned author".to_owned()))
        });
        pinned.collect()
    }

    /// Reads the rule versions from nodes (overrides) that were already adopted or recorded as
    /// conflicts. They are not recorded again if a node resubmits them.
    fn settled(&self) -> Result<Vec<RuleHistoryEntry>, StoreError> {
        let table = self.transaction.open_table(HISTORY)?;
        let mut settled = Vec::new();
        for line in table.iter()? {
            let (_, value) = line?;
            let (kind, node, record) = value.value();
            // The kind is checked too, because versions from a merge also name a node.
            let by_hand = [HistoryKind::Adopted, HistoryKind::Conflict].map(|kind| kind as u8);
            if !node.is_empty() && by_hand.contains(&kind) {
                settled.push(read_history_entry(kind, node, record)?);
            }
        }
        Ok(settled)
    }
}

fn file_identity(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|found| (found.dev(), found.ino()))
}

fn read_ledger(
    transaction: &ReadTransaction,
    head: &SignedHead,
    keys: Option<&(PublicKey, Trust)>,
) -> Result<Ledger, StoreError> {
    let mut records = Vec::new();
    let table = transaction.open_table(RECORDS)?;
    for line in table.iter()? {
        let (_, record) = line?;
        let record = coding::decode_record(record.value()).map_err(corrupt("a rule"))?;
        records.push(Arc::new(record));
    }
    records.sort_unstable_by(|a: &Arc<Record>, b| (a.revision, &a.id).cmp(&(b.revision, &b.id)));

    let mut branches = Vec::new();
    let table = transaction.open_table(BRANCHES)?;
    for line in table.iter()? {
        let (_, branch) = line?;
        branches.push(coding::decode_branch(branch.value()).map_err(corrupt("a branch point"))?);
    }

    let delta = Delta { basis: Basis::Nothing, to: *head, branches, records };
    let ledger = match keys {
        Some((_, trust)) if head.head.revision.0 > 0 => Ledger::from_replace(&delta, trust),
        // Skip the check of the signing key in two cases. A backup may be read without keys. The
        // empty ledger that replaces a lost store is in the first epoch, even if the key of a later
        // epoch has signed it.
        _ => named_ledger(&delta),
    };
    ledger.map_err(|refusal| StoreError::Damaged(format!("its ledger {refusal}")))
}

fn write_group(transaction: &WriteTransaction, group: &CommitGroup<'_>) -> Result<(), redb::Error> {
    // A snapshot from the shared log replaces all history.
    if group.is_base {
        transaction.open_table(HISTORY)?.retain(|_, _| false)?;
        transaction.open_table(WRITES)?.retain(|_, _| false)?;
        archive::clear(transaction)?;
    }

    // Write the rules, their histories and the results of merges.
    let changed = write_ledger(transaction, group)?;
    let replaced = (!group.is_base).then_some((group.before, &changed[..]));
    history::write(transaction, replaced, group.filed)?;
    conflicts::write(transaction, group)?;
    archive::write_archived(transaction, group.filed)?;
    archive::discard(transaction, group.discarded)?;
    let moved = group.before.head().epoch != group.commits.ledger().head().epoch;
    archive::write_known(transaction, group.commits, moved || group.merged || group.is_base)?;

    // Remember the results of writes, and drop the oldest.
    let mut writes = transaction.open_table(WRITES)?;
    for (id, answer) in group.answers {
        let next = writes.last()?.map_or(0, |(number, _)| number.value() + 1);
        writes.insert(next, (id.as_str(), encode_remembered(answer).as_slice()))?;
    }
    for _ in 0..group.forgotten {
        writes.pop_first()?;
    }

    write_nodes(transaction, group.nodes)?;
    if !group.dismissed.is_empty() {
        let forgotten = group.dismissed.iter().cloned().map(NodeChange::Forgotten);
        write_nodes(transaction, &forgotten.collect::<Vec<_>>())?;
    }

    // Store the pinned keys of nodes if there are new ones.
    let mut pinned = transaction.open_table(PINNED)?;
    if pinned.len()? != group.commits.pinned().count() as u64 {
        for (node, key) in group.commits.pinned() {
            pinned.insert(node.as_str(), key.0.as_slice())?;
        }
    }

    write_meta(transaction, group)
}

/// Writes the ledger's head, the fence, the beacon tick, the log position and the format version.
fn write_meta(transaction: &WriteTransaction, group: &CommitGroup<'_>) -> Result<(), redb::Error> {
    let mut meta = transaction.open_table(META)?;
    let head = coding::encode_signed_head(group.commits.ledger().signed());
    meta.insert("head", head.as_slice())?;
    match group.commits.fence().and_then(Fence::words) {
        Some(words) => drop(meta.insert("fence", words.as_bytes())?),
        None => drop(meta.remove("fence")?),
    }

    if let Some(tick) = group.tick {
        meta.insert("tick", tick.to_le_bytes().as_slice())?;
    }
    if let Some(position) = group.position {
        meta.insert(LOG_POSITION, position.encode().as_slice())?;
        meta.insert(LOG_POSITION_NAME, position.encode_name().as_slice())?;
    }

    let format = if meta.get(LOG_POSITION)?.is_some() { FORMAT } else { STANDALONE_FORMAT };
    meta.insert(FORMAT_NAME, [format].as_slice())?;
    Ok(())
}

/// Writes the ledger's changed records and its branches. Returns the written records.
fn write_ledger(
    transaction: &WriteTransaction,
    group: &CommitGroup<'_>,
) -> Result<Vec<Arc<Record>>, redb::Error> {
    let before = group.before;
    let after = group.commits.ledger();
    let mut records = transaction.open_table(RECORDS)?;
    let mut branches = transaction.open_table(BRANCHES)?;
    let mut history = transaction.open_table(HISTORY)?;

    // Delete obsolete records, and find those that must be written.
    let changed = if before.head().epoch == after.head().epoch && !group.is_base {
        // Delete the records that the ledger has forgotten, with their histories.
        if before.head().floor != after.head().floor {
            for gone in before.records().filter(|record| after.record(&record.id).is_none()) {
                records.remove(gone.id.as_str())?;
                let all = (gone.id.as_str(), 0)..=(gone.id.as_str(), u64::MAX);
                history.retain_in(all, |_, _| false)?;
            }
        }
        after.changed_after(before.head().revision)
    } else {
        // The ledger is from another line of history, so none of the old records may stay.
        records.retain(|_, _| false)?;
        branches.retain(|_, _| false)?;
        after.records().cloned().collect()
    };

    for record in &changed {
        records.insert(record.id.as_str(), coding::encode_record(record).as_slice())?;
    }

    // Add new branch points, and drop the oldest beyond the limit.
    for branch in after.branches() {
        if branches.get(branch.epoch.0)?.is_none() {
            branches.insert(branch.epoch.0, coding::encode_branch(branch).as_slice())?;
        }
    }
    while branches.len()? > limits::BRANCHES as u64 {
        branches.pop_first()?;
    }
    Ok(changed)
}

pub(crate) fn corrupt<E: std::fmt::Display>(what: &'static str) -> impl FnOnce(E) -> StoreError {
    move |error| StoreError::Damaged(format!("{what}: {error}"))
}

pub(crate) const RECORDS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("records");
const BRANCHES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("branches");
const WRITES: TableDefinition<'_, u64, (&str, &[u8])> = TableDefinition::new("writes");
const PINNED: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("pinned");

/// The name in `META` of the position in the shared log.
const LOG_POSITION: &str = "log";
/// The name in `META` of the hash of the shared log's last entry.
const LOG_POSITION_NAME: &str = "log-entry";
/// The name of the store within its directory.
pub(crate) const STORE_FILE: &str = "store.redb";
/// The newest version of this table layout. A store with a newer one is not touched.
const FORMAT: u8 = 2;
/// The format version of a standalone store, which has no position in a shared log.
const STANDALONE_FORMAT: u8 = 1;

#[cfg(test)]
#[path = "tests/store.rs"]
mod tests;
