//! Stores the last key set of each issuer, so that the node can start while the issuer is down.
//!
//! Each file holds an unmodified response body, and is named after a hash of the URL. The files are
//! a cache: the node works without them.

use std::collections::HashSet;
use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tokio::task::spawn_blocking;
use tradewind_platform::storage::deferred;

/// The directory of the stored key sets.
#[derive(Clone)]
pub(super) struct StoredKeys(PathBuf);

/// The file that stores the key set of one URL.
pub(super) struct StoredCopy {
    path: PathBuf,
}

impl StoredKeys {
    pub(super) fn in_directory(directory: PathBuf) -> StoredKeys {
        StoredKeys(directory)
    }

    pub(super) fn of_url(&self, url: &str) -> StoredCopy {
        StoredCopy { path: self.0.join(file_name(url)) }
    }

    /// Deletes the stored key sets of all URLs except `urls`.
    pub(super) fn keep_only(&self, urls: &[String]) {
        let kept: HashSet<OsString> = urls.iter().map(|url| file_name(url).into()).collect();
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let is_copy = entry.path().extension().is_some_and(|extension| extension == "json");
            if is_copy && !kept.contains(&entry.file_name()) {
                // Ignore a failure, because the next cleanup tries again.
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

impl StoredCopy {
    pub(super) async fn read(&self) -> Option<Vec<u8>> {
        tokio::fs::read(&self.path).await.ok()
    }

    /// Stores the body, unless the file has it already.
    pub(super) async fn write(&self, body: Bytes) {
        let path = self.path.clone();
        // The task fails only while the runtime shuts down.
        let _ = spawn_blocking(move || replace(&path, &body)).await;
    }
}

fn replace(path: &Path, body: &[u8]) {
    if let Some(directory) = path.parent() {
        // If the directory cannot be created, the write reports the error.
        let _ = DirBuilder::new().mode(0o700).create(directory);
    }

    deferred::write(path, body);
    if deferred::is_waiting(path) {
        // The write has failed, as on a full disk. Delete the old copy, from which a restart could
        // restore keys that the issuer has withdrawn.
        let _ = fs::remove_file(path);
    }
}

fn file_name(url: &str) -> String {
    format!("{}.json", blake3::hash(url.as_bytes()).to_hex())
}
