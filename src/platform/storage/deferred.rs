//! Writes small private files, and keeps their content in memory for as long as the disk fails.
//!
//! If a write fails, the file's newest content stays in memory until a `retry` succeeds. The thread
//! that writes the data directory's store calls `retry`. Check `failure` before you
//! acknowledge a change as stored.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, io};

use tradewind_model::lock::Locked;

use super::private_file;

/// The changes that wait for a retry: each file's new content, or `None` for a deletion. This lock
/// is never held during I/O, so that a hanging disk does not block readers.
static WAITING: Mutex<BTreeMap<PathBuf, Option<Vec<u8>>>> = Mutex::new(BTreeMap::new());
/// The error of each file whose last write has failed. This includes journals, whose owners retry.
static FAILURES: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());
/// The lock that is held during I/O, so that a retry cannot overwrite newer content.
static WRITING: Mutex<()> = Mutex::new(());

/// Replaces a file. A failed write is retried later.
pub fn write(path: &Path, content: &[u8]) {
    let _writing = WRITING.locked();
    attempt(path, Some(content));
}

/// Creates or replaces a file. A failed replacement is retried later, but a failed creation returns
/// an error.
pub fn create_or_write(path: &Path, content: &[u8]) -> io::Result<()> {
    if !path.exists() && !is_waiting(path) {
        return private_file::replace(path, content);
    }
    write(path, content);
    Ok(())
}

/// Deletes a file. A failed deletion is retried later.
pub fn remove(path: &Path) {
    let _writing = WRITING.locked();
    attempt(path, None);
}

/// The newest content of a file, whether or not it is stored.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    let pending = WAITING.locked().get(path).cloned();
    match pending {
        Some(Some(content)) => Ok(content),
        Some(None) => Err(io::ErrorKind::NotFound.into()),
        None => fs::read(path),
    }
}

/// Whether the last change of this file has not reached the disk yet.
pub fn is_waiting(path: &Path) -> bool {
    WAITING.locked().contains_key(path)
}

/// Returns the path and error of the first file at or below `place` that could not be stored.
pub fn failure(place: &Path) -> Option<String> {
    let failures = FAILURES.locked();
    let (path, why) = failures.iter().find(|(path, _)| path.starts_with(place))?;
    Some(format!("{}: {why}", path.display()))
}

/// Retries the failed changes of the files below `directory`.
pub fn retry(directory: &Path) {
    let paths: Vec<_> =
        WAITING.locked().keys().filter(|it| it.starts_with(directory)).cloned().collect();

    for path in paths {
        let _writing = WRITING.locked();
        let content = WAITING.locked().get(&path).cloned();
        if let Some(content) = content {
            attempt(&path, content.as_deref());
        }
    }
}

fn attempt(path: &Path, content: Option<&[u8]>) {
    let result = match content {
        Some(content) if fs::read(path).is_ok_and(|stored| stored == content) => Ok(()),
        Some(content) => private_file::replace(path, content),
        None if path.exists() => fs::remove_file(path),
        None => Ok(()),
    };

    record(path, &result);
    if result.is_ok() {
        WAITING.locked().remove(path);
    } else {
        WAITING.locked().insert(path.to_owned(), content.map(<[u8]>::to_vec));
    }
}

/// Records the result of a write for `failure`, and logs the first failure and the recovery.
pub(super) fn record(path: &Path, result: &io::Result<()>) {
    let file = path.display();
    if let Err(error) = result {
        let is_first = FAILURES.locked().insert(path.to_owned(), error.to_string()).is_none();
        if is_first {
            tracing::warn!(
                %file, %error,
                "failed to write a file; keeping its contents in memory and retrying"
            );
        }
    } else {
        let had_failed = FAILURES.locked().remove(path).is_some();
        if had_failed {
            tracing::info!(%file, "file write succeeded after earlier failures");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deferred_write_stores_latest_content_after_disk_recovers() {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("unmounted");
        let [kept, removed, first] = ["kept", "removed", "first"].map(|name| data.join(name));
        for content in [b"old", b"new"] {
            write(&kept, content);
            write(&removed, content);
        }
        remove(&removed);
        assert!(create_or_write(&first, b"new").is_err());
        retry(&data);
        assert_eq!(read(&kept).unwrap(), b"new");
        assert!(failure(&data).unwrap().contains("kept"));
        assert_eq!(failure(&home.path().join("other")), None);

        fs::create_dir(&data).unwrap();
        retry(&data);
        assert_eq!(fs::read(&kept).unwrap(), b"new");
        assert_eq!((removed.exists(), first.exists(), failure(&data)), (false, false, None));
    }
}
