//! Writes the rules of one prefix, and guards the ownership of that prefix.
//!
//! Invariant: only one source writes the rules of a prefix. The owner is recorded in the *mark*, a
//! site without effect. Every commit is conditional on the mark's version, so two sources never
//! delete each other's rules.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::os::unix::net::UnixListener;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tradewind_client::api::{AppliedCommit, ClientWrite, FetchedRule, OrchestratorClient};
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_control::messages::sync_source::{fingerprint, marker_rule};
use tradewind_import::kubernetes::PublishedRules;
use tradewind_import::translation::{Import, Imported, SourceAtPort};
use tradewind_model::ids::RuleId;
use tradewind_model::protocol::sync_source::{Marker, SourceKind, SyncSource};
use tradewind_model::readiness::is_drain_rule_id;
use tradewind_platform::os;
use tradewind_replication::commits::write::Outcome;
use tradewind_rules::documents::document::{ParsedRule, rule_data_to_json};
use tradewind_rules::documents::version::RuleVersion;

use super::fallbacks::{CommitPlan, RuleRefusal};
use super::health::SyncHealth;
use super::inherited::{InheritedRules, WantedRule, published};
use super::node_writer::{Documents, NodeWriter};
use super::refusals::{RefusalTracker, is_refusal};
use super::{previous_prefixes, stored_input};

/// The Docker daemon or Kubernetes cluster from which rules are translated.
#[derive(Clone, Debug)]
pub struct SourceIdentity {
    pub kind: SourceKind,
    /// A text that is unique among the sources of this kind.
    pub identity: String,
    /// The display name: the host name of a daemon, or the id of a cluster.
    pub name: String,
}

impl SourceIdentity {
    /// Converts the source into the form that is reported to orchestrators, with its heartbeat
    /// timeout.
    pub fn with_timeout(self, timeout: Duration) -> SyncSource {
        let SourceIdentity { kind, identity, name } = self;
        SyncSource { kind, fingerprint: fingerprint(&identity), name, timeout }
    }
}

/// The command-line options that control how a process claims its prefix.
#[derive(Clone, Copy, Debug, Default)]
pub struct PrefixClaim {
    /// Whether other processes may write the same rules from the same source.
    pub is_replica: bool,
    /// Whether to take the prefix over from a previous owner that is gone.
    pub takes_over: bool,
    /// Whether the process sends heartbeats, so that orchestrators may expect them.
    pub sends_heartbeats: bool,
}

/// Keeps the stored rules of one prefix equal to the latest translation.
pub struct PrefixWriter {
    shared: SharedPrefix,
    mark: ParsedRule,
    heartbeat_marker: RuleId,
    /// The marker rule that stores the `StoredInput` of the newest import, such as its ConfigMaps.
    input_marker: Option<ParsedRule>,
    takes_over: bool,
    has_started: bool,
    /// Where pools are written while no orchestrator answers.
    nodes: Option<NodeWriter>,
    refusals: RefusalTracker,
    inherited: InheritedRules,
    /// The task that removes previous prefixes. It is started after the first commit.
    moving: JoinSet<()>,
    /// The time of the last full comparison and write, and the version that the owner's marker rule
    /// (`mark`) had after it.
    compared: Option<(Instant, u64)>,
    /// The notes that have been logged, so that each is logged only once.
    logged_notes: BTreeSet<String>,
    /// The socket that locks the prefix on this machine until the process exits.
    _lock: Option<UnixListener>,
}

/// The state of a prefix that is shared between rule updates and heartbeats.
#[derive(Clone)]
pub(super) struct SharedPrefix {
    pub(super) client: OrchestratorClient,
    /// The prefix of all rule ids.
    pub(super) text: String,
    pub(super) source: SyncSource,
    pub(super) health: SyncHealth,
    /// Whether this process sends heartbeats. If not, the heartbeat marker is deleted like any
    /// other unwanted rule.
    pub(super) sends_heartbeats: bool,
}

