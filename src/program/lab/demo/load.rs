//! The demo's requests through a node, and the targets that answered them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use tradewind_client::failure::CommandFailure;
use tradewind_client::runtime::{Signals, run_control};
use tradewind_control::port::background;
use tradewind_model::lock::Locked;
use tradewind_telemetry::logs;

use super::target::TARGET_HEADER;
use crate::lab::load::{
    AnyError, Arrivals, LoadClientPool, LoadProfile, RESPONSE_TIMEOUT, RequestSet,
};

/// The results of the requests through one node.
#[derive(Default)]
pub(super) struct NodeTally {
    pub(super) sent: AtomicU64,
    pub(super) failed: AtomicU64,
    recent: Mutex<VecDeque<DemoSample>>,
    /// The reason for the first failure.
    why: OnceLock<String>,
}

struct DemoSample {
    at: Instant,
    took: Duration,
    /// The target that answered, or `None` if the request failed.
    target: Option<String>,
}

/// The results of the last two seconds.
pub(super) struct Recent {
    pub(super) count: usize,
    pub(super) failed: usize,
    pub(super) p50: Duration,
    pub(super) by_target: BTreeMap<String, usize>,
}

impl NodeTally {
    fn note(&self, took: Duration, answered: Result<String, AnyError>) {
        self.sent.fetch_add(1, Relaxed);
        if let Err(why) = &answered {
            self.failed.fetch_add(1, Relaxed);
            self.why.get_or_init(|| format!("{why} after {took:.1?}"));
        }

        let at = Instant::now();
        let mut recent = self.recent.locked();
        recent.push_back(DemoSample { at, took, target: answered.ok() });
        while recent.front().is_some_and(|old| at.duration_since(old.at) > WINDOW) {
            recent.pop_front();
        }
    }

    pub(super) fn why(&self) -> Option<&str> {
        self.why.get().map(String::as_str)
    }

    pub(super) fn recent(&self) -> Recent {
        let recent = self.recent.locked();
        let fresh = || recent.iter().filter(|sample| sample.at.elapsed() <= WINDOW);
        let mut times: Vec<Duration> = fresh().map(|sample| sample.took).collect();
        times.sort();

        let mut by_target: BTreeMap<String, usize> = BTreeMap::new();
        for target in fresh().filter_map(|sample| sample.target.clone()) {
            *by_target.entry(target).or_default() += 1;
        }

        let p50 = times.get(times.len() / 2).copied().unwrap_or_default();
        let failed = times.len() - by_target.values().sum::<usize>();
        Recent { count: times.len(), failed, p50, by_target }
    }
}

/// Calls `send` up to `rate` times a second until the process ends, and slows down if responses do
/// not keep up.
///
/// `send` returns the tally of the node that it used, and the target that answered.
pub(super) fn drive<F>(rate: u32, send: impl Fn(usize) -> F + Send + Sync + 'static)
where
    F: Future<Output = (Arc<NodeTally>, Result<String, AnyError>)> + Send + 'static,
{
    if rate == 0 {
        return;
    }

    let arrivals = Arrivals::AtMost(rate.into());
    let load = LoadProfile { arrivals, connections: MAX_IN_FLIGHT, ..LoadProfile::default() };
    background::spawn(load.drive(move |number, _| {
        let sending = send(number);
        async move {
            let begun = Instant::now();
            let (tally, answered) = sending.await;
            let took = begun.elapsed();

            // Do not count a failure that comes long after the timeout. It means that the machine
            // stalled, which is not the node's fault.
            if answered.is_ok() || took < RESPONSE_TIMEOUT + WINDOW {
                tally.note(took, answered);
            }
        }
    }));
}

/// Sends at most `rate` requests a second to one traffic port (`HOST:PORT`).
fn start(at: &str, requests: &RequestSet, rate: u32, tally: Arc<NodeTally>) {
    let clients = LoadClientPool::new(at, requests);
    drive(rate, move |number| {
        let clients = clients.clone();
        let tally = tally.clone();
        async move {
            let answer = clients.ask(number, |it| it.header(TARGET_HEADER).map(str::to_string));
            (
                tally,
                answer
                    .await
                    .and_then(|it| it.ok_or("the response did not come from a target".into())),
            )
        }
    });
}

/// Runs `tradewind demo load`.
pub(super) fn alone(nodes: &[String], host: &str, rate: u32) -> Result<(), CommandFailure> {
    if nodes.is_empty() {
        return Err(CommandFailure::usage("--node URL is required; pass it once for each node"));
    }

    logs::begin("info");
    run_control(async move {
        let mut signals = Signals::new()?;

        // Start the load on each node.
        let mut tallies = Vec::new();
        for node in nodes {
            let url = node.trim_start_matches("http://");
            let (at, path) = url.split_once('/').unwrap_or((url, ""));
            let at = if at.contains(':') { at.to_string() } else { format!("{at}:80") };
            let tally = Arc::new(NodeTally::default());
            start(&at, &RequestSet::get(host, &format!("/{path}"), None), rate, tally.clone());
            tallies.push(tally);
        }

        // Log the results periodically until a signal arrives.
        loop {
            tokio::select! {
                () = tokio::time::sleep(LOG_INTERVAL) => {}
                () = signals.ended() => return Ok(()),
            }

            for (node, tally) in nodes.iter().zip(&tallies) {
                let recent = tally.recent();
                tracing::info!(
                    %node, count = recent.count, failed = recent.failed,
                    p50_ms = recent.p50.as_secs_f64() * 1e3, targets = ?recent.by_target,
                    "traffic in the last two seconds"
                );
            }
        }
    })
}

/// The period that `NodeTally::recent` covers.
const WINDOW: Duration = Duration::from_secs(2);
/// The maximum number of concurrent requests per node. It is enough for the default rate even if
/// the nearest target takes 300 ms.
const MAX_IN_FLIGHT: usize = 32;
/// The interval of log lines of `tradewind demo load`.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
