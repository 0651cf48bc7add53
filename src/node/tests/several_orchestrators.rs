//! A node with several orchestrators: it learns of them, switches and starts again without the first.
//!
//! The orchestrators are mocks that send a ledger and beacons, with one key between them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};
use tradewind_control::messages::stream::follow_proto::follow_responses;
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Beacon;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::protocol::exchange::FromOrchestrator;
use tradewind_model::protocol::follow::Welcome;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::follow_service_server::{FollowService, FollowServiceServer};
use tradewind_replication::config::Pace;

use crate::{Node, NodeOptions, TrafficOptions};

/// What the orchestrators of the cluster share.
#[derive(Clone)]
struct MockFleet {
    key: Arc<PrivateKey>,
    urls: Arc<Mutex<Vec<String>>>,
    tick: Arc<AtomicU64>,
}

/// One orchestrator.
#[derive(Clone)]
struct MockOrchestrator {
    cluster: MockFleet,
    followers: Arc<AtomicUsize>,
    /// Whether it sends any messages.
    is_responsive: Arc<watch::Sender<bool>>,
    tokens: Arc<Mutex<Vec<String>>>,
}

struct RunningOrchestrator {
    mock: MockOrchestrator,
    at: SocketAddr,
    task: JoinHandle<()>,
}

impl MockFleet {
    async fn start(&self) -> RunningOrchestrator {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        self.urls.lock().unwrap().push(format!("http://{at}"));
        let (followers, tokens) = (Arc::default(), Arc::default());
        let is_responsive = Arc::new(watch::Sender::new(true));
        let mock = MockOrchestrator { cluster: self.clone(), followers, is_responsive, tokens };
        let server = Server::builder().add_service(FollowServiceServer::new(mock.clone()));
        let serving = server.serve_with_incoming(TcpListenerStream::new(listener));
        let task = tokio::spawn(async move { serving.await.unwrap_or_default() });
        RunningOrchestrator { mock, at, task }
    }

    fn initial_messages(&self) -> Vec<FromOrchestrator> {
        let ledger = Ledger::genesis(self.key.public().cluster(), |head| head.sign(&self.key));
        let welcome = Welcome {
            cluster: self.key.public().cluster(),
            key: self.key.public(),
            certificate: None,
            fenced: false,
            beacon_interval: BEACON_INTERVAL,
            peers: Vec::new(),
            reconnect_spread: Duration::from_millis(1),
            summary_interval: Duration::ZERO,
            orchestrators: self.urls.lock().unwrap().clone(),
        };
        let welcome = FromOrchestrator::Welcome(Box::new(welcome));
        vec![welcome, FromOrchestrator::Delta(ledger.replacement()), self.beacon()]
    }

    fn beacon(&self) -> FromOrchestrator {
        let ledger = Ledger::genesis(self.key.public().cluster(), |head| head.sign(&self.key));
        let tick = self.tick.fetch_add(1, SeqCst);
        FromOrchestrator::Beacon(Beacon::sign(*ledger.head(), tick, &self.key))
    }
}

#[tonic::async_trait]
impl FollowService for MockOrchestrator {
    type FollowStream = ReceiverStream<Result<proto::FollowResponse, Status>>;

    async fn follow(
        &self,
        request: Request<Streaming<proto::FollowRequest>>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let token = request.metadata().get("authorization").map(|token| token.to_str().unwrap());
        self.tokens.lock().unwrap().push(token.unwrap_or_default().to_owned());
        let (out, stream) = mpsc::channel(64);
        let (this, mut inbound) = (self.clone(), request.into_inner());
        tokio::spawn(async move {
            this.followers.fetch_add(1, SeqCst);
            let mut next = this.cluster.initial_messages();
            loop {
                let mut is_responsive = this.is_responsive.subscribe();
                is_responsive.wait_for(|is_responsive| *is_responsive).await.unwrap();
                for message in next.iter().flat_map(follow_responses) {
                    if out.send(Ok(message)).await.is_err() {
                        break;
                    }
                }
                next = vec![this.cluster.beacon()];
                let pause = tokio::time::sleep(BEACON_INTERVAL);
                tokio::pin!(pause);
                let is_over = loop {
                    tokio::select! {
                        () = &mut pause => break false,
                        said = inbound.next() => if !matches!(said, Some(Ok(_))) { break true },
                    }
                };
                if is_over {
                    break;
                }
            }
            this.followers.fetch_sub(1, SeqCst);
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

pub(super) fn options(data: &Path, first: SocketAddr) -> NodeOptions {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    NodeOptions {
        control_certificates: None,
        release: "1.2.3",
        id: NodeId::parse("a").unwrap(),
        region: String::new(),
        zone: String::new(),
        labels: BTreeMap::new(),
        listen: vec![any],
        traffic: TrafficOptions::default(),
        traffic_threads: 1,
        peer_listen: any,
        peer_advertise: None,
        orchestrators: vec![format!("http://{first}/")],
        seeds: Vec::new(),
        neighbours: Vec::new(),
        near: 3,
        far: 2,
        data: data.to_owned(),
        rules: None,
        trusted: Vec::new(),
        token: Some("a-token-for-this-test".to_owned()),
        peer_auth: None,
        access_log: None,
        joined: None,
        allow_targets: Vec::new(),
        local_targets: Arc::default(),
        relays: Vec::new(),
        simulated_delay: None,
        simulated_identity: None,
        pace: Pace::default(),
    }
}

pub(super) async fn end(node: Node) {
    node.shutdown(Duration::ZERO, Duration::ZERO, CancellationToken::new()).await;
}

/// Waits until the node follows one of these; returns which.
async fn followed(orchestrators: &[&RunningOrchestrator]) -> usize {
    let begin = Instant::now();
    loop {
        let follows = |one: &&RunningOrchestrator| one.mock.followers.load(SeqCst) > 0;
        if let Some(at) = orchestrators.iter().position(follows) {
            return at;
        }
        assert!(begin.elapsed() < Duration::from_secs(20), "it follows none");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_fails_over_to_discovered_orchestrators_even_after_restart() {
    let home = tempfile::tempdir().unwrap();
    let key = Arc::new(PrivateKey::from_seed([9; 32]));
    let cluster = MockFleet { key, urls: Arc::default(), tick: Arc::new(AtomicU64::new(1)) };
    let first = cluster.start().await;
    let others = [cluster.start().await, cluster.start().await];
    let node = Node::start(options(home.path(), first.at)).await.unwrap();
    followed(&[&first]).await;
    // Its list counts after a beacon.
    while cluster.tick.load(SeqCst) < 5 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(others.iter().all(|one| one.mock.tokens.lock().unwrap().is_empty()));

    // It hangs: nothing arrives any more, and no connection breaks.
    first.mock.is_responsive.send_replace(false);
    let second = followed(&[&others[0], &others[1]]).await;
    let tokens = others[second].mock.tokens.lock().unwrap().clone();
    assert_eq!(tokens, ["Bearer a-token-for-this-test"]);

    // The first and the one that it follows now are gone, and the node is started again.
    end(node).await;
    first.task.abort();
    others[second].task.abort();
    let third = &others[1 - second];
    let node = Node::start(options(home.path(), first.at)).await.unwrap();
    followed(&[third]).await;
    end(node).await;
}

const BEACON_INTERVAL: Duration = Duration::from_millis(500);