/// Why rules were not written.
#[derive(Debug)]
pub(crate) enum NotWritten {
    /// A permanent failure that must not be retried, such as another source owning the prefix.
    Refused(CommandFailure),
    /// The write has failed, but a later attempt may succeed.
    Failed(CommandFailure),
}

/// Which rules an update has compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ComparedRules {
    All,
    Changed,
}

/// Which rules a commit changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommitScope {
    All,
    Pools,
}

impl PrefixWriter {
    /// Validates the prefix, and locks it unless the process is a replica. Nothing is written yet.
    pub fn new(
        client: OrchestratorClient,
        nodes: Option<NodeWriter>,
        prefix: &str,
        source: SyncSource,
        claim: PrefixClaim,
    ) -> Result<PrefixWriter, CommandFailure> {
        let wrong = || {
            CommandFailure::usage(format!(
                "invalid --prefix {prefix:?}: not a valid rule id prefix"
            ))
        };
        let mark = marker_rule(Marker::Owner, prefix, &source).ok_or_else(wrong)?;
        let heartbeat_marker = Marker::Heartbeat.id(prefix).ok_or_else(wrong)?;

        let lock = if claim.is_replica {
            None
        } else {
            lock(&format!("tradewind-sync/{prefix}/{}", source.fingerprint))?
        };

        let shared = SharedPrefix {
            client,
            text: prefix.to_owned(),
            source,
            health: SyncHealth::starting(),
            sends_heartbeats: claim.sends_heartbeats,
        };
        Ok(PrefixWriter {
            shared,
            mark,
            heartbeat_marker,
            input_marker: None,
            takes_over: claim.takes_over,
            has_started: false,
            nodes,
            refusals: RefusalTracker::default(),
            inherited: InheritedRules::default(),
            moving: JoinSet::new(),
            compared: None,
            logged_notes: BTreeSet::new(),
            _lock: lock,
        })
    }

    pub(super) fn shared(&self) -> &SharedPrefix {
        &self.shared
    }

    /// Makes the rules of the prefix equal to `import`, in at most one commit. Rules that the token
    /// does not allow are reported, but do not fail the call.
    pub(crate) async fn keep(&mut self, import: &Import) -> Result<(), NotWritten> {
        self.keep_changed(import, None).await.map(drop)
    }

    /// Writes an import like `keep`, but avoids a full comparison if possible. `changed` holds the
    /// indices of the rules whose targets have changed since the same import was last written.
    pub(super) async fn keep_changed(
        &mut self,
        import: &Import,
        changed: Option<BTreeSet<usize>>,
    ) -> Result<ComparedRules, NotWritten> {
        // Refuse to start if the user has yet to choose among entry points, classes or Gateways.
        // One that appears later is not fatal, as it must not stop the updates of all other routes.
        let is_first = !std::mem::replace(&mut self.has_started, true);
        if is_first && let Some(missing) = import.missing_choices.first() {
            let failure = CommandFailure::usage(format!("no rules were changed because {missing}"));
            return Err(NotWritten::Refused(failure.next(missing.next_step())));
        }

        if changed.is_none() {
            self.log_notes(import);
        }

        // At the start and after an outage, learn which pools were written at a node. An earlier
        // process or a replica may have written some too.
        if let Some(nodes) = &mut self.nodes
            && (nodes.end_outage() || is_first)
            && let Err(failure) = nodes.read(&self.mark.id).await
        {
            tracing::warn!(why = failure.summary(), "failed to read rules from any --node address");
        }

        // Write at the orchestrator, and fall back to a node if it stops answering.
        if !self.is_in_outage() {
            let client = self.shared.client.clone();
            let is_watched = self.nodes.is_some();
            let commit = async {
                if let Some(changed) = changed
                    && self.write_changed(import, &changed).await
                {
                    return Ok(ComparedRules::Changed);
                }
                self.commit(import).await.map(|()| ComparedRules::All)
            };

            let written = while_answering(&client, is_watched, commit).await;
            match written {
                Some(Err(NotWritten::Failed(_))) if is_watched && !client.is_answering().await => {}
                Some(written) => return written,
                None => {}
            }
        }

        Err(NotWritten::Failed(self.write_at_node(import).await))
    }

