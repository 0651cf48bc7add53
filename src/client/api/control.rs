//! Client of ControlService: recovery, and the archive of rule versions that a recovery has
//! displaced.

use tradewind_model::ledger::head::Position;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::control_service_client::ControlServiceClient;

use super::rules::{AppliedCommit, AppliedRule, FetchedRule, historic};
use super::{OrchestratorClient, all_pages, position};
use crate::failure::CommandFailure;

pub type RecoverRequest = proto::RecoverRequest;

/// What a recovery did, or would do.
pub struct Recovery {
    pub position: Option<Position>,
    /// The position before the recovery. Equals `position` if nothing was recovered.
    pub branch: Option<Position>,
    pub rules: u64,
    pub archived: u64,
    /// The nodes from which no rules could be recovered, each with the reason.
    pub failures: Vec<(String, String)>,
    pub nodes: Vec<proto::RecoveryNode>,
    /// Rules that change, and versions that are archived.
    pub changes: Vec<FetchedRule>,
}

impl OrchestratorClient {
    fn control(&self) -> ControlServiceClient<tonic::transport::Channel> {
        ControlServiceClient::new(self.channel()).max_decoding_message_size(64 << 20)
    }

    /// Merges the rules that the nodes hold into an orchestrator that is fenced, which means that
    /// it refuses writes.
    pub async fn recover(&self, request: RecoverRequest) -> Result<Recovery, CommandFailure> {
        let mut client = self.control();
        let request = self.request(request);
        let answer = self.ask("recovery failed", client.recover(request)).await?;

        Ok(Recovery {
            position: position(answer.position.as_ref()),
            branch: position(answer.branch.as_ref()),
            rules: answer.rules,
            archived: answer.orphaned,
            failures: answer.failures.into_iter().map(|one| (one.from, one.why)).collect(),
            nodes: answer.nodes,
            changes: answer.changes.into_iter().filter_map(historic).collect(),
        })
    }

    /// The archived versions of a rule, or of all rules, with their numbers.
    pub async fn archived(&self, rule: &str) -> Result<Vec<(u64, FetchedRule)>, CommandFailure> {
        all_pages(async |page_token| {
            let rule = rule.to_string();
            let request = proto::ListArchivedRequest { rule, page_size: 0, page_token };
            let mut client = self.control();
            let request = self.request(request);
            let page = client.list_archived(request);
            let page = self.ask("failed to list archived rule versions", page).await?;

            let numbered = page.versions.into_iter();
            let numbered = numbered.filter_map(|one| Some((one.number, historic(one.version?)?)));
            Ok((numbered.collect(), page.next_page_token))
        })
        .await
    }

    /// Writes an archived version as a new version. A `number` of 0 selects the latest archived
    /// version.
    pub async fn restore(&self, rule: &str, number: u64) -> Result<AppliedCommit, CommandFailure> {
        let request = proto::RestoreArchivedRequest { rule: rule.to_string(), number };
        let mut client = self.control();
        let request = self.write_request(request);
        let answer = self
            .ask("failed to restore the archived rule version", client.restore_archived(request))
            .await?;

        let rules = answer.result.into_iter().map(AppliedRule::from).collect();
        Ok(AppliedCommit { position: position(answer.position.as_ref()), rules })
    }

    /// Deletes an archived version, or all archived versions of the rule if `number` is 0. Returns
    /// how many were deleted.
    pub async fn discard(&self, rule: &str, number: u64) -> Result<u64, CommandFailure> {
        let request = proto::DiscardArchivedRequest { rule: rule.to_string(), number };
        let mut client = self.control();
        let request = self.request(request);
        let answer = self
            .ask("failed to discard archived rule versions", client.discard_archived(request))
            .await?;
        Ok(answer.discarded)
    }
}
