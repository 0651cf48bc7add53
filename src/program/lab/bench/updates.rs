//! Measures many updates in a fleet of real processes: the bytes and the CPU time per update, and
//! the time until all nodes have the last update.
//!
//! The stats per update include the fleet's background usage, which the row "idle" shows.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use tokio::task::JoinSet;
use tradewind_client::api::{ClientWrite, OrchestratorClient};
use tradewind_client::output::say;

use super::machine::load;
use super::peers::RunningProxy;
use super::process::Process;
use super::push::apply_all;
use crate::lab::gate::TcpGate;
use crate::lab::load::{self as http, AnyError, request};
use crate::lab::ports::free_ports;

#[derive(Clone, Debug, Args)]
pub(crate) struct UpdatesArguments {
    /// Number of nodes to start. Updates are measured with healthy streams, with 80% of streams
    /// stalled, and without an orchestrator
    #[arg(long, value_parser = clap::value_parser!(u16).range(2..=200))]
    pub(super) nodes: Option<u16>,
    /// Updates per second (repeatable)
    #[arg(long, value_delimiter = ',', default_values_t = [2, 100, 1_000], requires = "nodes")]
    rates: Vec<u32>,
    /// How long to run at each rate, in seconds
    #[arg(long, default_value_t = 10, requires = "nodes", value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Tradewind binary to benchmark instead of the current one
    #[arg(long, requires = "nodes")]
    program: Option<PathBuf>,
}

struct UpdatesFleet {
    orchestrator: Process,
    client: OrchestratorClient,
    /// The pausable TCP forwarders through which the nodes reach the orchestrator. The first is for
    /// nodes whose streams keep working, and the second for nodes whose streams stall.
    gates: [TcpGate; 2],
    /// The nodes, each with its peer port.
    nodes: Vec<(RunningProxy, SocketAddr)>,
    rules: usize,
    updates: usize,
}

pub(super) async fn run(
    arguments: &UpdatesArguments,
    rules: usize,
    directory: &Path,
) -> Result<(), AnyError> {
    let mut fleet = UpdatesFleet::start(arguments, rules.max(WRITERS), directory).await?;
    say!(
        "{} nodes, {} rules; for each update, or when idle for each second",
        fleet.nodes.len(),
        fleet.rules
    );
    say!("                      orchestrator                   each node");
    say!(
        "streams  updates/s    kB in   kB out   CPU ms   kB to peers   CPU ms   converged after ms"
    );

    // Put the streams to the orchestrator into each state, and measure all rates in it.
    for streams in ["healthy", "stalled", "none"] {
        match streams {
            "stalled" => fleet.gates[1].silence(true),
            "none" => {
                fleet.orchestrator.end();
                fleet.gates[1].silence(false);
            }
            _ => {}
        }

        tokio::time::sleep(SETTLING_TIME).await;
        for rate in std::iter::once(0).chain(arguments.rates.iter().copied()) {
            say!("{streams:8} {}", fleet.measure(rate, arguments.seconds).await?);
        }
    }

    say!("final load average {}", load());
    Ok(())
}

impl UpdatesFleet {
    async fn start(
        arguments: &UpdatesArguments,
        rules: usize,
        directory: &Path,
    ) -> Result<UpdatesFleet, AnyError> {
        // Start the orchestrator.
        let program = arguments.program.clone().map_or_else(std::env::current_exe, Ok)?;
        let [grpc, dashboard, open, stalled] = free_ports()?;
        let mut command = Command::new(&program);
        command.args(["orchestrator", "--grpc-listen", &grpc.to_string()]);
        command
            .args(["--http-listen", &dashboard.to_string(), "--data"])
            .arg(directory.join("store"));
        let orchestrator = Process::start("the orchestrator", command, directory)?;

        // Once it is ready, give it the rules.
        let is_ready = http::LoadClientPool::new(
            dashboard,
            &http::RequestSet::get("localhost", "/readyz", None),
        );
        orchestrator.wait_until_up(&is_ready).await?;
        let client = OrchestratorClient::connect(&format!("http://{grpc}"), None).await?;
        apply_all(
            &client,
            &(0..rules).map(|it| format!("---\n{}\n", rule(it, 0))).collect::<Vec<_>>(),
        )
        .await?;

        let gates = [
            TcpGate::start(open, grpc.to_string()).await?,
            TcpGate::start(stalled, grpc.to_string()).await?,
        ];

        // Start the nodes. Four in five connect through the gate that will stall.
        let mut nodes = Vec::new();
        for number in 0..arguments.nodes.unwrap_or_default() {
            let url = format!("http://{}", if number % 5 == 0 { open } else { stalled });
            let settings = ["--access-log", "off", "--orchestrator", &url];
            let own = directory.join(format!("node-{number}"));
            let (node, port) = RunningProxy::node(Some(&program), &own, &rule(0, 0), &settings)?;
            let is_ready = http::LoadClientPool::new(
                port,
                &http::RequestSet::get("localhost", "/readyz", None),
            );
            node.process.wait_until_up(&is_ready).await?;
            nodes.push((node, port));
        }

        // Let the fleet settle. New nodes look for neighbours more often, which would distort the
        // measurement.
        tokio::time::sleep(SETTLING_TIME * 4).await;
        Ok(UpdatesFleet { orchestrator, client, gates, nodes, rules, updates: 0 })
    }