    /// The sources whose rules the last commit could not write as translated.
    pub(super) fn refused_sources(&self, import: &Import) -> BTreeMap<SourceAtPort, RuleRefusal> {
        self.refusals.by_source(import)
    }

    pub(super) fn was_compared_within(&self, time: Duration) -> bool {
        self.compared.is_some_and(|(at, _)| at.elapsed() < time)
    }

    /// Whether pools are written at a node, because no orchestrator answers.
    pub(crate) fn is_in_outage(&self) -> bool {
        self.nodes.as_ref().is_some_and(NodeWriter::is_in_outage)
    }

    /// Writes the pools at a node. Always returns a failure, which describes what could not be
    /// written.
    async fn write_at_node(&mut self, import: &Import) -> CommandFailure {
        let Some(nodes) = &mut self.nodes else { return CommandFailure::failed(NO_ORCHESTRATOR) };
        if !nodes.is_in_outage() {
            nodes.begin_outage(&self.shared.client, self.refusals.ids());
            self.compared = None;
        }

        match nodes.write(import, &self.mark).await {
            Ok(()) => CommandFailure::failed(format!(
                "{NO_ORCHESTRATOR}, so only pools are being updated"
            )),
            Err(failure) => {
                let cause =
                    format!("{NO_ORCHESTRATOR}, and writing pools directly to a node failed");
                CommandFailure::failed(cause).evidence(failure.summary())
            }
        }
    }

