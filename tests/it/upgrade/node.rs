//! A node of this build follows the stored messages of an orchestrator, and has a stored neighbour.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::routing::post;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio_stream::wrappers::{TcpListenerStream, UnboundedReceiverStream};
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};
use tradewind_proto::v1::follow_request::Kind;
use tradewind_proto::v1::follow_service_server::{FollowService, FollowServiceServer};
use tradewind_proto::v1::{FollowRequest, FollowResponse, Report, TrafficSummary, follow_response};

use super::stored::{self, PREVIOUS_RULE_FORMAT, REDACTED_CLIENT};
use crate::harness::{DEADLINE, Process, eventually, free_ports, http, http_with};

const DIGEST_PATH: &str = "/v1/configuration-update";
/// The number of outcome kinds that the previous release counts.
const PREVIOUS_SYMPTOMS: u32 = 10;

/// A node, with the messages that its orchestrator and its neighbour have received.
struct TestNode {
    process: Process,
    traffic: SocketAddr,
    peer: SocketAddr,
    orchestrator_url: String,
    neighbour_url: String,
    messages: Arc<Mutex<Vec<Kind>>>,
    digests: Arc<Mutex<Vec<Value>>>,
    _runtime: Runtime,
    _data: tempfile::TempDir,
}

impl TestNode {
    /// The orchestrator sends its welcome and ledger, followed by the stored messages with these
    /// names. Returns when the node has activated the ledger.
    fn start(further_messages: &[&str]) -> TestNode {
        let runtime = Runtime::new().unwrap();
        let bind = || {
            let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
            (format!("http://{}", listener.local_addr().unwrap()), listener)
        };

        let names = [&["summary_budget", "part", "beacon"][..], further_messages].concat();
        let mut script = vec![welcome()];
        script.extend(names.into_iter().map(stored::from_orchestrator));
        let messages = Arc::<Mutex<Vec<Kind>>>::default();
        let service = FollowServiceServer::new(Playback { script, received: messages.clone() });
        let (orchestrator_url, listener) = bind();
        let server = Server::builder().add_service(service);
        runtime.spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));

        let digests = Arc::<Mutex<Vec<Value>>>::default();
        let (neighbour_url, listener) = bind();
        runtime.spawn(axum::serve(listener, neighbour(digests.clone())).into_future());

        let data = tempfile::tempdir().unwrap();
        let ports = free_ports(2);
        let (traffic, peer) = (ports[0], ports[1]);
        let command = format!(
            "node --id new --region fra --traffic-threads 1 --listen {traffic} --peer-listen {peer} \
             --orchestrator {orchestrator_url} --neighbours {neighbour_url} --data"
        );
        let mut arguments: Vec<String> = command.split(' ').map(str::to_owned).collect();
        arguments.push(data.path().display().to_string());

        let node = TestNode {
            process: Process::start(&arguments),
            traffic,
            peer,
            orchestrator_url,
            neighbour_url,
            messages,
            digests,
            _runtime: runtime,
            _data: data,
        };
        node.report("the ledger is active", |it| it.active.is_some_and(|it| it.revision == 1));
        node
    }

    /// Waits for the first message from which `select` takes a value.
    fn sent<T>(&self, what: &str, select: impl Fn(&Kind) -> Option<T>) -> T {
        eventually(DEADLINE, what, || self.messages.lock().unwrap().iter().find_map(&select))
    }

    fn report(&self, what: &str, is_wanted: impl Fn(&Report) -> bool) -> Report {
        self.sent(what, |message| match message {
            Kind::Report(report) if is_wanted(report) => Some(report.clone()),
            _ => None,
        })
    }

    /// Exceeds the rate limit of the stored rule, and returns the summary that lists the client.
    fn summary_with_refusal(&self) -> TrafficSummary {
        eventually(DEADLINE, "a request is refused", || {
            let response = http_with(self.traffic, "GET", "/", &[("x-api-key", "secret")], None)?;
            (response.status == 429).then_some(())
        });
        self.sent("a summary with the refusal", |message| match message {
            Kind::Traffic(summary) if !summary.refused.is_empty() => Some(summary.clone()),
            _ => None,
        })
    }

    fn wait_for_stored_purge(&self) {
        let Some(Kind::Report(expected)) = stored::from_node("report").kind else { panic!() };
        self.report("the purge is applied", |report| report.purges == expected.purges);
    }

    /// Posts a digest in the name of the neighbour, and returns the reply.
    fn post_digest(&self, mut digest: Value) -> Value {
        // The recorded ports may belong to other processes by now.
        digest["from"] = json!(self.neighbour_url);
        digest["orchestrator"] = json!(self.orchestrator_url);

        let response = http(self.peer, "POST", DIGEST_PATH, Some(&digest.to_string())).unwrap();
        assert_eq!(response.status, 200, "{response:?}");
        response.json()
    }
}

/// The stored welcome. No further beacons follow, so it announces an interval that outlasts a test.
fn welcome() -> FollowResponse {
    let mut message = stored::from_orchestrator("welcome");
    let Some(follow_response::Kind::Welcome(welcome)) = &mut message.kind else { panic!() };
    welcome.beacon_interval_ms = DEADLINE.as_millis() as u32;
    message
}

