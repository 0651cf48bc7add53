//! Earlier versions of rules, and who wrote them: `rule history | rollback`, `rule get --version`.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};
use tradewind_client::api::{ClientWrite, FetchedRule, ListedCommit, OrchestratorClient};
use tradewind_client::confirm::{ask, can_ask};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_control::messages::fleet::document::changes::VersionChange;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::HISTORY;
use tradewind_model::moment::millis;
use tradewind_replication::commits::history_entry::HistoryKind;
use tradewind_rules::documents::document::{rollout_json, rule_data_to_json};
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::syntax::quantity::parse_duration;
use tradewind_telemetry::clock::Clock;

use super::commit::{CommitOptions, Wait, commit};
use super::held_rules::HeldRules;
use super::other_writers::SyncPrefixes;
use crate::cli::author::WriteArguments;
use crate::cli::connection::FleetArguments;
use crate::cli::values::rule_id;

/// Runs `tradewind rule history RULE`, which lists the versions of one rule.
pub(super) async fn show(
    id: &str,
    since: Option<u64>,
    client: &FleetArguments,
) -> Result<(), CommandFailure> {
    let mut versions = client.connect().await?.history(id).await?;
    versions.retain(|one| Some(one.changed_ms) >= since);

    let value: Vec<Value> = versions.iter().map(stored_rule_json).collect();
    output::print(client.output, &Value::Array(value), || {
        if let Some(since) = since
            && versions.is_empty()
        {
            return format!("{id} has not changed since {}", output::time(since));
        }

        let heading = ["VERSION", "REVISION", "KIND", "TIME", "AUTHOR", "MESSAGE"];
        output::table(&heading, versions.iter().map(version_row).collect())
    })
}

fn version_row(rule: &FetchedRule) -> Vec<String> {
    let author = match (rule.node.as_str(), rule.author.as_str()) {
        ("", author) => author.to_owned(),
        (node, author) if author.is_empty() || author == node => format!("node {node}"),
        (node, author) => format!("{author} at {node}"),
    };

    vec![
        format!("v{}", rule.version),
        rule.revision.to_string(),
        rule.kind.to_string(),
        output::time(rule.changed_ms),
        author,
        subject(&rule.message),
    ]
}

/// Parses `--since` into milliseconds since the Unix epoch.
pub(super) fn since_ms(text: &str) -> Result<u64, &'static str> {
    let ago = || Some(Clock::new().wall().0.saturating_sub(millis(parse_duration(text).ok()?)));
    let at = || {
        let time: prost_types::Timestamp = text.parse().ok()?;
        Some(u64::try_from(time.seconds).ok()? * 1_000)
    };

    (text == "all").then_some(0).or_else(ago).or_else(at).ok_or(
        "expected a duration such as 12h or 7d, a date such as 2026-05-31, a time such as \
         2026-05-31T14:00:00Z, or all",
    )
}

/// Runs `tradewind rule history`, which lists the commits of all rules.
pub(super) async fn show_commits(
    since: Option<u64>,
    client: &FleetArguments,
) -> Result<(), CommandFailure> {
    let connected = client.connect().await?;
    let mut changes = connected.changes(since).await?;
    if let (None, Ok(hour)) = (since, since_ms("1h")) {
        // Ask again for the whole last hour, because the request without a time returned only the
        // commits in memory. Those may still be more, because few versions of a rule are stored.
        let whole = connected.changes(Some(hour)).await.unwrap_or_default();
        changes = if whole.len() > changes.len() { whole } else { changes };
    }

    // Point out a rule whose history is full, and may therefore be incomplete.
    let mut edits: BTreeMap<&str, usize> = BTreeMap::new();
    for change in changes.iter().flat_map(|commit| &commit.rules) {
        *edits.entry(&change.id).or_default() += 1;
    }
    if since.is_some()
        && let Some((id, _)) = edits.iter().find(|(_, count)| **count == HISTORY)
    {
        eprintln!(
            "note: only {HISTORY} versions of a rule are stored, so earlier edits of {id} may be missing"
        );
    }

    output::print(client.output, &json!(changes), || {
        if changes.is_empty() {
            return match since {
                Some(since) => format!("no rule has changed since {}", output::time(since)),
                None => "no rule has changed in the last hour; use --since 7d to look further back"
                    .into(),
            };
        }

        let rows = changes.iter().map(|one| {
            vec![
                one.revision.unwrap_or(0).to_string(),
                output::time(one.changed_ms),
                one.author.clone(),
                changed_rules(one),
                subject(&one.message),
            ]
        });
        output::table(&["REVISION", "TIME", "AUTHOR", "RULES", "MESSAGE"], rows.collect())
    })
}