    /// Writes all rules at the orchestrator.
    async fn commit(&mut self, import: &Import) -> Result<(), NotWritten> {
        let SharedPrefix { text, source, .. } = &self.shared;
        self.input_marker =
            stored_input::rule(&import.input.stored, text, source).map_err(NotWritten::Failed)?;

        // Write, and retry after a failure. Usually a replica was faster, and the retry finds
        // nothing left to write. Refusals get more retries, one for each fallback.
        self.refusals.forget_expired();
        let mut written = self.write(import, CommitScope::All).await;
        for retry in 0..MAX_DENIED_RETRIES {
            let Err(NotWritten::Failed(failure)) = &written else { break };
            let is_refused = failure.is_denied() || failure.is_configuration();
            if retry >= MAX_RETRIES && !(is_refused && self.refusals.has_denials()) {
                break;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            written = self.write(import, CommitScope::All).await;
        }

        // After the first success, start to remove the rules of previous prefixes.
        if written.is_ok() && self.moving.is_empty() {
            self.moving.spawn(previous_prefixes::remove(self.shared.clone()));
        }

        match written {
            Err(NotWritten::Failed(failure)) if import.rules.iter().any(Imported::is_pool) => {
                // Still write the pools, so that a refused route does not freeze the endpoints of
                // all services. A second error is ignored, because the first one has the cause.
                drop(self.write(import, CommitScope::Pools).await);
                Err(NotWritten::Failed(failure))
            }
            written => written,
        }
    }

    async fn write(&mut self, import: &Import, scope: CommitScope) -> Result<(), NotWritten> {
        // Plan the writes, and check that this source may write under the prefix.
        let held = self.list().await.map_err(NotWritten::Failed)?;
        let CommitPlan { mut writes, refused } = self.plan(import, &held, scope);
        let marked = self.check_mark(&held)?;
        let is_marked = marked.is_some_and(|mark| mark.data.as_ref() == Some(&self.mark.data));
        if scope == CommitScope::Pools && !is_marked {
            return Ok(());
        }

        let refused = (scope == CommitScope::All).then_some(refused);
        if writes.is_empty() && is_marked {
            self.report(refused, import);
            self.compared = marked.map(|mark| (Instant::now(), mark.version));
            return Ok(());
        }

        // Commit, on the condition that the owner's mark has not changed meanwhile.
        let expected = Some(marked.map_or(0, |mark| mark.version));
        writes.push(ClientWrite { expected, ..self.mark_write() });
        let applied = self.apply(&writes).await.map_err(NotWritten::Failed)?;
        self.report(refused, import);
        log_writes(&applied);
        self.takes_over = false;

        // Fail, and so retry, if a new pool is still behind its version at a node. The orchestrator
        // chooses the first version of a rule, so only a second write can raise it.
        let is_behind = |write: &ClientWrite| {
            let rule = applied.rules.iter().find(|rule| rule.id == write.id.as_str());
            rule.is_some_and(|rule| self.overtaking_version(&write.id, rule.version).is_some())
        };
        if writes.iter().filter(|write| write.expected == Some(0)).any(is_behind) {
            let cause =
                "the orchestrator has not yet adopted a pool that was written directly to a node";
            return Err(NotWritten::Failed(CommandFailure::failed(cause)));
        }

        let mark = applied.rules.iter().find(|rule| rule.id == self.mark.id.as_str());
        self.compared = mark.map(|mark| (Instant::now(), mark.version));
        Ok(())
    }

    fn mark_write(&self) -> ClientWrite {
        ClientWrite::new(self.mark.id.clone(), Some(self.mark.data.clone()))
    }

    /// Commits the writes. If some of them are refused, the next plan avoids the cause.
    async fn apply(&mut self, writes: &[ClientWrite]) -> Result<AppliedCommit, CommandFailure> {
        let applied = self.shared.client.apply(writes, false).await;
        if applied.as_ref().is_err_and(|failure| is_refusal(failure, writes)) {
            let mark = self.mark_write();
            self.refusals.find(&self.shared, writes, mark).await?;
        }
        applied
    }

    fn report(&mut self, refused: Option<BTreeMap<RuleId, RuleRefusal>>, import: &Import) {
        if let Some(refused) = refused {
            self.refusals.report(refused, import, &self.shared);
        }
    }

    async fn list(&self) -> Result<Vec<FetchedRule>, CommandFailure> {
        let mut held = self.shared.client.list(&self.shared.text).await?;
        // Ignore drain rules. They belong to operators, even if their ids begin with the prefix.
        held.retain(|rule| !is_drain_rule_id(&rule.id));
        if self.shared.sends_heartbeats {
            held.retain(|rule| rule.id != self.heartbeat_marker.as_str());
        }
        Ok(held)
    }

    /// Writes only the `changed` rules, without listing the stored rules first. Returns whether it
    /// succeeded. These rules are written without an expected version, because a replica has often
    /// written the same data already.
    async fn write_changed(&self, import: &Import, changed: &BTreeSet<usize>) -> bool {
        let Some((_, mark_version)) = self.compared else { return false };

        let refused = self.refusals.ids();
        let mut writes = Vec::new();
        for one in changed.iter().map(|index| &import.rules[*index]) {
            // A rule that needs a fallback or inherited protection requires a full commit.
            if refused.contains(&one.rule.id) || import.input.is_incomplete && !one.is_pool() {
                return false;
            }
            writes.push(ClientWrite::new(one.rule.id.clone(), Some(one.rule.data.clone())));
        }

        if writes.is_empty() {
            return true;
        }
        writes.push(ClientWrite { expected: Some(mark_version), ..self.mark_write() });
        self.shared.client.apply(&writes, false).await.inspect(log_writes).is_ok()
    }

    fn plan(&mut self, import: &Import, held: &[FetchedRule], scope: CommitScope) -> CommitPlan {
        let is_due = |data: Option<&Bytes>| {
            scope == CommitScope::All || data.is_some_and(|data| RuleVersion::oldest(data).is_pool)
        };

        let rules = import.rules.iter().map(|one| &one.rule).chain(&self.input_marker);
        let mut wanted: Vec<WantedRule<'_>> = rules
            .map(|it| WantedRule { id: &it.id, rule: &it.rule, data: it.data.clone() })
            .collect();

        let own: Vec<&FetchedRule> =
            held.iter().filter(|it| it.id != self.mark.id.as_str()).collect();
        let kept = self.inherited.preserve(&import.input, &own, &mut wanted);
        let wanted = wanted.into_iter().map(|it| (it.id.clone(), it.data)).chain(kept).collect();

        self.refusals.denied.plan(self.differences(wanted, &own), held, is_due)
    }

    /// The writes that turn the stored rules in `held` into the `wanted` rules.
    fn differences(&self, wanted: Vec<(RuleId, Bytes)>, held: &[&FetchedRule]) -> Vec<ClientWrite> {
        let mut held: BTreeMap<&str, &FetchedRule> =
            held.iter().map(|rule| (rule.id.as_str(), *rule)).collect();
        let mut writes = Vec::new();

        for (id, data) in wanted {
            let known = held.remove(id.as_str());
            let version = known.and_then(|known| self.overtaking_version(&id, known.version));
            let is_same = known.is_some_and(|known| known.data.as_ref() == Some(&data));
            if !is_same || version.is_some() {
                let expected = Some(known.map_or(0, |known| known.version));
                writes.push(ClientWrite { expected, version, ..ClientWrite::new(id, Some(data)) });
            }
        }

        for rule in held.values() {
            let Some(id) = RuleId::parse(&rule.id) else { continue };
            let version = self.overtaking_version(&id, rule.version);
            writes.push(ClientWrite {
                expected: Some(rule.version),
                version,
                ..ClientWrite::new(id, None)
            });
        }

        writes
    }

    fn overtaking_version(&self, id: &RuleId, in_ledger: u64) -> Option<u64> {
        self.nodes.as_ref()?.overtaking_version(id, in_ledger)
    }

    /// The ids of the rules that the prefix has now.
    pub async fn ids(&mut self) -> Result<Vec<String>, CommandFailure> {
        Ok(self.documents().await?.into_keys().collect())
    }

    /// The routes that the prefix serves now.
    pub(super) async fn published(&mut self) -> Result<PublishedRules, CommandFailure> {
        let mut documents = self.documents().await?;
        // If the prefix is new, as after a change of `--prefix`, take the stored input from this
        // source's previous prefix.
        if !documents.contains_key(self.mark.id.as_str()) && !self.is_in_outage() {
            let SharedPrefix { client, text, source, .. } = &self.shared;
            let markers = client
                .list("")
                .await?
                .into_iter()
                .filter(|it| it.id.ends_with(&stored_input::id("")));
            let mut markers = markers.filter_map(|it| rule_data_to_json(&it.data?).ok());
            let own = markers.find(|it| it["match"]["hosts"][0] == stored_input::host(source));
            documents.extend(own.map(|data| (stored_input::id(text), data)));
        }

        Ok(published(&self.shared.text, documents))
    }

    async fn documents(&mut self) -> Result<Documents, CommandFailure> {
        let client = &self.shared.client;
        if let Some(nodes) = &mut self.nodes
            && (nodes.is_in_outage() || !client.is_answering().await)
        {
            return nodes.read(&self.mark.id).await;
        }

        let document = |rule: FetchedRule| Some((rule.id, rule_data_to_json(&rule.data?).ok()?));
        Ok(client.list(&self.shared.text).await?.into_iter().filter_map(document).collect())
    }

    /// Whether the newest rules are active on all connected nodes.
    pub(crate) async fn is_active(&self) -> Result<bool, CommandFailure> {
        let client = &self.shared.client;
        let state = while_answering(client, self.nodes.is_some(), client.propagation(0, "")).await;
        let state = state.ok_or_else(|| CommandFailure::failed(NO_ORCHESTRATOR))??;
        Ok(state.connected > 0 && state.reached >= state.connected)
    }

    /// Returns the stored mark, if any. Fails if the prefix has another source's mark or unmarked
    /// rules, unless `--take-over` is set.
    fn check_mark<'a>(
        &self,
        held: &'a [FetchedRule],
    ) -> Result<Option<&'a FetchedRule>, NotWritten> {
        let mark = held.iter().find(|rule| rule.id == self.mark.id.as_str());
        let prefix = &self.shared.text;
        let cause = match mark {
            Some(mark) if mark.data.as_ref() == Some(&self.mark.data) => return Ok(Some(mark)),
            Some(mark) if self.takes_over => return Ok(Some(mark)),
            None if held.is_empty() || self.takes_over => return Ok(None),
            Some(_) => format!(
                "rules with the prefix {prefix} belong to a source other than {}",
                self.shared.source.description()
            ),
            None => format!(
                "existing rules with the prefix {prefix} would be deleted, such as {}",
                held[0].id
            ),
        };

