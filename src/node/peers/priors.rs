//! Imports latency estimates from neighbours for targets that this node has not measured yet.
//!
//! Asks a few neighbours at distinct distances, the nearest first. `routing::balance::prior` limits and
//! weights their estimates. A target that no neighbour knows is asked for again at growing intervals.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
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
    let mut schedule = Schedule::default();
    loop {
        // A later change of the rules wakes the task.
        active.mark_unchanged();
        let unknown = routes.locked().unknown_targets(clock.now());
        let least = if schedule.0.is_empty() { INITIAL_DELAY } else { MIN_INTERVAL };
        let due = schedule.take_due(unknown, clock.now());
        if !due.is_empty() {
            let named = if due.len() > MAX_NAMED { &[] } else { &due[..] };
            let priors = match_targets(&due, &ask(&view.load_full(), &peers, named).await);
            let imported = routes.locked().import(&priors, clock.now());
            if imported > 0 {
                tracing::debug!(imported, "imported latency estimates from peers");
            }
        }
        let longest = schedule.next().map_or(IDLE_INTERVAL, |at| at.since(clock.now()));
        let pause = async {
            tokio::time::sleep(least).await;
            // Without the activation thread, the rules don't change any more.
            let change = async {
                if active.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            // Ends at a change or after the wait, whichever is first.
            let _ =
                tokio::time::timeout(longest.min(MAX_PAUSE).saturating_sub(least), change).await;
        };
        tokio::select! {
            () = pause => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
    }
}

/// For each target without a measurement, when it is asked for next, and the wait before that.
#[derive(Default)]
struct Schedule(BTreeMap<Arc<TargetAddress>, (Moment, Duration)>);

impl Schedule {
    /// Those of the unknown targets that are asked for now.
    fn take_due(
        &mut self,
        unknown: Vec<Arc<TargetAddress>>,
        now: Moment,
    ) -> Vec<Arc<TargetAddress>> {
        let (before, mut due) = (std::mem::take(&mut self.0), Vec::new());
        for target in unknown {
            let (mut at, mut wait) =
                before.get(&target).copied().unwrap_or((now, INITIAL_DELAY / 2));
            if at <= now {
                wait = (wait * 2).min(MAX_INTERVAL);
                at = now + wait;
                due.push(target.clone());
            }
            self.0.insert(target, (at, wait));
        }
        due
    }

    fn next(&self) -> Option<Moment> {
        self.0.values().map(|(at, _)| *at).min()
    }
}

/// Asks the nearest neighbour of each distance; returns their rows for the `named` targets, or for
/// all, with the round trips.
async fn ask(
    view: &View,
    peers: &PeerClient,
    named: &[Arc<TargetAddress>],
) -> Vec<(Duration, Vec<LatencyInfoRow>)> {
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
        if let Ok(rows) = peers.latency_info(address, named).await {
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
/// Longest wait before a look for targets whose measurements have expired.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// Longest wait while no neighbour knows a target.
const MAX_INTERVAL: Duration = Duration::from_secs(120);
/// Targets that one request names. For more, it asks for all.
const MAX_NAMED: usize = 32;
/// Neighbours asked per import.
const NEIGHBOURS: usize = 4;
/// Round trips that differ by less count as one distance.
const MIN_DISTANCE_STEP: Duration = Duration::from_millis(3);

#[cfg(test)]
mod tests {
    use tradewind_model::samples::address;

    use super::*;

    #[test]
    fn a_new_target_is_asked_for_at_once_and_does_not_make_the_others_due() {
        let (mut schedule, mut asked) = (Schedule::default(), Vec::new());
        let unknown = Arc::new(address(1));
        for second in 0..600 {
            let new = Arc::new(address(1_000 + second));
            let now = Moment::START + Duration::from_secs(second.into());
            let due = schedule.take_due(vec![unknown.clone(), new.clone()], now);
            assert!(due.contains(&new));
            asked.extend(due.contains(&unknown).then_some(second));
        }
        assert_eq!(asked[..5], [0, 1, 2, 3, 5]);
        assert_eq!(asked[asked.len() - 1] - asked[asked.len() - 2], 120);
        assert_eq!(schedule.0.len(), 2);
    }
}
