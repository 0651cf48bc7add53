//! A second node that starts with the latencies of its peer, or with none.
//!
//! The first node has traffic all the time. The second one starts beside it, in front of the same
//! targets; its first requests are compared with its own mean once it is settled. So few requests
//! scatter by a tenth; several second nodes start at a time, each in a world of its own.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tradewind_control::port::background;

use super::proxies::OwnNode;
use super::scenario::{Plan, WARM_UP, load, requests};
use super::targets::Target;
use crate::console::http::Http;
use crate::lab::bench::peers::Peer;
use crate::lab::bench::statistics::mean;
use crate::lab::load::{AnyError, Clients, Sample};

/// What came of one cold start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cold {
    pub(super) with_peer: bool,
    /// Mean of the first requests, in milliseconds.
    pub(super) first: f64,
    /// Mean of those after it had settled.
    pub(super) settled: f64,
    pub(super) errors: usize,
}

/// A world: its targets, the node that knows them, and where that one's operators reach it.
struct World {
    plan: Plan,
    directory: PathBuf,
    targets: Vec<Target>,
    first: Peer,
    control: SocketAddr,
}

/// `PAIRS` cold starts with a peer and as many without, all at the same time. The two of a pair
/// have the same seed.
pub(super) async fn run(plan: &Plan, directory: &Path) -> Result<Vec<Cold>, AnyError> {
    // All ports are chosen before any connection is opened, which may use one of them.
    let mut opened = Vec::new();
    for number in 0..2 * PAIRS {
        let seed = plan.seed.wrapping_mul(PAIRS).wrapping_add(number / 2);
        opened.push((Plan { seed, ..plan.clone() }, Target::all(seed).await?));
    }
    let mut worlds = Vec::new();
    for (number, (plan, targets)) in opened.into_iter().enumerate() {
        let directory = directory.join(number.to_string());
        let first = plan.ours.start(&directory.join("first"), &targets, OwnNode::DEFAULT, None);
        let (first, control) = first?;
        first.process.answers(&Clients::new(first.at, &requests())).await?;
        worlds.push(World { plan, directory, targets, first, control });
    }
    let start = |(number, world)| background::spawn(one(world, number % 2 == 0));
    let starting: Vec<_> = worlds.into_iter().enumerate().map(start).collect();
    // The processes end after all measurements.
    let (mut starts, mut ended) = (Vec::new(), Vec::new());
    for start in starting {
        let (cold, nodes) = start.await??;
        ended.push(nodes);
        starts.push(cold);
    }
    Ok(starts)
}

/// What came of one, and its two nodes, which run on.
async fn one(world: World, with_peer: bool) -> Result<(Cold, [Peer; 2]), AnyError> {
    let World { plan, directory, targets, first, control } = world;
    // From the second one's first request on each node has half of the traffic: the targets have as
    // much to do as before.
    let rate = plan.rate * SHARE;
    let (joined, after) = (WARM_UP + JOINING, SETTLING + plan.lasting);
    let (begun, clients) = (Instant::now(), Clients::new(first.at, &requests()));
    let known = async {
        load(rate, joined, plan.seed).measure(clients.clone()).await;
        load(rate / 2.0, after, !plan.seed).measure(clients.clone()).await;
    };
    let second = async {
        tokio::time::sleep_until((begun + WARM_UP).into()).await;
        let seed = with_peer.then_some(control);
        let (second, control) =
            plan.ours.start(&directory.join("second"), &targets, OwnNode::DEFAULT, seed)?;
        let node = Http::new(&format!("http://{control}"), None);
        tokio::time::sleep_until((begun + joined).into()).await;
        // Else the comparison would be of nothing. A slow machine needs longer than `JOINING`.
        let knows = async || {
            let info = node.get("/v1/latency-info").await.ok()?;
            Some(!info["targets"].as_object()?.is_empty())
        };
        while knows().await != Some(with_peer) {
            if begun.elapsed() > 5 * joined {
                return Err("the second node does not know what it should".into());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        // Its clients come at other times than the first one's.
        let load = load(rate / 2.0, after, plan.seed ^ 0x5eed);
        Ok::<_, AnyError>((load.measure(Clients::new(second.at, &requests())).await, second))
    };
    let ((), second) = tokio::join!(known, second);
    let (outcome, second) = second?;
    let times = |samples: &[Sample]| {
        let good = samples.iter().filter(|sample| sample.good);
        mean(&good.map(|sample| sample.ms).collect::<Vec<f64>>())
    };
    let samples = &outcome.samples;
    let settled = samples.partition_point(|sample| sample.due < SETTLING);
    let cold = Cold {
        with_peer,
        first: times(&samples[..FIRST.min(samples.len())]),
        settled: times(&samples[settled..]),
        errors: outcome.errors(),
    };
    Ok((cold, [first, second]))
}

/// Of the requests a second of the other scenarios: little enough that two nodes, of which neither
/// sees the other's queues, do not get into each other's way. What counts here is what is known.
pub(super) const SHARE: f64 = 0.4;
/// Starts of a kind at a time: with the others' share of the traffic, as many requests a second
/// altogether as three proxies have in the other scenarios.
const PAIRS: u64 = 4;
/// Requests that count as the first ones.
pub(super) const FIRST: usize = 50;
/// From the second node's start until its traffic comes: as long as a load balancer needs to see
/// that it is ready, for the node with a peer and the one without.
const JOINING: Duration = Duration::from_secs(3);
/// From its first request until it counts as settled.
const SETTLING: Duration = Duration::from_secs(5);
