//! Measures the cold start of a second node, with and without latencies from a peer.
//!
//! The first node has traffic throughout. The second node starts in front of the same targets, and
//! its first requests are compared with its own mean after it has settled. The mean of so few
//! requests varies by 10 %, so several independent setups run at the same time.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tradewind_client::http::Http;
use tradewind_control::port::background;

use super::proxies::OwnNode;
use super::scenario::{LatencyPlan, WARM_UP, load, requests};
use super::targets::SimulatedTarget;
use crate::lab::bench::peers::RunningProxy;
use crate::lab::bench::statistics::mean;
use crate::lab::load::{AnyError, LoadClientPool, TimedRequest};

/// The results of one cold start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cold {
    pub(super) with_peer: bool,
    /// The mean latency of the first requests, in milliseconds.
    pub(super) first: f64,
    /// The mean latency after the node has settled, in milliseconds.
    pub(super) settled: f64,
    pub(super) errors: usize,
}

/// One independent setup: its targets, its first node, and that node's peer port.
struct World {
    plan: LatencyPlan,
    directory: PathBuf,
    targets: Vec<SimulatedTarget>,
    first: RunningProxy,
    control: SocketAddr,
}

/// Runs `PAIRS` cold starts with a peer and as many without, all at the same time. Both starts of a
/// pair use the same seed.
pub(super) async fn run(plan: &LatencyPlan, directory: &Path) -> Result<Vec<Cold>, AnyError> {
    // All ports are bound first, because an outgoing connection could otherwise take one of them.
    let mut opened = Vec::new();
    for number in 0..2 * PAIRS {
        let seed = plan.seed.wrapping_mul(PAIRS).wrapping_add(number / 2);
        opened.push((LatencyPlan { seed, ..plan.clone() }, SimulatedTarget::all(seed).await?));
    }

    let mut worlds = Vec::new();
    for (number, (plan, targets)) in opened.into_iter().enumerate() {
        let directory = directory.join(number.to_string());
        let first = plan.ours.start(&directory.join("first"), &targets, OwnNode::DEFAULT, None);
        let (first, control) = first?;
        first.process.wait_until_up(&LoadClientPool::new(first.at, &requests())).await?;
        worlds.push(World { plan, directory, targets, first, control });
    }

    let start = |(number, world)| background::spawn(measure_cold_start(world, number % 2 == 0));
    let starting: Vec<_> = worlds.into_iter().enumerate().map(start).collect();

    // The nodes are kept running until all measurements have finished.
    let mut starts = Vec::new();
    let mut ended = Vec::new();
    for start in starting {
        let (cold, nodes) = start.await??;
        ended.push(nodes);
        starts.push(cold);
    }

    Ok(starts)
}

/// Measures one cold start. Also returns both nodes, which keep running.
async fn measure_cold_start(
    world: World,
    with_peer: bool,
) -> Result<(Cold, [RunningProxy; 2]), AnyError> {
    let World { plan, directory, targets, first, control } = world;

    // Once the second node has joined, each node gets half of the traffic, so the load on the
    // targets stays the same.
    let rate = plan.rate * RATE_SHARE;
    let joined = WARM_UP + JOIN_DELAY;
    let after = SETTLING_TIME + plan.lasting;
    let begun = Instant::now();
    let clients = LoadClientPool::new(first.at, &requests());

    // Keep the first node under load throughout.
    let known = async {
        load(rate, joined, plan.seed).measure(clients.clone()).await;
        load(rate / 2.0, after, !plan.seed).measure(clients.clone()).await;
    };

    // After the warm-up, start the second node and measure its requests.
    let second = async {
        tokio::time::sleep_until((begun + WARM_UP).into()).await;
        let seed = with_peer.then_some(control);
        let (second, control) =
            plan.ours.start(&directory.join("second"), &targets, OwnNode::DEFAULT, seed)?;
        let node = Http::new(&format!("http://{control}"), None);
        tokio::time::sleep_until((begun + joined).into()).await;

        // Wait until the node has learnt latencies from its peer, or, without a peer, until it
        // answers that it has none. A slow machine needs longer than `JOIN_DELAY` for that.
        let knows = async || {
            let info = node.get("/v1/latency-info").await.ok()?;
            Some(!info["targets"].as_object()?.is_empty())
        };
        while knows().await != Some(with_peer) {
            if begun.elapsed() > 5 * joined {
                return Err(
                    "timed out waiting for the second node to report the expected target latencies"
                        .into(),
                );
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }

        // A different seed gives the second node its own arrival times.
        let load = load(rate / 2.0, after, plan.seed ^ 0x5eed);
        Ok::<_, AnyError>((load.measure(LoadClientPool::new(second.at, &requests())).await, second))
    };

    let ((), second) = tokio::join!(known, second);
    let (outcome, second) = second?;

    // Compare the first requests with those after the node has settled.
    let times = |samples: &[TimedRequest]| {
        let good = samples.iter().filter(|sample| sample.good);
        mean(&good.map(|sample| sample.ms).collect::<Vec<f64>>())
    };
    let samples = &outcome.samples;
    let settled = samples.partition_point(|sample| sample.due < SETTLING_TIME);
    let cold = Cold {
        with_peer,
        first: times(&samples[..COLD_REQUESTS.min(samples.len())]),
        settled: times(&samples[settled..]),
        errors: outcome.errors(),
    };
    Ok((cold, [first, second]))
}

/// The request rate of a cold start, as a share of the rate in other scenarios.
///
/// Neither node sees the queues that the other causes at the targets. The rate is low enough for
/// that not to matter, so that the result depends only on their knowledge of latencies.
pub(super) const RATE_SHARE: f64 = 0.4;
/// The number of concurrent cold starts of each kind. Together they get about as many requests as
/// three proxies do in the other scenarios.
const PAIRS: u64 = 4;
/// The number of requests that are measured as the cold phase.
pub(super) const COLD_REQUESTS: usize = 50;
/// The time from the second node's start to its first request, with or without a peer. A load
/// balancer needs about this long to see that the node is ready.
const JOIN_DELAY: Duration = Duration::from_secs(3);
/// The time from the second node's first request until it is considered settled.
const SETTLING_TIME: Duration = Duration::from_secs(5);
