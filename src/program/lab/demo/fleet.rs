//! The demo's fleet: its processes, and fault injection.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::sync::Mutex;
use tradewind_client::api::{ClientWrite, OrchestratorClient, Propagation};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_model::ids::NodeId;
use tradewind_node::{Node, NodeOptions, TrafficOptions};
use tradewind_orchestrator::{Orchestrator, OrchestratorOptions};
use tradewind_replication::config::Pace;
use tradewind_telemetry::access_log::AccessLog;

use super::arguments::DemoCommand;
use super::certificates::RelayAuthority;
use super::clients::{self, DnsEntry};
use super::layout::{
    DemoAddresses, NODES_PER_REGION, REGIONS, TARGETS_PER_REGION, by_distance_from,
};
use super::links::SimulatedLinks;
use super::load::NodeTally;
use super::target::DemoTarget;
use crate::build_info::{RELEASE, local_orchestrator};
use crate::lab::gate::TcpGate;

/// A shared handle to the demo's fleet.
#[derive(Clone)]
pub(super) struct DemoFleet(Arc<Inner>);

struct Inner {
    addresses: DemoAddresses,
    directory: PathBuf,
    orchestrator: Mutex<Option<Orchestrator>>,
    nodes: Vec<DemoNode>,
    targets: Vec<DemoTarget>,
    links: Arc<SimulatedLinks>,
    rate: u32,
    begun: Instant,
}

struct DemoNode {
    options: NodeOptions,
    running: Mutex<Option<Node>>,
    gate: TcpGate,
    tally: Arc<NodeTally>,
}

/// The time after the start during which a low request rate is not reported. The load reaches its
/// full rate well within it.
const RAMP_UP_TIME: Duration = Duration::from_secs(15);

impl DemoFleet {
    /// Starts the targets, the orchestrator with its rules, and the nodes.
    pub(super) async fn start(
        directory: &Path,
        addresses: DemoAddresses,
        rate: u32,
    ) -> Result<DemoFleet, CommandFailure> {
        let mut targets = Vec::new();
        for (index, at) in addresses.targets.iter().enumerate() {
            let started = DemoTarget::start(*at, REGIONS[index / TARGETS_PER_REGION], None).await;
            let advice = "if another demo is running, stop it with Ctrl-C, or pass --free-ports";
            targets.push(started.map_err(|failure| failure.or_next(advice))?);
        }

        let orchestrator = start_orchestrator(directory, &addresses).await?;
        let client =
            OrchestratorClient::connect(&format!("http://{}", addresses.grpc), None).await?;
        client.apply(&ClientWrite::all_of(&addresses.rules())?, false).await?;

        let links = SimulatedLinks::new(
            addresses.distances(),
            addresses.relays.iter().copied().zip(REGIONS),
        );
        let authority = RelayAuthority::new(directory);

        // Start the nodes, each behind a gate that can silence its stream from the orchestrator.
        let mut nodes = Vec::new();
        for index in 0..addresses.peers.len() {
            let gate = TcpGate::start(addresses.gates[index], addresses.grpc.to_string()).await?;
            let mut options = node_options(directory, &addresses, index, links.clone());
            let certify = |it: &RelayAuthority| it.certify(options.id.as_str(), &options.region);
            options.simulated_identity = authority.as_ref().and_then(certify);

            let started = Node::start(options.clone()).await;
            let fail = |error| CommandFailure::failed(format!("failed to start a node: {error}"));
            let running = Mutex::new(Some(started.map_err(fail)?));
            nodes.push(DemoNode { options, running, gate, tally: Arc::default() });
        }

        Ok(DemoFleet(Arc::new(Inner {
            addresses,
            directory: directory.to_path_buf(),
            orchestrator: Mutex::new(Some(orchestrator)),
            nodes,
            targets,
            links,
            rate,
            begun: Instant::now(),
        })))
    }

    /// Starts the clients of each node. They use the next nearest node while their own is not
    /// ready.
    pub(super) fn load(&self) {
        let nodes = self.0.nodes.iter().zip(&self.0.addresses.traffic);
        let entries: Vec<_> =
            nodes.map(|(node, at)| DnsEntry::start(*at, node.tally.clone())).collect();
        for home in 0..entries.len() {
            let nearest = by_distance_from(home).into_iter().map(|index| entries[index].clone());
            clients::start(nearest.collect(), self.0.rate);
        }
    }

    /// Warns once if the machine cannot sustain the request rate. Two checks in a row must agree,
    /// so that a brief stall is ignored.
    pub(super) async fn warn(self) {
        let mut before = None;
        loop {
            tokio::time::sleep(RAMP_UP_TIME / 2).await;
            let now = self.shortfall();
            if let (Some(_), Some(text)) = (before, &now) {
                say!("{text}");
                return;
            }
            before = now;
        }
    }

