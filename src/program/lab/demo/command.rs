//! Runs `tradewind demo`, and sends commands to a running demo.

use std::path::Path;
use std::time::{Duration, Instant};

use http::Method;
use serde_json::Value;
use tradewind_client::api::{ClientWrite, OrchestratorClient};
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::Http;
use tradewind_client::output;
use tradewind_client::output::say;
use tradewind_client::propagation::propagation_text;
use tradewind_client::runtime::{Signals, control_runtime, wait_for};
use tradewind_control::port::background;
use tradewind_telemetry::logs;

use super::arguments::{DEFAULT_CONTROL, DemoArguments, DemoCommand};
use super::fleet::DemoFleet;
use super::layout::DemoAddresses;
use super::{control, load, target};
use crate::build_info::unoptimised_warning;
use crate::lab::gate;

pub(crate) fn run(arguments: DemoArguments) -> Result<(), CommandFailure> {
    let control = Http::new(&format!("http://{}", arguments.control), None);
    let Some(command) = arguments.command else { return run_demo(&arguments) };
    let no_demo = |it: CommandFailure| {
        it.next("check that a demo is running, or start one with `tradewind demo`")
    };

    match command {
        DemoCommand::Target { listen, region, name } => target::alone(listen, &region, name),
        DemoCommand::Link { listen, to } => gate::alone(listen, to),
        DemoCommand::Load { nodes, host, rate } => load::alone(&nodes, &host, rate),
        DemoCommand::Status { output } => wait_for(async move {
            let status = control.get("/status").await.map_err(no_demo)?;
            output::print(output, &status, || status_text(&status))
        }),
        change => wait_for(async move {
            control.get("/status").await.map_err(no_demo)?;
            let change = serde_json::to_value(change)
                .map_err(|error| CommandFailure::usage(format!("no such command: {error}")))?;
            let answer = control.json(Method::POST, "/change", Some(&change)).await?;
            say!("{}", answer["done"].as_str().unwrap_or("done"));
            Ok(())
        }),
    }
}

/// Starts the fleet, and runs it until a signal arrives. With `--check`, verifies the fleet and
/// exits instead.
///
/// A signal terminates the process immediately. The demo's data is disposable, so the nodes are not
/// shut down gracefully.
fn run_demo(arguments: &DemoArguments) -> Result<(), CommandFailure> {
    logs::begin("error");
    let directory = std::env::temp_dir().join(format!("tradewind-demo-{}", std::process::id()));
    let runtime = control_runtime(2)?;

    let ended = runtime.block_on(async {
        let mut signals = Signals::new()?;
        tokio::select! {
            biased;
            () = signals.ended() => Ok(()),
            ended = run_fleet(&directory, arguments) => ended,
        }
    });

    runtime.shutdown_background();
    remove(&directory);
    ended
}

async fn run_fleet(directory: &Path, arguments: &DemoArguments) -> Result<(), CommandFailure> {
    let &DemoArguments { check, free_ports, rate, control, .. } = arguments;
    // The default rate takes about 40 % of one core, in an optimised and in an unoptimised build.
    let rate = rate.unwrap_or(if unoptimised_warning().is_some() { 10 } else { 100 });

    let begun = Instant::now();
    let addresses =
        if check || free_ports { DemoAddresses::anywhere()? } else { DemoAddresses::usual() };
    let fleet = DemoFleet::start(directory, addresses, rate).await?;
    let ready = fleet.reached(0, STEP_TIMEOUT).await;

    let banner = fleet.banner(begun.elapsed());
    let own = match control.to_string() {
        usual if usual == DEFAULT_CONTROL => String::new(),
        at => format!("--control {at} "),
    };
    say!("{}", banner.replace("tradewind demo ", &format!("tradewind demo {own}")));

    fleet.load();
    background::spawn(fleet.clone().warn());
    ready?;

    if check {
        return verify(&fleet).await;
    }
    control::serve(control, fleet).await
}

/// Removes the demo's directory. Retries, because disk threads may still write for a moment.
fn remove(directory: &Path) {
    for _ in 0..20 {
        let removed = std::fs::remove_dir_all(directory);
        if removed.is_ok() || !directory.exists() {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Checks what the demo shows: steering, propagation, no failed request.
async fn verify(fleet: &DemoFleet) -> Result<(), CommandFailure> {
    // A busy machine may answer too few requests to show where they are routed.
    if !becomes_true(|| fleet.sent() >= MIN_REQUESTS).await {
        let failure = CommandFailure::not_met(format!("only {} requests completed", fleet.sent()));
        return Err(failure.next("raise --rate, or try again when the machine is less busy"));
    }

    let is_steered = becomes_true(|| fleet.local_share() >= 0.9).await;
    let share = 100.0 * fleet.local_share();
    say!("steering   {share:.0} % of requests are served in their local region");
    if !is_steered {
        return Err(CommandFailure::not_met("requests are not being routed to the nearest target"));
    }

    let client = OrchestratorClient::connect(&fleet.orchestrator_url(), None).await?;
    let text = "id: pushed\ndata:\n  match: { any: [{ path: { exact: /pushed } }] }\n  \
                respond: { status: 200, body: pushed }\n";
    let applied = client.apply(&ClientWrite::all_of(text)?, false).await?;
    let revision = applied.position.map_or(0, |at| at.revision.0);
    say!("{}", propagation_text(&fleet.reached(revision, STEP_TIMEOUT).await?));

    let failures = fleet.failures();
    say!("failures   {failures} of {} requests", fleet.sent());
    let failed = || CommandFailure::not_met(format!("{failures} requests failed"));
    if failures > 0 { Err(failed().evidence(fleet.reason())) } else { Ok(()) }
}

async fn becomes_true(claim: impl Fn() -> bool) -> bool {
    let waiting = async {
        while !claim() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(STEP_TIMEOUT, waiting).await.is_ok()
}

fn status_text(status: &Value) -> String {
    let empty = Vec::new();
    let list = |name: &str| status[name].as_array().unwrap_or(&empty);

    // Build a row for each node.
    let nodes = list("nodes").iter().map(|node| {
        let targets = node["targets"].as_object().into_iter().flatten();
        let shares: Vec<String> =
            targets.map(|(name, share)| format!("{name} {share} %")).collect();
        vec![
            node["node"].as_str().unwrap_or("-").to_string(),
            node["state"].as_str().unwrap_or("-").to_string(),
            node["perSecond"].to_string(),
            node["failed"].to_string(),
            format!("{} ms", node["p50Ms"]),
            shares.join(", "),
        ]
    });

    let heading = ["NODE", "STATE", "REQ/S", "FAILED", "P50", "ANSWERED BY (LAST 2 S)"];
    let mut text = output::table(&heading, nodes.collect());
    text.push_str(&format!(
        "\n\norchestrator {}; {} requests, {} failed",
        status["orchestrator"].as_str().unwrap_or("-"),
        status["sent"],
        status["failures"]
    ));

    // Add notes about an overloaded machine and about slowed targets.
    if let Some(shortfall) = status["shortfall"].as_str() {
        text.push_str(&format!("\n{shortfall}"));
    }
    for target in list("slowed") {
        let name = target["target"].as_str().unwrap_or("-");
        let ms = &target["ms"];
        text.push_str(&format!("\ntarget {name} is slowed by {ms} ms"));
    }
    text
}

/// The number of requests after which the shares of the targets are meaningful.
const MIN_REQUESTS: u64 = 200;
/// The timeout for each step of the start and the check. It is long, so that a busy machine does
/// not fail the demo.
const STEP_TIMEOUT: Duration = Duration::from_mins(2);
