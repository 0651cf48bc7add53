//! Imports latency estimates from neighbours for targets that this node has not measured yet.
//!
//! Asks a few neighbours at distinct distances, the nearest first. `routing::balance::prior` limits and
//! weights their estimates. The task is active only while there are targets without measurements.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_model::reports::latency::LatencyInfoRow;
use tradewind_model::rule::TargetAddress;
use tradewind_platform::telemetry::clock::Clock;
use tradewind_proxy::routes::table::RoutesState;
use tradewind_routing::balance::prior::{PeerReport, Prior, triangulate};

use super::client::PeerClient;
use crate::view::View;

/// Imports estimates until the node ends; `active` signals changes of the active rules.
pub(crate) async fn run(
    view: Arc<ArcSwap<View>>,
    routes: Arc<Mutex<RoutesState>>,
    peers: PeerClient,
    clock: Clock,
    mut active: watch::Receiver<Option<Position>>,
    mut ended: watch::Receiver<bool>,
) {
    let mut wait = INITIAL_DELAY;
    let mut previous: Vec<Arc<TargetAddress>> = Vec::new();
    loop {
        // A later change of the rules wakes the task.
        active.mark_unchanged();
        let unknown = {
            let routes = routes.locked();
            routes.unknown_targets(clock.now())
        };
        if unknown.iter().any(|target| previous.binary_search(target).is_err()) {
            wait = INITIAL_DELAY;
        }
        if !unknown.is_empty() {
            let estimates = ask(&view.load_full(), &peers).await;
            let priors = match_targets(&unknown, &estimates);
            let routes = routes.locked();
            let imported = routes.import(&priors, clock.now());
            if imported > 0 {
                tracing::debug!(imported, "imported latency estimates from peers");
            }
        }
        let least = if previous.is_empty() { INITIAL_DELAY } else { MIN_INTERVAL };
        previous = unknown;
        let pause = async {
            tokio::time::sleep(least).await;
            // Without the activation thread, the rules don't change any more.
            let change = async {
                if active.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let longest = if previous.is_empty() { IDLE_INTERVAL } else { wait };
            // Ends at a change or after the wait, whichever is first.
            let _ = tokio::time::timeout(longest.saturating_sub(least), change).await;
        };
        tokio::select! {
            () = pause => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
        wait = (wait * 2).min(MAX_INTERVAL);
    }
}

/// Asks the nearest neighbour of each distance; returns their latency tables with the round trips.
async fn ask(view: &View, peers: &PeerClient) -> Vec<(Duration, Vec<LatencyInfoRow>)> {
    let mut near: Vec<(Duration, PeerAddr)> = view
        .neighbours
        .iter()
        .filter_map(|neighbour| Some((neighbour.rtt?, neighbour.card.address)))
        .collect();
    near.sort();
    let mut chosen: Vec<(Duration, PeerAddr)> = Vec::new();
    for (rtt, address) in near {
        let distinct = chosen.iter().all(|(other, _)| rtt.abs_diff(*other) > MIN_DISTANCE_STEP);
        if chosen.len() < NEIGHBOURS && (distinct || chosen.is_empty()) {
            chosen.push((rtt, address));
        }
    }
    let mut answers = Vec::new();
    for (rtt, address) in chosen {
        if let Ok(rows) = peers.latency_info(address).await {
            answers.push((rtt, rows));
        }
    }
    answers
}

/// Combines the estimates for each unknown target. Costs the sum of both lists, not their product:
/// both may be long.
fn match_targets(
    unknown: &[Arc<TargetAddress>],
    answers: &[(Duration, Vec<LatencyInfoRow>)],
) -> BTreeMap<Arc<TargetAddress>, Prior> {
    let mut by_target: HashMap<&str, Vec<PeerReport<'_>>> = HashMap::new();
    for (rtt, rows) in answers {
        for row in rows {
            by_target.entry(&row.target).or_default().push(PeerReport { row, rtt: *rtt });
        }
    }
    let prior_of = |target: &Arc<TargetAddress>| {
        let prior = triangulate(by_target.get(target.to_string().as_str())?)?;
        Some((target.clone(), prior))
    };
    if by_target.is_empty() {
        BTreeMap::new()
    } else {
        unknown.iter().filter_map(prior_of).collect()
    }
}

/// Wait before the first import, in which the node finds and measures neighbours.
const INITIAL_DELAY: Duration = Duration::from_millis(200);
/// Least wait between imports while rules change.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Wait while every target is measured.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Longest wait while no neighbour knows the unmeasured targets.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// Neighbours asked per import.
const NEIGHBOURS: usize = 4;
/// Round trips that differ by less count as one distance.
const MIN_DISTANCE_STEP: Duration = Duration::from_millis(3);
