//! Watches the rules file of a node (`--rules`).
//!
//! A changed file is reloaded once it has stayed the same for two seconds, because a half-written
//! file can end between two rules and still be valid. If the file is invalid, the last valid rules
//! stay active, and the log and the status report the error.
//!
//! An unchanged file is rarely read. 100,000 rules are 10 MB, and reading them twice a second would
//! take 3 % of a core and evict other data from the CPU's caches.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tradewind_engine::port::Input;
use tradewind_model::ids::RuleId;
use tradewind_model::text::file_text;
use tradewind_platform::telemetry::clock::Clock;
use tradewind_platform::ticks;
use tradewind_rules::schema::read_state::ReadState;
use tradewind_rules::wire::document::read_file;

use super::blocking::run_blocking;
use super::message::DriverMessage;

/// Parses the text of a rules file; returns the rules by id, or all problems.
///
/// A file that an earlier release accepted must stay valid after an upgrade. Problems that are
/// errors only in new rules, such as conditions that can never match, are therefore warnings here.
fn parse(text: &str, folder: &Path) -> Result<BTreeMap<RuleId, Bytes>, String> {
    let files = |path: &str| {
        let bytes = std::fs::read(folder.join(path)).map_err(|error| error.to_string());
        bytes.and_then(file_text::decode)
    };

    let mut state = ReadState::of_new_rules();
    let parsed = read_file(text, &files, &mut state).or_else(|problems| {
        state = ReadState::of_accepted_file();
        let accepted =
            read_file(text, &files, &mut state).map_err(|problems| problems.to_string())?;
        tracing::warn!(
            %problems,
            "the rules file contains rules that fail current validation; accepting them for \
             backward compatibility"
        );
        Ok::<_, String>(accepted)
    })?;
    for problem in &state.empty_lists {
        tracing::warn!(%problem, "the rules file contains a setting that has no effect");
    }

    let mut rules = BTreeMap::new();
    for rule in parsed {
        let id = rule.id;
        let previous = rules.insert(id.clone(), rule.data);
        if previous.is_some() {
            return Err(format!("duplicate rule {id} in the file"));
        }
    }
    Ok(rules)
}

/// Watches the file until the node ends; sends to `first` after the first attempt to load it.
pub(crate) async fn watch_file(
    path: PathBuf,
    first: oneshot::Sender<()>,
    clock: Clock,
    messages: mpsc::Sender<DriverMessage>,
    state: Arc<ArcSwap<String>>,
    mut ended: watch::Receiver<bool>,
) {
    let mut file = WatchedFile::new(path.clone());
    let mut first = Some(first);

    loop {
        let content = tokio::select! {
            content = file.next_content() => content,
            _ = ended.wait_for(|ended| *ended) => return,
        };

        let message = match run_blocking(|| load(content, &path)) {
            Ok(rules) => {
                tracing::info!(rules = rules.len(), "loaded the rules file");
                state.store(Arc::new("ok".to_string()));
                DriverMessage::input(Input::FileRead { rules, wall: clock.wall() })
            }
            Err(why) => {
                tracing::error!(
                    %why,
                    "failed to load the rules file; keeping the last valid rules"
                );
                let failed = DriverMessage::RulesFileFailed(why.as_str().into());
                state.store(Arc::new(why));
                failed
            }
        };

        if messages.send(message).await.is_err() {
            return;
        }
        if let Some(first) = first.take() {
            // The receiver may have given up waiting.
            let _ = first.send(());
        }
    }
}

/// A file that is read again when it has changed.
pub struct WatchedFile {
    path: PathBuf,
    changes: ChangeDetector,
    /// The hash of the content that was returned last. `Some(None)` means that an error was
    /// returned.
    last: Option<Option<blake3::Hash>>,
}

impl WatchedFile {
    pub fn new(path: PathBuf) -> WatchedFile {
        WatchedFile { path, changes: ChangeDetector::default(), last: None }
    }

    /// Returns the file's content. The first call returns at once. Later calls wait until the
    /// content has changed and the file is no longer being written.
    pub async fn next_content(&mut self) -> std::io::Result<Vec<u8>> {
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

            let content = tokio::fs::read(&self.path).await;
            let is_whole = self.changes.is_same(tokio::fs::metadata(&self.path).await.ok());
            let hash = Some(content.as_deref().ok().map(blake3::hash));
            if is_first || is_whole && hash != self.last {
                self.last = hash;
                return content;
            }
        }
    }
}

/// Checks that a rules file can be loaded.
pub fn check(path: &Path) -> Result<(), String> {
    load(std::fs::read(path), path).map(|_| ())
}

fn load(content: std::io::Result<Vec<u8>>, path: &Path) -> Result<BTreeMap<RuleId, Bytes>, String> {
    let text = content.map_err(|error| error.to_string()).and_then(file_text::decode);
    let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    parse(&text, path.parent().unwrap_or(Path::new("")))
}

/// Detects from metadata when a changed file is to be read.
#[derive(Debug, Default)]
struct ChangeDetector {
    last: Option<FileStamp>,
    /// How many times in a row the metadata was the same.
    same: u32,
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
    fn rules_file_with_unmatchable_condition_stays_valid() {
        let never =
            "{ id: a, data: { match: { any: [{ path: { regex: '^/img' } }] }, respond: {} } }";
        assert_eq!(parse(never, Path::new("")).unwrap().len(), 1);
        let invalid = never.replace("respond: {}", "respond: { status: 1 }");
        assert!(parse(&invalid, Path::new("")).unwrap_err().contains("/data/respond/status"));
    }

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
