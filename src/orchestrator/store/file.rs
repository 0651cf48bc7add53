//! Opens the file of the store. On a disk that is too full for that, it reads the file into memory.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use redb::backends::InMemoryBackend;
use redb::{Builder, Database, DatabaseError, StorageBackend, StorageError};
use tradewind_platform::storage::creation::open_or_create;

use super::error::StoreError;

pub(super) struct StoreFile {
    pub(super) database: Arc<Database>,
    /// The locked file on disk, if `database` is a copy in memory. The lock keeps other processes
    /// out.
    original: Option<File>,
}

impl StoreFile {
    pub(super) fn open(path: &Path) -> Result<StoreFile, StoreError> {
        match open_database(path) {
            Err(StoreError::Io { reason, .. })
                if matches!(reason.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
                    && path.exists() =>
            {
                StoreFile::in_memory(path)
            }
            opened => Ok(StoreFile { database: Arc::new(opened?), original: None }),
        }
    }

    fn in_memory(path: &Path) -> Result<StoreFile, StoreError> {
        let original = File::open(path).map_err(StoreError::io("open", path))?;
        original.try_lock().map_err(|_| StoreError::Locked(path.to_owned()))?;

        let database = open_with(path, |builder| {
            let content = fs::read(path)?;
            let memory = InMemoryBackend::new();
            memory.set_len(content.len() as u64)?;
            memory.write(0, &content)?;
            builder.create_with_backend(memory)
        })?;
        Ok(StoreFile { database: Arc::new(database), original: Some(original) })
    }

    /// Returns the database for writing. Fails if it is only a copy in memory.
    pub(super) fn writable(&self, path: &Path) -> Result<Arc<Database>, StoreError> {
        match self.original {
            Some(_) => Err(StoreError::io("write", path)(ErrorKind::StorageFull.into())),
            None => Ok(self.database.clone()),
        }
    }
}

pub(super) fn open_database(path: &Path) -> Result<Database, StoreError> {
    open_with(path, |builder| open_or_create(builder, path))
}

fn open_with(
    path: &Path,
    open: impl FnOnce(&Builder) -> Result<Database, DatabaseError>,
) -> Result<Database, StoreError> {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);

    // Report a panic as damage, because the database library panics at some kinds of it.
    let opened = catch_unwind(AssertUnwindSafe(|| open(&builder)));
    let opened =
        opened.map_err(|_| StoreError::Damaged("invalid database file structure".to_owned()))?;
    opened.map_err(|error| match error {
        DatabaseError::DatabaseAlreadyOpen => StoreError::Locked(path.to_owned()),
        DatabaseError::Storage(StorageError::Corrupted(what)) => StoreError::Damaged(what),
        DatabaseError::Storage(StorageError::Io(source))
            if !matches!(source.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
        {
            StoreError::io("open", path)(source)
        }
        other => StoreError::Damaged(other.to_string()),
    })
}

/// The size of the database's cache. It only helps commits, because rules are read from memory.
const CACHE_BYTES: usize = 32 << 20;

#[cfg(test)]
mod tests {

    use redb::ReadableDatabase;

    use super::*;
    use crate::store::{STORE_FILE, Store, StoreReader};

    #[test]
    fn in_memory_store_is_read_only_and_holds_file_lock() {
        let home = tempfile::tempdir().unwrap();
        let (opened, path) =
            (Store::open(home.path(), home.path()).unwrap(), home.path().join(STORE_FILE));
        opened.store.close();
        let copy = StoreFile::in_memory(&path).unwrap();
        let reader = StoreReader { transaction: copy.database.begin_read().unwrap(), keys: None };
        assert_eq!(
            reader.held().unwrap().commits.ledger().head(),
            opened.held.commits.ledger().head()
        );
        assert!(copy.writable(&path).is_err());
        assert!(matches!(StoreFile::open(&path), Err(StoreError::Locked(_))));
    }

    #[test]
    fn truncated_store_error_suggests_recovery() {
        for length in [5, 100, 5_000, 20_000] {
            let home = tempfile::tempdir().unwrap();
            Store::open(home.path(), home.path()).unwrap().store.close();
            File::options()
                .write(true)
                .open(home.path().join(STORE_FILE))
                .unwrap()
                .set_len(length)
                .unwrap();
            let error = Store::open(home.path(), home.path()).err().unwrap().to_string();
            assert!(error.contains("orchestrator recover"), "{length} bytes: {error}");
        }
    }
}
