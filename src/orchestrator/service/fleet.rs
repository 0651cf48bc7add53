//! The fleet service: the state of the nodes as they have reported it, and calls to drain or forget
//! them.

mod progress;

use std::net::IpAddr;
use std::time::Duration;

use tokio::time::timeout;
use tonic::{Request, Response, Status};
use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_control::messages::fleet::messages as words;
use tradewind_control::messages::fleet::messages::NodePage;
use tradewind_control::messages::fleet::outline::WantedDocument;
use tradewind_control::messages::fleet::selection::FleetSelection;
use tradewind_control::messages::groups_proto::group_rows;
use tradewind_control::messages::not_stored::NotStored;
use tradewind_control::messages::stream::follow_proto::drain_frame;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::rule::RULE_FORMAT;
use tradewind_monitor::fleet::followers::{Forgetting, StreamId};
use tradewind_monitor::problems::groups::groups;
use tradewind_proto::convert::Field;
use tradewind_proto::v1::fleet_service_server::FleetService;
use tradewind_proto::v1::{
    DrainOrder, ForgetGroupRequest, ForgetGroupResponse, ForgetNodeRequest, ForgetNodeResponse,
    GetFleetRequest, GetFleetResponse, GetPropagationRequest, GetPropagationResponse,
    ListNodesRequest, ListNodesResponse, SetDrainingRequest, SetDrainingResponse,
    WaitForRulesRequest, WaitForRulesResponse,
};
use tradewind_replication::times::TIMES;

pub(crate) use self::progress::propagation;
use super::group_identity::group_name;
use super::grpc_connection::local_ip;
use super::{Reply, peer_orchestrator, status};
use crate::command::{DriverCommand, DriverError};
use crate::fleet::document_cache::DocumentReader;
use crate::fleet::groups::forget_all;
use crate::fleet::state::FleetState;
use crate::fleet_document;
use crate::indexes::formats::lowest_format;
use crate::problems::{all_problems, listed};
use crate::shared::OrchestratorContext;

pub(crate) struct FleetCalls {
    pub(crate) shared: ErasedArc<OrchestratorContext>,
}

#[tonic::async_trait]
impl FleetService for FleetCalls {
    async fn list_nodes(&self, request: Request<ListNodesRequest>) -> Reply<ListNodesResponse> {
        let here = local_ip(request.extensions());
        let shared = self.shared.clone();
        let rule = RuleId::parse(&request.get_ref().problems_of_rule);
        let list = move || nodes(&shared, &NodePage::of(request.get_ref()), rule.as_ref(), here);
        let listed = tokio::task::spawn_blocking(list).await;
        listed.map(Response::new).map_err(|_| Status::internal("failed to list nodes"))
    }

    async fn get_fleet(&self, request: Request<GetFleetRequest>) -> Reply<GetFleetResponse> {
        let wanted = WantedDocument::read(request.metadata());
        let selection = FleetSelection::from(request.into_inner()).checked();
        let selection = selection.map_err(|why| Status::invalid_argument(why.to_string()))?;

        let shared = self.shared.clone();
        let make = move || match wanted {
            None => fleet_document::text(&shared, DocumentReader::Command, &selection),
            Some(WantedDocument::Cached) => {
                fleet_document::text(&shared, DocumentReader::Dashboard, &selection)
            }
            Some(WantedDocument::Outline(known)) => fleet_document::outline(&shared, known),
        };
        let made = tokio::task::spawn_blocking(make).await;
        let made =
            made.map_err(|_| Status::internal("failed to build the fleet status document"))?;

        // The document is JSON, so the conversion to UTF-8 loses nothing.
        let document = String::from_utf8_lossy(&made).into_owned();
        Ok(Response::new(GetFleetResponse { document }))
    }

    async fn get_propagation(
        &self,
        request: Request<GetPropagationRequest>,
    ) -> Reply<GetPropagationResponse> {
        let GetPropagationRequest { revision, rule } = request.into_inner();
        propagation(&self.shared.records, &self.shared.fleet, revision, &rule).map(Response::new)
    }

    async fn wait_for_rules(
        &self,
        request: Request<WaitForRulesRequest>,
    ) -> Reply<WaitForRulesResponse> {
        tokio::select! {
            response = progress::wait_for_rules(&self.shared, request) => response.map(Response::new),
            () = self.shared.stopping.cancelled() => Err(status::failed(&DriverError::Stopped)),
        }
    }

    async fn forget_node(&self, request: Request<ForgetNodeRequest>) -> Reply<ForgetNodeResponse> {
        let node = read_node(&request.into_inner().node)?;
        let forgetting =
            self.shared.records.ask(|reply| DriverCommand::Forget(node.clone(), reply)).await;

        match forgetting.and_then(|done| done).map_err(|error| status::failed(&error))? {
            Forgetting::Done => Ok(Response::new(ForgetNodeResponse {})),
            Forgetting::Unknown => Err(status::no_node(&node)),
            Forgetting::Connected => {
                let why =
                    format!("node {node} is still connected and would register again immediately");
                Err(status::not_at_node(&node, &why, "stop the node first"))
            }
        }
    }

