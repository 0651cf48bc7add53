//! What a large fleet costs its orchestrator: memory, the time until a write is answered, and the
//! processor time of its page.
//!
//! The orchestrator is a process of its own. Simulated nodes hold their streams, report every
//! second and send a traffic summary as often as they are asked to. Measured before somebody reads
//! the document of the page, and while one reader gets it each second. Then the orchestrator is
//! killed and started again.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;
use tokio::time::interval;

use super::followers::{Followers, Sizes, TARGETS, name};
use super::process::Process;
use super::push::apply_all;
use super::statistics::median;
use crate::console::client::{Client, Write};
use crate::console::http::Http;
use crate::console::output::say;
use crate::console::runtime::Signals;
use crate::lab::load::{AnyError, Clients, Requests};
use crate::lab::ports::free_ports;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct PageArguments {
    /// Simulated nodes
    #[arg(long, default_value_t = 1000)]
    nodes: usize,
    /// Regions of the nodes and of the targets
    #[arg(long, default_value_t = 20)]
    regions: usize,
    /// Rules
    #[arg(long, default_value_t = 50)]
    rules: usize,
    /// Keep the fleet running until a signal arrives, so that you can open its dashboard
    #[arg(long)]
    keep: bool,
}

/// Runs and prints the measurement.
pub(super) async fn run(arguments: &PageArguments, directory: &Path) -> Result<(), AnyError> {
    let &PageArguments { nodes, regions, rules: count, keep } = arguments;
    let [grpc, http] = free_ports()?;
    let start = || {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("orchestrator").arg("--data").arg(directory.join("data"));
        command.args(["--grpc-listen", &grpc.to_string(), "--http-listen", &http.to_string()]);
        Process::start("the orchestrator", command, directory)
    };
    let mut orchestrator = start()?;
    let (page, url) = (Http::new(&format!("http://{http}"), None), format!("http://{grpc}"));
    let is_up = Requests::get("127.0.0.1", "/v1/fleet", None);
    orchestrator.answers(&Clients::new(http, &is_up)).await?;
    let client = Client::connect(&url, None).await?;
    let rules: Vec<String> = (0..count).map(|number| rule(number, regions)).collect();
    apply_all(&client, &rules).await?;
    let empty = orchestrator.resident_kib();
    let begun = Instant::now();
    let mut followers = Followers::start(&url, nodes, Some(Sizes { regions, rules: count }));
    say!("nodes      {nodes} in {regions} regions, {count} rules; the dashboard: http://{http}/");
    let [.., last] = followers.wait_for(1, begun).await?;
    say!("all have all rules after {:.1} s", last / 1e3);
    tokio::time::sleep(SETTLING).await;
    if keep {
        Signals::new()?.ended().await;
        return Ok(());
    }
    let grown = (orchestrator.resident_kib() - empty).max(0.0);
    say!("memory     {:.0} MB, {:.0} KiB a node", (grown + empty) / 1e3, grown / nodes as f64);
    let mut answered = Vec::new();
    for round in 0..WRITES {
        let rule = format!("id: timed\ndata: {{ respond: {{ body: '{round}' }} }}\n");
        let begun = Instant::now();
        client.apply(&Write::all_of(&rule)?, false).await?;
        answered.push(begun.elapsed().as_secs_f64() * 1e3);
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    say!("a write is answered after {:.1} ms (median of {WRITES})", median(&mut answered));
    for (what, is_read) in [("without an open dashboard", false), ("with one", true)] {
        let share = share(&orchestrator, &page, is_read).await;
        say!("orchestrator {what:30} {share:5.1} % of a core");
    }
    orchestrator.kill();
    let begun = Instant::now();
    orchestrator = start()?;
    let [.., last] = followers.wait_for(1, begun).await?;
    say!("killed and started: all nodes are back after {:.1} s", last / 1e3);
    tokio::time::sleep(SETTLING).await;
    say!("memory     {:.0} MB then", orchestrator.resident_kib() / 1e3);
    Ok(())
}

/// What the orchestrator uses of a core, in percent.
async fn share(orchestrator: &Process, page: &Http, is_read: bool) -> f64 {
    let (begun, used) = (Instant::now(), orchestrator.cpu_seconds());
    let mut ticks = interval(Duration::from_secs(1));
    while begun.elapsed() < MEASURED {
        ticks.tick().await;
        if is_read {
            // A failure shows as a figure that is too low to be true.
            let _ = page.get("/v1/fleet").await;
        }
    }
    100.0 * (orchestrator.cpu_seconds() - used) / begun.elapsed().as_secs_f64()
}

/// It has a target in each of three regions.
fn rule(number: usize, regions: usize) -> String {
    let targets = (0..TARGETS).map(|place| {
        let region = (number + place * regions / TARGETS) % regions;
        let at = format!("10.{region}.{}.{}:8080", number / 250, number % 250);
        format!("{{ url: \"http://{at}\", region: {} }}", name(region))
    });
    let (host, targets) =
        (format!("s{number}.example.com"), targets.collect::<Vec<_>>().join(", "));
    let data = format!("{{ match: {{ hosts: [{host}] }}, targets: [{targets}] }}");
    format!("---\nid: service-{number}\ndata: {data}\n")
}

/// Writes that are timed.
const WRITES: usize = 11;
/// Until all nodes have sent summaries.
const SETTLING: Duration = Duration::from_secs(10);
const MEASURED: Duration = Duration::from_secs(15);
