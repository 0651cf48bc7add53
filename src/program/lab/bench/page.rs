//! Measures what a large fleet costs its orchestrator: memory, write latency, and CPU time for the
//! dashboard.
//!
//! The orchestrator runs as a separate process. Simulated nodes hold their streams, report every
//! second, and send traffic summaries at the requested interval. The benchmark measures first
//! without a dashboard reader, and then with one reader that polls every second. Finally it kills
//! and restarts the orchestrator.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use tokio::time::interval;
use tradewind_client::api::{ClientWrite, OrchestratorClient};
use tradewind_client::http::Http;
use tradewind_client::output::say;
use tradewind_client::runtime::Signals;

use super::followers::{SimulatedFleet, TARGETS_PER_RULE, TrafficShape, region_name};
use super::process::Process;
use super::push::apply_all;
use super::statistics::quantile;
use crate::lab::load::{AnyError, LoadClientPool, RequestSet};
use crate::lab::ports::free_ports;

#[derive(Clone, Debug, Args)]
pub(crate) struct PageArguments {
    /// Number of simulated nodes
    #[arg(long, default_value_t = 1000)]
    nodes: usize,
    /// Number of regions to spread the nodes and targets across
    #[arg(long, default_value_t = 20)]
    regions: usize,
    /// Number of rules
    #[arg(long, default_value_t = 50)]
    rules: usize,
    /// Keep the fleet running until a signal arrives, so that you can open its dashboard
    #[arg(long)]
    keep: bool,
    /// Disable node traffic summaries, for a baseline without telemetry
    #[arg(long)]
    no_summaries: bool,
    /// The orchestrator binary, such as another build to compare [default: this binary]
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

pub(super) async fn run(arguments: &PageArguments, directory: &Path) -> Result<(), AnyError> {
    let &PageArguments { nodes, regions, rules: count, keep, no_summaries, .. } = arguments;
    let program = arguments.program.clone().map_or_else(std::env::current_exe, Ok)?;
    let [grpc, http] = free_ports()?;
    let start = || {
        let mut command = Command::new(&program);
        command.arg("orchestrator").arg("--data").arg(directory.join("data"));
        command.args(["--grpc-listen", &grpc.to_string(), "--http-listen", &http.to_string()]);
        Process::start("the orchestrator", command, directory)
    };

    // Start the orchestrator, and give it the rules.
    let mut orchestrator = start()?;
    let page = Http::new(&format!("http://{http}"), None);
    let url = format!("http://{grpc}");
    let is_up = RequestSet::get("127.0.0.1", "/v1/fleet", None);
    orchestrator.wait_until_up(&LoadClientPool::new(http, &is_up)).await?;

    let client = OrchestratorClient::connect(&url, None).await?;
    let rules: Vec<String> = (0..count).map(|number| rule(number, regions)).collect();
    apply_all(&client, &rules).await?;

    // Connect the simulated nodes.
    let empty = orchestrator.resident_kib();
    let begun = Instant::now();
    let mut followers = SimulatedFleet::start(
        &url,
        nodes,
        Some(TrafficShape { regions, rules: count, sends_summaries: !no_summaries }),
    );
    say!("nodes      {nodes} in {regions} regions, {count} rules; dashboard: http://{http}/");
    let [.., last] = followers.wait_for(1, begun).await?;
    say!("all nodes received all rules after {:.1} s", last / 1e3);

    tokio::time::sleep(SETTLING_TIME).await;
    if keep {
        Signals::new()?.ended().await;
        return Ok(());
    }

    // Measure CPU time and memory, without and with a reader of the dashboard.
    let mut most_kib: f64 = 0.0;
    for (what, is_read) in [("without an open dashboard", false), ("with one", true)] {
        let share = cpu_percent(&orchestrator, &page, is_read, &mut most_kib).await;
        say!("orchestrator {what:30} {share:5.1} % of a core");
    }
    say!(
        "memory     {:.0} MB peak, {:.0} KiB per node",
        most_kib / 1e3,
        (most_kib - empty).max(0.0) / nodes as f64
    );

    // Measure writes while the dashboard is read.
    let (times, _) =
        tokio::join!(time_writes(&client), cpu_percent(&orchestrator, &page, true, &mut most_kib));
    let times = times?;
    say!(
        "write latency {:.1} ms (median of {}), p99 {:.1} ms, with the dashboard open",
        quantile(&times, 0.5),
        times.len(),
        quantile(&times, 0.99)
    );

    // Measure the recovery from a crash.
    orchestrator.kill();
    let begun = Instant::now();
    orchestrator = start()?;
    let [.., last] = followers.wait_for(1, begun).await?;
    say!("after a restart, all nodes reconnected in {:.1} s", last / 1e3);
    tokio::time::sleep(SETTLING_TIME).await;
    say!("memory     {:.0} MB then", orchestrator.resident_kib() / 1e3);
    Ok(())
}

/// Measures the latencies of writes, and returns them in milliseconds, sorted.
async fn time_writes(client: &OrchestratorClient) -> Result<Vec<f64>, AnyError> {
    let end = Instant::now() + MEASUREMENT_TIME;
    let mut times = Vec::new();
    while Instant::now() < end {
        let rule = format!("id: timed\ndata: {{ respond: {{ body: '{}' }} }}\n", times.len());
        let begun = Instant::now();
        client.apply(&ClientWrite::all_of(&rule)?, false).await?;
        times.push(begun.elapsed().as_secs_f64() * 1e3);
        tokio::time::sleep(WRITE_PAUSE).await;
    }

    times.sort_by(f64::total_cmp);
    Ok(times)
}

/// Measures the orchestrator's CPU usage, in percent of one core. Also records its peak memory in
/// `most_kib`.
async fn cpu_percent(
    orchestrator: &Process,
    page: &Http,
    is_read: bool,
    most_kib: &mut f64,
) -> f64 {
    let begun = Instant::now();
    let used = orchestrator.cpu_seconds();
    let mut ticks = interval(Duration::from_secs(1));
    while begun.elapsed() < MEASUREMENT_TIME {
        ticks.tick().await;
        if is_read {
            // Ignore a failed request. It would be noticed as an implausibly low CPU usage.
            let _ = page.get("/v1/fleet").await;
        }
        *most_kib = most_kib.max(orchestrator.resident_kib());
    }

    100.0 * (orchestrator.cpu_seconds() - used) / begun.elapsed().as_secs_f64()
}

/// Builds a rule with a target in each of three regions.
fn rule(number: usize, regions: usize) -> String {
    let targets = (0..TARGETS_PER_RULE).map(|place| {
        let region = (number + place * regions / TARGETS_PER_RULE) % regions;
        let at = format!("10.{region}.{}.{}:8080", number / 250 % 250, number % 250);
        format!("{{ url: \"http://{at}\", region: {} }}", region_name(region))
    });

    let host = format!("s{number}.example.com");
    let targets = targets.collect::<Vec<_>>().join(", ");
    let data = format!("{{ match: {{ hosts: [{host}] }}, targets: [{targets}] }}");
    format!("---\nid: service-{number}\ndata: {data}\n")
}

/// The pause between timed writes. Each write goes to all nodes, which respond with a report.
const WRITE_PAUSE: Duration = Duration::from_millis(250);
/// The time that all nodes need to send their summaries.
const SETTLING_TIME: Duration = Duration::from_secs(10);
const MEASUREMENT_TIME: Duration = Duration::from_secs(30);