/// Summarises the changes of a commit, such as `shop v7 -> v8, blog v1 (new), 12 more`.
fn changed_rules(one: &ListedCommit) -> String {
    let mut parts: Vec<String> = one.rules.iter().take(MAX_NAMED_RULES).map(change).collect();
    let more = one.rules_total.saturating_sub(parts.len() as u64);
    parts.extend((more > 0).then(|| format!("{more} more")));
    parts.join(", ")
}

fn change(VersionChange { id, from, to }: &VersionChange) -> String {
    match (from, to) {
        (_, None) => format!("{id} deleted"),
        (0, Some(to)) => format!("{id} v{to} (new)"),
        (from, Some(to)) => format!("{id} v{from} -> v{to}"),
    }
}

/// The first line of a message.
fn subject(message: &str) -> String {
    message.lines().next().unwrap_or_default().to_string()
}

/// Fetches one version of a rule from its history.
pub(super) async fn version(
    client: &OrchestratorClient,
    id: &str,
    version: u64,
) -> Result<FetchedRule, CommandFailure> {
    find(client.history(id).await?, id, |one| one.version == version)
        .map_err(|failure| failure.next(format!("tradewind rule history {id}")))
}

/// Runs `tradewind rule rollback RULE`. The write fails if the rule changes meanwhile.
pub(super) async fn roll_back(
    id: &str,
    to: Option<u64>,
    to_conflict: bool,
    wait: Option<Wait>,
    note: &WriteArguments,
    arguments: &FleetArguments,
) -> Result<(), CommandFailure> {
    let rule = rule_id(id)?;
    let client = arguments.connect_to_write().await?.with_note(note.note());

    let versions = client.history(id).await?;
    let was_site = versions
        .iter()
        .filter_map(|one| one.data.as_ref())
        .any(|data| RuleVersion::oldest(data).is_site);
    let current = versions.iter().find(|one| was_active(one));
    let is_staged = current.is_some_and(|one| one.rollout.is_some());

    // Choose the write: restore a lost edit, delete a new rule, or restore an earlier version.
    let write = if to_conflict {
        restore_conflict(rule, &versions)?
    } else if to.is_none()
        && let Some(version) = version_of_new_rule(&versions)
    {
        offer_deletion(id, version)?;
        ClientWrite { expected: Some(version), ..ClientWrite::new(rule, None) }
    } else {
        let write = rollback(rule, versions, to)?;
        // Confirm a rollback that deletes the rule, but only at a terminal, because scripts rely on
        // the deletion. A new rule that is still rolling out is deleted without asking, as `rollout
        // abort` would do.
        if write.data.is_none() && !is_staged && can_ask() {
            ask(&format!("Rule {id} was created by its last change. Delete the rule?"))?;
        }
        write
    };

    SyncPrefixes::fetch(&client).await?.warn([&write.id].into_iter());

    // If the rule is or was a site, show the effects on other rules before the commit.
    let writes = [write];
    if was_site {
        let effects = HeldRules::of_orchestrator(&client).await?.site_effects(&[], &writes);
        effects.warn();
        effects.print(arguments.output);
    }
    commit(&client, &writes, CommitOptions::immediate(arguments.output, wait)).await
}

