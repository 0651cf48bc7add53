//! Imports latency estimates from neighbours for targets that this node has not measured yet.
//!
//! The task asks a few neighbours at distinct distances, the nearest first.
//! `balancer::prior` limits and weights their estimates. A target that no neighbour knows
//! is requested again at growing intervals.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tradewind_balancer::prior::{PeerReport, Prior, triangulate};
use tradewind_model::backoff::Backoff;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::LatencyInfoRow;
use tradewind_model::rule::TargetAddress;
use tradewind_proxy::routes::table::RoutesState;
use tradewind_proxy::routes::unmeasured::Unmeasured;
use tradewind_telemetry::clock::Clock;

use super::client::PeerClient;
use crate::view::NodeView;

/// Wait before the first import, in which the node finds and measures neighbours.
const INITIAL_DELAY: Duration = Duration::from_millis(200);
/// The shortest interval between imports while rules change.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between searches for expired measurements while every target is measured.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between searches for expired measurements while some targets are unmeasured.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The longest interval between requests for a target that no neighbour knows.
const MAX_INTERVAL: Duration = Duration::from_mins(2);
/// The limit on the targets that one request names. If more are due, all targets are requested.
const MAX_NAMED: usize = 32;
const NEIGHBOURS_PER_IMPORT: usize = 4;
/// Round trips that differ by no more than this are treated as the same distance.
const MIN_DISTANCE_STEP: Duration = Duration::from_millis(3);

/// Imports estimates until the node ends; `active` signals changes of the active rules.
pub(crate) async fn run(
    view: Arc<ArcSwap<NodeView>>,
    routes: Arc<Mutex<RoutesState>>,
    peers: PeerClient,
    clock: Clock,
    mut active: watch::Receiver<Option<Position>>,
    mut ended: watch::Receiver<bool>,
) {
    let mut schedule = PriorSchedule::default();
    loop {
        // Schedule the unmeasured targets. Only a rule change after this point ends the pause
        // below.
        active.mark_unchanged();
        let shortest = if schedule.batches.is_empty() { INITIAL_DELAY } else { MIN_INTERVAL };
        schedule.add_from(&mut routes.locked(), clock.now());

        // Ask the neighbours about the targets that are due, and import their estimates.
        let due = schedule.take_due(clock.now());
        if !due.is_empty() {
            let named = if due.len() > MAX_NAMED { &[] } else { &due[..] };
            let priors = match_targets(&due, &ask(&view.load_full(), &peers, named).await);
            for (url, prior) in &priors {
                tracing::debug!(
                    %url, ?prior,
                    "received a latency estimate from peers for an unmeasured target"
                );
            }
            let imported = routes.locked().import(&priors, clock.now());
            if imported > 0 {
                tracing::debug!(imported, "imported latency estimates from peers");
            }
        }

        // Pause until the next targets are due or the rules change.
        let longest = schedule.next().since(clock.now());
        tokio::select! {
            () = pause(shortest, longest, &mut active) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
    }
}

/// Waits for a change of the active rules, for at least `shortest` and at most `longest`.
async fn pause(
    shortest: Duration,
    longest: Duration,
    active: &mut watch::Receiver<Option<Position>>,
) {
    tokio::time::sleep(shortest).await;

    let change = async {
        // A closed channel means that the activation thread has ended, so no change will come.
        if active.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let _ = tokio::time::timeout(longest.saturating_sub(shortest), change).await;
}

/// Schedules the requests for unmeasured targets. A rule change only causes work for the targets
/// that it adds.
#[derive(Default)]
struct PriorSchedule {
    batches: Vec<TargetBatch>,
    /// When all targets were last searched for measurements that have expired.
    searched_at: Option<Moment>,
}

/// Unmeasured targets that were found at the same time, and are requested together.
struct TargetBatch {
    targets: Unmeasured,
    due_at: Moment,
    /// The waits between the requests.
    backoff: Backoff,
}

impl PriorSchedule {
    fn add_from(&mut self, routes: &mut RoutesState, now: Moment) {
        let mut targets = routes.take_new_targets();
        if self.next_search() <= now {
            self.searched_at = Some(now);
            targets = routes.unknown_targets(now);
            targets.exclude(self.batches.iter().map(|batch| &batch.targets));
        }

        let backoff = Backoff::new(INITIAL_DELAY, MAX_INTERVAL);
        self.batches.push(TargetBatch { targets, due_at: now, backoff });
    }

    /// Returns the targets that are due now, and schedules their next request.
    fn take_due(&mut self, now: Moment) -> Vec<Arc<TargetAddress>> {
        let mut due = Vec::new();
        for batch in self.batches.iter_mut().filter(|batch| batch.due_at <= now) {
            due.extend(batch.targets.remaining(now));
            batch.due_at = now + batch.backoff.next_pause();
        }

        self.batches.retain(|batch| !batch.targets.is_empty());
        due
    }

    fn next_search(&self) -> Moment {
        let pause = if self.batches.is_empty() { IDLE_INTERVAL } else { MAX_PAUSE };
        self.searched_at.map_or(Moment::START, |at| at + pause)
    }

    fn next(&self) -> Moment {
        self.batches.iter().map(|batch| batch.due_at).fold(self.next_search(), Moment::min)
    }
}

/// Asks the nearest neighbour at each distinct distance for the `named` targets, or for all if
/// `named` is empty. Returns each neighbour's round trip and rows.
async fn ask(
    view: &NodeView,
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
        if chosen.len() < NEIGHBOURS_PER_IMPORT && (distinct || chosen.is_empty()) {
            chosen.push((rtt, address));
        }
    }

    let mut answers = Vec::new();
    for (rtt, address) in chosen {
        match peers.latency_info(address, named).await {
            Ok(rows) => answers.push((rtt, rows)),
            Err(error) => tracing::debug!(
                peer = %address, %error,
                "failed to fetch latency estimates from a peer"
            ),
        }
    }
    answers
}

/// Combines the neighbours' estimates for each unknown target. Takes linear time, because both
/// lists may be long.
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

#[cfg(test)]
mod tests {
    use tradewind_model::moment::WallTime;
    use tradewind_proxy::routes::table::RouteChange;
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    /// Gives a rule this one target, and returns its address.
    fn put(routes: &mut RoutesState, id: &str, port: u16) -> Arc<TargetAddress> {
        let text = format!("{{ id: {id}, data: {{ targets: ['http://127.0.0.1:{port}'] }} }}");
        let parsed = rules_from_yaml_or_json(&text).unwrap().remove(0);
        let address = Arc::new(parsed.rule.targets()[0].address.clone());
        let rule = Some(Arc::new(parsed.rule));
        routes.apply(vec![RouteChange {
            id: parsed.id,
            version: None,
            rule,
            created: WallTime(0),
        }]);
        address
    }

    #[test]
    fn querying_new_target_does_not_reset_backoff_of_others() {
        let (mut schedule, mut asked) = (PriorSchedule::default(), Vec::new());
        let mut routes = RoutesState::new(Arc::default());
        let unknown = put(&mut routes, "stays", 1);
        for second in 0..600 {
            let new = put(&mut routes, "changes", 1_000 + second);
            let now = Moment::START + Duration::from_secs(second.into());
            schedule.add_from(&mut routes, now);
            let due = schedule.take_due(now);
            assert!(due.contains(&new));
            asked.extend(due.contains(&unknown).then_some(second));
        }
        assert_eq!(asked[..5], [0, 1, 2, 3, 5]);
        assert_eq!(asked[asked.len() - 1] - asked[asked.len() - 2], 120);
        assert_eq!(schedule.batches.len(), 2);
    }
}
