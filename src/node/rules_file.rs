//! Watches the rules file of a node (`--rules`).
//!
//! A changed file is reloaded once it has stayed the same for two seconds, because a half-written
//! file can end between two rules and still be valid. If the file is invalid, the last valid rules
//! stay active, and the log and the status report the error. `file_edits` tracks the edits of rules
//! that an override or the ledger hides.
//!
//! An unchanged file is rarely read. 100,000 rules are 10 MB, and reading them twice a second would
//! take 3 % of a core and evict other data from the CPU's caches.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tradewind_control::wire::rules::safety::facts::SafetyFacts;
use tradewind_control::wire::rules::safety::hazard::{Hazard, hazards, of_settings};
use tradewind_control::wire::rules::safety::write_check::check_write;
use tradewind_engine::port::{Input, WriteRefused};
use tradewind_engine::protection::order::order_overrides;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::moment::WallTime;
use tradewind_model::text::file_text;
use tradewind_platform::telemetry::clock::Clock;
use tradewind_platform::ticks;
use tradewind_rules::schema::read_state::ReadState;
use tradewind_rules::wire::document::read_file;
use tradewind_rules::wire::protection::StoredRules;
use tradewind_rules::wire::quoted_secrets::without_secrets;
use tradewind_rules::wire::version::RuleVersion;

use super::blocking::run_blocking;
use super::file_edits::FileEdits;
use super::message::DriverMessage;
use super::view::NodeView;

/// Loads the rules file into a running node.
pub(crate) struct RulesFileLoader {
    pub(crate) path: PathBuf,
    pub(crate) edits: FileEdits,
    pub(crate) clock: Clock,
    pub(crate) view: Arc<ArcSwap<NodeView>>,
    pub(crate) messages: mpsc::Sender<DriverMessage>,
    /// Receives `ok`, or why the file cannot be loaded.
    pub(crate) state: Arc<ArcSwap<String>>,
    /// Receives the rules whose edits in the file have no effect.
    pub(crate) hidden_edits: Arc<ArcSwap<Vec<RuleId>>>,
    /// Receives what is unsafe about the loaded rules.
    pub(crate) hazards: Arc<ArcSwap<Vec<Hazard>>>,
}

/// The rules of a file, by id.
pub(crate) type FileRules = BTreeMap<RuleId, Bytes>;

impl RulesFileLoader {
    /// Watches the file until the node ends; sends to `first` after the first attempt to load it.
    pub(crate) async fn run(self, first: oneshot::Sender<()>, mut ended: watch::Receiver<bool>) {
        tokio::select! {
            () = self.watch(first) => {}
            _ = ended.wait_for(|ended| *ended) => {}
        }
    }

    async fn watch(mut self, first: oneshot::Sender<()>) {
        let mut file = WatchedFile::new(self.path.clone());
        let mut first = Some(first);
        let mut loaded = None;

        loop {
            // Wait for the next content. Meanwhile, a write may resolve a hidden edit.
            let mut next = pin!(file.next_content());
            let content = loop {
                tokio::select! {
                    content = &mut next => break content,
                    () = ticks::sleep(HIDDEN_EDITS_INTERVAL), if self.edits.has_hidden() => {}
                }
                self.apply_hidden_edits().await;
            };

            let message = match run_blocking(|| load(content, &self.path, loaded.clone())) {
                Ok(rules) => {
                    loaded = Some(Arc::new(rules.clone()));
                    self.accept(rules)
                }
                Err(why) => self.refuse(why),
            };
            if self.messages.send(message).await.is_err() {
                return;
            }
            self.apply_hidden_edits().await;

            if let Some(first) = first.take() {
                // The receiver may have given up waiting.
                let _ = first.send(());
            }
        }
    }

    fn accept(&mut self, rules: FileRules) -> DriverMessage {
        tracing::info!(rules = rules.len(), "loaded the rules file");
        self.state.store(Arc::new("ok".to_string()));

        let hazards = run_blocking(|| hazards_of(&rules));
        if let Some(first) = hazards.first() {
            tracing::warn!(count = hazards.len(), %first, "the rules file contains unsafe rules");
        }
        self.hazards.store(Arc::new(hazards));

        let view = self.view.load_full();
        run_blocking(|| self.edits.compare(&rules, &view.status.rule_set));
        DriverMessage::input(Input::FileRead { rules, wall: self.clock.wall() })
    }

    fn refuse(&self, why: String) -> DriverMessage {
        tracing::error!(%why, "failed to load the rules file; keeping the last valid rules");
        let failed = DriverMessage::RulesFileFailed(why.as_str().into());
        self.state.store(Arc::new(why));
        failed
    }

    /// Writes the hidden edits as overrides if the node has no orchestrator, and publishes those
    /// that remain hidden.
    async fn apply_hidden_edits(&mut self) {
        let view = self.view.load_full();
        let set = &view.status.rule_set;
        run_blocking(|| self.edits.resolve(set));

        let has_orchestrator = !view.status.orchestrators.is_empty() || set.has_ledger();
        if self.edits.has_hidden() && !has_orchestrator {
            let outcome = timeout(WRITE_TIMEOUT, self.write_overrides(set)).await;
            tracing::debug!(?outcome, "wrote hidden edits of the rules file as overrides");

            let view = self.view.load_full();
            run_blocking(|| self.edits.resolve(&view.status.rule_set));
        }

        let hidden = self.edits.hidden();
        if **self.hidden_edits.load() != hidden {
            if !hidden.is_empty() {
                tracing::warn!(
                    rules = hidden.len(), first = %hidden[0],
                    "changes in the rules file have no effect, because the fleet's versions of \
                     these rules take precedence"
                );
            }
            self.hidden_edits.store(Arc::new(hidden));
        }
    }

