//! Simulated nodes, which follow an orchestrator's rules but serve no requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Endpoint;
use tradewind_control::connect::connector::Connector;
use tradewind_control::messages::fleet::outline;
use tradewind_control::messages::fleet::outline::{FleetOutline, WantedDocument};
use tradewind_control::messages::stream::follow_proto::{
    OrchestratorReader, follow_requests, read_budget,
};
use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::SignedHead;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::ledger::trust::{Trust, TrustSource};
use tradewind_model::protocol::exchange::{FromNode, FromOrchestrator};
use tradewind_model::protocol::follow::{Hello, Report};
use tradewind_model::protocol::report_details::{MAX_LINKS, NeighbourLink, NodeLinks, TargetLink};
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::RuleOutcomes;
use tradewind_model::reports::summary::{NodeDetails, RuleSummary, TrafficSummary};
use tradewind_model::reports::traffic::{
    Attempts, Requests, RuleTraffic, TargetCondition, TargetTraffic,
};
use tradewind_model::samples;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::follow_service_client::FollowServiceClient;

use super::statistics::quantile;
use crate::build_info::RELEASE;
use crate::lab::load::AnyError;

/// A stream to an orchestrator.
struct FollowStream {
    said: mpsc::Sender<proto::FollowRequest>,
    messages: Streaming<proto::FollowResponse>,
    reader: OrchestratorReader,
    /// How often the orchestrator wants a traffic summary, if it has sent a new interval since its
    /// `Welcome`.
    summary_interval: Option<Duration>,
}

impl FollowStream {
    /// Opens a stream, and sends `hello`.
    async fn open(connector: Connector, url: &str, hello: Hello) -> Result<FollowStream, AnyError> {
        let endpoint = Endpoint::from_shared(url.to_string())?;
        let channel = endpoint.connect_with_connector(connector).await?;
        let mut client = FollowServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);

        let (said, words) = mpsc::channel(16);
        for message in follow_requests(&FromNode::Hello(Box::new(hello))) {
            said.send(message).await?;
        }

        let messages = client.follow(ReceiverStream::new(words)).await?.into_inner();
        Ok(FollowStream {
            said,
            messages,
            reader: OrchestratorReader::default(),
            summary_interval: None,
        })
    }

    /// Returns the next complete message, or `None` when the stream has ended.
    async fn next(&mut self) -> Result<Option<FromOrchestrator>, AnyError> {
        while let Some(message) = self.messages.next().await {
            let message = message?;
            if let Some(budget) = read_budget(&message) {
                self.summary_interval = Some(budget.interval);
            }
            if let Some(whole) = self.reader.push(&message)? {
                return Ok(Some(whole));
            }
        }
        Ok(None)
    }

    async fn send_message(&self, said: &FromNode) -> Result<(), AnyError> {
        for message in follow_requests(said) {
            self.said.send(message).await?;
        }
        Ok(())
    }
}

/// The simulated nodes of one orchestrator, and the revisions that they receive. The nodes either
/// verify the signature, history and fingerprint of each delta, or simulate traffic.
pub(super) struct SimulatedFleet {
    tasks: JoinSet<()>,
    applied: mpsc::UnboundedReceiver<(u64, Instant)>,
}

/// The shape of the simulated traffic.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrafficShape {
    pub(super) regions: usize,
    pub(super) rules: usize,
    pub(super) sends_summaries: bool,
}

impl SimulatedFleet {
    pub(super) fn start(url: &str, count: usize, traffic: Option<TrafficShape>) -> SimulatedFleet {
        let (sender, applied) = mpsc::unbounded_channel();
        let mut tasks = JoinSet::new();
        for number in 0..count {
            // The nodes spread their connection attempts over this time.
            let spread = Duration::from_millis(count as u64);
            let rng = SmallRng::seed_from_u64(number as u64);
            let trust = Trust::default();
            let sender = sender.clone();
            let node = SimulatedNode {
                number,
                traffic,
                rng,
                spread,
                trust,
                head: None,
                ledger: None,
                sender,
            };
            tasks.spawn(node.live(url.to_string()));
        }

        SimulatedFleet { tasks, applied }
    }