    /// Measures updates at `rate`, and returns a row of the table. A rate of 0 measures the idle
    /// fleet.
    async fn measure(&mut self, rate: u32, seconds: u32) -> Result<String, AnyError> {
        let before = self.used().await?;
        let begun = Instant::now();
        let updates = self.update(rate, Duration::from_secs(seconds.into())).await?;
        let written = Instant::now();
        self.converge().await?;
        let converged = written.elapsed().as_secs_f64() * 1e3;

        tokio::time::sleep_until((begun + Duration::from_secs(seconds.into())).into()).await;
        let after = self.used().await?;
        let lasted = begun.elapsed().as_secs_f64();
        let count = if rate == 0 { lasted } else { updates as f64 };
        let [received, sent, cpu, to_peers, node_cpu] =
            std::array::from_fn(|at| (after[at] - before[at]) / count);
        let stats = format!("{received:8.2} {sent:8.2} {cpu:8.2} {to_peers:13.2} {node_cpu:8.2}");
        let achieved = count / written.duration_since(begun).as_secs_f64().max(seconds.into());

        Ok(match rate {
            0 => format!("{:>9} {stats}", "idle"),
            _ => format!("{achieved:9.0} {stats} {converged:20.0}"),
        })
    }

    /// Returns the cumulative usage in kB and ms, in the order of the table's columns.
    async fn used(&self) -> Result<[f64; 5], AnyError> {
        let passed = |way: usize| self.gates.iter().map(|it| it.passed()[way] as f64).sum::<f64>();
        let mut bytes = 0.0;
        let mut cpu = 0.0;
        let nodes = self.nodes.len() as f64;
        for (node, port) in &self.nodes {
            cpu += node.process.cpu_seconds();
            let metrics = exchange(*port, "GET", "/metrics", "").await?;
            let sent =
                metrics.lines().filter(|line| line.starts_with("tradewind_peer_bytes_total"));
            let sent = sent.filter_map(|line| line.split_once("\"out\"} ")?.1.parse::<f64>().ok());
            bytes += sent.sum::<f64>();
        }

        let orchestrator = self.orchestrator.cpu_seconds() * 1e3;
        Ok([passed(0) / 1e3, passed(1) / 1e3, orchestrator, bytes / nodes / 1e3, cpu / nodes * 1e3])
    }

    /// Writes updates at the orchestrator, or at the first node once the orchestrator has stopped.
    /// Returns the number of updates.
    async fn update(&mut self, rate: u32, lasting: Duration) -> Result<usize, AnyError> {
        let node = (!self.orchestrator.is_running()).then_some(self.nodes[0].1);
        let mut writes = JoinSet::new();
        let begun = Instant::now();
        let before = self.updates;

        for number in 0..u64::from(rate) * lasting.as_secs() {
            let due = Duration::from_secs_f64(number as f64 / f64::from(rate));
            tokio::time::sleep_until((begun + due).into()).await;
            if writes.len() >= WRITERS {
                writes.join_next().await.transpose()?.transpose()?;
            }
            if begun.elapsed() > lasting {
                break;
            }

            self.updates += 1;
            let client = self.client.clone();
            let rule = rule(self.updates % self.rules, self.updates);
            writes.spawn(async move {
                match node {
                    Some(node) => drop(exchange(node, "POST", "/v1/configuration", &rule).await?),
                    None => drop(client.apply(&ClientWrite::all_of(&rule)?, false).await?),
                }
                Ok::<_, AnyError>(())
            });
        }

        writes.join_all().await.into_iter().collect::<Result<(), _>>()?;
        Ok(self.updates - before)
    }

    /// Waits until every node serves the last update of each of the concurrent writers.
    async fn converge(&self) -> Result<(), AnyError> {
        let begun = Instant::now();
        for (node, _) in &self.nodes {
            let mut client = http::LoadClient::new(node.at.to_string(), None);
            for update in (1..=self.updates).rev().take(WRITERS) {
                let ask = request("GET", "/", &format!("h{}.example", update % self.rules), "");
                while client.exchange(&ask).await?.body != update.to_string().as_bytes() {
                    if begun.elapsed() > CONVERGENCE_TIMEOUT {
                        return Err(format!(
                            "a node did not receive update {update} within {CONVERGENCE_TIMEOUT:?}"
                        )
                        .into());
                    }
                    tokio::time::sleep(Duration::from_millis(2)).await;
                }
            }
        }
        Ok(())
    }
}

/// Sends a request to a peer port, and returns the body of a successful response.
async fn exchange(
    at: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
) -> Result<String, AnyError> {
    let mut client = http::LoadClient::new(at.to_string(), None);
    let answer = client.exchange(&request(method, path, "127.0.0.1", body)).await?;
    let text = String::from_utf8_lossy(answer.body).into_owned();
    if answer.status / 100 == 2 { Ok(text) } else { Err(format!("{path}: {text}").into()) }
}

/// A rule that responds with the number of its last update.
fn rule(number: usize, update: usize) -> String {
    let hosts = [format!("h{number}.example")];
    let body = update.to_string();
    let data = json!({ "match": { "hosts": hosts }, "respond": { "body": body } });
    json!({ format!("rule-{number}"): { "data": data } }).to_string()
}

/// The maximum number of concurrent writes. Each changes a different rule.
const WRITERS: usize = 16;
/// The time that nodes need to notice a change in their streams.
const SETTLING_TIME: Duration = Duration::from_secs(12);
const CONVERGENCE_TIMEOUT: Duration = Duration::from_mins(2);
