//! Loads the rules file of a node (`--rules`), and reloads it when it changes.
//!
//! If the file is invalid, the last valid rules stay active, and the log and the status report the
//! error. `file_edits` tracks the edits of rules that an override or the ledger hides.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tradewind_control::messages::rules::safety::facts::SafetyFacts;
use tradewind_control::messages::rules::safety::hazard::{Hazard, hazards, of_settings};
use tradewind_control::messages::rules::safety::write_check::check_write;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::limits::RULE_TEXT_BYTES;
use tradewind_model::moment::WallTime;
use tradewind_model::text::file_text;
use tradewind_platform::storage::text_file::{self, IncludedPages};
use tradewind_platform::ticks;
use tradewind_replication::effects::{Input, WriteRefused};
use tradewind_replication::protection::order::order_overrides;
use tradewind_rules::documents::document::read_file;
use tradewind_rules::documents::protection::StoredRules;
use tradewind_rules::documents::quoted_secrets::without_secrets;
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::syntax::read_state::ReadState;
use tradewind_telemetry::clock::Clock;

use super::blocking::run_blocking;
use super::file_edits::FileEdits;
use super::message::DriverMessage;
use super::view::NodeView;
use super::watched_file::WatchedFile;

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
    let read = |state: &mut ReadState| {
        let pages = IncludedPages::default();
        let page = |path: &str| pages.read(&folder.join(path)).map_err(|error| error.to_string());
        read_file(text, &page, state)
    };

    let is_start = loaded.is_none();
    let mut state = match loaded.clone() {
        Some(loaded) => ReadState::of_write(Arc::new(move |id, data| loaded.get(id) == Some(data))),
        None => ReadState::of_new_rules(),
    };
    let parsed = match read(&mut state) {
        Err(problems) if is_start => {
            state = ReadState::of_accepted_file();
            read(&mut state).inspect(|_| {
                tracing::warn!(
                    problems = %without_secrets(&problems, text),
                    "the rules file contains rules that fail current validation; their next \
                     change will be refused"
                );
            })
        }
        parsed => parsed,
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
    let matters = |version: RuleVersion| version.may_be_unsafe() || version.is_site;
    if !rules.values().map(RuleVersion::newest).any(matters) {
        return Vec::new();
    }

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

/// Checks that a starting node can load a rules file.
pub fn check(path: &Path) -> Result<(), String> {
    load(text_file::read_bytes(path, RULE_TEXT_BYTES), path, None).map(|_| ())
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

/// Interval between checks whether an edit is still hidden, and between attempts to write it.
const HIDDEN_EDITS_INTERVAL: Duration = Duration::from_secs(2);
/// How long the node waits for its disk to store edits as overrides. It serves no client until then
/// if it is starting.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use tradewind_test_support::saved_forms;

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
    fn rules_file_is_independent_of_encoding_and_line_endings() {
        let text = "id: a\ndata:\n  respond:\n    body: |\n      caf\u{e9}\n      closed\n";
        let path = Path::new("rules.yaml");

        for bytes in saved_forms(text) {
            assert_eq!(load(Ok(bytes), path, None).unwrap(), start(text).unwrap());
        }
        let refusal = load(Ok(b"id: a\n# caf\xe9\n".to_vec()), path, None).unwrap_err();
        assert!(refusal.contains("rules.yaml: line 2 is not valid UTF-8"), "{refusal}");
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
}
