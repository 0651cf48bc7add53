//! The errors of the store.

use std::io;
use std::path::{Path, PathBuf};

/// Why the store could not be opened or written.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A file operation has failed.
    #[error("cannot {attempt} {}: {reason}", .path.display())]
    Io {
        /// The attempted operation, as a verb.
        attempt: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The error of the operating system.
        reason: io::Error,
    },
    /// Another process has this directory open.
    #[error("another orchestrator is already using {}", .0.display())]
    Locked(PathBuf),
    /// A newer release wrote the store, in the format that the text describes. Nothing was changed.
    #[error("{path} was {1}; run that release or restore a backup", path = .0.display())]
    Newer(PathBuf, String),
    /// The stored data is inconsistent. Nothing was changed.
    #[error(
        "the store is corrupt: {0}; restore store.redb from a backup, or move it aside (keep \
         cluster.key), restart and run `tradewind orchestrator recover`"
    )]
    Damaged(String),
    /// The store exists, but its cluster key is missing.
    #[error("the store exists, but {} is missing; restore it from a backup", .0.display())]
    KeyLost(PathBuf),
    /// The shared log exists, but its cluster key is missing.
    #[error(
        "the cluster key for the store in etcd is missing; copy cluster.key from another \
         orchestrator to {}, along with authority.key if it exists",
        .0.display()
    )]
    NoSharedKey(PathBuf),
    /// The shared log and the store do not belong together. Nothing was changed.
    #[error("{path} {1}", path = .0.display())]
    OtherLog(PathBuf, &'static str),
    /// The shared log cannot be used.
    #[error("{0}")]
    Log(String),
    /// The file is not a cluster key.
    #[error("{} is not a valid cluster key", .0.display())]
    BadKey(PathBuf),
    /// The store's file was deleted or replaced while the orchestrator ran; nothing was touched.
    /// The text states whether the cluster key is still on disk.
    #[error(
        "{path} was deleted or replaced while the orchestrator was running ({1}); restart the \
         orchestrator and run `tradewind orchestrator recover`",
        path = .0.display()
    )]
    Deleted(PathBuf, &'static str),
    /// The orchestrator is going down; nothing was touched.
    #[error("the store is closed")]
    Closed,
    /// The database has failed. The last group of commits may or may not be stored.
    #[error("the store failed: {0}")]
    Database(Box<redb::Error>),
}

impl StoreError {
    pub(crate) fn io(
        attempt: &'static str,
        path: &Path,
    ) -> impl FnOnce(io::Error) -> StoreError + use<> {
        let path = path.to_owned();
        move |reason| StoreError::Io { attempt, path, reason }
    }
}

macro_rules! from_database {
    ($($error:ident),*) => {$(
        impl From<redb::$error> for StoreError {
            fn from(error: redb::$error) -> StoreError {
                match error.into() {
                    redb::Error::Corrupted(what) => StoreError::Damaged(what),
                    other => StoreError::Database(Box::new(other)),
                }
            }
        }
    )*};
}

from_database!(Error, CommitError, SetDurabilityError, StorageError, TableError, TransactionError);
