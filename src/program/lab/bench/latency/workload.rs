//! The scenarios with pods in one region. They need little CPU time, so all of them run at once.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tradewind_control::port::background;

use super::pods::{self, Application, REPORT_PATH};
use super::proxies::LatencyContender;
use super::scenario::{LatencyPlan, LatencyRun, Scenario, load, requests};
use super::targets::RESPONSE_BYTES;
use crate::lab::bench::certificate::NAME;
use crate::lab::load::{AnyError, LoadClientPool, RequestSet};

/// The size and the traffic of a scenario with pods.
#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub(super) scenario: Scenario,
    /// The number of proxy instances, which share the pods and the requests.
    instances: usize,
    /// The number of workers in each pod.
    workers: usize,
    /// Requests per second.
    rate: f64,
}

impl Workload {
    /// Returns the workload of a scenario with pods, or `None` for any other scenario.
    pub(super) fn of(scenario: Scenario) -> Option<Workload> {
        let (instances, workers, rate) = match scenario {
            Scenario::Pauses => (3, 16, 90.0),
            Scenario::Stragglers | Scenario::Errors => (1, 16, 60.0),
            Scenario::Reports => (1, 1, 20.0),
            Scenario::Slowdown => (1, 4, 46.7),
            Scenario::Saturated => (1, 1, 57.6),
            Scenario::Streams => (1, 1, 48.0),
            _ => return None,
        };
        Some(Workload { scenario, instances, workers, rate })
    }

    async fn measure(
        self,
        proxies: Vec<SocketAddr>,
        application: Arc<Application>,
        plan: LatencyPlan,
    ) -> LatencyRun {
        let is_report = move |number: usize| {
            self.scenario == Scenario::Reports
                && SmallRng::seed_from_u64(plan.seed << 32 ^ number as u64)
                    .random_bool(REPORT_SHARE)
        };

        // Spread requests for pages over all proxy instances, and send reports to the first.
        let pages: Vec<_> = proxies.iter().map(|at| LoadClientPool::new(at, &requests())).collect();
        let reports = LoadClientPool::new(
            proxies[0],
            &RequestSet::get(NAME, REPORT_PATH, Some(RESPONSE_BYTES)),
        );
        let ask = move |number| {
            let clients = if is_report(number) { &reports } else { &pages[number % pages.len()] };
            let clients = clients.clone();
            async move { clients.ask(number, |_| ()).await.is_ok() }
        };

        // Send the load.
        application.measured_from.get_or_init(|| Instant::now() + WARM_UP);
        let mut load = load(self.rate, WARM_UP + plan.lasting * DURATION_FACTOR, plan.seed);
        load.connections = CONNECTIONS;
        let mut outcome = load.time(ask).await;

        let requests = outcome.samples.iter().filter(|sample| sample.due >= WARM_UP).count();
        // Successful reports are excluded from the latencies, but failed reports are still errors.
        let measured = outcome.samples.into_iter().enumerate().filter(|(number, sample)| {
            sample.due >= WARM_UP && !(sample.good && is_report(*number))
        });
        outcome.samples = measured.map(|(_, sample)| sample).collect();

        LatencyRun { requests, ..LatencyRun::of(&outcome, application.received.load(Relaxed)) }
    }
}

/// Runs each workload once for each proxy. The results are ordered by workload, and then by proxy.
pub(super) async fn run(
    workloads: &[Workload],
    contenders: &[LatencyContender],
    plan: &LatencyPlan,
    directory: &Path,
) -> Result<Vec<LatencyRun>, AnyError> {
    // Start the pods and the proxies for each pair of workload and contender.
    let mut running = Vec::new();
    let mut measurements = Vec::new();
    for workload in workloads {
        for contender in contenders {
            let (application, pods) =
                pods::start(workload.scenario, workload.workers, plan.seed).await?;

            let mut addresses = Vec::new();
            for instance in 0..workload.instances {
                let own = directory.join(format!("{}-{instance}", workload.scenario.name()));
                let proxy = contender.start_for_pods(&own, &pods, &plan.ours)?;
                addresses.push(proxy.at);
                running.push(proxy);
            }
            measurements.push(workload.measure(addresses, application, plan.clone()));
        }
    }

    for proxy in &running {
        proxy.process.wait_until_up(&LoadClientPool::new(proxy.at, &requests())).await?;
    }

    // Run all measurements at once, and give up if the machine cannot keep up.
    let measuring: Vec<_> = measurements.into_iter().map(background::spawn).collect();
    let mut overloaded = background::spawn(overload());
    let mut runs = Vec::new();
    for run in measuring {
        tokio::select! {
            run = run => runs.push(run?),
            _ = &mut overloaded => {
                return Err("this machine cannot keep up with the request rate; stop other \
                    workloads, or select fewer scenarios with --scenario".into());
            }
        }
    }

    overloaded.abort();
    Ok(runs)
}

/// Returns once this process is so overloaded that the results would reflect the machine instead of
/// the proxies.
async fn overload() {
    let mut late_ticks = 0;
    while late_ticks < MAX_LATE_TICKS {
        let begun = Instant::now();
        tokio::time::sleep(TICK).await;
        late_ticks = if begun.elapsed() > 2 * TICK { late_ticks + 1 } else { 0 };
    }
}

pub(super) const WARM_UP: Duration = Duration::from_secs(10);
/// The factor by which the scenarios with pods are measured longer than `--seconds`. Their request
/// rates are lower, so it takes longer to collect enough samples for a p99.
pub(super) const DURATION_FACTOR: u32 = 3;
const TICK: Duration = Duration::from_millis(50);
const MAX_LATE_TICKS: u32 = 10;
const REPORT_SHARE: f64 = 0.03;
/// The connection limit, which is enough for several seconds of requests.
const CONNECTIONS: usize = 512;
