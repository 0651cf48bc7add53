//! The command line of `tradewind bench`.

use std::net::SocketAddr;

use clap::Subcommand;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_client::runtime::run_control;
use tradewind_platform::os;
use tradewind_telemetry::logs;

use super::changes::{self, ChangesArguments};
use super::latency::command::{self as latency, LatencyArguments};
use super::machine::load;
use super::page::{self, PageArguments};
use super::proxy_arguments::ProxyArguments;
use super::soak::{self, SoakArguments};
use super::updates::{self, UpdatesArguments};
use super::{fleet, origin, proxy, push};
use crate::build_info::unoptimised_warning;
use crate::lab::load::AnyError;

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure propagation of one rule to many simulated nodes, or of many updates to real nodes
    /// (--nodes)
    Fleet {
        /// Number of simulated nodes (followers) to run in this process
        #[arg(long, default_value_t = 1000)]
        followers: usize,
        /// Number of rules to create before the benchmark starts
        #[arg(long, default_value_t = 100)]
        rules: usize,
        /// Number of pushes of each kind
        #[arg(long, default_value_t = 20)]
        rounds: usize,
        #[command(flatten)]
        updates: UpdatesArguments,
    },
    /// Measure latency with distant, faulty and busy targets, and compare it with nginx, HAProxy
    /// and Envoy
    Latency(LatencyArguments),
    /// Benchmark a node's request handling against other installed proxies
    Proxy(ProxyArguments),
    /// Measure the time from pushing a rule to the first request that uses it
    Push {
        /// Number of rules on the node (repeatable)
        #[arg(long, value_delimiter = ',', default_values_t = [10, 10_000, 100_000])]
        rules: Vec<usize>,
        /// Number of times to push a rule
        #[arg(long, default_value_t = 200)]
        pushes: usize,
    },
    /// Measure how rule changes under load affect the requests and WebSockets of other rules
    Changes(ChangesArguments),
    /// Run a mixed load for 30 minutes, and exit with code 1 if memory use, open files or threads
    /// grow
    Soak(SoakArguments),
    /// Measure the orchestrator's memory use, write latency and dashboard overhead with a large
    /// fleet
    Page(PageArguments),
    /// Run the origin server used by the benchmarks
    #[command(hide = true)]
    Origin {
        #[arg(long)]
        listen: SocketAddr,
        /// Response size in bytes
        #[arg(long, default_value_t = 1024)]
        size: usize,
    },
}

pub(crate) fn run(command: BenchCommand) -> Result<(), CommandFailure> {
    logs::begin("error");

    // Handle the commands that measure nothing.
    if let BenchCommand::Origin { listen, size } = command {
        return origin::alone(listen, size).map_err(as_failure);
    }
    if let BenchCommand::Proxy(arguments) = &command
        && arguments.show_config
    {
        return proxy::show_config(arguments).map_err(as_failure);
    }

    // Describe the conditions of the measurement.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    say!("machine    {cores} cores, load {}", load());
    if let Some(warning) = unoptimised_warning() {
        say!("warning    {warning}");
    }
    if os::proc_path("self").is_none() {
        say!("warning    CPU time and memory are measured only on Linux, and are shown as 0 here");
    }

    // Run the benchmark in a temporary directory.
    let directory = std::env::temp_dir().join(format!("tradewind-bench-{}", std::process::id()));
    std::fs::create_dir_all(&directory)
        .map_err(|error| CommandFailure::failed(error.to_string()))?;

    let measured = run_control(async {
        let measured = match command {
            BenchCommand::Fleet { rules, updates, .. } if updates.nodes.is_some() => {
                updates::run(&updates, rules, &directory).await
            }
            BenchCommand::Fleet { followers, rules, rounds, .. } => {
                fleet::run((followers, rules, rounds), &directory).await
            }
            BenchCommand::Page(arguments) => page::run(&arguments, &directory).await,
            BenchCommand::Latency(arguments) => latency::run(arguments, &directory).await,
            BenchCommand::Push { rules, pushes } => push::run(&rules, pushes, &directory).await,
            BenchCommand::Proxy(arguments) => proxy::run(&arguments, &directory).await,
            BenchCommand::Changes(arguments) => changes::run(&arguments, &directory).await,
            BenchCommand::Soak(arguments) => soak::run(&arguments, &directory).await,
            BenchCommand::Origin { .. } => Ok(()),
        };
        measured.map_err(as_failure)
    });

    let _ = std::fs::remove_dir_all(&directory);
    measured
}

fn as_failure(error: AnyError) -> CommandFailure {
    error
        .downcast::<CommandFailure>()
        .map_or_else(|error| CommandFailure::failed(error.to_string()), |it| *it)
}
