//! Finds out whether all nodes and the orchestrator know the newer fields that rules need.
//!
//! The question is a dry run, which writes nothing, of a protecting rule with one of these fields.
//! An orchestrator of an earlier release refuses the field, and a current one refuses the rule while
//! it knows a node of an earlier release. With `--force`, only the orchestrator's release matters.

use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::time::Instant;
use tradewind_import::deny_all;
use tradewind_import::translation::{Import, Imported};
use tradewind_model::protocol::sync_source::MARKER;
use tradewind_model::rule::target_trust::TargetTrust;

use super::fallbacks::edited;
use super::prefix::SharedPrefix;
use crate::console::client::Write;
use crate::console::failure::Failure;

/// How long an answer is used.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);

/// What is known about the releases in the fleet.
#[derive(Default)]
pub(super) struct Releases {
    /// About pools, priorities and sticky cookies.
    pools: Answer,
    target_tls: Answer,
}

#[derive(Default)]
struct Answer {
    /// Why the orchestrator refused the last dry run, which names the older nodes.
    refusal: Option<String>,
    asked_at: Option<Instant>,
}

impl Releases {
    pub(super) fn has_older(&self) -> bool {
        self.pools.refusal.is_some()
    }

    /// Asks about the fields that the rules of an import have.
    pub(super) async fn update(
        &mut self,
        import: &Import,
        prefix: &SharedPrefix,
    ) -> Result<(), Failure> {
        if import.rules.iter().any(|one| one.substitute.is_some()) {
            self.pools.ask(None, prefix).await?;
        }
        if import.rules.iter().any(|one| TargetTrust::of(&one.rule.rule).is_some()) {
            let filter = json!({ "targetTls": { "insecureSkipVerify": true } });
            self.target_tls.ask(Some(filter), prefix).await?;
        }
        Ok(())
    }

    /// A rule in a form that the whole fleet knows. Without `targetTls`, nodes use their own CAs.
    pub(super) fn data_of(&self, one: &Imported) -> Bytes {
        let rule = match &one.substitute {
            Some(substitute) if self.has_older() => &substitute.rule,
            _ => &one.rule,
        };
        if self.target_tls.refusal.is_none() || TargetTrust::of(&rule.rule).is_none() {
            return rule.data.clone();
        }
        let older = edited(&rule.id, &rule.data, |data| {
            if let Some(filters) = data["filters"].as_array_mut() {
                filters.retain(|filter| filter["targetTls"].is_null());
            }
        });
        older.as_ref().unwrap_or(rule).data.clone()
    }

    /// Says so if pools were not written because of earlier releases.
    pub(super) async fn explain(&mut self, failure: Failure, prefix: &SharedPrefix) -> Failure {
        let was_refused = failure.is_usage() || failure.is_configuration();
        if !was_refused || self.pools.ask(None, prefix).await.is_err() || !self.has_older() {
            return failure;
        }
        let cause = "the rules stay as they are, because --pools needs the current release at the \
                     orchestrator and at all nodes";
        Failure::failed(cause).evidence(failure.summary()).next(
            "upgrade them, `tradewind forget` nodes that are gone, or run sync without --pools",
        )
    }
}

impl Answer {
    /// Asks the orchestrator about `home` and a `filter` for targets, unless the last answer is recent.
    async fn ask(&mut self, filter: Option<Value>, prefix: &SharedPrefix) -> Result<(), Failure> {
        if self.asked_at.is_some_and(|at| at.elapsed() < ANSWER_LIFETIME) {
            return Ok(());
        }
        let host = format!("probe.{}.owner.invalid", prefix.source.fingerprint);
        let filters = Vec::from_iter([json!({ "access": deny_all() })].into_iter().chain(filter));
        let data = json!({
            "match": { "hosts": [host] },
            "home": "probe",
            "filters": filters,
            "targets": [{ "url": format!("https://{host}") }],
        });
        let rule = json!({ "id": format!("{}{MARKER}probe", prefix.text), "data": data });
        let refusal = match prefix.client.apply(&Write::all_of(&rule.to_string())?, true).await {
            Ok(_) => None,
            Err(failure) if failure.is_usage() || failure.is_configuration() => {
                Some(failure.summary())
            }
            Err(failure) => return Err(failure),
        };
        if let (None, Some(why)) = (&self.refusal, &refusal) {
            tracing::warn!(why, "a dry run shows that the fleet has earlier releases");
        }
        self.refusal = refusal;
        self.asked_at = Some(Instant::now());
        Ok(())
    }
}
