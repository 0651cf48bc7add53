//! Client of FleetService.

use std::fmt::Display;

use bytes::Bytes;
use serde_json::Value;
use tradewind_control::messages::fleet::document::FleetDocument;
use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_control::messages::fleet::selection::FleetSelection;
use tradewind_control::messages::groups_proto::GroupRow;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_proto::convert::Field;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::NodeStatus;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;

use super::OrchestratorClient;
use crate::failure::CommandFailure;

/// The fleet as one orchestrator sees it.
pub struct FleetStatus {
    pub nodes: Vec<NodeStatus>,
    pub groups: Vec<GroupRow>,
    pub epoch: u64,
    pub revision: u64,
    /// Why the orchestrator accepts no writes. Empty if it accepts them.
    pub fenced: String,
    /// Messages for operators that do not describe a problem.
    pub notices: Vec<String>,
    /// The problems that need attention, worst first.
    pub problems: Vec<ProblemEntry>,
}

/// The progress of a commit through the fleet.
pub type Propagation = proto::GetPropagationResponse;

/// The rules to wait for, and for how long.
pub type AwaitedRules = proto::WaitForRulesRequest;

impl OrchestratorClient {
    fn fleet(&self) -> FleetServiceClient<tonic::transport::Channel> {
        FleetServiceClient::new(self.channel()).max_decoding_message_size(64 << 20)
    }

    /// Every node that the orchestrator knows.
    pub async fn nodes(&self) -> Result<FleetStatus, CommandFailure> {
        self.nodes_with_problems_of("").await
    }

    /// Lists all nodes, together with the problems of one rule, or of all rules if `rule` is empty.
    pub async fn nodes_with_problems_of(&self, rule: &str) -> Result<FleetStatus, CommandFailure> {
        let mut answer = self.node_page(NODES_PER_PAGE, String::new(), rule).await?;
        let mut nodes = std::mem::take(&mut answer.nodes);
        let mut page_token = answer.next_page_token;
        while !page_token.is_empty() {
            let page = self.node_page(NODES_PER_PAGE, page_token, rule).await?;
            nodes.extend(page.nodes);
            page_token = page.next_page_token;
        }

        let head = answer.head.and_then(|signed| signed.head);
        Ok(FleetStatus {
            nodes: nodes.into_iter().map(with_indirect_report).collect(),
            groups: answer.groups.into_iter().map(GroupRow::from).collect(),
            epoch: head.as_ref().map_or(0, |head| head.epoch),
            revision: head.as_ref().map_or(0, |head| head.revision),
            fenced: answer.fenced,
            notices: answer.notices,
            problems: Vec::from_wire(&answer.problems, "problems").map_err(malformed)?,
        })
    }

    async fn node_page(
        &self,
        page_size: u32,
        page_token: String,
        rule: &str,
    ) -> Result<proto::ListNodesResponse, CommandFailure> {
        let request =
            proto::ListNodesRequest { page_size, page_token, problems_of_rule: rule.to_owned() };
        let mut client = self.fleet();
        let request = self.request(request);
        self.ask("failed to list nodes", client.list_nodes(request)).await
    }

    /// The document of `GET /v1/fleet`.
    pub async fn fleet_document(&self) -> Result<Value, CommandFailure> {
        self.fleet_selection(&FleetSelection::default()).await
    }

    /// Fetches the document of `GET /v1/fleet`, or the list in it that `selection` chooses.
    pub async fn fleet_selection(
        &self,
        selection: &FleetSelection,
    ) -> Result<Value, CommandFailure> {
        let request = self.request(proto::GetFleetRequest::from(selection.clone()));
        let mut client = self.fleet();
        let answer = client.get_fleet(request);
        let answer = self.ask("failed to fetch the fleet's traffic stats", answer).await?;
        serde_json::from_str(&answer.document).map_err(malformed)
    }

    /// Fetches the id of the cluster. Returns `None` if the orchestrator does not report it.
    pub(super) async fn cluster(&self) -> Option<Bytes> {
        let head = self.node_page(1, String::new(), "").await.ok()?.head?.head?;
        Some(head.cluster).filter(|cluster| !cluster.is_empty())
    }

    /// Removes a node that is gone for good from the orchestrator's list of nodes.
    pub async fn forget(&self, node: &str) -> Result<(), CommandFailure> {
        let request = proto::ForgetNodeRequest { node: node.to_string() };
        let mut client = self.fleet();
        let request = self.request(request);
        let answer = client.forget_node(request);
        self.ask(&format!("failed to remove node {node} from the node list"), answer)
            .await
            .map(|_| ())
    }

    /// Takes a node out of service or back in. Returns whether it stays drained after a restart.
    pub async fn set_draining(
        &self,
        node: &str,
        draining: bool,
        keep: bool,
    ) -> Result<bool, CommandFailure> {
        let request = proto::SetDrainingRequest { node: node.to_string(), draining, keep };
        let mut client = self.fleet();
        let request = self.request(request);
        let verb = if draining { "drain" } else { "undrain" };
        let answer = client.set_draining(request);
        self.ask(&format!("failed to {verb} node {node}"), answer)
            .await
            .map(|response| response.kept)
    }