/// Returns the current version if the rule has not changed since it was created.
fn version_of_new_rule(versions: &[FetchedRule]) -> Option<u64> {
    let used: Vec<&FetchedRule> = versions.iter().filter(|one| was_active(one)).collect();
    let current = used.first()?;
    let first = used.last()?;
    let is_unchanged = used.iter().all(|one| one.data == current.data && one.rollout.is_none());
    (first.version == 1 && current.data.is_some() && is_unchanged).then_some(current.version)
}

/// Asks whether to delete a new rule. Without a terminal, fails and suggests `rule delete`.
fn offer_deletion(id: &str, version: u64) -> Result<(), CommandFailure> {
    let cause = format!("rule {id} is new, so it has no earlier version");
    if can_ask() {
        return ask(&format!("The {cause}. Delete it?"));
    }

    Err(CommandFailure::failed(format!("{cause}; delete the rule to undo the change"))
        .next(format!("tradewind rule delete {id} --if-version {version}")))
}

/// Builds the write that restores an earlier version. `versions` is ordered newest first.
fn rollback(
    id: RuleId,
    versions: Vec<FetchedRule>,
    to: Option<u64>,
) -> Result<ClientWrite, CommandFailure> {
    let expected = expected_version(&versions);
    let data = match to {
        Some(version) => {
            let is_wanted = |one: &FetchedRule| one.version == version && one.data.is_some();
            let wanted = find(versions, id.as_str(), is_wanted)?;
            wanted.check_complete()?;
            wanted.data
        }
        None => before_current(versions, id.as_str())?,
    };
    Ok(ClientWrite { expected: Some(expected), ..ClientWrite::new(id, data) })
}

/// Builds the write that restores the newest edit that lost a conflict.
///
/// A version number cannot identify this edit. During a network partition, both sides give the same
/// numbers to different edits.
fn restore_conflict(id: RuleId, versions: &[FetchedRule]) -> Result<ClientWrite, CommandFailure> {
    let current = versions.iter().find(|one| was_active(one)).map(|one| &one.data);
    let since_last_write = versions.iter().take_while(|one| {
        !matches!(one.kind.known(), Some(HistoryKind::Written | HistoryKind::Retired))
    });
    let mut lost = since_last_write
        .filter(|one| one.kind == HistoryKind::Conflict && Some(&one.data) != current);

    let Some(lost) = lost.find(|one| one.data.is_some() || one.retired) else {
        let cause = format!("rule {id} has had no conflicts since its last update");
        return Err(CommandFailure::failed(cause).next(format!("tradewind rule history {id}")));
    };
    lost.check_complete()?;

    Ok(ClientWrite {
        expected: Some(expected_version(versions)),
        ..ClientWrite::new(id, lost.data.clone())
    })
}

/// Returns the current version as the precondition of a write, or 0 if the rule is deleted.
fn expected_version(versions: &[FetchedRule]) -> u64 {
    let current = versions.iter().find(|one| was_active(one));
    current.filter(|one| !one.retired).map_or(0, |one| one.version)
}

/// Returns the data that was active before the current version, or `None` if the rule did not exist
/// then. During a rollout, returns the rollout's old version.
fn before_current(versions: Vec<FetchedRule>, id: &str) -> Result<Option<Bytes>, CommandFailure> {
    let current = versions.iter().find(|one| was_active(one));
    let current = current.map(|one| (one.rollout.is_some(), settled(one).cloned()));
    let data = match current {
        Some((true, before)) => return Ok(before),
        Some((false, data)) => data,
        None => None,
    };

    let before = find(versions, id, |one| was_active(one) && settled(one) != data.as_ref())?;
    if before.is_of_later_release() {
        let what =
            format!("version {} of rule {id} was written by a newer release", before.version);
        return Err(
            CommandFailure::failed(what).next(format!("tradewind rule rollback {id} --to VERSION"))
        );
    }
    Ok(settled(&before).cloned())
}

/// Returns the data of a history entry, ignoring any rollout. For an entry that was being rolled
/// out, this is the data from before the rollout.
pub(super) fn settled(version: &FetchedRule) -> Option<&Bytes> {
    // If a rollout creates the rule, `data` holds the new version, and there is no old one.
    let is_new = |data: &&Bytes| version.rollout.as_ref().is_some_and(|it| it.next == **data);
    version.data.as_ref().filter(|data| !is_new(data))
}

