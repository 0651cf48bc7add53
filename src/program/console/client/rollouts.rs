//! Client of RolloutService.

use serde::Serialize;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::rollout_service_client::RolloutServiceClient;

use super::rules::{Applied, MESSAGE_BYTES, Write, write_messages};
use super::{Client, position};
use crate::console::failure::Failure;

/// How rules are to take over.
#[derive(Clone, Debug, Default)]
pub(crate) struct Staging {
    /// Only those of which the orchestrator's settings say so.
    pub(crate) by_prefix: bool,
    /// Empty for the usual ones.
    pub(crate) stages: Vec<String>,
    /// Empty for the usual one.
    pub(crate) stage_time: String,
    /// Empty to wait.
    pub(crate) unclear: String,
}

/// A rollout that has begun.
pub(crate) struct Started {
    pub(crate) id: String,
    pub(crate) rules: Vec<String>,
}

/// A rollout as the orchestrator sees it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rollout {
    pub(crate) id: String,
    pub(crate) rules: Vec<String>,
    pub(crate) state: String,
    pub(crate) detail: String,
    pub(crate) stages: Vec<String>,
    pub(crate) stage: String,
    pub(crate) stage_number: u32,
    pub(crate) began_ms: u64,
    pub(crate) changed_ms: u64,
    pub(crate) author: String,
    pub(crate) message: String,
    pub(crate) nodes_new: u32,
    pub(crate) nodes_old: u32,
    pub(crate) comparisons: Vec<Comparison>,
    pub(crate) unclear: bool,
}

/// The requests of one rule: at nodes with the new version, and at those with the old one.
#[derive(Serialize)]
pub(crate) struct Comparison {
    pub(crate) rule: String,
    pub(crate) new: Group,
    pub(crate) old: Group,
}

/// The nodes with one of the two versions.
#[derive(Default, Serialize)]
pub(crate) struct Group {
    pub(crate) nodes: u32,
    pub(crate) now: Figures,
    pub(crate) before: Figures,
}

/// Requests in some time.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Figures {
    #[serde(rename = "requests")]
    pub(crate) answered: u64,
    pub(crate) failed: u64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
}

impl Client {
    fn rollout_service(&self) -> RolloutServiceClient<tonic::transport::Channel> {
        RolloutServiceClient::new(self.channel())
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES)
    }

    /// One commit of all these writes, in stages where they are asked for or set.
    pub(crate) async fn stage(
        &self,
        writes: &[Write],
        dry_run: bool,
        staging: &Staging,
    ) -> Result<(Applied, Option<Started>), Failure> {
        let Staging { by_prefix, stages, stage_time, unclear } = staging.clone();
        let apply = Some(write_messages(writes, dry_run)?);
        let request = proto::StageRulesRequest { apply, by_prefix, stages, stage_time, unclear };
        let service = || self.rollout_service();
        let send = || async { service().stage_rules(self.write_request(request.clone())).await };
        let answer = match self.write_once(send).await {
            Ok(answer) => answer,
            Err(failed) if failed.status.code() == tonic::Code::Unimplemented => {
                if by_prefix {
                    return Ok((self.apply(writes, dry_run).await?, None));
                }
                return Err(Failure::failed("this orchestrator does not know rollouts")
                    .next("start a newer release of it, or leave out --rollout"));
            }
            Err(failed) => return Err(self.not_applied(&failed)),
        };
        let applied = Applied::from(answer.applied.unwrap_or_default());
        let started = Started { id: answer.rollout, rules: answer.rules };
        Ok((applied, Some(started).filter(|started| !started.id.is_empty())))
    }

    /// The rollouts under way and those that ended lately; or those with this name or rule.
    pub(crate) async fn rollouts(&self, name: &str) -> Result<Vec<Rollout>, Failure> {
        let request = proto::ListRolloutsRequest { name: name.to_string() };
        let (mut client, request) = (self.rollout_service(), self.request(request));
        let answer = client.list_rollouts(request);
        let answer = self.ask("the rollouts cannot be listed", answer).await?;
        Ok(answer.rollouts.into_iter().map(Rollout::from).collect())
    }

    /// Pauses, resumes or aborts a rollout; returns the revision of that, and the warnings.
    pub(crate) async fn control_rollout(
        &self,
        name: &str,
        action: &str,
    ) -> Result<(u64, Vec<String>), Failure> {
        let (name_text, action_text) = (name.to_string(), action.to_string());
        let request = proto::ControlRolloutRequest { name: name_text, action: action_text };
        let answer = self.rollout_service().control_rollout(self.write_request(request)).await;
        let answer = answer.map_err(|status| {
            let failure = self.failed(&format!("cannot {action} the rollout {name}"), &status);
            failure.next("tradewind rollout status")
        })?;
        let answer = answer.into_inner();
        let at = position(answer.position.as_ref());
        Ok((at.map_or(0, |at| at.revision.0), answer.warnings))
    }
}

impl From<proto::RolloutStatus> for Rollout {
    fn from(one: proto::RolloutStatus) -> Rollout {
        let comparison = |one: proto::RolloutComparison| Comparison {
            rule: one.rule,
            new: group(one.new.unwrap_or_default()),
            old: group(one.old.unwrap_or_default()),
        };
        Rollout {
            id: one.id,
            rules: one.rules,
            state: one.state,
            detail: one.detail,
            stages: one.stages,
            stage: one.stage,
            stage_number: one.stage_number,
            began_ms: one.began_ms,
            changed_ms: one.changed_ms,
            author: one.author,
            message: one.message,
            nodes_new: one.nodes_new,
            nodes_old: one.nodes_old,
            comparisons: one.comparisons.into_iter().map(comparison).collect(),
            unclear: one.unclear,
        }
    }
}

fn group(one: proto::RolloutGroup) -> Group {
    let figures = |counts: Option<proto::RequestCounts>, p50_ms, p99_ms| {
        let proto::RequestCounts { answered, failed } = counts.unwrap_or_default();
        Figures { answered, failed, p50_ms, p99_ms }
    };
    Group {
        nodes: one.nodes,
        now: figures(one.requests, one.p50_ms, one.p99_ms),
        before: figures(one.requests_before, one.p50_ms_before, one.p99_ms_before),
    }
}