    /// Fails unless the rule exists, or was deleted lately.
    pub async fn require_rule(&self, id: &str) -> Result<(), CommandFailure> {
        let request =
            self.request(proto::GetPropagationRequest { revision: 0, rule: id.to_owned() });
        self.ask("failed to fetch the rule", self.fleet().get_propagation(request)).await.map(drop)
    }

    /// Waits until the rules have reached the nodes.
    pub async fn wait_for_rules(
        &self,
        request: AwaitedRules,
    ) -> Result<proto::WaitForRulesResponse, CommandFailure> {
        let mut client = self.fleet();
        let response = client.wait_for_rules(self.request(request));
        self.ask("failed to fetch the propagation status", response).await
    }

    /// Fetches the propagation of a revision, or of a rule's newest version. Revision 0 means the
    /// newest revision.
    pub async fn propagation(
        &self,
        revision: u64,
        rule: &str,
    ) -> Result<Propagation, CommandFailure> {
        let request = proto::GetPropagationRequest { revision, rule: rule.to_string() };
        let mut client = self.fleet();
        let request = self.request(request);
        let answer = client.get_propagation(request);
        self.ask("failed to fetch the propagation status", answer).await
    }
}

impl FleetStatus {
    /// Converts a node's view of the fleet, from its `GET /v1/fleet`.
    pub fn of_node(document: FleetDocument) -> FleetStatus {
        let nodes = document.nodes.into_iter().map(|one| NodeStatus {
            node: one.name,
            region: one.region,
            state: one.state.to_string(),
            detail: one.detail,
            next: one.next,
            program_version: one.program_version,
            relay_address: one.relay_address.unwrap_or_default(),
            report: Some(proto::Report {
                draining: one.draining,
                active: one
                    .revision
                    .map(|revision| proto::Position { revision, ..Default::default() }),
                ..proto::Report::default()
            }),
            last_seen_ms_ago: document.at.saturating_sub(one.last_message_at.unwrap_or_default()),
            ..NodeStatus::default()
        });

        let notices = document.problems.iter().filter_map(ProblemEntry::notice).collect();

        // Warn if the view is outdated, or covers only the node and its neighbours.
        let age_ms = document.age_ms;
        let outdated = (age_ms > OUTDATED_MS).then(|| ProblemEntry {
            severity: Severity::Warning.into(),
            kind: Some("outdated_view".to_owned()),
            text: format!("this node's fleet state is stale ({} s old)", age_ms / 1_000),
            next: Some("run the command again, or query an orchestrator".to_owned()),
            ..ProblemEntry::default()
        });
        let detached = document.detached.map(|why| ProblemEntry {
            severity: Severity::Warning.into(),
            kind: Some("no_orchestrator".to_owned()),
            text: format!("showing only this node and its neighbours: {why}"),
            ..ProblemEntry::default()
        });

        FleetStatus {
            nodes: nodes.collect(),
            groups: Vec::new(),
            epoch: document.position.epoch,
            revision: document.position.revision,
            fenced: String::new(),
            notices,
            problems: detached.into_iter().chain(outdated).chain(document.problems).collect(),
        }
    }
}

/// Updates a node's revision and rejected rules from a neighbour's indirect report, which is newer
/// than the node's own last report.
fn with_indirect_report(mut node: NodeStatus) -> NodeStatus {
    if let Some(indirect_report) = &node.sighting {
        let report = node.report.get_or_insert_default();
        report.active = indirect_report.position;
        report.rejected.clone_from(&indirect_report.rejected);
    }
    node
}

pub(super) fn malformed(error: impl Display) -> CommandFailure {
    CommandFailure::failed(format!("malformed response: {error}"))
}

const NODES_PER_PAGE: u32 = 1_000;
/// The age at which a node's view of the fleet is reported as outdated. A node refreshes the view
/// every second while it has readers.
const OUTDATED_MS: u64 = 5_000;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::http::read;

    #[test]
    fn fleet_status_lists_notices_from_node() {
        let problems = json!([
            { "severity": "warning", "text": "slow" },
            { "severity": "notice", "text": "office refuses all", "next": "tradewind tap" },
            { "severity": "notice", "text": "drained", "next": null },
        ]);
        let fleet = FleetStatus::of_node(read(&json!({ "problems": problems })).unwrap());
        assert_eq!(fleet.notices, ["office refuses all; next: tradewind tap", "drained"]);
    }

    #[test]
    fn warns_when_fleet_status_is_stale() {
        let problems =
            |age_ms: u64| FleetStatus::of_node(read(&json!({ "ageMs": age_ms })).unwrap()).problems;
        assert!(problems(OUTDATED_MS).is_empty());
        assert_eq!(problems(OUTDATED_MS + 1)[0].text, "this node's fleet state is stale (5 s old)");
    }
}
