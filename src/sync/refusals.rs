//! Finds and reports the rules that the orchestrator refuses, either because the token of `sync`
//! does not allow them, or because their named port is unknown or taken.
//!
//! An orchestrator refuses a commit as a whole, without naming a rule. The commit is therefore
//! bisected with dry runs, which works with every kind of token limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tokio::time::Instant;
use tradewind_client::api::ClientWrite;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_import::translation::{Import, SourceAtPort};
use tradewind_model::ids::RuleId;
use tradewind_model::protocol::sync_source::MARKER;
use tradewind_model::rule::HostPattern;
use tradewind_rules::documents::document::hosts_of;
use tradewind_rules::documents::port_claims::PortClaim;
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::syntax::section::Normal;

use super::fallbacks::{Denied, RuleRefusal};
use super::health::SyncActivity;
use super::prefix::SharedPrefix;

/// How long a denied write is remembered. It is tried again afterwards, because a host becomes
/// available once the rules of other writers no longer name it.
const DENIAL_LIFETIME: Duration = Duration::from_mins(1);
/// The maximum number of refused rules that a heartbeat names.
const MAX_NAMED: usize = 3;
const MARK_DENIED: &str = "`sync` is not allowed to write its ownership marker; use a writer token \
                           that covers the --prefix and includes --host '*.invalid'";
const NEXT_STEP: &str = "fix the routes listed in the `sync` log, or use a token whose --host, \
    --pool and --port allow them";

/// Tracks the writes that the orchestrator has refused recently.
#[derive(Default)]
pub(super) struct RefusalTracker {
    pub(super) denied: Denied,
    first_denied_at: Option<Instant>,
    /// The rules that the last commit could not write as translated.
    reported: BTreeMap<RuleId, RuleRefusal>,
}

impl RefusalTracker {
    pub(super) fn has_denials(&self) -> bool {
        !self.denied.writes.is_empty()
    }

    pub(super) fn forget_expired(&mut self) {
        if self.first_denied_at.is_some_and(|at| at.elapsed() > DENIAL_LIFETIME) {
            self.first_denied_at = None;
            self.denied = Denied::default();
        }
    }

    /// Bisects a denied commit to find the denied writes. Fails if even `mark`, the rule that
    /// records the prefix's owner, is denied, because every commit contains it.
    pub(super) async fn find(
        &mut self,
        prefix: &SharedPrefix,
        writes: &[ClientWrite],
        mark: ClientWrite,
    ) -> Result<(), CommandFailure> {
        match prefix.client.apply(std::slice::from_ref(&mark), true).await {
            Err(failure) if failure.is_denied() => {
                return Err(CommandFailure::denied(MARK_DENIED).evidence(failure.reason()));
            }
            checked => checked?,
        };

        let mut parts = vec![writes];
        while let Some(part) = parts.pop() {
            let Some(why) = denial(prefix, part, &mark).await? else { continue };
            if let [write] = part {
                self.first_denied_at.get_or_insert_with(Instant::now);
                if let Some(data) = &write.data {
                    self.find_hosts(prefix, data, &mark).await?;
                }
                self.denied.writes.insert((write.id.clone(), write.data.clone()), why);
            } else {
                parts.extend(part.chunks(part.len().div_ceil(2)));
            }
        }

        Ok(())
    }

    async fn find_hosts(
        &mut self,
        prefix: &SharedPrefix,
        data: &Bytes,
        mark: &ClientWrite,
    ) -> Result<(), CommandFailure> {
        for host in hosts_of(data) {
            if !self.denied.hosts.contains_key(&host)
                && let Some(why) = denial(prefix, &probe(prefix, &host)?, mark).await?
            {
                self.denied.hosts.insert(host, why);
            }
        }
        Ok(())
    }

    /// Logs the refusals that are new, and puts all of them into the heartbeats.
    pub(super) fn report(
        &mut self,
        refused: BTreeMap<RuleId, RuleRefusal>,
        import: &Import,
        prefix: &SharedPrefix,
    ) {
        let is_new =
            |(id, refusal): &(&RuleId, &RuleRefusal)| self.reported.get(*id) != Some(*refusal);
        for (id, refusal) in refused.iter().filter(is_new) {
            let rule = import.rules.iter().find(|one| one.rule.id == *id);
            let text = format!("{}: {refusal}", rule.map_or(id.as_str(), |one| &one.source));
            tracing::warn!(rule = id.as_str(), "a rule was refused: {}", one_line(&text));
        }

        if let Some((first, refusal)) = refused.first_key_value() {
            let ids: Vec<&str> = refused.keys().take(MAX_NAMED).map(RuleId::as_str).collect();
            let more = if refused.len() > MAX_NAMED { " and more" } else { "" };
            let cause = format!(
                "failed to write {}{more} (other rules are not affected); {first}: {refusal}",
                ids.join(", ")
            );
            prefix.health.record_failure(
                SyncActivity::Authorizing,
                &CommandFailure::failed(cause).next(NEXT_STEP),
            );
        } else {
            prefix.health.record_success(SyncActivity::Authorizing);
        }

        self.reported = refused;
    }

    /// The refusals of the last write, by the sources of their rules.
    pub(super) fn by_source(&self, import: &Import) -> BTreeMap<SourceAtPort, RuleRefusal> {
        let rules = import.rules.iter();
        rules
            .filter_map(|one| {
                self.reported.get(&one.rule.id).map(|it| (one.source_at_port(), it.clone()))
            })
            .collect()
    }

    /// The ids of the rules that the last commit could not write as translated.
    pub(super) fn ids(&self) -> BTreeSet<RuleId> {
        self.reported.keys().cloned().collect()
    }
}

/// Whether a failed commit could succeed without some of its writes, because of a token limit or a
/// named port. Translated rules are valid, but only the orchestrator knows whether a named port
/// exists and is free.
pub(super) fn is_refusal(failure: &CommandFailure, writes: &[ClientWrite]) -> bool {
    let mut claims = writes
        .iter()
        .filter_map(|it| PortClaim::of(&it.id, &RuleVersion::oldest(it.data.as_ref()?)));
    failure.is_denied() || failure.is_configuration() && claims.any(|it| !it.ports.is_empty())
}

/// Sends the writes as a dry run, and returns the reason if they are refused. `mark` is added as in
/// a real commit, because it shows the orchestrator that the writes come from `sync`.
async fn denial(
    prefix: &SharedPrefix,
    writes: &[ClientWrite],
    mark: &ClientWrite,
) -> Result<Option<String>, CommandFailure> {
    if writes.is_empty() {
        return Ok(None);
    }

    let plain = |write: &ClientWrite| ClientWrite::new(write.id.clone(), write.data.clone());
    let others = writes.iter().filter(|write| write.id != mark.id);
    let writes: Vec<ClientWrite> = others.chain([mark]).map(plain).collect();
    match prefix.client.apply(&writes, true).await {
        Ok(_) => Ok(None),
        Err(failure) if is_refusal(&failure, &writes) => Ok(Some(failure.summary())),
        // An invalid write is not a denial. The orchestrator checks permissions before validity, so
        // the token has allowed it.
        Err(failure) if failure.is_usage() || failure.is_configuration() => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Builds a write that tests whether the token allows `host`, and needs no other right.
fn probe(prefix: &SharedPrefix, host: &HostPattern) -> Result<Vec<ClientWrite>, CommandFailure> {
    let data = json!({ "match": { "hosts": [host.normal()] }, "respond": { "status": 403 } });
    let rule = json!({ "id": format!("{}{MARKER}probe", prefix.text), "data": data });
    ClientWrite::all_of(&rule.to_string())
}