    /// Returns a warning if the machine handles less than half of the requested rate.
    fn shortfall(&self) -> Option<String> {
        let Inner { nodes, targets, rate, begun, .. } = &*self.0;
        let taken = nodes.iter().map(|node| node.tally.recent().count).sum::<usize>() / 2;
        let wanted = nodes.len() * *rate as usize;

        // A slowed target also lowers the rate, which is not the machine's fault.
        let is_slowed = targets.iter().any(|target| target.slowness() > 0);
        let is_little = !is_slowed && begun.elapsed() >= RAMP_UP_TIME && taken < wanted / 2;
        let what = format!("this machine can handle only {taken} of {wanted} requests per second");
        is_little.then_some(what)
    }

    /// Waits until `revision` is active at every node. Revision 0 means the newest revision.
    pub(super) async fn reached(
        &self,
        revision: u64,
        patience: Duration,
    ) -> Result<Propagation, CommandFailure> {
        let client = OrchestratorClient::connect(&self.orchestrator_url(), None).await?;
        let begun = Instant::now();

        loop {
            match client.propagation(revision, "").await {
                Ok(state) if state.reached as usize == self.0.nodes.len() => return Ok(state),
                _ if begun.elapsed() < patience => {}
                _ => {
                    return Err(CommandFailure::not_met(
                        "timed out waiting for the rules to reach all nodes",
                    ));
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub(super) fn orchestrator_url(&self) -> String {
        format!("http://{}", self.0.addresses.grpc)
    }

    /// The share of recent requests that were answered by a target in the node's own region.
    pub(super) fn local_share(&self) -> f64 {
        let mut local = 0;
        let mut all = 0;
        for node in &self.0.nodes {
            let recent = node.tally.recent();
            let is_near = |name: &str| {
                self.target(name).is_ok_and(|target| target.region == node.options.region)
            };
            let near = recent.by_target.iter().filter(|(name, _)| is_near(name));
            local += near.map(|(_, count)| count).sum::<usize>();
            all += recent.count;
        }

        local as f64 / all.max(1) as f64
    }

    pub(super) fn failures(&self) -> u64 {
        self.0.nodes.iter().map(|node| node.tally.failed.load(Relaxed)).sum()
    }

    /// The reason for one of the failed requests. Empty if none has failed.
    pub(super) fn reason(&self) -> String {
        self.0.nodes.iter().find_map(|node| node.tally.why()).unwrap_or_default().to_string()
    }

    pub(super) fn sent(&self) -> u64 {
        self.0.nodes.iter().map(|node| node.tally.sent.load(Relaxed)).sum()
    }

    /// Injects or removes faults, and returns a description of the change.
    pub(super) async fn change(&self, command: DemoCommand) -> Result<String, String> {
        Ok(match command {
            DemoCommand::Slow { target, by } => {
                let ms = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
                self.target(&target)?.slow(ms);
                format!("{target} now has {ms} ms of added latency")
            }
            DemoCommand::Cut { what } if self.0.links.cut(&what) => {
                format!("link {what} now drops all traffic to relays")
            }
            DemoCommand::Cut { what } => {
                if what != "orchestrator" {
                    self.target(&what)?.cut(true);
                } else if let Some(running) = self.0.orchestrator.lock().await.take() {
                    running.shutdown().await;
                }
                format!("stopped: {what}")
            }
            DemoCommand::Silence { what } if what != "orchestrator" => {
                self.member(&what)?.gate.silence(true);
                format!("the stream to {what} now stays open but carries no data")
            }
            DemoCommand::Silence { .. } => {
                for node in &self.0.nodes {
                    node.gate.silence(true);
                }
                "streams from the orchestrator now stay open but carry no data".to_string()
            }
            DemoCommand::Kill { node } => {
                let running = self.member(&node)?.running.lock().await.take();
                running.ok_or_else(|| format!("{node} is not running"))?.kill();
                format!("{node} is stopped")
            }
            DemoCommand::Restart { node, empty_disk } => {
                self.restart(&node, empty_disk).await?;
                format!("{node} is running again")
            }
            DemoCommand::Heal => {
                self.heal().await?;
                "removed all faults".to_string()
            }
            DemoCommand::Status { .. }
            | DemoCommand::Target { .. }
            | DemoCommand::Link { .. }
            | DemoCommand::Load { .. } => {
                return Err("this command has no effect on the demo".to_string());
            }
        })
    }

    fn target(&self, named: &str) -> Result<&DemoTarget, String> {
        let address = |target: &DemoTarget| target.address.to_string();
        find(&self.0.targets, "target", named.trim_start_matches("http://"), address)
    }

    fn member(&self, name: &str) -> Result<&DemoNode, String> {
        find(&self.0.nodes, "node", name, |member| member.options.id.to_string())
    }

    /// Restarts a node. With `empty_disk`, deletes its data first.
    async fn restart(&self, name: &str, empty_disk: bool) -> Result<(), String> {
        let member = self.member(name)?;
        let mut running = member.running.lock().await;
        if let Some(node) = running.take() {
            node.kill();
        }

        if empty_disk {
            // A thread of the killed node may still write.
            tokio::time::sleep(Duration::from_millis(100)).await;
            let data = &member.options.data;
            std::fs::remove_dir_all(data).map_err(|why| format!("{}: {why}", data.display()))?;
        }

        *running = Some(start_again(&member.options).await?);
        Ok(())
    }

    /// Removes all injected faults.
    async fn heal(&self) -> Result<(), String> {
        self.0.links.heal();
        for target in &self.0.targets {
            target.slow(0);
            target.cut(false);
        }
        for node in &self.0.nodes {
            node.gate.silence(false);
        }

        let mut orchestrator = self.0.orchestrator.lock().await;
        if orchestrator.is_none() {
            let started = start_orchestrator(&self.0.directory, &self.0.addresses).await;
            *orchestrator = Some(started.map_err(|failure| failure.to_string())?);
        }
        drop(orchestrator);

        for member in &self.0.nodes {
            if member.running.lock().await.is_none() {
                self.restart(member.options.id.as_str(), false).await?;
            }
        }
        Ok(())
    }

    /// Builds the document for `demo status`, which shows the targets that answer through each
    /// node.
    pub(super) async fn status(&self) -> Value {
        // Describe the recent traffic of each node.
        let mut nodes = Vec::new();
        for member in &self.0.nodes {
            let recent = member.tally.recent();
            let share = |count: usize| (100.0 * count as f64 / recent.count.max(1) as f64).round();
            let targets: BTreeMap<&String, f64> =
                recent.by_target.iter().map(|(name, count)| (name, share(*count))).collect();

            let up = member.running.lock().await.is_some();
            nodes.push(json!({
                "node": member.options.id.as_str(),
                "region": member.options.region,
                "state": if up { "up" } else { "down" },
                "perSecond": recent.count / 2,
                "failed": recent.failed,
                "p50Ms": (recent.p50.as_secs_f64() * 1e4).round() / 10.0,
                "targets": targets,
            }));
        }

        let is_silent = self.0.nodes.iter().all(|node| node.gate.is_silent());
        let orchestrator = match (self.0.orchestrator.lock().await.is_some(), is_silent) {
            (false, _) => "cut",
            (true, true) => "silent",
            (true, false) => "up",
        };

        let slowed = self.0.targets.iter().filter(|target| target.slowness() > 0);
        let addresses = &self.0.addresses;
        let texts =
            |list: &[SocketAddr]| list.iter().map(SocketAddr::to_string).collect::<Vec<_>>();

        json!({
            "addresses": {
                "orchestrator": addresses.grpc.to_string(),
                "page": addresses.http.to_string(),
                "traffic": texts(&addresses.traffic),
                "peers": texts(&addresses.peers),
                "targets": texts(&addresses.targets),
            },
            "nodes": nodes,
            "orchestrator": orchestrator,
            "sent": self.sent(),
            "failures": self.failures(),
            "shortfall": self.shortfall(),
            "slowed": slowed.map(|target| {
                json!({ "target": target.address.to_string(), "ms": target.slowness() })
            }).collect::<Vec<_>>(),
        })
    }

    /// The text that the demo prints first.
    pub(super) fn banner(&self, took: Duration) -> String {
        let addresses = &self.0.addresses;
        let range = |list: &[SocketAddr]| match (list.first(), list.last()) {
            (Some(first), Some(last)) => format!("{first} to {}", last.port()),
            _ => String::new(),
        };

        let words = [
            ("{nodes}", self.0.nodes.len().to_string()),
            ("{regions}", REGIONS.len().to_string()),
            ("{targets}", self.0.targets.len().to_string()),
            ("{took}", format!("{:.1}", took.as_secs_f64())),
            ("{grpc}", addresses.grpc.to_string()),
            ("{http}", addresses.http.to_string()),
            ("{traffic}", range(&addresses.traffic)),
            ("{peers}", range(&addresses.peers)),
            ("{target_range}", range(&addresses.targets)),
            ("{near}", addresses.traffic[0].to_string()),
            ("{far}", addresses.traffic[addresses.traffic.len() - 1].to_string()),
            ("{peer}", addresses.peers[0].to_string()),
            ("{target}", addresses.targets[0].to_string()),
        ];

        let banner = include_str!("banner.txt").to_string();
        words.iter().fold(banner, |text, (name, word)| text.replace(name, word))
    }
}

fn node_options(
    directory: &Path,
    addresses: &DemoAddresses,
    index: usize,
    links: Arc<SimulatedLinks>,
) -> NodeOptions {
    let region = REGIONS[index / NODES_PER_REGION];
    let name = format!("{region}{}", index % NODES_PER_REGION + 1);
    let relay =
        index.is_multiple_of(NODES_PER_REGION).then(|| addresses.relays[index / NODES_PER_REGION]);
    let first = addresses.peers[0];
    let seeds = if index == 0 { addresses.peers[1..2].to_vec() } else { vec![first] };

    NodeOptions {
        control_certificates: None,
        release: RELEASE,
        id: NodeId::parse(&name).expect("regions are lower case and short"),
        region: region.to_string(),
        zone: String::new(),
        labels: BTreeMap::new(),
        listen: vec![addresses.traffic[index]],
        traffic: TrafficOptions {
            listen_relay: Vec::from_iter(relay),
            ..TrafficOptions::default()
        },
        traffic_threads: 1,
        peer_listen: addresses.peers[index],
        peer_advertise: None,
        orchestrators: vec![format!("http://{}", addresses.gates[index])],
        seeds: seeds.iter().map(|seed| format!("http://{seed}")).collect(),
        neighbours: Vec::new(),
        near: 3,
        far: 2,
        data: directory.join(&name),
        rules: None,
        trusted: Vec::new(),
        token: None,
        peer_auth: None,
        // `tradewind tap` needs an access log, even one that is not written.
        access_log: AccessLog::unwritten().ok().map(Arc::new),
        joined: None,
        allow_targets: Vec::new(),
        local_targets: Arc::default(),
        relays: Vec::new(),
        simulated_delay: Some(Arc::new(move |to| links.one_way(region, to))),
        simulated_identity: None,
        pace: Pace::default(),
    }
}

/// Finds an item by name. The error lists the known names.
fn find<'a, T>(
    all: &'a [T],
    kind: &str,
    named: &str,
    name: impl Fn(&T) -> String,
) -> Result<&'a T, String> {
    all.iter().find(|one| name(one) == named).ok_or_else(|| {
        let known: Vec<String> = all.iter().map(name).collect();
        format!("unknown {kind} {named:?}; expected one of {}", known.join(", "))
    })
}

/// Starts a node that was killed. Retries, because its ports and its disk stay in use for a moment.
async fn start_again(options: &NodeOptions) -> Result<Node, String> {
    let mut last = String::new();
    for _ in 0..50 {
        match Node::start(options.clone()).await {
            Ok(node) => return Ok(node),
            Err(error) => last = error.to_string(),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Err(last)
}

async fn start_orchestrator(
    directory: &Path,
    addresses: &DemoAddresses,
) -> Result<Orchestrator, CommandFailure> {
    let options = OrchestratorOptions {
        grpc_listen: addresses.grpc,
        http_listen: addresses.http,
        ..local_orchestrator(directory.join("orchestrator"))
    };
    Orchestrator::start(options).await.map_err(|error| {
        CommandFailure::failed(format!("failed to start the orchestrator: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::load::{LoadClient, request};

    #[tokio::test]
    async fn taken_port_suggests_stopping_other_demo() {
        let home = tempfile::tempdir().unwrap();
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut addresses = DemoAddresses::anywhere().unwrap();
        addresses.targets[0] = taken.local_addr().unwrap();

        let failure = DemoFleet::start(home.path(), addresses, 0).await.err().unwrap();

        assert!(failure.next_step().unwrap().contains("another demo"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn demo_serves_first_request_from_local_region() {
        let home = tempfile::tempdir().unwrap();
        let fleet =
            DemoFleet::start(home.path(), DemoAddresses::anywhere().unwrap(), 0).await.unwrap();
        fleet.reached(0, Duration::from_mins(1)).await.unwrap();
        for (member, at) in fleet.0.nodes.iter().zip(&fleet.0.addresses.traffic) {
            let mut client = LoadClient::new(at.to_string(), None);
            let answer = client.exchange(&request("GET", "/", "demo.example", "")).await.unwrap();
            let named = answer.header(super::super::target::TARGET_HEADER).unwrap().to_string();
            let region = &fleet.target(&named).unwrap().region;
            assert_eq!(*region, member.options.region, "{named} through {at}");
        }
    }
}
