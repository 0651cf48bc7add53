//! Runs one scenario, in which a proxy balances over eight targets and one target has a temporary
//! fault.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use tradewind_control::port::background;

use super::proxies::{LatencyContender, NodeSetup};
use super::shares::Shares;
use super::targets::{self, InjectedFault, SimulatedTarget};
use crate::lab::bench::certificate::NAME;
use crate::lab::bench::statistics::{mean, quantile};
use crate::lab::load::{AnyError, Arrivals, LoadClientPool, LoadProfile, LoadResults, RequestSet};

/// What happens to one of the nearest targets, or to the pods of one region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Scenario {
    /// No faults
    Steady,
    /// One nearby target responds ten times slower
    Slowed,
    /// One nearby target immediately responds with 503
    Failing,
    /// One nearby target accepts requests but never responds
    Hanging,
    /// One nearby target closes every connection
    Dead,
    /// No faults; one request in ten takes 1.5 s, and each target serves 200 concurrent requests
    Mixed,
    /// The four nearest targets are twenty times slower for a quarter of their requests; each
    /// target serves 200 concurrent requests
    Stalling,
    /// No faults; the load is 130 % of the four nearest targets' capacity; the other targets
    /// serve 200 concurrent requests
    Overloaded,
    /// Two requests per second; one nearby target is always ten times slower
    QuietSlowTarget,
    /// Two requests per second; the four nearest targets are always ten times slower
    QuietSlowRegion,
    /// No faults; a second node starts, with and without a peer that has already measured the
    /// targets
    Cold,
    /// Three proxy instances; each pod pauses for 1.2 s every 20 s
    Pauses,
    /// Pods take 2 s longer for 2 % of attempts
    Stragglers,
    /// Single-worker pods at 60 % load; 3 % of requests take 4 s and are excluded from the results
    Reports,
    /// All pods become four times slower, which raises their load to 73 %
    Slowdown,
    /// Single-worker pods at 90 % load
    Saturated,
    /// One pod immediately responds with 404
    Errors,
    /// Single-worker pods at 75 % load that send the headers immediately and the body after
    /// processing
    Streams,
}

/// The settings of a run.
#[derive(Clone, Debug)]
pub(super) struct LatencyPlan {
    pub(super) ours: NodeSetup,
    /// The average number of requests per second.
    pub(super) rate: f64,
    /// How long requests are measured after the warm-up.
    pub(super) lasting: Duration,
    pub(super) seed: u64,
}

/// The results of one run of one proxy.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LatencyRun {
    /// The mean latency of good responses, in milliseconds.
    pub(super) mean: f64,
    pub(super) median: f64,
    pub(super) p99: f64,
    pub(super) requests: usize,
    pub(super) errors: usize,
    /// The number of requests that the targets received, including retries and hedges.
    pub(super) attempts: usize,
    /// The faulty target's share of the traffic before its fault.
    pub(super) before: f64,
    /// The seconds until the faulty target had less than `LEFT_SHARE` of the traffic. Infinite if that
    /// never happened.
    pub(super) left: f64,
    /// The seconds from the target's recovery until it had regained half of its share. Infinite if
    /// that never happened.
    pub(super) back: f64,
}

impl LatencyRun {
    /// Summarises `outcome`. The figures about the faulty target are left at 0.
    pub(super) fn of(outcome: &LoadResults, attempts: usize) -> LatencyRun {
        let times = outcome.times();
        LatencyRun {
            mean: mean(&times),
            median: quantile(&times, 0.5),
            p99: quantile(&times, 0.99),
            requests: outcome.samples.len(),
            errors: outcome.errors(),
            attempts,
            ..LatencyRun::default()
        }
    }

    /// The retries and hedges, as a share of the requests.
    pub(super) fn extra_share(&self) -> f64 {
        self.attempts.saturating_sub(self.requests) as f64 / self.requests.max(1) as f64
    }
}

impl Scenario {
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// How many of the nearest targets are always slow. These scenarios have few requests.
    pub(super) fn slow_targets(self) -> usize {
        match self {
            Scenario::QuietSlowTarget => 1,
            Scenario::QuietSlowRegion => NEAR_TARGETS,
            _ => 0,
        }
    }

    pub(super) fn fault(self) -> InjectedFault {
        match self {
            Scenario::Slowed => InjectedFault::Slow(10.0),
            Scenario::Stalling => InjectedFault::Stalling,
            Scenario::Failing => InjectedFault::Failing,
            Scenario::Hanging => InjectedFault::Hanging,
            Scenario::Dead => InjectedFault::Dead,
            _ => InjectedFault::None,
        }
    }
}

impl LatencyPlan {
    /// When the fault begins and ends, relative to the start of the run.
    pub(super) fn fault_period(&self) -> (Duration, Duration) {
        (WARM_UP + self.lasting.mul_f64(0.2), WARM_UP + self.lasting.mul_f64(0.6))
    }
}

/// Builds a load of independent clients, with `rate` requests per second on average. Connections
/// are opened on demand, so hanging requests do not delay new ones.
pub(super) fn load(rate: f64, lasting: Duration, seed: u64) -> LoadProfile {
    let arrivals = Arrivals::Random(rate, seed);
    LoadProfile { arrivals, connections: CONNECTIONS, lasting, ..LoadProfile::default() }
}

pub(super) fn requests() -> RequestSet {
    RequestSet::get(NAME, "/", Some(targets::RESPONSE_BYTES))
}

