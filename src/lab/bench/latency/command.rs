//! Runs the scenarios in their order and prints the results.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::proxies::{Contender, Distance, NodeSetup};
use super::scenario::{self, Plan, Run, Scenario, WARM_UP};
use super::{cold, report, targets};
use crate::console::failure::Failure;
use crate::console::output::say;
use crate::lab::bench::machine::load;
use crate::lab::load::AnyError;

#[derive(Debug, Args)]
pub(crate) struct LatencyArguments {
    /// What happens to one of the nearest targets (repeatable) [default: all scenarios]
    #[arg(long, value_enum, value_delimiter = ',')]
    scenario: Vec<Scenario>,
    /// Runs of each
    #[arg(long, default_value_t = 5)]
    runs: usize,
    /// Seconds that each run is measured
    #[arg(long, default_value_t = 25)]
    seconds: u64,
    /// Requests a second to each proxy, on average
    #[arg(long, default_value_t = 400.0)]
    rate: f64,
    /// The seed for the arrival times and the service times of requests
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Where the distance to the targets is simulated
    #[arg(long, value_enum, default_value_t = Distance::Node)]
    distance: Distance,
    /// Also measure the policies least_requests and round_robin
    #[arg(long)]
    references: bool,
    /// Another build of this program for the nodes
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

/// Runs and prints everything.
pub(crate) async fn run(arguments: LatencyArguments, directory: &Path) -> Result<(), AnyError> {
    if !(1.0..=5_000.0).contains(&arguments.rate) || arguments.runs == 0 || arguments.seconds < 5 {
        let need = "--rate is from 1 to 5000, --runs at least 1, --seconds at least 5";
        return Err(Failure::usage(need).into());
    }
    let LatencyArguments { scenario, runs, seconds, rate, seed, distance, .. } = arguments;
    let scenarios = if scenario.is_empty() { Scenario::value_variants() } else { &scenario };
    if arguments.references && scenarios.iter().all(|scenario| *scenario == Scenario::Cold) {
        eprintln!("warning: --references has no effect on --scenario cold");
    }
    let contenders = Contender::all(arguments.references)?;
    let ours = NodeSetup { program: arguments.program, distance };
    let plan = Plan { ours, rate, lasting: Duration::from_secs(seconds), seed };
    let (from, to) = plan.trouble();
    say!(
        "targets    {:?} ms away and back, {} requests at a time each, served in {} ms (median)\n\
         requests   {rate} a second to each proxy ({:.0} % of what its targets do), seed {seed}\n\
         a run      {} s of warming up, {seconds} s that count; trouble from {} s to {} s of them",
        targets::ROUND_TRIPS_MS,
        targets::SERVERS,
        targets::MEDIAN_MS,
        rate / targets::capacity() * 100.0,
        WARM_UP.as_secs(),
        (from - WARM_UP).as_secs_f64(),
        (to - WARM_UP).as_secs_f64()
    );
    for scenario in scenarios {
        let (before, mut starts) = (load(), Vec::new());
        let mut all: Vec<Vec<Run>> = contenders.iter().map(|_| Vec::new()).collect();
        for number in 0..runs {
            let own = directory.join(format!("{scenario:?}-{number}"));
            let plan = Plan { seed: plan.seed + number as u64, ..plan.clone() };
            if *scenario == Scenario::Cold {
                starts.extend(cold::run(&plan, &own).await?);
                continue;
            }
            let ended = scenario::run(*scenario, &contenders, &plan, &own).await?;
            all.iter_mut().zip(ended).for_each(|(runs, run)| runs.push(run));
        }
        let word = format!("{scenario:?}").to_lowercase();
        say!("\n{word}: {runs} runs, median (least..most), load {before} to {}", load());
        match scenario {
            Scenario::Cold => report::cold(&starts),
            _ => report::scenario(*scenario, &contenders, &all),
        }
    }
    Ok(())
}
