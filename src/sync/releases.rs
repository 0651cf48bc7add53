//! Finds out whether all nodes and the orchestrator know pools, priorities and sticky cookies.
//!
//! The question is a dry run, which writes nothing, of a protecting rule with one of these fields.
//! An orchestrator of an earlier release refuses the field, and a current one refuses the rule while
//! it knows a node of an earlier release. With `--force`, only the orchestrator's release matters.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;
use tradewind_model::sync_source::MARKER;

use super::prefix::SharedPrefix;
use crate::console::client::Write;
use crate::console::failure::Failure;

/// How long an answer is used.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);

/// What is known about the releases in the fleet.
#[derive(Default)]
pub(super) struct Releases {
    /// Why the orchestrator refused the last dry run, which names the older nodes.
    refusal: Option<String>,
    asked_at: Option<Instant>,
}

impl Releases {
    pub(super) fn has_older(&self) -> bool {
        self.refusal.is_some()
    }

    /// Asks the orchestrator, unless the last answer is recent.
    pub(super) async fn update(&mut self, prefix: &SharedPrefix) -> Result<(), Failure> {
        if self.asked_at.is_some_and(|at| at.elapsed() < ANSWER_LIFETIME) {
            return Ok(());
        }
        let host = format!("probe.{}.owner.invalid", prefix.source.fingerprint);
        let data = json!({
            "match": { "hosts": [host] },
            "home": "probe",
            "filters": [{ "access": { "deny": [{ "path": { "prefix": "/" } }] } }],
            "respond": { "status": 403 },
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

    /// Says so if pools were not written because of earlier releases.
    pub(super) async fn explain(&mut self, failure: Failure, prefix: &SharedPrefix) -> Failure {
        let was_refused = failure.is_usage() || failure.is_configuration();
        if !was_refused || self.update(prefix).await.is_err() || !self.has_older() {
            return failure;
        }
        let cause = "the rules stay as they are, because --pools needs the current release at the \
                     orchestrator and at all nodes";
        Failure::failed(cause).evidence(failure.summary()).next(
            "upgrade them, `tradewind forget` nodes that are gone, or run sync without --pools",
        )
    }
}
