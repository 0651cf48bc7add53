//! Writes the rules that `tradewind serve` is configured with to its orchestrator.
//!
//! Other rules are left alone. Later edits to the configured rules are kept too, because a restart
//! must not remove a password that was added meanwhile. A file in the data directory therefore
//! records the hash of each rule as last configured, and a rule is only rewritten when that hash
//! changes.
//!
//! A start without `--rules` deletes nothing, because the flag may have been forgotten.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tradewind_client::api::{ClientWrite, OrchestratorClient};
use tradewind_client::credential::OPERATOR_TOKEN;
use tradewind_client::failure::CommandFailure;
use tradewind_identity::grant::Grant;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_platform::storage::deferred;
use tradewind_proxy::upstream::resolve::LocalTargets;
use tradewind_replication::commits::write::Outcome;
use tradewind_rules::documents::document::{ParsedRule, decode_rule_data};
use tradewind_rules::syntax::read_state::IsStored;

use super::source::loopback_targets;

pub(super) struct RuleWriter {
    /// The orchestrator's directory.
    pub(super) data: PathBuf,
    /// The targets on the loopback that the node allows.
    pub(super) local_targets: LocalTargets,
    /// Whether to delete rules that are no longer configured.
    pub(super) deletes: bool,
}

/// The hash of each rule as it was last configured.
type Written = BTreeMap<RuleId, blake3::Hash>;

/// The version and the content of each rule that the orchestrator has.
type StoredRules = BTreeMap<RuleId, (u64, Bytes)>;

impl RuleWriter {
    /// Writes the changed rules. Rules that are no longer configured are deleted if `deletes` is
    /// set. The rules with which the process starts are not refused as unsafe, because it might then
    /// serve nothing.
    pub(super) async fn write(
        &self,
        rules: &[ParsedRule],
        is_start: bool,
    ) -> Result<(), CommandFailure> {
        self.allow(rules.iter().flat_map(|rule| loopback_targets(&rule.rule)));

        let client = connect(&self.data).await?;
        let written = self.written();
        let held = held_rules(&client).await?;

        let wanted = rules.iter().map(|rule| (rule.id.clone(), rule.data.clone())).collect();
        let mut writes = plan(&wanted, &written, &held);
        let mut hashes: Written =
            wanted.iter().map(|(id, data)| (id.clone(), blake3::hash(data))).collect();

        // Without `--rules`, drop the deletions, but keep the hashes of their rules on record.
        if !self.deletes {
            for kept in writes.extract_if(.., |write| write.data.is_none()) {
                tracing::warn!(
                    rule = %kept.id,
                    "this rule from a previous run is still active; remove it with `tradewind rule \
                     delete`"
                );
                hashes.extend(written.get(&kept.id).map(|hash| (kept.id, *hash)));
            }
        }

        // Commit the changes.
        if !writes.is_empty() {
            let note = CommitNote::new("", "the command line of tradewind serve");
            let client = if is_start { client.restoring() } else { client };
            for rule in client.with_note(note).apply(&writes, false).await?.rules {
                if rule.outcome == Outcome::Retired {
                    tracing::warn!(
                        rule = rule.id,
                        "deleted a rule that is no longer defined by the flags or the rules file"
                    );
                }
            }
            tracing::info!(rules = writes.len(), "applied the rules from the command line");
        }

        // Record what is configured now, for the next comparison.
        let lines = hashes.iter().map(|(id, hash)| format!("{id} {hash}\n"));
        deferred::write(&self.data.join(HASHES_FILE), lines.collect::<String>().as_bytes());
        Ok(())
    }

    /// Lets the node connect to the loopback targets of `rules`.
    ///
    /// Also allows the loopback targets of previously configured rules that the orchestrator still
    /// has, because those are the rules with which the node starts.
    pub(super) async fn allow_targets(&self, rules: &[ParsedRule]) -> Result<(), CommandFailure> {
        self.allow(rules.iter().flat_map(|rule| loopback_targets(&rule.rule)));

        let held = held_rules(&connect(&self.data).await?).await?;
        let earlier = self.written().into_iter().filter_map(|(id, hash)| {
            let (_, data) = held.get(&id).filter(|(_, data)| blake3::hash(data) == hash)?;
            decode_rule_data(data).ok()
        });
        self.allow(earlier.flat_map(|rule| loopback_targets(&rule)));
        Ok(())
    }

    /// Lets the node connect to these loopback targets until the process ends.
    pub(super) fn allow(&self, targets: impl IntoIterator<Item = SocketAddr>) {
        let mut allowed = (**self.local_targets.load()).clone();
        allowed.extend(targets);
        self.local_targets.store(allowed.into());
    }

    /// Returns a predicate for whether a rule is unchanged since it was last configured.
    pub(super) fn is_stored(&self) -> IsStored {
        let written = self.written();
        Arc::new(move |id, data| written.get(id) == Some(&blake3::hash(data)))
    }