        let next = "use a different --prefix for each source, or pass --take-over if no other \
                    source manages the existing rules";
        Err(NotWritten::Refused(CommandFailure::usage(cause).next(next)))
    }

    /// Logs the notes of an import that have not been logged yet.
    fn log_notes(&mut self, import: &Import) {
        let mut now = BTreeSet::new();
        for (location, note) in import.all_notes() {
            let closed =
                if note.closes { " (until then the rule denies all requests)" } else { "" };
            let text = format!("{location}: {}; instead: {}{closed}", note.what, note.instead);
            if !self.logged_notes.contains(&text) && !now.contains(&text) {
                tracing::warn!("{}: {}", note.heading(), one_line(&text));
            }
            now.insert(text);
        }

        self.logged_notes = now;
    }
}

fn log_writes(applied: &AppliedCommit) {
    for rule in applied.rules.iter().filter(|rule| rule.outcome != Outcome::Unchanged) {
        let what = if rule.outcome == Outcome::Retired { "deleted" } else { "written" };
        tracing::info!(rule = rule.id, version = rule.version, "a rule was {what}");
        for warning in &rule.warnings {
            tracing::warn!(rule = rule.id, "{warning}");
        }
    }
}

/// Runs a call to the orchestrator. With `is_watched`, returns `None` as soon as the orchestrator
/// fails a health check, because a frozen orchestrator would delay pool updates for a minute.
async fn while_answering<T>(
    client: &OrchestratorClient,
    is_watched: bool,
    call: impl Future<Output = T>,
) -> Option<T> {
    let silence = async {
        tokio::time::sleep(CHECK_INTERVAL).await;
        while client.is_answering().await {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };

    tokio::select! {
        result = call => Some(result),
        () = silence, if is_watched => None,
    }
}

const NO_ORCHESTRATOR: &str = "no orchestrator is reachable";
/// The interval between health checks of the orchestrator while a call is pending.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How many times a failed commit is immediately planned and sent again.
const MAX_RETRIES: usize = 2;
/// How many times a commit is retried after denials. This exceeds `MAX_RETRIES`, because each
/// fallback of a rule can be denied in turn.
const MAX_DENIED_RETRIES: usize = 6;
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Takes a machine-wide lock by binding an abstract socket. Returns `None` if the platform has no
/// such sockets.
fn lock(name: &str) -> Result<Option<UnixListener>, CommandFailure> {
    match os::abstract_address(name).and_then(|address| UnixListener::bind_addr(&address)) {
        Ok(lock) => Ok(Some(lock)),
        Err(error) if error.kind() == ErrorKind::Unsupported => Ok(None),
        Err(error) if error.kind() == ErrorKind::AddrInUse => Err(CommandFailure::usage(
            "another process on this machine is already syncing this prefix",
        )
        .next("stop the other process, or start both with --replica")),
        Err(error) => Err(CommandFailure::failed(format!("failed to lock the prefix: {error}"))),
    }
}
