//! An orchestrator in a directory of its own, and followers that hold a ledger.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::Path;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use tradewind_control::messages::stream::follow_proto::{OrchestratorReader, follow_requests};
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::delta::{Delta, Refusal};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::ledger::trust::Trust;
use tradewind_model::protocol::exchange::{FromNode, FromOrchestrator};
use tradewind_model::protocol::follow::{
    FeedState, Hello, Path as DeliveryPath, RejectedRule, Report, Welcome,
};
use tradewind_model::rule::RULE_FORMAT;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::follow_service_client::FollowServiceClient;
use tradewind_proto::v1::rule_service_client::RuleServiceClient;

use crate::{Orchestrator, OrchestratorOptions};

/// Long enough for a busy machine; nothing waits for it when all is well.
pub(super) const TEST_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) async fn start(home: &Path) -> Orchestrator {
    let beacon_interval = Duration::from_millis(50);
    let options = OrchestratorOptions { beacon_interval, ..OrchestratorOptions::local(home) };
    Orchestrator::start(options).await.unwrap()
}

pub(super) async fn channel(orchestrator: &Orchestrator) -> Channel {
    let url = format!("http://{}", orchestrator.grpc_addr());
    // A small window, so that who does not read stalls its stream soon.
    let endpoint = Channel::from_shared(url).unwrap().initial_stream_window_size(65_535);
    endpoint.connect().await.unwrap()
}

pub(super) async fn rules(orchestrator: &Orchestrator) -> RuleServiceClient<Channel> {
    RuleServiceClient::new(channel(orchestrator).await)
}

pub(super) fn rule(id: &str, port: u16) -> proto::Rule {
    let data = serde_json::json!({
        "match": { "hosts": ["shop.example.com"] },
        "targets": [{ "url": format!("http://127.0.0.1:{port}") }],
    });
    let parsed = tradewind_rules::documents::document::rule_data_from_json(id, &data).unwrap();
    tradewind_rules::documents::document::rule_to_proto(&parsed.id, &parsed.data).unwrap()
}

pub(super) fn put(id: &str, port: u16) -> proto::PutRuleRequest {
    proto::PutRuleRequest { rule: Some(rule(id, port)), ..proto::PutRuleRequest::default() }
}

pub(super) async fn eventually<T>(what: impl Future<Output = T>) -> T {
    timeout(TEST_TIMEOUT, what).await.expect("it took too long")
}

pub(super) fn node_key(seed: u8) -> PrivateKey {
    PrivateKey::from_seed([seed; 32])
}

/// A node without anything but a ledger.
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) ledger: Option<Ledger>,
    pub(super) welcome: Welcome,
    pub(super) deltas: Vec<Delta>,
    out: mpsc::Sender<proto::FollowRequest>,
    inbound: Streaming<proto::FollowResponse>,
    reader: OrchestratorReader,
    trust: Trust,
}

impl Node {
    pub(super) async fn join(
        orchestrator: &Orchestrator,
        name: &str,
        ledger: Option<Ledger>,
    ) -> Node {
        Node::try_join(orchestrator, name, ledger).await.unwrap()
    }

    async fn try_join(
        orchestrator: &Orchestrator,
        name: &str,
        ledger: Option<Ledger>,
    ) -> Result<Node, Status> {
        Node::try_join_with(orchestrator, name, ledger, node_key(9)).await
    }

    /// With a key of its own.
    pub(super) async fn try_join_with(
        orchestrator: &Orchestrator,
        name: &str,
        ledger: Option<Ledger>,
        key: PrivateKey,
    ) -> Result<Node, Status> {
        Node::connect(orchestrator, name, ledger, key, |_| {}).await
    }

    /// Joins as a node that reports this rule format.
    pub(super) async fn join_with_format(
        orchestrator: &Orchestrator,
        name: &str,
        rule_format: u32,
    ) -> Node {
        let change = |hello: &mut Hello| hello.rule_format = rule_format;
        Node::connect(orchestrator, name, None, node_key(9), change).await.unwrap()
    }

    /// As a relay, in a region that has the name of the node.
    pub(super) async fn join_as_relay(
        orchestrator: &Orchestrator,
        name: &str,
        ledger: Option<Ledger>,
    ) -> Node {
        let change = |hello: &mut Hello| {
            hello.region = name.to_owned();
            hello.relay_address = "127.0.0.1:7600".to_owned();
        };
        Node::connect(orchestrator, name, ledger, node_key(9), change).await.unwrap()
    }