    /// Waits until all nodes have `revision` or a later one. Returns the milliseconds from `begun`
    /// until 50 %, 99 % and 100 % of the nodes had it.
    pub(super) async fn wait_for(
        &mut self,
        revision: u64,
        begun: Instant,
    ) -> Result<[f64; 3], AnyError> {
        let all = self.tasks.len();
        let mut times = Vec::new();
        while times.len() < all {
            match tokio::time::timeout(PROGRESS_TIMEOUT, self.applied.recv()).await {
                Ok(Some((applied, at))) if applied >= revision && at >= begun => {
                    times.push(at.duration_since(begun).as_secs_f64() * 1e3);
                }
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => {
                    return Err(format!(
                        "only {} of {all} followers received the update",
                        times.len()
                    )
                    .into());
                }
            }
        }

        times.sort_by(f64::total_cmp);
        Ok([0.5, 0.99, 1.0].map(|share| quantile(&times, share)))
    }
}

/// A simulated node, with the state that it keeps across reconnects.
struct SimulatedNode {
    number: usize,
    /// The traffic that the node simulates. Without traffic, the node verifies each delta instead.
    traffic: Option<TrafficShape>,
    rng: SmallRng,
    /// The period over which the fleet spreads its connection attempts.
    spread: Duration,
    trust: Trust,
    head: Option<SignedHead>,
    ledger: Option<Ledger>,
    sender: mpsc::UnboundedSender<(u64, Instant)>,
}

impl SimulatedNode {
    /// Follows the orchestrator, and reconnects whenever the stream ends.
    async fn live(mut self, url: String) {
        loop {
            let pause = self.spread.mul_f64(self.rng.random_range(0.0..1.0));
            tokio::time::sleep(pause).await;
            // Errors are expected while the orchestrator restarts.
            let _ = self.follow(&url).await;
        }
    }

    async fn follow(&mut self, url: &str) -> Result<(), AnyError> {
        let region = self.traffic.map_or(0, |sizes| self.number % sizes.regions);
        let hello = Hello { region: region_name(region), head: self.head, ..hello(self.number) };
        let mut stream = FollowStream::open(Connector::new(None), url, hello).await?;

        // Poll the fleet's outline in the background. Dropping the `JoinSet` stops that when the
        // stream ends.
        let mut outlines = JoinSet::new();
        outlines.spawn(fetch_outlines(url.to_owned()));

        let mut summaries = 0;
        let mut seconds = self.number as u64;
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut every = Duration::ZERO;
        let mut last = Instant::now();

        loop {
            // Handle a message of the orchestrator, or send a traffic summary if one is due.
            let mut due_links = None;
            let has_changed = tokio::select! {
                message = stream.next() => match message? {
                    Some(FromOrchestrator::Welcome(welcome)) => {
                        every = welcome.summary_interval;
                        self.spread = welcome.reconnect_spread.max(Duration::from_millis(250));
                        self.trust.learn(welcome.key, TrustSource::Pinned);
                        true
                    }
                    Some(FromOrchestrator::Delta(delta)) => {
                        if self.traffic.is_none() {
                            self.ledger = Some(match &self.ledger {
                                Some(held) => held.apply(&delta, &self.trust)?,
                                None => Ledger::from_replace(&delta, &self.trust)?,
                            });
                        }
                        self.head = Some(delta.to);
                        true
                    }
                    Some(_) => continue,
                    None => return Ok(()),
                },

                _ = ticks.tick(), if self.head.is_some() => {
                    seconds += 1;
                    if seconds.is_multiple_of(stream.summary_interval.unwrap_or(every).as_secs())
                        && let Some(sizes) = self.traffic.filter(|it| it.sends_summaries)
                    {
                        let window = std::mem::replace(&mut last, Instant::now()).elapsed();
                        let summary = summary(window, region, sizes, &mut self.rng);

                        summaries += 1;
                        due_links = (summaries % SUMMARIES_PER_LINKS == 0).then(links);
                        stream.send_message(&FromNode::Traffic(Box::new(summary))).await?;
                    }
                    false
                }
            };

            // Pass a new revision on to the benchmark, and report the position to the orchestrator.
            let Some(head) = &self.head else { continue };
            if has_changed {
                self.sender.send((head.head.revision.0, Instant::now()))?;
            }
            let position = Some(head.head.position());
            let report = Report {
                accepted: position,
                active: position,
                links: due_links,
                ..samples::report(0)
            };
            stream.send_message(&FromNode::Report(Box::new(report))).await?;
        }
    }
}

