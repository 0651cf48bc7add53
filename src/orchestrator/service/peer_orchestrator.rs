//! The client for the cluster's other orchestrators. It receives their node reports, and forwards
//! drain orders to them.
//!
//! Nodes that follow another orchestrator are added to this orchestrator's followers, so that the
//! status, propagation and the dashboard cover the whole fleet.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tower::service_fn;
use tradewind_control::messages::node_reports_proto::{NodeReport, read_node_report};
use tradewind_control::messages::paging::Paging;
use tradewind_control::messages::sync_source::read_heartbeat;
use tradewind_control::port::background;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::head::Position;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::exchange::FromNode;
use tradewind_model::protocol::purge_batch::PurgeUpdate;
use tradewind_monitor::fleet::followers::StreamId;
use tradewind_proto::convert::Field;
use tradewind_proto::field;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::relay_service_client::RelayServiceClient;
use tradewind_proto::v1::{
    DrainOrder, NodeReportsRequest, OrchestratorState, SendHeartbeatRequest, SetDrainingRequest,
};

use super::session::receiving::record_report;
use super::status;
use crate::command::DriverCommand;
use crate::connecting::to_control_port;
use crate::fleet::others::OtherOrchestrators;
use crate::identity::ClusterIdentity;
use crate::shared::OrchestratorContext;

/// Runs a listening task for each other orchestrator in the shared log, until shutdown.
pub(crate) async fn listen_to_all(shared: ErasedArc<OrchestratorContext>) {
    let mut members = shared.others.members.subscribe();
    let mut listening: BTreeMap<String, ListenerTask> = BTreeMap::new();

    loop {
        let named = members.borrow_and_update().clone();
        listening.retain(|url, _| named.contains(url));

        // Listen to every member but ourselves. While our own URL is unknown, listen to none. This
        // task wakes again once that URL is added to the members.
        let own = shared.others.own_url.get();
        let others = || named.iter().filter(|url| own.is_some_and(|own| own != *url));
        shared.others.peer_orchestrators().named(others(), shared.clock.now());
        for url in others() {
            let listen = || ListenerTask(background::spawn(listen_to(shared.clone(), url.clone())));
            listening.entry(url.clone()).or_insert_with(listen);
        }

        tokio::select! {
            changed = members.changed() => if changed.is_err() { return },
            () = shared.stopping.cancelled() => return,
        }
    }
}

/// The task that listens to one orchestrator. It is aborted on drop.
struct ListenerTask(JoinHandle<()>);

impl Drop for ListenerTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The nodes that follow another orchestrator.
struct RemoteNodes {
    shared: ErasedArc<OrchestratorContext>,
    url: Arc<str>,
    /// For each node, the other orchestrator's number for its stream, and the local id of that
    /// stream.
    streams: BTreeMap<NodeId, (u64, StreamId)>,
    /// A position that a node has reported, but that did not arrive from the shared log within
    /// `MAX_LAG`.
    missing: Option<Position>,
}

async fn listen_to(shared: ErasedArc<OrchestratorContext>, url: String) {
    let channel = channel(&shared.cluster, &url);
    loop {
        let mut remote = RemoteNodes {
            shared: shared.clone(),
            url: Arc::from(url.as_str()),
            streams: BTreeMap::new(),
            missing: None,
        };
        let ended = match &channel {
            Some(channel) => remote.listen(channel.clone()).await,
            None => Err(Status::invalid_argument("malformed URL")),
        };

        match ended {
            // The URL is another address of this orchestrator, so there is no failure to record.
            Err(status) if status.code() == Code::FailedPrecondition => {}
            ended => {
                tracing::debug!(%url, ?ended, "failed to reach a peer orchestrator");
                remote.shared.others.peer_orchestrators().lost(&url, remote.shared.clock.now());
            }
        }

        drop(remote);
        sleep(RETRY_INTERVAL).await;
    }
}

