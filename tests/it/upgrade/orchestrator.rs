//! An orchestrator of this build receives the stored messages of a node.

use std::process::Command;
use std::sync::{Arc, Mutex};

use prost::Message;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tradewind_proto::etcd::RangeRequest;
use tradewind_proto::etcd::kv_client::KvClient;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::follow_response::Kind;
use tradewind_proto::v1::follow_service_client::FollowServiceClient;
use tradewind_proto::v1::{
    FollowRequest, ListNodesRequest, ListNodesResponse, LogMember, SetDrainingRequest,
};

use super::stored::{self, PREVIOUS_RULE_FORMAT, REDACTED_CLIENT};
use crate::harness::{DEADLINE, Fleet, Process, eventually, free_ports, http, ok};

/// The rule that the node `old` had when its messages were recorded.
const RULE: &str = "{ id: shop, data: { respond: { body: shop }, \
                    filters: [{ rateLimit: { rate: 1/min, key: { header: x-api-key } } }] } }";

/// An orchestrator, and the stream of the node `old`.
struct TestOrchestrator {
    fleet: Fleet,
    channel: Channel,
    /// Dropping the sender closes the stream.
    stream: Option<UnboundedSender<FollowRequest>>,
    received: Arc<Mutex<Vec<Kind>>>,
    runtime: Runtime,
}

impl TestOrchestrator {
    /// Returns when the orchestrator has read the stored hello and report.
    fn start() -> TestOrchestrator {
        let mut fleet = Fleet::prepare(0, None);
        fleet.start_orchestrator();
        ok(&["apply", &fleet.rules_file("shop.yaml", RULE), "--orchestrator", &fleet.url()]);

        let runtime = Runtime::new().unwrap();
        let channel = runtime.block_on(Endpoint::new(fleet.url()).unwrap().connect()).unwrap();
        let (stream, rx) = mpsc::unbounded_channel();
        stream.send(stored::from_node("hello")).unwrap();
        stream.send(stored::from_node("report")).unwrap();
        let mut client = FollowServiceClient::new(channel.clone());
        let response = runtime.block_on(client.follow(UnboundedReceiverStream::new(rx))).unwrap();

        let received = Arc::<Mutex<Vec<Kind>>>::default();
        let record = received.clone();
        runtime.spawn(async move {
            let mut messages = response.into_inner();
            while let Ok(Some(message)) = messages.message().await {
                record.lock().unwrap().extend(message.kind);
            }
        });

        let orchestrator =
            TestOrchestrator { fleet, channel, stream: Some(stream), received, runtime };
        eventually(DEADLINE, "the report is listed", || {
            orchestrator.list_nodes().nodes.pop()?.report?.active
        });
        orchestrator
    }

    fn receive_stored(&self, name: &str) {
        self.stream.as_ref().unwrap().send(stored::from_node(name)).unwrap();
    }

    /// Waits for the first message from which `select` takes a value.
    fn sent<T>(&self, what: &str, select: impl Fn(&Kind) -> Option<T>) -> T {
        eventually(DEADLINE, what, || self.received.lock().unwrap().iter().find_map(&select))
    }

    fn list_nodes(&self) -> ListNodesResponse {
        let mut client = FleetServiceClient::new(self.channel.clone());
        self.runtime.block_on(client.list_nodes(ListNodesRequest::default())).unwrap().into_inner()
    }
}

#[test]
fn welcome_asks_for_goodbye_and_summaries() {
    let orchestrator = TestOrchestrator::start();

    let welcome = orchestrator.sent("a welcome", |message| match message {
        Kind::Welcome(welcome) => Some(welcome.clone()),
        _ => None,
    });

    assert!(welcome.takes_goodbye, "a node that shuts down would be reported as gone");
    assert_ne!(welcome.summary_interval_ms, 0, "the node would send no summaries");
}

/// Without the formats, the `sync` of the previous release closes or omits TCP routes.
#[test]
fn node_list_states_rule_formats() {
    let orchestrator = TestOrchestrator::start();

    let list = orchestrator.list_nodes();

    assert_eq!(list.lowest_rule_format, Some(PREVIOUS_RULE_FORMAT));
    assert!(list.rule_format >= Some(PREVIOUS_RULE_FORMAT), "{:?}", list.rule_format);
    assert_eq!(list.nodes[0].rule_format, PREVIOUS_RULE_FORMAT);
}

/// The commands of the previous release read these fields.
#[test]
fn node_list_repeats_stored_report() {
    let orchestrator = TestOrchestrator::start();

    let report = orchestrator.list_nodes().nodes.remove(0).report.unwrap();

    assert!(report.purges.is_some());
    assert_eq!(report.keeps_drain, Some(false));
}

#[test]
fn stored_summary_appears_in_fleet_document() {
    let orchestrator = TestOrchestrator::start();

    eventually(DEADLINE, "the document names the refused client", || {
        // The document covers only the last few seconds.
        orchestrator.receive_stored("traffic");
        let document = http(orchestrator.fleet.http, "GET", "/v1/fleet", None)?;
        document.body.contains(REDACTED_CLIENT).then_some(())
    });
}

#[test]
fn stored_node_gets_purges() {
    let orchestrator = TestOrchestrator::start();

    ok(&["purge", "--all", "--host", "shop.test", "--orchestrator", &orchestrator.fleet.url()]);

    orchestrator.sent("a purge", |message| {
        matches!(message, Kind::Purges(update) if !update.batches.is_empty()).then_some(())
    });
}

#[test]
fn stored_node_gets_drain_order() {
    let orchestrator = TestOrchestrator::start();
    let mut client = FleetServiceClient::new(orchestrator.channel.clone());
    let request = SetDrainingRequest { node: "old".to_owned(), draining: true, keep: true };

    // The call waits for a confirmation, which the stored node never sends.
    orchestrator.runtime.spawn(async move { client.set_draining(request).await });

    orchestrator.sent("a drain order", |message| {
        matches!(message, Kind::DrainOrder(order) if order.draining && order.keep).then_some(())
    });
}

#[test]
fn stored_goodbye_marks_node_as_shut_down() {
    let mut orchestrator = TestOrchestrator::start();

    orchestrator.receive_stored("goodbye");
    orchestrator.stream = None;

    eventually(DEADLINE, "the node has shut down", || {
        (orchestrator.list_nodes().nodes[0].state == "shut_down").then_some(())
    });
}

/// Otherwise the other members accept log entries without checking their hashes.
#[test]
#[ignore = "needs etcd"]
fn etcd_member_states_that_entries_name_previous_hash() {
    let mut fleet = Fleet::prepare(0, None);
    let ports = free_ports(2);
    let [clients, peers] = [ports[0], ports[1]].map(|port| format!("http://{port}"));
    let mut etcd = Command::new("etcd");
    etcd.arg("--data-dir").arg(fleet.directory.path().join("etcd"));
    etcd.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    etcd.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    etcd.args(["--initial-cluster", &format!("default={peers}")]);
    let _etcd = Process::of(etcd);

    fleet.start_orchestrator_with(&["--store", &format!("etcd://{}/test", ports[0])]);

    let runtime = Runtime::new().unwrap();
    let members = RangeRequest {
        key: "/test/orchestrators/".into(),
        range_end: "/test/orchestrators0".into(),
        ..RangeRequest::default()
    };
    let entry = eventually(DEADLINE, "the orchestrator is a member", || {
        let mut client = runtime.block_on(KvClient::connect(clients.clone())).ok()?;
        runtime.block_on(client.range(members.clone())).ok()?.into_inner().kvs.pop()
    });
    assert!(LogMember::decode(entry.value).unwrap().names_previous);
}