    async fn forget_group(
        &self,
        request: Request<ForgetGroupRequest>,
    ) -> Reply<ForgetGroupResponse> {
        let group = group_name(&request.get_ref().group)?;
        let nodes: Vec<NodeId> = {
            let followers = self.shared.fleet.followers();
            let members = followers.iter().filter(|node| node.hello.is_in(&group));
            members.map(|node| node.hello.node.clone()).collect()
        };
        let known = nodes.len();
        if known == 0 {
            return Err(Status::not_found(format!("no nodes found in group {group}")));
        }

        let forgotten = forget_all(&self.shared.records, nodes).await;
        let forgotten = forgotten.map_err(|error| status::failed(&error))?;

        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let connected = count(known - forgotten);
        Ok(Response::new(ForgetGroupResponse { forgotten: count(forgotten), connected }))
    }

    async fn set_draining(
        &self,
        request: Request<SetDrainingRequest>,
    ) -> Reply<SetDrainingResponse> {
        let SetDrainingRequest { node, draining, keep } = request.into_inner();
        let node = read_node(&node)?;
        drain(&self.shared, &node, draining, draining && keep).await?;

        let kept = self
            .shared
            .fleet
            .followers()
            .get(&node)
            .is_some_and(|it| it.keeps_drain() == Some(true));
        Ok(Response::new(SetDrainingResponse { kept }))
    }
}

/// Drains or undrains a node, and waits until the node reports its new state.
pub(crate) async fn drain(
    shared: &OrchestratorContext,
    node: &NodeId,
    draining: bool,
    keep: bool,
) -> Result<(), Status> {
    let order = DrainOrder { draining, keep };
    let stream = stream_for_orders(&shared.fleet, node, order)?;

    // The order is complete once the node reports the wanted state, and has stored it.
    let applied = || {
        let followers = shared.fleet.followers();
        let follower = followers.get(node)?;
        let report = follower.report.as_ref().filter(|report| report.draining == draining)?;
        let is_pending = match follower.keeps_drain() {
            Some(true) => !draining,
            Some(false) => keep,
            None => false,
        };
        if !is_pending {
            return Some(Ok(()));
        }

        let alarm = if report.alarm.is_empty() { "no confirmation yet" } else { &report.alarm };
        Some(Err(NotStored { why: format!("node {node}: {alarm}") }))
    };

    // Send the order, directly or through the node's orchestrator, and poll for that report.
    let via = shared.fleet.followers().get(node).and_then(|follower| follower.via.clone());
    let done = async {
        let sent = match via {
            Some(url) => {
                peer_orchestrator::order(&shared.cluster, &shared.others, &url, node, order)
                    .await
                    .is_ok()
            }
            None => shared.fleet.orders.send(stream, vec![drain_frame(order)]).await,
        };
        while sent && applied() != Some(Ok(())) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        sent
    };

    match timeout(TIMES.drained, done).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(status::not_at_node(node, "the node has just disconnected", "try again")),
        Err(_) if let Some(Err(error)) = applied() => Err(status::not_stored(&error)),
        Err(_) => {
            let why = format!("node {node} did not confirm the change within {:?}", TIMES.drained);
            Err(status::not_at_node(node, &why, "tradewind status"))
        }
    }
}

/// Returns the stream on which to send a drain order. Fails if the node is not connected.
fn stream_for_orders(
    fleet: &FleetState,
    node: &NodeId,
    DrainOrder { draining, keep }: DrainOrder,
) -> Result<StreamId, Status> {
    let followers = fleet.followers();
    let follower = followers.get(node).ok_or_else(|| status::no_node(node))?;

    follower.stream.ok_or_else(|| {
        let why = format!("node {node} is not connected to this orchestrator");
        let command = if draining { "drain" } else { "undrain" };
        let flag = if keep { " --keep" } else { "" };
        let next =
            format!("use the node's peer port: tradewind {command} {node}{flag} --node {node}");
        status::not_at_node(node, &why, &next)
    })
}

pub(super) fn read_node(name: &str) -> Result<NodeId, Status> {
    let refused = || Status::invalid_argument(format!("invalid node name {name:?}"));
    NodeId::parse(name).ok_or_else(refused)
}

/// How often `drain` checks the node's latest report.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns a page of the node table. The first page also lists the fleet's problems, or only those
/// of `rule`. `here` is the address at which the caller reached this orchestrator.
pub(crate) fn nodes(
    shared: &OrchestratorContext,
    page: &NodePage,
    rule: Option<&RuleId>,
    here: Option<IpAddr>,
) -> ListNodesResponse {
    let view = shared.records.view();
    let fenced = view.fence.as_ref().map_or_else(String::new, ToString::to_string);
    let problems =
        if page.is_first() { listed(shared, &all_problems(shared), rule) } else { Vec::new() };

    // List the nodes, with peer addresses that the caller can reach.
    let followers = shared.fleet.followers();
    let seen = shared.fleet.observe(&followers, view.ledger.position());
    let (mut nodes, next_page_token) = words::node_rows(&followers, page, &seen);
    for row in &mut nodes {
        let follower = NodeId::parse(&row.node).and_then(|node| followers.get(&node));
        if let Some(address) = follower.and_then(|follower| follower.reached_from(here)) {
            row.peer_address = address.to_string();
        }
    }

    let groups = if page.is_first() { groups(&followers, &seen) } else { Vec::new() };
    ListNodesResponse {
        nodes,
        groups: group_rows(&groups),
        head: Some(view.ledger.signed().into()),
        fenced,
        notices: problems.iter().filter_map(ProblemEntry::notice).collect(),
        problems: problems.to_wire(),
        next_page_token,
        total: u32::try_from(followers.len()).unwrap_or(u32::MAX),
        lowest_rule_format: Some(lowest_format(&followers)),
        rule_format: Some(RULE_FORMAT),
    }
}
