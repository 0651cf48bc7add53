//! Runs the scenarios in their order and prints the results.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;

use super::proxies::{DistanceSimulation, LatencyContender, NodeSetup};
use super::scenario::{self, LatencyPlan, LatencyRun, Scenario, WARM_UP};
use super::workload::{self, Workload};
use super::{cold, pods, report, targets};
use crate::lab::bench::machine::load;
use crate::lab::load::AnyError;

#[derive(Debug, Args)]
pub(crate) struct LatencyArguments {
    /// Scenario to run; each affects the nearest targets or the pods of a region (repeatable)
    /// [default: all scenarios]
    #[arg(long, value_enum, value_delimiter = ',')]
    scenario: Vec<Scenario>,
    /// Number of runs per scenario
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Duration of each run, in seconds; pod scenarios run three times as long, and quiet scenarios
    /// eight times as long
    #[arg(long, default_value_t = 25)]
    seconds: u64,
    /// Average requests per second to each proxy; `overloaded`, the quiet scenarios and the pod
    /// scenarios use their own rates
    #[arg(long, default_value_t = 400.0)]
    rate: f64,
    /// Random seed for request arrival times and service times
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Where to inject the simulated network delay
    #[arg(long, value_enum, default_value_t = DistanceSimulation::Node)]
    distance: DistanceSimulation,
    /// Also measure the least_requests and round_robin policies
    #[arg(long)]
    references: bool,
    /// Run the nodes with a different Tradewind binary
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Also write the results to this file as JSON, except for the `cold` scenario
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

pub(crate) async fn run(arguments: LatencyArguments, directory: &Path) -> Result<(), AnyError> {
    if !(1.0..=5_000.0).contains(&arguments.rate) || arguments.runs == 0 || arguments.seconds < 5 {
        let need = "--rate must be between 1 and 5000, --runs must be at least 1, and --seconds \
            must be at least 5";
        return Err(CommandFailure::usage(need).into());
    }

    let LatencyArguments { scenario, runs, seconds, rate, seed, distance, .. } = arguments;
    let scenarios = if scenario.is_empty() { Scenario::value_variants() } else { &scenario };
    if arguments.references && scenarios.iter().all(|scenario| *scenario == Scenario::Cold) {
        eprintln!("warning: --references has no effect on --scenario cold");
    }

    let ours = NodeSetup { program: arguments.program, distance };
    let contenders = LatencyContender::all(arguments.references)?;
    let plan = LatencyPlan { ours, rate, lasting: Duration::from_secs(seconds), seed };

    let save = |results: &[Value]| {
        let Some(path) = &arguments.json else { return Ok(()) };
        let all = json!({ "runs": runs, "seconds": seconds, "rate": rate, "seed": seed, "scenarios": results });
        std::fs::write(path, format!("{all:#}\n"))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    };

    // Saving now reports a wrong path before the measurements begin.
    let mut results = Vec::new();
    save(&results)?;

    // Run the scenarios with pods, all at the same time.
    let workloads: Vec<_> = scenarios.iter().copied().filter_map(Workload::of).collect();
    if !workloads.is_empty() {
        let flat: Vec<_> = contenders.iter().filter(|it| it.suits_one_region()).cloned().collect();
        results.extend(with_pods(&workloads, &flat, &plan, runs, directory).await?);
        save(&results)?;
    }

    // Run the scenarios with distant targets, one after another.
    let others: Vec<_> =
        scenarios.iter().copied().filter(|it| Workload::of(*it).is_none()).collect();
    if !others.is_empty() {
        results.extend(at_distances(&others, &contenders, &plan, runs, directory).await?);
    }

    Ok(save(&results)?)
}

async fn with_pods(
    workloads: &[Workload],
    contenders: &[LatencyContender],
    plan: &LatencyPlan,
    runs: usize,
    directory: &Path,
) -> Result<Vec<Value>, AnyError> {
    say!(
        "pods       {} per proxy, page service times {:?} ms, seed {}\n\
         a run      {} s warm-up, {} s measured; all pod scenarios run concurrently",
        pods::PODS,
        pods::PAGE_MS,
        plan.seed,
        workload::WARM_UP.as_secs(),
        (plan.lasting * workload::DURATION_FACTOR).as_secs()
    );

    // Collect the runs of each pair of workload and contender, with a new seed for each run.
    let before = load();
    let mut results = Vec::new();
    let mut all = vec![Vec::new(); workloads.len() * contenders.len()];
    for number in 0..runs {
        let own = directory.join(format!("pods-{number}"));
        let plan = LatencyPlan { seed: plan.seed + number as u64, ..plan.clone() };
        let ended = workload::run(workloads, contenders, &plan, &own).await?;
        for (runs, run) in all.iter_mut().zip(ended) {
            runs.push(run);
        }
    }

    // Report each workload.
    for (Workload { scenario, .. }, all) in workloads.iter().zip(all.chunks(contenders.len())) {
        heading(*scenario, runs, &before);
        report::scenario(*scenario, contenders, all);
        results.push(report::json(*scenario, contenders, all));
    }

    Ok(results)
}

async fn at_distances(
    scenarios: &[Scenario],
    contenders: &[LatencyContender],
    plan: &LatencyPlan,
    runs: usize,
    directory: &Path,
) -> Result<Vec<Value>, AnyError> {
    // Describe the setup.
    let LatencyPlan { rate, seed, .. } = *plan;
    let seconds = plan.lasting.as_secs();
    let (from, to) = plan.fault_period();
    say!(
        "\ntargets    {:?} ms RTT, {} concurrent requests each, median service time {} ms\n\
         requests   {rate} per second per proxy ({:.0} % of target capacity) unless overloaded or \
         quiet, seed {seed}\n\
         a run      {} s warm-up, {seconds} s measured; fault injected from {} s to {} s",
        targets::ROUND_TRIPS_MS,
        targets::SERVERS,
        targets::MEDIAN_MS,
        rate / targets::capacity() * 100.0,
        WARM_UP.as_secs(),
        (from - WARM_UP).as_secs_f64(),
        (to - WARM_UP).as_secs_f64()
    );

    // Run each scenario with a new seed for each run, and report it.
    let mut results = Vec::new();
    for scenario in scenarios {
        let before = load();
        let mut starts = Vec::new();
        let mut all: Vec<Vec<LatencyRun>> = contenders.iter().map(|_| Vec::new()).collect();
        for number in 0..runs {
            let own = directory.join(format!("{scenario:?}-{number}"));
            let plan = LatencyPlan { seed: plan.seed + number as u64, ..plan.clone() };
            if *scenario == Scenario::Cold {
                starts.extend(cold::run(&plan, &own).await?);
                continue;
            }

            let ended = scenario::run(*scenario, contenders, &plan, &own).await?;
            for (runs, run) in all.iter_mut().zip(ended) {
                runs.push(run);
            }
        }

        heading(*scenario, runs, &before);
        if *scenario == Scenario::Cold {
            report::cold(&starts);
        } else {
            report::scenario(*scenario, contenders, &all);
            results.push(report::json(*scenario, contenders, &all));
        }
    }

    Ok(results)
}

fn heading(scenario: Scenario, runs: usize, load_before: &str) {
    let name = scenario.name();
    say!("\n{name}: {runs} runs, median (min..max), load average {load_before} to {}", load());
}