    /// Reads the hash of each rule as it was last configured. A missing file gives an empty map, so
    /// that every rule is then written and none is deleted.
    fn written(&self) -> Written {
        let text = deferred::read(&self.data.join(HASHES_FILE)).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let entries = text.lines().filter_map(|line| {
            let (id, hash) = line.split_once(' ')?;
            Some((RuleId::parse(id)?, hash.parse().ok()?))
        });
        entries.collect()
    }
}

/// Connects as the operator to the orchestrator of a data directory. Reads the token on each call,
/// because the orchestrator replaces it daily.
pub(super) async fn connect(data: &Path) -> Result<OrchestratorClient, CommandFailure> {
    let token = deferred::read(&data.join(OPERATOR_TOKEN)).map_err(|error| {
        CommandFailure::failed(format!("failed to read {OPERATOR_TOKEN}: {error}"))
    })?;
    let token = String::from_utf8(token).ok();
    let grant = token.as_deref().and_then(Grant::parse);
    let grant =
        grant.ok_or_else(|| CommandFailure::failed(format!("{OPERATOR_TOKEN} is corrupt")))?;
    OrchestratorClient::connect(&format!("http://{}", grant.address), token.as_deref()).await
}

async fn held_rules(client: &OrchestratorClient) -> Result<StoredRules, CommandFailure> {
    let rules = client.list("").await?.into_iter();
    Ok(rules.filter_map(|it| Some((RuleId::parse(&it.id)?, (it.version, it.data?)))).collect())
}

/// Plans the writes that apply the changes of the configured rules. Each write is conditional on
/// the version in `held`.
fn plan(
    wanted: &BTreeMap<RuleId, Bytes>,
    written: &Written,
    held: &StoredRules,
) -> Vec<ClientWrite> {
    let is_as_written = |id: &RuleId, data: &Bytes| written.get(id) == Some(&blake3::hash(data));
    let write = |id: &RuleId, data: Option<&Bytes>, version: u64| ClientWrite {
        expected: Some(version),
        ..ClientWrite::new(id.clone(), data.cloned())
    };

    // Write each configured rule that is missing, or whose configuration has changed.
    let mut writes = Vec::new();
    for (id, data) in wanted {
        match held.get(id) {
            None => writes.push(write(id, Some(data), 0)),
            Some((_, current)) if current == data => {}
            Some(_) if is_as_written(id, data) => tracing::warn!(
                rule = %id,
                "rule was modified manually; keeping the change. To restore the command-line \
                 version, delete the rule and restart"
            ),
            Some((version, current)) => {
                if !is_as_written(id, current) {
                    tracing::warn!(
                        rule = %id, version,
                        "overwriting a manually modified rule with the command-line version; see \
                         `tradewind rule history` for the previous version"
                    );
                }
                writes.push(write(id, Some(data), *version));
            }
        }
    }

    // A rule that is no longer configured is deleted only if it has not been edited since.
    for (id, (version, current)) in held {
        if !wanted.contains_key(id) && is_as_written(id, current) {
            writes.push(write(id, None, *version));
        }
    }
    writes
}

/// The file in the data directory that records the configured rules, with a line `ID HASH` for
/// each.
const HASHES_FILE: &str = "serve.rules";

#[cfg(test)]
mod tests {
    use super::*;

    /// What is written of one rule: `-` for a deletion.
    fn planned(wanted: Option<&str>, written: Option<&str>, held: Option<&str>) -> Option<String> {
        let id = RuleId::parse("shop").unwrap();
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let wanted = wanted.map(|text| (id.clone(), bytes(text))).into_iter().collect();
        let hash = |text: &str| blake3::hash(text.as_bytes());
        let written = written.map(|text| (id.clone(), hash(text))).into_iter().collect();
        let version = if held.is_some() { 7 } else { 0 };
        let held = held.map(|text| (id.clone(), (version, bytes(text)))).into_iter().collect();
        let write = plan(&wanted, &written, &held).pop()?;
        assert_eq!(write.expected, Some(version));
        Some(write.data.map_or("-".to_owned(), |data| String::from_utf8_lossy(&data).into_owned()))
    }

    #[test]
    fn restart_applies_changed_flags_but_preserves_manual_edits() {
        let (old, new, edited) = (Some("old"), Some("new"), Some("edited"));
        for (wanted, written, held, expected, what) in [
            (new, None, None, new, "the first start"),
            (old, old, old, None, "a restart"),
            (new, old, old, new, "other flags"),
            (None, old, old, Some("-"), "removed from the file"),
            (old, old, None, old, "deleted by a command, or the store was lost"),
            (old, old, edited, None, "changed by a command"),
            (None, old, edited, None, "changed by a command and removed from the file"),
            (new, old, edited, new, "changed by both"),
            (None, None, edited, None, "never on the command line"),
            (new, old, new, None, "a crash before the hashes were stored"),
        ] {
            assert_eq!(planned(wanted, written, held).as_deref(), expected, "{what}");
        }
    }
}