    async fn write_overrides(&self, set: &RuleSet) -> Result<(), WriteRefused> {
        let mut writes = self.edits.writes(set);
        if writes.is_empty() {
            return Ok(());
        }
        run_blocking(|| order_overrides(&mut writes, set, &StoredRules))?;

        let (reply, waiting) = oneshot::channel();
        let message = DriverMessage::Write { writes, writer: None, reply };
        self.messages.send(message).await.map_err(|_| WriteRefused::NotStored)?;
        waiting.await.map_err(|_| WriteRefused::NotStored)?.map(drop)
    }
}

/// Parses the text of a rules file; returns the rules by id, or all problems.
///
/// A rule that differs from its version in `loaded` is checked like a write. Until a file has been
/// loaded, all rules are treated as stored, so that an upgrade cannot stop the node.
fn parse(text: &str, folder: &Path, loaded: Option<Arc<FileRules>>) -> Result<FileRules, String> {
    let files = |path: &str| {
        let bytes = std::fs::read(folder.join(path)).map_err(|error| error.to_string());
        bytes.and_then(file_text::decode)
    };

    let is_start = loaded.is_none();
    let mut state = match loaded.clone() {
        Some(loaded) => ReadState::of_write(Arc::new(move |id, data| loaded.get(id) == Some(data))),
        None => ReadState::of_new_rules(),
    };
    let parsed = match read_file(text, &files, &mut state) {
        Err(problems) if is_start => {
            state = ReadState::of_accepted_file();
            read_file(text, &files, &mut state).inspect(|_| {
                tracing::warn!(
                    problems = %without_secrets(&problems, text),
                    "the rules file contains rules that fail current validation; their next \
                     change will be refused"
                );
            })
        }
        read => read,
    };
    let parsed = parsed.map_err(|problems| without_secrets(&problems, text))?;

    let rules: FileRules = parsed.into_iter().map(|rule| (rule.id, rule.data)).collect();
    if let Some(loaded) = loaded {
        let written = loaded.keys().chain(rules.keys()).map(|id| (id, rules.get(id))).collect();
        check_write(&written, &*loaded).map_err(|why| why.to_string())?;
    }
    Ok(rules)
}

/// What is unsafe about the rules of a file, all of which are equally old.
fn hazards_of(rules: &FileRules) -> Vec<Hazard> {
    let mut found = Vec::new();
    let mut facts = Vec::new();
    for (id, data) in rules {
        let version = RuleVersion::newest(data);
        found.extend(of_settings(id, &version));
        facts.extend(SafetyFacts::of_version(id, Some(WallTime(0)), &version));
    }

    found.extend(hazards(&Vec::from_iter(&facts)));
    found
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

/// Checks that a starting node can load a rules file.
pub fn check(path: &Path) -> Result<(), String> {
    load(std::fs::read(path), path, None).map(|_| ())
}

fn load(
    content: std::io::Result<Vec<u8>>,
    path: &Path,
    loaded: Option<Arc<FileRules>>,
) -> Result<FileRules, String> {
    let text = content.map_err(|error| error.to_string()).and_then(file_text::decode);
    let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    parse(&text, path.parent().unwrap_or(Path::new("")), loaded)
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

/// Interval between checks whether an edit is still hidden, and between attempts to write it.
const HIDDEN_EDITS_INTERVAL: Duration = Duration::from_secs(2);
/// How long the node waits for its disk to store edits as overrides. It serves no client until then
/// if it is starting.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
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

    /// A rule that is refused if it is new, because it can never match.
    const OUTDATED: &str =
        "{ id: a, data: { match: { any: [{ path: { regex: '^/img' } }] }, respond: {} } }";

    fn start(text: &str) -> Result<FileRules, String> {
        parse(text, Path::new(""), None)
    }

    fn reload(before: &str, text: &str) -> Result<FileRules, String> {
        parse(text, Path::new(""), Some(Arc::new(start(before).unwrap())))
    }

    #[test]
    fn start_treats_rules_as_stored() {
        let invalid = OUTDATED.replace("respond: {}", "respond: { status: 1 }");

        assert_eq!(start(OUTDATED).unwrap().len(), 1);
        assert!(start(&invalid).unwrap_err().contains("/data/respond/status"));
        assert!(
            start(&format!("[{OUTDATED}, {OUTDATED}]")).unwrap_err().contains("more than once")
        );
    }

    #[test]
    fn reload_refuses_only_changed_rules() {
        let with_other_rule = format!("[{OUTDATED}, {{ id: b, data: {{ respond: {{}} }} }}]");
        let changed = OUTDATED.replace("respond: {}", "respond: { status: 204 }");
        let renamed = OUTDATED.replace("id: a", "id: b");

        assert_eq!(reload(OUTDATED, &with_other_rule).unwrap().len(), 2);
        assert!(reload(OUTDATED, &changed).unwrap_err().contains("/path/regex"));
        assert!(reload(OUTDATED, &renamed).unwrap_err().contains("/path/regex"));
    }

    #[test]
    fn unsafe_combination_is_accepted_at_start_but_refused_by_reload() {
        let admin = "- { id: admin, data: { match: { any: [{ path: { prefix: /admin } }] }, \
                     filters: [{ basicAuth: { usersFile: a } }], respond: {} } }\n";
        let shop = "- { id: shop, data: { match: { hosts: [shop] }, targets: ['http://app'] } }\n";
        let both = [admin, shop].concat();

        assert_eq!(hazards_of(&start(&both).unwrap()).len(), 1);
        assert!(reload(admin, &both).unwrap_err().contains("rule shop serves /admin"));
        assert!(reload(&both, &both.replace("http://app", "http://new")).is_ok());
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