/// An orchestrator that sends the same messages on every stream, and records what it receives.
struct Playback {
    script: Vec<FollowResponse>,
    received: Arc<Mutex<Vec<Kind>>>,
}

#[tonic::async_trait]
impl FollowService for Playback {
    type FollowStream = UnboundedReceiverStream<Result<FollowResponse, Status>>;

    async fn follow(
        &self,
        request: Request<Streaming<FollowRequest>>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let (tx, rx) = mpsc::unbounded_channel();
        for message in &self.script {
            tx.send(Ok(message.clone())).unwrap();
        }

        let received = self.received.clone();
        tokio::spawn(async move {
            let mut stream = request.into_inner();
            while let Ok(Some(message)) = stream.message().await {
                received.lock().unwrap().extend(message.kind);
            }
            drop(tx);
        });
        Ok(Response::new(UnboundedReceiverStream::new(rx)))
    }
}

/// A peer that records digests.
fn neighbour(digests: Arc<Mutex<Vec<Value>>>) -> Router {
    let record = move |body: Bytes| {
        digests.lock().unwrap().push(serde_json::from_slice(&body).unwrap());
        std::future::ready("{}")
    };
    Router::new().route(DIGEST_PATH, post(record))
}

#[test]
fn node_serves_rule_from_stored_ledger() {
    let node = TestNode::start(&[]);

    let response = http(node.traffic, "GET", "/", None).unwrap();

    assert_eq!(response.status, 200);
    assert_eq!(response.body, "shop");
}

#[test]
fn hello_states_rule_format_and_features() {
    let node = TestNode::start(&[]);

    let hello = node.sent("a hello", |message| match message {
        Kind::Hello(hello) => Some(hello.clone()),
        _ => None,
    });

    assert!(hello.rule_format >= PREVIOUS_RULE_FORMAT, "writes would be refused");
    assert!(hello.takes_drain_order, "the node could not be drained");
    assert_eq!(hello.relay_address, "none", "the node would get no relays");
    assert!(hello.caches, "the node would get no parents");
}

#[test]
fn every_report_has_purges_drain_and_balancer() {
    let node = TestNode::start(&[]);

    for message in node.messages.lock().unwrap().iter() {
        let Kind::Report(report) = message else { continue };
        assert!(report.purges.is_some(), "the node would get no purges: {report:?}");
        assert_eq!(report.keeps_drain, Some(false));
        assert!(report.balancer.is_some(), "{report:?}");
    }
}

#[test]
fn summary_states_rollouts_symptoms_and_redaction() {
    let node = TestNode::start(&[]);

    let summary = node.summary_with_refusal();

    assert!(summary.takes_rollouts, "the node would be omitted from rollouts");
    let known_symptoms = summary.outcomes.unwrap().known_symptoms;
    assert!(known_symptoms >= Some(PREVIOUS_SYMPTOMS), "{known_symptoms:?}");
    assert_eq!(summary.refused[0].client, REDACTED_CLIENT);
    assert!(summary.refused[0].redacted, "the client would be hashed again");
    assert!(summary.refusals.is_some());
    assert!(summary.file_certificates.is_some());
}

#[test]
fn node_confirms_stored_drain_order() {
    let node = TestNode::start(&["drain_order"]);

    node.report("the drain is confirmed", |report| report.draining);
}

#[test]
fn node_sends_goodbye_after_stored_welcome() {
    let node = TestNode::start(&[]);

    node.process.signal("TERM");

    node.sent("a goodbye", |message| matches!(message, Kind::Goodbye(_)).then_some(()));
}

#[test]
fn digest_has_liveness_indirect_reports_and_purges() {
    let node = TestNode::start(&["purges"]);
    let expected = stored::digest();

    let digest = eventually(DEADLINE, "a digest with the hash of the stored purge", || {
        let digests = node.digests.lock().unwrap();
        digests.iter().find(|digest| digest["purges"] == expected["purges"]).cloned()
    });

    assert!(digest["live"].is_boolean(), "{digest}");
    assert!(digest["sightings"].is_array(), "{digest}");
}

#[test]
fn node_agrees_with_stored_digest() {
    let node = TestNode::start(&["purges"]);
    node.wait_for_stored_purge();

    let reply = node.post_digest(stored::digest());

    assert_eq!(reply["same"], true, "{reply}");
    assert!(reply["live"].is_boolean(), "{reply}");
    assert!(reply["sightings"].is_array(), "{reply}");
}

#[test]
fn reply_has_purges_if_digest_differs() {
    let node = TestNode::start(&["purges"]);
    node.wait_for_stored_purge();
    let mut digest = stored::digest();
    let purges = std::mem::replace(&mut digest["purges"], json!("0000000000000001"));

    let reply = node.post_digest(digest);

    assert_eq!(reply["purges"], purges, "{reply}");
    assert_eq!(reply["head"], stored::digest()["head"]);
}