impl RemoteNodes {
    async fn listen(&mut self, channel: Channel) -> Result<(), Status> {
        // Open the stream, and say which purges we already have.
        let request = with_credentials(
            &self.shared.cluster,
            &self.shared.others,
            NodeReportsRequest {
                process: self.shared.others.process,
                purges: Some(self.shared.purges.logs().positions().to_wire()),
            },
        );

        let mut client =
            RelayServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let answer = timeout(RESPONSE_TIMEOUT, client.relay(request)).await;
        let mut reports =
            answer.map_err(|_| Status::deadline_exceeded("no response"))??.into_inner();
        self.shared.others.peer_orchestrators().heard(&self.url, "");

        // Dispatch each message by its content.
        while let Some(message) = reports.message().await? {
            if let Some(state) = &message.state {
                self.handle_state(state);
                continue;
            }
            if let Some(update) = &message.purges {
                // A malformed update closes the stream. No purges are lost, because the next stream
                // resumes after the last one that we have.
                let update = PurgeUpdate::from_wire(update, "purges").map_err(status::malformed)?;
                self.shared.purges.receive(update.batches);
                continue;
            }
            if let Some(paging) = &message.paging {
                let paging = Paging::from_wire(paging, "paging").map_err(status::malformed)?;
                self.shared.on_call.merge(paging, self.shared.clock.wall().0);
                continue;
            }
            if let Some(heartbeat) = message.heartbeat {
                self.handle_heartbeat(heartbeat);
                continue;
            }

            match read_node_report(&message) {
                Ok(Some(report)) => self.handle_report(report).await,
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(%error, "a peer orchestrator sent an invalid node report")
                }
            }
        }
        Ok(())
    }

    fn handle_state(&self, state: &OrchestratorState) {
        let shared = &self.shared;
        let theirs = WallTime(state.time_ms);
        shared.others.peer_orchestrators().heard(&self.url, &field::reason(state.error.clone()));
        shared.fleet.clocks().heard(&self.url, theirs, shared.clock.wall(), shared.clock.now());
    }

    fn handle_heartbeat(&self, message: SendHeartbeatRequest) {
        // An unreadable heartbeat is ignored, because a later release may have new kinds of
        // sources.
        let Ok(heartbeat) = read_heartbeat(message) else { return };
        let view = self.shared.records.view();
        if let Err(error) = self.shared.fleet.heartbeats.record(&heartbeat, &view.ledger) {
            tracing::debug!(%error, "ignoring a heartbeat from a peer orchestrator");
        }
    }

    async fn handle_report(&mut self, report: NodeReport) {
        let NodeReport { node, stream, age, said, tick } = report;

        self.shared.others.observe_tick(tick, self.shared.clock.wall());
        let now = self.shared.clock.now();

        // A hello registers the node's stream under a local id.
        if let Some(FromNode::Hello(hello)) = said {
            let via = self.url.clone();
            let entry = self.shared.fleet.followers().hello_via(*hello.clone(), via, age, now);
            let Some((local_id, is_new)) = entry else { return };
            self.streams.insert(node.clone(), (stream, local_id));

            if is_new {
                let greeted = DriverCommand::Greeted(node, Some(hello));
                drop(self.shared.records.commands.send(greeted).await);
            }
            return;
        }

        // Any other message must belong to the registered stream.
        let held = self.streams.get(&node).filter(|(number, _)| *number == stream);
        let Some((_, local_id)) = held.copied() else { return };

        match said {
            None => {
                self.streams.remove(&node);
                self.shared.fleet.followers().gone(&node, local_id, now);
            }
            Some(FromNode::Report(report)) => {
                if let Some(active) = report.active {
                    self.wait_for(active).await;
                }
                record_report(&self.shared, &node, local_id, *report);
            }
            Some(FromNode::Traffic(report)) => {
                let region = {
                    let mut followers = self.shared.fleet.followers();
                    followers.heard(&node, local_id, now);
                    followers.get(&node).map(|node| node.hello.region.clone())
                };
                let region = region.unwrap_or_default();
                self.shared.fleet.take_summary(&node, &region, *report);
            }
            Some(FromNode::Goodbye) => {
                self.shared.fleet.followers().said_goodbye(&node, local_id, now);
                drop(self.shared.records.commands.send(DriverCommand::ShutDown(node)).await);
            }
            Some(FromNode::Usage(reports)) => {
                self.shared.fleet.shared_limits.add_reports(reports, now)
            }
            Some(
                FromNode::Hello(_)
                | FromNode::AdoptionRequest(_)
                | FromNode::Ledger(_)
                | FromNode::Purges(_),
            ) => {}
        }
    }
}

impl RemoteNodes {
    /// Waits up to `MAX_LAG` for the local ledger to reach `active`. A node may receive a commit
    /// before this orchestrator does, and its report of an unknown revision would be ignored.
    async fn wait_for(&mut self, active: Position) {
        let mut changed = self.shared.records.published.subscribe();
        let is_here = || self.shared.records.view().ledger.position() >= active;
        if is_here() || self.missing.is_some_and(|missing| missing >= active) {
            return;
        }

        let waiting = async { while !is_here() && changed.changed().await.is_ok() {} };
        self.missing = timeout(MAX_LAG, waiting).await.err().map(|_| active);
    }
}

impl Drop for RemoteNodes {
    /// Marks the nodes as gone, because it is no longer known whether they follow the other
    /// orchestrator.
    fn drop(&mut self) {
        let now = self.shared.clock.now();
        let mut followers = self.shared.fleet.followers();
        for (node, (_, own)) in &self.streams {
            followers.gone(node, *own, now);
        }
    }
}

/// Forwards a drain order to the orchestrator that the node follows.
pub(super) async fn order(
    cluster: &ClusterIdentity,
    others: &OtherOrchestrators,
    url: &str,
    node: &NodeId,
    DrainOrder { draining, keep }: DrainOrder,
) -> Result<(), Status> {
    let channel = channel(cluster, url).ok_or_else(|| Status::internal("malformed URL"))?;
    let request = SetDrainingRequest { node: node.as_str().to_owned(), draining, keep };
    let request = with_credentials(cluster, others, request);
    FleetServiceClient::new(channel).set_draining(request).await.map(drop)
}

fn channel(cluster: &ClusterIdentity, url: &str) -> Option<Channel> {
    let tls = cluster.tls.clone();
    let connector = service_fn(move |uri| to_control_port(tls.clone(), uri, RESPONSE_TIMEOUT));
    let endpoint = Endpoint::from_shared(url.to_owned()).ok()?;
    let endpoint = endpoint
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(RESPONSE_TIMEOUT);
    Some(endpoint.connect_with_connector_lazy(connector))
}

fn with_credentials<T>(
    cluster: &ClusterIdentity,
    others: &OtherOrchestrators,
    message: T,
) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(bearer) = others.bearer(cluster)
        && let Ok(bearer) = bearer.parse::<MetadataValue<Ascii>>()
    {
        request.metadata_mut().insert("authorization", bearer);
    }
    request
}

/// How much later a commit may reach this orchestrator than the nodes of another one.
const MAX_LAG: Duration = Duration::from_millis(300);
/// The size limit of a message. It fits full lists of silences and notifications with the longest
/// names.
const MAX_MESSAGE_BYTES: usize = 32 << 20;
/// The pause between two attempts to reach another orchestrator.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long another orchestrator may take to accept a connection, and to answer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval of HTTP/2 pings, which detect an orchestrator that has vanished without closing the
/// connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(3);