/// Polls the fleet's outline (a short form of the fleet document) over a separate connection, as a
/// real node does while its dashboard is not open.
async fn fetch_outlines(url: String) -> Result<(), AnyError> {
    let endpoint = Endpoint::from_shared(url)?;
    let mut held = FleetOutline::default();
    loop {
        let channel = endpoint.connect_with_connector(Connector::new(None)).await?;
        let mut request = tonic::Request::new(proto::GetFleetRequest::default());
        WantedDocument::Outline(held.hashes).write(request.metadata_mut());
        held.update(
            &FleetServiceClient::new(channel).get_fleet(request).await?.into_inner().document,
        );

        // The contents are dropped, because thousands of copies would take more memory than the
        // orchestrator itself.
        held.changes = None;
        held.nodes = None;
        tokio::time::sleep(outline::INTERVAL).await;
    }
}

/// Makes up a node's latencies to a few neighbours, and to as many targets as a report can hold.
fn links() -> Arc<NodeLinks> {
    let time = Duration::from_millis(5);
    let neighbour = |number| NeighbourLink {
        name: format!("follower-{number}"),
        kind: "near".to_owned(),
        rtt: Some(time),
    };
    let target = |number| TargetLink {
        url: format!("http://127.0.1.{number}:8080"),
        latency: time,
        age: time,
        source: "measured".to_owned(),
        handicap: String::new(),
    };

    Arc::new(NodeLinks {
        neighbours: (0..NEIGHBOURS).map(neighbour).collect(),
        targets: (0..MAX_LINKS).map(target).collect(),
        ..NodeLinks::default()
    })
}

/// Builds a summary with about a hundred requests, which go to a target in the region.
fn summary(
    window: Duration,
    region: usize,
    sizes: TrafficShape,
    rng: &mut SmallRng,
) -> TrafficSummary {
    let mut all = TrafficSummary { window, ..TrafficSummary::default() };
    for rule in rand::seq::index::sample(rng, sizes.rules, RULES_PER_SUMMARY.min(sizes.rules)) {
        let answered = rng.random_range(5..15);
        let mut latencies = Latencies::default();
        latencies.add(Latencies::bucket(Duration::from_millis(5)), answered);
        let attempts = Attempts { succeeded: answered, ..Attempts::default() };
        let requests = Requests { answered, failed: 0 };

        all.total.add(requests);
        all.latencies += &latencies;
        let number = (region % TARGETS_PER_RULE) as u32;
        let state = TargetCondition::Used;
        let id = RuleId::parse(&format!("service-{rule}")).expect("digits and letters are an id");
        let traffic = RuleTraffic {
            version: Version::new(1),
            requests,
            failed_with: 0,
            targets: vec![TargetTraffic { number, attempts, latencies, state }],
        };
        let outcomes =
            RuleOutcomes { outcomes: requests.into(), ended: answered, ..RuleOutcomes::default() };
        all.rules.push(RuleSummary {
            traffic: Some(traffic),
            outcomes: Some(outcomes),
            ..RuleSummary::new(id)
        });
    }
    all.details = Some(NodeDetails { total: all.total.into(), ..NodeDetails::default() });

    // Make up the round-trip times to the other regions.
    let rtt = |other: usize| {
        (region_name(other), Duration::from_millis(9 * other.abs_diff(region) as u64))
    };
    all.distances = (0..sizes.regions).filter(|other| *other != region).map(rtt).collect();
    all
}