/// Returns the data that was written last, which during a rollout is the new version.
pub(super) fn newest_data(rule: &FetchedRule) -> Option<&Bytes> {
    rule.rollout.as_ref().map(|rollout| &rollout.next).or(rule.data.as_ref())
}

/// Whether a version was ever active. This excludes overrides that lost a conflict, and versions
/// that a recovery discarded.
fn was_active(version: &FetchedRule) -> bool {
    !version.kind.known().is_some_and(HistoryKind::is_discarded)
}

/// Returns the newest matching version, preferring versions that were active.
fn find(
    versions: Vec<FetchedRule>,
    id: &str,
    is_wanted: impl Fn(&FetchedRule) -> bool,
) -> Result<FetchedRule, CommandFailure> {
    let known: Vec<String> = versions.iter().map(|one| format!("v{}", one.version)).collect();
    let (used, others): (Vec<FetchedRule>, Vec<FetchedRule>) =
        versions.into_iter().partition(was_active);
    used.into_iter().chain(others).find(|one| is_wanted(one)).ok_or_else(|| {
        let what = if known.len() < 2 { "earlier" } else { "such" };
        CommandFailure::failed(format!("rule {id} has no {what} version in its history"))
            .evidence(format!("available versions: {}", known.join(", ")))
    })
}

/// Returns a rule with its metadata. Incomplete data is omitted, so that it cannot be applied.
pub(super) fn stored_rule_json(rule: &FetchedRule) -> Value {
    let complete = if rule.has_later_fields { None } else { rule.data.as_ref() };
    let data = complete.and_then(|data| rule_data_to_json(data).ok());
    let mut value = json!({
        "id": rule.id,
        "version": rule.version,
        "revision": rule.revision,
        "changedMs": rule.changed_ms,
    });

    if rule.retired {
        value["retired"] = Value::Bool(true);
    }
    let words = [
        ("kind", rule.kind.as_str()),
        ("node", &rule.node),
        ("author", &rule.author),
        ("message", &rule.message),
    ];
    for (name, word) in words.into_iter().filter(|(_, word)| !word.is_empty()) {
        value[name] = json!(word);
    }

    if let Some(data) = data {
        value["data"] = data;
    }
    if let Some(rollout) = &rule.rollout {
        value["rollout"] = rollout_json(rollout);
    }

    value
}