    pub(super) async fn connect(
        orchestrator: &Orchestrator,
        name: &str,
        ledger: Option<Ledger>,
        key: PrivateKey,
        change: impl FnOnce(&mut Hello),
    ) -> Result<Node, Status> {
        let (out, requests) = mpsc::channel(64);
        let id = NodeId::parse(name).unwrap();
        let mut hello = Hello {
            node: id.clone(),
            region: "eu".to_owned(),
            labels: BTreeMap::new(),
            traffic_addresses: Vec::new(),
            peer_address: None,
            beside_orchestrator: false,
            writes: Vec::new(),
            trusted_key: None,
            certified_by: None,
            peer_auth: String::new(),
            relay_address: "none".to_owned(),
            caches: false,
            head: ledger.as_ref().map(|ledger| *ledger.signed()),
            key: key.public(),
            program_version: "test".to_owned(),
            rule_format: RULE_FORMAT,
            beacon_tick: 0,
        };
        change(&mut hello);
        say(&out, &FromNode::Hello(Box::new(hello))).await;
        let mut client = FollowServiceClient::new(channel(orchestrator).await);
        let inbound = client.follow(ReceiverStream::new(requests)).await?.into_inner();
        let (mut inbound, mut reader) = (inbound, OrchestratorReader::default());
        let first = eventually(inbound.message()).await?;
        let first = first.ok_or_else(|| Status::cancelled("no welcome"))?;
        let Some(FromOrchestrator::Welcome(welcome)) = reader.push(&first).unwrap() else {
            panic!("welcome comes first");
        };
        let (welcome, deltas) = (*welcome, Vec::new());
        let trust = Trust::configured(vec![welcome.key]);
        Ok(Node { id, ledger, welcome, deltas, out, inbound, reader, trust })
    }

    /// The next thing said; deltas are applied on the way.
    pub(super) async fn next(&mut self) -> Result<FromOrchestrator, Status> {
        loop {
            let message = eventually(self.inbound.message()).await?;
            let message = message.ok_or_else(|| Status::cancelled("the stream ended"))?;
            let Some(said) = self.reader.push(&message).unwrap() else { continue };
            if let FromOrchestrator::Link(link) = &said {
                assert!(self.trust.follow(link));
            }
            if let FromOrchestrator::Delta(delta) = &said {
                self.apply(delta).unwrap();
                self.deltas.push(delta.clone());
            }
            return Ok(said);
        }
    }

    fn apply(&mut self, delta: &Delta) -> Result<(), Refusal> {
        let next = match &self.ledger {
            None => Ledger::from_replace(delta, &self.trust),
            Some(ledger) => ledger.apply(delta, &self.trust),
        };
        self.ledger = Some(next?);
        Ok(())
    }

    pub(super) fn revision(&self) -> u64 {
        self.ledger.as_ref().map_or(0, |ledger| ledger.head().revision.0)
    }

    /// Listens until the ledger is at a revision.
    pub(super) async fn reach(&mut self, revision: u64) {
        while self.ledger.is_none() || self.revision() < revision {
            self.next().await.unwrap();
        }
    }

    /// Listens until something is said.
    pub(super) async fn hear<T>(
        &mut self,
        wanted: impl Fn(&FromOrchestrator) -> Option<T>,
    ) -> Result<T, Status> {
        loop {
            if let Some(found) = wanted(&self.next().await?) {
                return Ok(found);
            }
        }
    }

    pub(super) async fn say(&self, said: &FromNode) {
        say(&self.out, said).await;
    }

    /// Reports nothing but this named port.
    pub(super) async fn report_port(&self, port: &str) {
        let report = Report { accepted: None, active: None, ..tradewind_model::samples::report(1) };
        for mut message in follow_requests(&FromNode::Report(Box::new(report))) {
            if let Some(proto::follow_request::Kind::Report(report)) = &mut message.kind {
                report.ports.push(port.to_owned());
            }
            self.out.send(message).await.unwrap();
        }
    }

    /// Says that what it holds is active.
    pub(super) async fn report(&self) {
        self.report_rejecting(Vec::new()).await;
    }

    /// The same, but for these rules.
    pub(super) async fn report_rejecting(&self, rejected: Vec<RejectedRule>) {
        self.report_with(rejected, "").await;
    }

    /// The same with an alarm.
    pub(super) async fn report_with(&self, rejected: Vec<RejectedRule>, alarm: &str) {
        let position: Option<Position> = self.ledger.as_ref().map(Ledger::position);
        let report = Report {
            accepted: position,
            active: position,
            path: DeliveryPath::Stream,
            rejected,
            feed: FeedState::Live,
            overrides: 0,
            draining: false,
            requests: 0,
            alarm: alarm.to_owned(),
            neighbours: None,
            ..tradewind_model::samples::report(1)
        };
        self.say(&FromNode::Report(Box::new(report))).await;
    }
}

async fn say(out: &mpsc::Sender<proto::FollowRequest>, said: &FromNode) {
    for message in follow_requests(said) {
        out.send(message).await.unwrap();
    }
}
