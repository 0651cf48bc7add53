//! Reads a rules file again when it has changed.
//!
//! A changed file is read once it has stayed the same for two seconds, because a half-written file
//! can end between two rules and still be valid.
//!
//! An unchanged file is rarely read. 100,000 rules are 10 MB, and reading them twice a second would
//! take 3 % of a core and evict other data from the CPU's caches. A file that exceeds the size
//! limit is not read again until it changes.

use std::fs::Metadata;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tradewind_model::limits::RULE_TEXT_BYTES;
use tradewind_platform::storage::text_file;
use tradewind_platform::ticks;

/// A file that is read again when it has changed.
pub struct WatchedFile {
    path: PathBuf,
    changes: ChangeDetector,
    /// The hash of the content that was returned last, or the kind of the error.
    last: Option<Result<blake3::Hash, ErrorKind>>,
}

impl WatchedFile {
    pub fn new(path: PathBuf) -> WatchedFile {
        WatchedFile { path, changes: ChangeDetector::default(), last: None }
    }

    /// Returns the file's content. The first call returns at once. Later calls wait until the
    /// content has changed and the file is no longer being written.
    pub async fn next_content(&mut self) -> io::Result<Vec<u8>> {
        loop {
            // Read at once the first time. A half-written file does no harm then, because there are
            // no earlier rules for it to replace.
            let is_first = self.last.is_none();
            if !is_first {
                ticks::sleep(POLL_INTERVAL).await;
            }
            let is_due = self.changes.is_due(tokio::fs::metadata(&self.path).await.ok());
            if !is_first && !is_due {
                continue;
            }

            let content = read(self.path.clone()).await;
            let is_whole = self.changes.is_same(tokio::fs::metadata(&self.path).await.ok());
            let outcome = content.as_deref().map(blake3::hash).map_err(io::Error::kind);
            self.changes.is_too_large = is_whole && outcome == Err(ErrorKind::FileTooLarge);

            if is_first || is_whole && Some(outcome) != self.last {
                self.last = Some(outcome);
                return content;
            }
        }
    }
}

async fn read(path: PathBuf) -> io::Result<Vec<u8>> {
    spawn_blocking(move || text_file::read_bytes(&path, RULE_TEXT_BYTES)).await?
}

/// Detects from metadata when a changed file is to be read.
#[derive(Debug, Default)]
struct ChangeDetector {
    last: Option<FileStamp>,
    /// How many times in a row the metadata was the same.
    same: u32,
    /// Whether the file with this metadata exceeds the size limit.
    is_too_large: bool,
}

/// The metadata that shows a change of a file: its inode, its length and its ctime. Unlike the
/// mtime, the ctime cannot be set by programs.
#[derive(Debug, PartialEq, Eq)]
struct FileStamp {
    file: (u64, u64),
    length: u64,
    changed: (i64, i64),
}

impl ChangeDetector {
    /// Whether the file should be read, because it may have changed and is no longer being written.
    ///
    /// Timestamps are coarse, so the file is read repeatedly for a while after a change. Some file
    /// systems keep no change time, so the file is also read once a minute.
    fn is_due(&mut self, metadata: Option<Metadata>) -> bool {
        let now = metadata.map(FileStamp::from);
        self.same = if now == self.last { self.same.saturating_add(1) } else { 0 };
        self.last = now;

        self.is_too_large &= self.same > 0;
        if self.is_too_large {
            return false;
        }

        (SETTLE_POLLS..RECENT_CHANGE_POLLS).contains(&self.same)
            || (self.same > 0 && self.same.is_multiple_of(FORCED_READ_POLLS))
    }

    /// Whether the metadata is still that of the last check.
    fn is_same(&self, metadata: Option<Metadata>) -> bool {
        metadata.map(FileStamp::from) == self.last
    }
}

impl From<Metadata> for FileStamp {
    fn from(metadata: Metadata) -> FileStamp {
        FileStamp {
            file: (metadata.dev(), metadata.ino()),
            length: metadata.len(),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
        }
    }
}

/// Interval between checks of the metadata.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of polls with unchanged metadata after which a write is complete (two seconds).
const SETTLE_POLLS: u32 = 4;
/// For this many polls after a change (five seconds), a settled file is read on every poll.
const RECENT_CHANGE_POLLS: u32 = 10;
/// The number of polls between two reads of an unchanged file (one minute).
const FORCED_READ_POLLS: u32 = 120;

#[cfg(test)]
mod tests {
    use std::fs::{File, metadata, rename, write};

    use super::*;

    #[test]
    fn rules_file_is_reread_on_change_and_every_minute() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rules.yaml");
        write(&path, "one").unwrap();
        let mut changes = ChangeDetector::default();
        let mut reads = || -> Vec<u32> {
            (0..FORCED_READ_POLLS).filter(|_| changes.is_due(metadata(&path).ok())).collect()
        };
        let after_a_change: Vec<u32> = (SETTLE_POLLS..RECENT_CHANGE_POLLS).collect();
        assert_eq!(reads(), after_a_change);
        assert_eq!(reads(), [0], "once a minute in any case");

        let before = metadata(&path).unwrap();
        let changed = || metadata(&path).unwrap().ctime_nsec() != before.ctime_nsec();
        // Some file systems have timestamps in steps of milliseconds.
        while !changed() {
            write(&path, "two").unwrap();
            let file = File::options().write(true).open(&path).unwrap();
            file.set_modified(before.modified().unwrap()).unwrap();
        }
        assert_eq!(reads(), after_a_change, "same length and modification time");

        let other = directory.path().join("other");
        write(&other, "six").unwrap();
        rename(&other, &path).unwrap();
        assert_eq!(reads(), after_a_change, "the file was replaced");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(reads(), after_a_change, "a missing file may be about to be replaced");
    }

    #[tokio::test(start_paused = true)]
    async fn oversized_file_is_reported_once_until_it_changes() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rules.yaml");
        let mut file = WatchedFile::new(path.clone());
        assert_eq!(file.next_content().await.unwrap_err().kind(), ErrorKind::NotFound);

        File::create(&path).unwrap().set_len(RULE_TEXT_BYTES as u64 + 1).unwrap();
        assert_eq!(file.next_content().await.unwrap_err().kind(), ErrorKind::FileTooLarge);
        assert!((0..FORCED_READ_POLLS).all(|_| !file.changes.is_due(metadata(&path).ok())));

        write(&path, "small").unwrap();
        assert_eq!(file.next_content().await.unwrap(), b"small");
    }

    #[test]
    fn rules_file_is_not_read_while_growing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rules.yaml");
        let mut changes = ChangeDetector::default();
        for length in 1..100 {
            write(&path, "a".repeat(length)).unwrap();
            assert!(!changes.is_due(metadata(&path).ok()));
            assert!(!changes.is_due(metadata(&path).ok()));
        }
        write(&path, "b").unwrap();
        assert!(!changes.is_same(metadata(&path).ok()), "it changed while it was read");
    }
}