/// The maximum number of rules that are named in the row of a commit.
const MAX_NAMED_RULES: usize = 3;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tradewind_model::moment::WallTime;
    use tradewind_model::rule::rollout::{Rollout, Scope, Unclear};
    use tradewind_rules::word::Word;

    use super::*;

    fn stored(version: u64, data: Option<&'static str>, kind: &str) -> FetchedRule {
        FetchedRule {
            id: "one".to_string(),
            data: data.map(Into::into),
            version,
            revision: version,
            created_ms: 0,
            changed_ms: 0,
            retired: data.is_none(),
            kind: Word::parse(kind),
            node: String::new(),
            author: String::new(),
            message: String::new(),
            rollout: None,
            has_later_fields: false,
        }
    }

    fn written(versions: Vec<FetchedRule>, to: Option<u64>) -> Option<(String, u64)> {
        let write = rollback(RuleId::parse("one").unwrap(), versions, to).ok()?;
        let data = String::from_utf8(write.data?.to_vec()).unwrap();
        Some((data, write.expected.unwrap()))
    }

    #[test]
    fn since_flag_accepts_duration_date_time_or_all() {
        assert_eq!(since_ms("all"), Ok(0));
        assert_eq!(since_ms("1970-01-03"), Ok(2 * 86_400_000));
        assert_eq!(since_ms("1970-01-01T02:00:01+01:00"), Ok(3_601_000));
        let (week, hour) = (since_ms("7d").unwrap(), since_ms("1h").unwrap());
        assert_eq!((hour - week) / 3_600_000, 167);
        assert!(since_ms("yesterday").is_err() && since_ms("7").is_err());
    }

    #[test]
    fn rollback_picks_latest_version_with_different_content() {
        let versions = || {
            vec![
                stored(4, Some("b"), "written"),
                stored(4, Some("lost"), "conflict"),
                stored(3, Some("b"), "adopted"),
                stored(2, Some("a"), "written"),
                stored(1, Some("first"), "written"),
            ]
        };
        assert_eq!(written(versions(), None), Some(("a".to_string(), 4)));
        assert_eq!(written(versions(), Some(1)), Some(("first".to_string(), 4)));
        assert_eq!(written(versions(), Some(4)), Some(("b".to_string(), 4)));
        assert_eq!(written(versions(), Some(9)), None);
        assert_eq!(written(vec![stored(1, Some("a"), "written")], None), None);
    }

    #[test]
    fn rule_is_new_if_its_content_never_changed() {
        let written = |version, data| stored(version, Some(data), "written");
        assert_eq!(version_of_new_rule(&[written(1, "a")]), Some(1));
        let lost = stored(2, Some("b"), "conflict");
        assert_eq!(version_of_new_rule(&[written(2, "a"), lost, written(1, "a")]), Some(2));
        let others = [
            vec![written(2, "b"), written(1, "a")],
            // The earlier versions are forgotten.
            vec![written(30, "a")],
            vec![stored(2, None, "retired"), written(1, "a")],
            vec![staged(1, None, "a")],
            Vec::new(),
        ];
        for versions in others {
            assert_eq!(version_of_new_rule(&versions), None);
        }
    }

    #[test]
    fn rollback_restores_deleted_rule() {
        let versions = vec![stored(2, None, "retired"), stored(1, Some("a"), "written")];
        assert_eq!(written(versions, None), Some(("a".to_string(), 0)));
    }

    /// What a rollback writes: `None` where it fails, an empty string where it deletes the rule.
    fn restored(versions: Vec<FetchedRule>) -> Option<String> {
        let write = rollback(RuleId::parse("one").unwrap(), versions, None).ok()?;
        Some(String::from_utf8(write.data.unwrap_or_default().to_vec()).unwrap())
    }

    /// The old version is shown, or the new one where there was none.
    fn staged(version: u64, old: Option<&'static str>, next: &'static str) -> FetchedRule {
        let rollout = Rollout {
            id: "r1".to_string(),
            next: next.into(),
            stages: Vec::new(),
            begun: 1,
            scope: Scope::default(),
            paused: false,
            stage_time: Duration::ZERO,
            unclear: Unclear::Wait,
            began: WallTime(0),
            author: String::new(),
            message: String::new(),
        };
        let shown = stored(version, old.or(Some(next)), "written");
        FetchedRule { rollout: Some(rollout), ..shown }
    }

    #[test]
    fn rollback_restores_version_active_before_rollout() {
        let written = |version, data| stored(version, Some(data), "written");
        let retired = |version| stored(version, None, "retired");
        let (a, b) = (|| written(1, "a"), || written(2, "b"));
        let during = || vec![staged(3, Some("b"), "c"), b(), a()];
        assert_eq!(restored(during()).as_deref(), Some("b"));
        let followed_by = |last| std::iter::once(last).chain(during()).collect();
        assert_eq!(restored(followed_by(written(4, "c"))).as_deref(), Some("b"), "completed");
        assert_eq!(restored(followed_by(written(4, "b"))).as_deref(), Some("a"), "aborted");
        // The rollout of a new rule.
        assert_eq!(restored(vec![staged(1, None, "c")]).as_deref(), Some(""));
        assert_eq!(restored(vec![written(2, "c"), staged(1, None, "c")]).as_deref(), Some(""));
        assert_eq!(restored(vec![retired(2), staged(1, None, "c")]), None, "aborted");
        // A rule that was deleted and written again.
        assert_eq!(restored(vec![written(3, "b"), retired(2), a()]).as_deref(), Some(""));
    }
}
