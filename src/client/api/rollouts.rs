//! Client of RolloutService.

use tradewind_proto::v1 as proto;
use tradewind_proto::v1::RolloutStatus;
use tradewind_proto::v1::rollout_service_client::RolloutServiceClient;

use super::rules::{AppliedCommit, ClientWrite, MESSAGE_BYTES, write_messages};
use super::{OrchestratorClient, position};
use crate::failure::CommandFailure;

/// The rollout options of a write.
#[derive(Clone, Debug, Default)]
pub struct Staging {
    /// Whether to roll out only the rules for which the orchestrator's settings require it.
    pub by_prefix: bool,
    /// The stages of the rollout. Empty for the default stages.
    pub stages: Vec<String>,
    /// The duration of each stage. Empty for the default.
    pub stage_time: String,
    /// What to do if a stage has too little data for a decision. Empty means to wait.
    pub unclear: String,
}

/// A rollout that has begun.
pub struct Started {
    pub id: String,
    pub rules: Vec<String>,
}

impl OrchestratorClient {
    fn rollout_service(&self) -> RolloutServiceClient<tonic::transport::Channel> {
        RolloutServiceClient::new(self.channel())
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES)
    }

    /// Commits all `writes` together. Starts a rollout if `staging` or the orchestrator's settings
    /// ask for one.
    pub async fn stage(
        &self,
        writes: &[ClientWrite],
        dry_run: bool,
        staging: &Staging,
    ) -> Result<(AppliedCommit, Option<Started>), CommandFailure> {
        let Staging { by_prefix, stages, stage_time, unclear } = staging.clone();
        let apply = Some(write_messages(writes, dry_run)?);
        let request = proto::StageRulesRequest { apply, by_prefix, stages, stage_time, unclear };

        let service = || self.rollout_service();
        let send = || async { service().stage_rules(self.write_request(request.clone())).await };
        let answer = self.write_once(send).await.map_err(|failed| self.not_applied(&failed))?;

        let applied = AppliedCommit::from(answer.applied.unwrap_or_default());
        let started = Started { id: answer.rollout, rules: answer.rules };
        Ok((applied, Some(started).filter(|started| !started.id.is_empty())))
    }

    /// Lists the running and recently ended rollouts. A non-empty `name` selects by rollout name or
    /// by rule.
    pub async fn rollouts(&self, name: &str) -> Result<Vec<RolloutStatus>, CommandFailure> {
        let request = proto::ListRolloutsRequest { name: name.to_string() };
        let mut client = self.rollout_service();
        let request = self.request(request);
        let answer = client.list_rollouts(request);
        let answer = self.ask("failed to list rollouts", answer).await?;
        Ok(answer.rollouts)
    }

    /// Pauses, resumes or aborts a rollout. Returns the resulting revision and the warnings.
    pub async fn control_rollout(
        &self,
        name: &str,
        action: &str,
    ) -> Result<(u64, Vec<String>), CommandFailure> {
        let request =
            proto::ControlRolloutRequest { name: name.to_string(), action: action.to_string() };
        let answer = self.rollout_service().control_rollout(self.write_request(request)).await;
        let answer = answer.map_err(|status| {
            let failure = self.failed(&format!("failed to {action} rollout {name}"), &status);
            failure.next("tradewind rollout status")
        })?;

        let answer = answer.into_inner();
        let at = position(answer.position.as_ref());
        Ok((at.map_or(0, |at| at.revision.0), answer.warnings))
    }
}
