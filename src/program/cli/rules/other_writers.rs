//! Keeps a write from conflicting silently with another writer: with `sync`, which would undo it,
//! or with a user who has changed the rule since `get` made a copy.
//!
//! Only commands check the prefixes of `sync`. Servers do not, so that `sync` itself can write.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_client::api::OrchestratorClient;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_control::messages::sync_source::{MARKER_HOSTS, owned_prefix};
use tradewind_model::ids::RuleId;
use tradewind_model::protocol::sync_source::Marker;
use tradewind_model::readiness::is_drain_rule_id;
use tradewind_model::text::plural::plural;
use tradewind_rules::documents::document::{EXPECTED_VERSION, ParsedRule};

use super::held_rules::HeldRules;

/// The versions that rules must still have when they are written.
pub(super) type Preconditions = BTreeMap<RuleId, u64>;

/// The prefixes of rule ids that `sync` processes own.
pub(super) struct SyncPrefixes(BTreeSet<String>);

impl SyncPrefixes {
    pub(super) fn of<'r>(rules: impl Iterator<Item = (&'r RuleId, &'r Bytes)>) -> SyncPrefixes {
        let prefixes = rules.filter_map(|(id, data)| owned_prefix(id, data));
        SyncPrefixes(prefixes.map(str::to_owned).collect())
    }

    pub(super) async fn fetch(client: &OrchestratorClient) -> Result<SyncPrefixes, CommandFailure> {
        let markers = HeldRules::of_listed(client.list_for_host(MARKER_HOSTS).await?);
        Ok(SyncPrefixes::of(markers.iter()))
    }

    /// Returns the longest owned prefix of an id. Drain rules belong to operators.
    pub(super) fn owning(&self, id: &RuleId) -> Option<&str> {
        if is_drain_rule_id(id.as_str()) {
            return None;
        }
        self.0.iter().map(String::as_str).rfind(|prefix| id.as_str().starts_with(prefix))
    }

    /// Fails if `sync` owns one of the rules.
    pub(super) fn refuse<'i>(
        &self,
        written: impl Iterator<Item = &'i RuleId>,
    ) -> Result<(), CommandFailure> {
        let owned = Vec::from_iter(written.filter_map(|id| Some((id, self.owning(id)?))));
        let Some((_, first_prefix)) = owned.first() else { return Ok(()) };

        let cause = format!(
            "`sync` would undo the change to {}; nothing was changed",
            plural(owned.len(), "rule")
        );
        let lines =
            owned.iter().map(|(id, prefix)| format!("  {id}: `sync` owns the prefix {prefix}"));
        let next = format!(
            "use an id without that prefix, or change the source of the rule. If that `sync` has \
             been retired, run: tradewind rule delete {first_prefix}{}",
            Marker::Owner.as_str()
        );
        Err(CommandFailure::configuration(cause).evidence(output::lines(lines)).next(next))
    }

    /// Warns about each rule that `sync` owns. Restoring rules is never refused, because `sync` may
    /// be the cause of an incident, or be stopped.
    pub(super) fn warn<'i>(&self, restored: impl Iterator<Item = &'i RuleId>) {
        for id in restored {
            if let Some(prefix) = self.owning(id) {
                eprintln!(
                    "warning: {id}: `sync` owns the prefix {prefix}, so it will undo this change \
                     unless its source agrees"
                );
            }
        }
    }
}

/// Checks rules like `check`, but fetches only the stored rules that the check needs.
pub(super) async fn check_at_orchestrator(
    client: &OrchestratorClient,
    rules: &[ParsedRule],
) -> Result<Preconditions, CommandFailure> {
    let owners = SyncPrefixes::fetch(client).await?;
    let concerned = rules.iter().filter(|rule| has_other_writer(rule, &owners));
    let Some(prefix) = concerned.map(|rule| rule.id.as_str()).reduce(common_prefix) else {
        return Ok(Preconditions::new());
    };
    check_against(rules, &HeldRules::of_listed(client.list(prefix).await?), &owners)
}

/// Fails if writing `rules` would change a rule of `sync`, or undo a change that is newer than a
/// rule's `expectedVersion`. The write must pass on the returned versions, so that the result still
/// holds when it arrives.
pub(super) fn check(
    rules: &[ParsedRule],
    held: &HeldRules,
) -> Result<Preconditions, CommandFailure> {
    check_against(rules, held, &SyncPrefixes::of(held.iter()))
}

fn check_against(
    rules: &[ParsedRule],
    held: &HeldRules,
    owners: &SyncPrefixes,
) -> Result<Preconditions, CommandFailure> {
    let concerned = Vec::from_iter(rules.iter().filter(|rule| has_other_writer(rule, owners)));
    let changed = Vec::from_iter(concerned.iter().filter(|rule| !held.is_newest(rule)));

    // Rules that come with their owner's marker are an export that is being restored.
    let restored = SyncPrefixes::of(rules.iter().map(|rule| (&rule.id, &rule.data)));
    let is_restored = |id: &&RuleId| restored.owning(id) == owners.owning(id);
    let changed_ids = || changed.iter().map(|rule| &rule.id);
    owners.refuse(changed_ids().filter(|id| !is_restored(id)))?;

    let stale = Vec::from_iter(changed.iter().filter_map(|rule| stale_copy(rule, held)));
    if !stale.is_empty() {
        let cause = format!(
            "the {EXPECTED_VERSION} of {} is not the current version; nothing was changed",
            plural(stale.len(), "rule")
        );
        let next = format!(
            "fetch the rule again with `get`, and repeat your edit. To overwrite the current \
             version, or to copy the rule to another fleet, remove {EXPECTED_VERSION}"
        );
        return Err(CommandFailure::failed(cause).evidence(output::lines(stale)).next(next));
    }
    owners.warn(changed_ids());

    // A restore replaces whatever `sync` writes meanwhile.
    let guarded =
        concerned.iter().filter(|rule| rule.expected_version.is_some() || !is_restored(&&rule.id));
    Ok(guarded.filter_map(|rule| Some((rule.id.clone(), held.version(&rule.id)?))).collect())
}

fn has_other_writer(rule: &ParsedRule, owners: &SyncPrefixes) -> bool {
    rule.expected_version.is_some() || owners.owning(&rule.id).is_some()
}

/// Describes how a rule's `expectedVersion` differs from the stored version, if it does. During a
/// rollout, `get` prints the old data, so no copy is current.
fn stale_copy(rule: &ParsedRule, held: &HeldRules) -> Option<String> {
    let id = &rule.id;
    let expected = rule.expected_version?.get();
    match held.version(id) {
        Some(current) if current == expected => held.is_changing_in_rollout(id).then(|| {
            format!(
                "  {id}: expected v{expected}, but a newer version is being rolled out; wait for \
                 the rollout, or abort it"
            )
        }),
        Some(current) => {
            Some(format!("  {id}: expected v{expected}, but the current version is v{current}"))
        }
        None => Some(format!("  {id}: expected v{expected}, but the rule does not exist")),
    }
}

/// Rule ids are ASCII, so every byte is a character.
fn common_prefix<'t>(one: &'t str, other: &'t str) -> &'t str {
    let length = one.bytes().zip(other.bytes()).take_while(|(left, right)| left == right).count();
    &one[..length]
}