pub(super) fn region_name(number: usize) -> String {
    format!("r{number}")
}

fn hello(number: usize) -> Hello {
    let mut seed = [7u8; 32];
    seed[..8].copy_from_slice(&(number as u64).to_be_bytes());

    Hello {
        node: NodeId::parse(&format!("follower-{number}")).expect("digits and letters are a name"),
        region: String::new(),
        labels: Default::default(),
        traffic_addresses: Vec::new(),
        peer_address: None,
        beside_orchestrator: false,
        writes: Vec::new(),
        trusted_key: None,
        certified_by: None,
        peer_auth: String::new(),
        relay_address: String::new(),
        caches: false,
        head: None,
        key: PrivateKey::from_seed(seed).public(),
        program_version: RELEASE.to_string(),
        rule_format: tradewind_model::rule::RULE_FORMAT,
        beacon_tick: 0,
    }
}

pub(super) const TARGETS_PER_RULE: usize = 3;
const RULES_PER_SUMMARY: usize = 10;
const NEIGHBOURS: usize = 8;
const SUMMARIES_PER_LINKS: u64 = 3;
/// How long to wait for the next node to report a revision.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(5);
/// The message size limit, which is large enough for a whole configuration.
const MESSAGE_BYTES: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tradewind_client::api::{OrchestratorClient, TokenRequest};
    use tradewind_node::join_token::JoinTokenSource;
    use tradewind_node::joining::admission::{JoinFlags, NodeAdmission, decide};
    use tradewind_orchestrator::{Orchestrator, OrchestratorOptions};

    use super::*;

    /// A node may not say that it is another one, whatever its certificate is good for otherwise.
    #[tokio::test(flavor = "multi_thread")]
    async fn node_cannot_impersonate_another_node() {
        let home = tempfile::tempdir().unwrap();
        let mut options = OrchestratorOptions::local(home.path().join("orchestrator"));
        options.advertise = Some("127.0.0.1".to_string());
        let orchestrator = Orchestrator::start(options).await.unwrap();
        let url = format!("http://{}", orchestrator.grpc_addr());
        let token = home.path().join("orchestrator/operator.token");
        let token = std::fs::read_to_string(token).unwrap();
        let client = OrchestratorClient::connect(&url, Some(&token)).await.unwrap();

        let request = TokenRequest {
            name: "follower-1".to_string(),
            role: "node".to_string(),
            region: "fra".to_string(),
            valid_ms: 60_000,
            ..TokenRequest::default()
        };
        let (token, _) = client.create_token(request).await.unwrap();
        let (data, token) = (home.path().to_owned(), Some(JoinTokenSource::of(&token)));

        let flags = JoinFlags { data, token, ..JoinFlags::default() };
        let Ok(Some(NodeAdmission::Candidate(node))) = decide(&flags).await else {
            panic!("no candidate")
        };
        node.join_once().await.unwrap();
        let joined = node.joined;

        let say = async |number: usize| {
            let connector = Connector::new(None).with_tls(Some(joined.tls.clone()), false);
            let mut stream = FollowStream::open(connector, &url, hello(number)).await?;
            stream.next().await
        };

        assert_matches!(say(1).await, Ok(Some(FromOrchestrator::Welcome(_))));
        let refused = say(2).await.err().map(|error| error.to_string()).unwrap_or_default();
        assert!(refused.contains("name does not match its certificate"), "{refused}");

        let plain = FollowStream::open(Connector::new(None), &url, hello(1)).await.err();
        let plain = plain.map(|error| error.to_string()).unwrap_or_default();
        assert!(plain.contains("this port requires"), "{plain}");

        orchestrator.shutdown().await;
    }
}