/// Runs one scenario for all proxies at the same time, so that disturbances of the machine affect
/// all alike. Each proxy has its own targets. The seed determines the arrival and service times.
pub(super) async fn run(
    scenario: Scenario,
    contenders: &[LatencyContender],
    plan: &LatencyPlan,
    directory: &Path,
) -> Result<Vec<LatencyRun>, AnyError> {
    // Start all targets first. Later, an outgoing connection could take a port that they need.
    let mut worlds = Vec::new();
    for _ in contenders {
        worlds.push(SimulatedTarget::all(plan.seed).await?);
    }

    // Adapt the targets to the scenario.
    for targets in &worlds {
        match scenario {
            Scenario::Mixed => targets.iter().for_each(SimulatedTarget::mix_durations),
            Scenario::Stalling => targets.iter().for_each(SimulatedTarget::add_servers),
            Scenario::Overloaded => {
                targets[NEAR_TARGETS..].iter().for_each(SimulatedTarget::add_servers)
            }
            _ => {}
        }
        targets[..scenario.slow_targets()].iter().for_each(|it| it.set(Scenario::Slowed.fault()));
    }

    // Start each proxy in front of its own targets.
    let mut running = Vec::new();
    for (contender, targets) in contenders.iter().zip(&worlds) {
        let proxy =
            contender.start(directory, targets, primaries(scenario, plan.rate), &plan.ours)?;
        proxy.process.wait_until_up(&LoadClientPool::new(proxy.at, &requests())).await?;
        running.push(proxy);
    }

    // Measure all proxies at the same time.
    let start = |(proxy, targets): (_, Vec<SimulatedTarget>)| {
        background::spawn(measure_proxy(scenario, proxy, targets, plan.clone()))
    };
    let at = running.iter().map(|proxy| proxy.at);
    let ending: Vec<_> = at.zip(worlds).map(start).collect();
    let mut runs = Vec::new();
    for run in ending {
        runs.push(run.await?);
    }

    // The proxies are kept running until all measurements have finished.
    drop(running);
    Ok(runs)
}

/// How many of the nearest targets an operator would make primaries: the fewest pairs that carry the
/// usual load. Backups take over only on failures, so fewer primaries would be overloaded.
fn primaries(scenario: Scenario, rate: f64) -> usize {
    const MAX_UTILISATION: f64 = 0.8;

    let has_spare_servers = matches!(scenario, Scenario::Mixed | Scenario::Stalling);
    if has_spare_servers || scenario.slow_targets() > 0 {
        return 2;
    }

    let pair_capacity = 2.0 * targets::capacity() / targets::ROUND_TRIPS_MS.len() as f64;
    2 * (rate / (MAX_UTILISATION * pair_capacity)).ceil() as usize
}

async fn measure_proxy(
    scenario: Scenario,
    at: SocketAddr,
    targets: Vec<SimulatedTarget>,
    plan: LatencyPlan,
) -> LatencyRun {
    // Schedule the beginning and the end of the fault.
    let begun = Instant::now();
    let (from, to) = plan.fault_period();
    let is_quiet = scenario.slow_targets() > 0;
    let faulty = match scenario {
        Scenario::Stalling => &targets[..NEAR_TARGETS],
        _ if is_quiet => &[],
        _ => &targets[..1],
    };
    let injecting = async {
        tokio::time::sleep_until((begun + from).into()).await;
        for target in faulty {
            target.set(scenario.fault());
        }

        tokio::time::sleep_until((begun + to).into()).await;
        for target in faulty {
            target.set(InjectedFault::None);
        }
    };

    // Send the requests meanwhile, and discard those of the warm-up.
    let near_capacity = targets::capacity() * NEAR_TARGETS as f64 / targets.len() as f64;
    let (rate, end) = match scenario {
        Scenario::Overloaded => (OVERLOAD * near_capacity, WARM_UP + plan.lasting),
        _ if is_quiet => (QUIET_RATE, WARM_UP + plan.lasting * QUIET_DURATION_FACTOR),
        _ => (plan.rate, WARM_UP + plan.lasting),
    };
    let asking = load(rate, end, plan.seed).measure(LoadClientPool::new(at, &requests()));
    let (mut outcome, ()) = tokio::join!(asking, injecting);
    outcome.samples.retain(|sample| sample.due >= WARM_UP);

    // Collect when each target received a request.
    let came = targets.iter().enumerate().flat_map(|(number, target)| {
        target.arrival_times(begun).into_iter().map(move |at| (at, number))
    });
    let attempts = came.clone().filter(|(at, _)| *at >= WARM_UP.as_secs_f64()).count();
    let shares = Shares::new(came.collect());

    // Work out how fast the proxy left the faulty target, and how fast it came back.
    let [warm, from, to, end] = [WARM_UP, from, to, end].map(|at| at.as_secs_f64());
    let before = shares.of(FAULTY_TARGET, warm, from).unwrap_or(0.0);
    LatencyRun {
        before,
        left: shares.until(FAULTY_TARGET, (from, to), |share| share < LEFT_SHARE),
        back: shares.until(FAULTY_TARGET, (to, end), |share| share >= before / 2.0),
        ..LatencyRun::of(&outcome, attempts)
    }
}

/// The index of the faulty target, which is one of the two nearest.
const FAULTY_TARGET: usize = 0;
/// The number of targets in the proxy's region.
const NEAR_TARGETS: usize = 4;
/// The load in the scenario `Overloaded`, relative to the capacity of the near targets.
const OVERLOAD: f64 = 1.3;
/// The requests per second of the quiet scenarios, and how many times as long they run.
const QUIET_RATE: f64 = 2.0;
const QUIET_DURATION_FACTOR: u32 = 8;
/// The share of the traffic below which a proxy is considered to have left a target.
pub(super) const LEFT_SHARE: f64 = 0.05;
/// The unmeasured time in which the proxies learn about their targets.
pub(super) const WARM_UP: Duration = Duration::from_secs(5);
/// The maximum number of concurrent connections to one proxy.
const CONNECTIONS: usize = 2_048;
