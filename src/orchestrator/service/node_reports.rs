//! Streams node reports to other orchestrators. On the wire, the service is named `RelayService`.

use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use tradewind_control::messages::node_reports_proto::{
    NodeReport, node_report_message, passed_on_heartbeat, purges_message, state_message,
};
use tradewind_control::port::background;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::exchange::FromNode;
use tradewind_model::protocol::purge_batch::PurgeUpdate;
use tradewind_monitor::fleet::followers::StreamId;
use tradewind_proto::convert::Field;
use tradewind_proto::v1::relay_service_server::RelayService;
use tradewind_proto::v1::{NodeReportsRequest, NodeReportsResponse};
use tradewind_replication::commits::fence::Fence;
use tradewind_replication::purges::cursor::Cursor;

use super::{Reply, status};
use crate::dependencies::Dependencies;
use crate::fleet::others::OtherOrchestrators;
use crate::fleet::state::FleetState;
use crate::on_call::state::OnCall;
use crate::purges::OrchestratorPurges;
use crate::records::LedgerRecords;
use crate::shared::OrchestratorContext;

/// Reports the nodes of this orchestrator to the others.
pub(super) struct NodeReportService {
    pub(super) shared: ErasedArc<OrchestratorContext>,
}

type Out = mpsc::Sender<Result<NodeReportsResponse, Status>>;

#[tonic::async_trait]
impl RelayService for NodeReportService {
    type RelayStream = Pin<Box<dyn Stream<Item = Result<NodeReportsResponse, Status>> + Send>>;

    async fn relay(&self, request: Request<NodeReportsRequest>) -> Reply<Self::RelayStream> {
        if request.get_ref().process == self.shared.others.process {
            return Err(Status::failed_precondition(
                "an orchestrator cannot subscribe to its own node reports",
            ));
        }

        let positions = Option::from_wire(&request.get_ref().purges, "purges");
        let cursor = positions.map_err(status::malformed)?.map(Cursor::at).unwrap_or_default();

        let (out, messages) = mpsc::channel(64);
        let shared = self.shared.clone();
        background::spawn(async move {
            tokio::select! {
                () = send_reports(&shared, &out) => {}
                () = send_heartbeats(&shared.fleet, &out) => {}
                () = send_purges(&shared.purges, cursor, &out) => {}
                () = send_paging(&shared.on_call, &out) => {}
                () = out.closed() => {}
                () = shared.stopping.cancelled() => {}
            }
        });

        Ok(Response::new(Box::pin(ReceiverStream::new(messages))))
    }
}

async fn send_reports(shared: &OrchestratorContext, out: &Out) {
    // Send the latest report of each node. Subscribe first, so that no message is lost, although
    // one may be sent twice.
    let mut messages = shared.others.node_reports.listen();
    let last = latest_reports(&shared.fleet, &shared.others);
    for report in &last {
        if out.send(Ok(node_report_message(report))).await.is_err() {
            return;
        }
    }
    drop(last);

    // Forward each new message of a node, and send our own state at intervals.
    let mut ticks = tokio::time::interval(STATE_INTERVAL);
    loop {
        let message = tokio::select! {
            message = messages.recv() => message,
            _ = ticks.tick() => {
                let error = own_error(&shared.records, &shared.dependencies);
                let state = state_message(shared.clock.wall(), error.unwrap_or_default());
                if out.send(Ok(state)).await.is_err() {
                    return;
                }
                continue;
            }
        };

        // Close the stream if it has missed messages, so that the listener starts again.
        let message = match message {
            Ok(message) => message,
            Err(RecvError::Lagged(_)) => {
                let slow = Status::resource_exhausted(
                    "the subscriber fell too far behind; reopen the stream",
                );
                return drop(out.send(Err(slow)).await);
            }
            Err(RecvError::Closed) => return,
        };

        let (node, stream, said) = &*message;
        let opened = shared.fleet.followers().get(node).and_then(|follower| follower.opened());
        let report =
            node_report(&shared.fleet, &shared.others, node, *stream, opened, said.clone());
        if out.send(Ok(node_report_message(&report))).await.is_err() {
            return;
        }
    }
}

/// Passes on the heartbeats of `sync` that arrive at this orchestrator.
async fn send_heartbeats(fleet: &FleetState, out: &Out) {
    let mut heartbeats = fleet.heartbeats.listen();
    loop {
        let message = match heartbeats.recv().await {
            Ok(heartbeat) => passed_on_heartbeat(&heartbeat),
            Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return,
        };
        if out.send(Ok(message)).await.is_err() {
            return;
        }
    }
}

/// Sends the batches of purges that the other orchestrator lacks, as they arrive.
async fn send_purges(purges: &OrchestratorPurges, mut cursor: Cursor, out: &Out) {
    let mut logs = purges.subscribe();
    loop {
        let page = cursor.next_page(&logs.borrow_and_update());
        let is_open = match page {
            Some(batches) => {
                let message = purges_message(&PurgeUpdate { batches, positions: None });
                out.send(Ok(message)).await.is_ok()
            }
            None => logs.changed().await.is_ok(),
        };
        if !is_open {
            return;
        }
    }
}

/// Sends the silences and notifications, at once and after each change.
async fn send_paging(on_call: &OnCall, out: &Out) {
    let mut changes = on_call.paging.subscribe();
    loop {
        let paging = Some(changes.borrow_and_update().to_wire());
        let message = NodeReportsResponse { paging, ..NodeReportsResponse::default() };
        if out.send(Ok(message)).await.is_err() {
            return;
        }

        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Describes a failed store or a full disk at this orchestrator.
fn own_error(records: &LedgerRecords, dependencies: &Dependencies) -> Option<String> {
    match &records.view().fence {
        Some(fence @ Fence::StoreFailed(_)) => Some(fence.to_string()),
        _ => dependencies.full_disk(),
    }
}

/// The hello and the latest report of each node that is connected here.
fn latest_reports(fleet: &FleetState, others: &OtherOrchestrators) -> Vec<NodeReport> {
    let mut reports = Vec::new();
    let followers = fleet.followers();
    for follower in followers.iter().filter(|follower| follower.via.is_none()) {
        let Some(stream) = follower.stream else { continue };

        let report = follower.report.clone().map(|report| FromNode::Report(Box::new(report)));
        let hello = FromNode::Hello(Box::new(follower.hello.clone()));

        for said in [Some(hello), report].into_iter().flatten() {
            let node = &follower.hello.node;
            reports.push(node_report(fleet, others, node, stream, follower.opened(), Some(said)));
        }
    }
    reports
}

fn node_report(
    fleet: &FleetState,
    others: &OtherOrchestrators,
    node: &NodeId,
    stream: StreamId,
    opened: Option<Moment>,
    said: Option<FromNode>,
) -> NodeReport {
    let age = opened.map(|opened| fleet.clock.now().since(opened)).unwrap_or_default();
    let tick = others.tick.load(Relaxed);
    NodeReport { node: node.clone(), stream: stream.number(), age, said, tick }
}

/// How often this orchestrator sends its own state.
const STATE_INTERVAL: Duration = Duration::from_secs(2);
