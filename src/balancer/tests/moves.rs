//! What a rule records about its moves between regions, and what it passes on in a hot restart.

use std::assert_matches;

use rand::RngExt;
use tradewind_model::reports::estimates::{
    LocalityEstimates, LocalitySample, ServiceTimes, TargetEstimates, TrafficEstimates,
};
use tradewind_model::reports::summary::BalanceChange;

use super::*;
use crate::condition::Condition;
use crate::explain::explain;
use crate::moves::{Move, MoveReason};
use crate::penalty_reason::PenaltyReason;
use crate::prior::Prior;

const ROUND_TRIPS_MS: [f64; 4] = [1.0, 1.0, 25.0, 25.0];

/// One rule with two targets in the node's region, and two in another one.
struct Node {
    cells: [TargetCell; 4],
    selector: Selector,
    now: Moment,
    rng: ChaCha8Rng,
}

impl Node {
    fn new() -> Node {
        let cells = [1, 1, 2, 2].map(|region| {
            let cell = TargetCell::new((region == 2).then_some(ms(250.0)));
            cell.set_region(region);
            cell
        });
        Node {
            cells,
            selector: Selector::default(),
            now: start(),
            rng: ChaCha8Rng::seed_from_u64(1),
        }
    }

    fn connected() -> Node {
        let node = Node::new();
        for (cell, round_trip) in node.cells.iter().zip(ROUND_TRIPS_MS) {
            cell.observe_connect(ms(round_trip), node.now);
        }
        node
    }

    fn successor(&self) -> Node {
        let next = Node::new();
        for (old, new) in self.cells.iter().zip(&next.cells) {
            new.restore(&old.save(0, self.now).unwrap(), next.now);
        }
        next.selector.restore(&self.selector.save(self.now), next.now);
        next
    }

    fn pick(&mut self) -> usize {
        let Node { cells, selector, now, rng } = self;
        match pick_with(&Balance::Latency, cells, &[1; 4], selector, *now, rng) {
            Picked::Target(index) => index,
            none => panic!("{none:?}"),
        }
    }

    /// Sends requests one after the other, and returns how many each target got.
    fn serve(&mut self, count: usize, service_ms: [f64; 4]) -> [usize; 4] {
        let mut counts = [0; 4];
        for number in 0..count {
            let at = self.pick();
            let took = ROUND_TRIPS_MS[at] + service_ms[at] * (0.9 + 0.05 * (number % 5) as f64);
            exchange(&self.cells[at], &self.selector, &mut self.now, took, SUCCESS);
            self.now = self.now + ms(20.0);
            counts[at] += 1;
        }
        counts
    }

    /// Begins 30 requests within this time, and returns how many of them leave the region.
    fn page_view(&mut self, within_ms: f64) -> usize {
        let leaves = |_: &usize| {
            self.now = self.now + ms(within_ms / 30.0);
            let at = self.pick();
            self.cells[at].begin(&self.selector, None, self.now);
            at >= 2
        };
        (0..30).filter(leaves).count()
    }
}

const HEALTHY: [f64; 4] = [70.0; 4];
const SLOW_REGION: [f64; 4] = [400.0, 400.0, 70.0, 70.0];

#[test]
fn leaving_and_returning_are_recorded_with_their_times() {
    let mut node = Node::connected();
    node.serve(300, HEALTHY);
    assert_eq!(node.selector.take_moves(), [], "explorations are no moves");

    node.serve(100, SLOW_REGION);
    let [Move { reason: MoveReason::Slower, from, to, .. }] = node.selector.take_moves()[..] else {
        panic!("the rule leaves once")
    };
    assert_eq!((from.region, to.region), (1, 2));
    assert_matches!((from.expected_ms, to.expected_ms), (Some(250.0..450.0), Some(80.0..130.0)));

    node.serve(300, HEALTHY);
    assert_matches!(node.selector.take_moves()[..], [Move { reason: MoveReason::Nearer, .. }]);
}

#[test]
fn ejected_region_is_left_as_unavailable() {
    let mut node = Node::connected();
    node.serve(100, HEALTHY);

    for at in [0, 1].repeat(5) {
        exchange(&node.cells[at], &node.selector, &mut node.now, 1.0, FAILURE);
    }
    let outcome = |at| if at < 2 { FAILURE } else { SUCCESS };
    for _ in 0..30 {
        let at = node.pick();
        exchange(&node.cells[at], &node.selector, &mut node.now, 95.0, outcome(at));
    }

    assert_matches!(node.selector.take_moves()[..], [Move { reason: MoveReason::Unavailable, .. }]);
    assert_eq!(Condition::of(&Candidate::new(&node.cells[0]), true, node.now), Condition::Ejected);
}

#[test]
fn only_the_last_moves_are_kept() {
    let mut node = Node::connected();
    for _ in 0..BalanceChange::KEPT {
        node.serve(400, HEALTHY);
        node.serve(100, SLOW_REGION);
    }

    let moves = node.selector.take_moves();

    assert_eq!(moves.len(), BalanceChange::KEPT);
    assert_eq!(moves[BalanceChange::KEPT - 1].to.region, 2);
}

#[test]
fn measuring_a_guessed_distance_is_not_a_move() {
    let mut node = Node::new();
    node.cells = [0; 4].map(|_| TargetCell::new(None));
    node.pick();

    node.now = node.now + ms(5_000.0);
    node.cells.iter().for_each(|cell| cell.observe_connect(ms(80.0), node.now));
    node.pick();

    assert_eq!(node.selector.take_moves(), []);
}

#[test]
fn cold_sample_of_a_neighbour_is_not_a_verdict() {
    let mut node = Node::connected();
    for (cell, svc_ms) in node.cells.iter().zip([200.0, 70.0, 70.0, 70.0]) {
        cell.import(&Prior { net_ms: 1.0, svc_ms, err: 0.0, age: Duration::ZERO }, node.now);
    }
    node.selector.import(100.0);
    node.serve(3, HEALTHY);

    let candidates = node.cells.each_ref().map(Candidate::new);
    let criteria = Criteria { balance: &Balance::Latency, outlier: &Outlier::default(), key: None };
    let all = explain(criteria, None, &candidates, &node.selector, node.now).targets;
    let reasons = PenaltyReason::beside_siblings(&all, &candidates, |_, _| true, node.now);
    assert_eq!(reasons[0], Some(PenaltyReason::Unconfirmed));
    assert_eq!(PenaltyReason::of_target(&node.cells[0], node.now), None);
    assert_eq!(Condition::of(&candidates[0], true, node.now), Condition::Normal);

    exchange(&node.cells[0], &node.selector, &mut node.now, 71.0, SUCCESS);
    node.pick();
    assert_eq!(PenaltyReason::of_target(&node.cells[0], node.now), None);
}

/// Sends requests with log-normal times, and returns after each whether a target is called slow.
fn called_slow(node: &mut Node, sigma: f64, medians_ms: [f64; 4]) -> impl Iterator<Item = bool> {
    std::iter::repeat_with(move || {
        let at = node.pick();
        let normal = (0..12).map(|_| node.rng.random::<f64>()).sum::<f64>() - 6.0;
        let took = ROUND_TRIPS_MS[at] + medians_ms[at] * (sigma * normal).exp();
        exchange(&node.cells[at], &node.selector, &mut node.now, took, SUCCESS);

        let condition = |cell| Condition::of(&Candidate::new(cell), true, node.now);
        node.cells.iter().any(|cell| matches!(condition(cell), Condition::Slow(_)))
    })
}

#[test]
fn only_a_slow_target_is_called_slow() {
    for sigma in [0.3, 0.7] {
        let mut node = Node::connected();

        let called: Vec<_> = called_slow(&mut node, sigma, HEALTHY).take(5_000).collect();
        let alarms = called.array_windows().filter(|[old, new]| *new && !old).count();
        assert!(alarms <= 2, "{alarms} false alarms with a spread of {sigma}");

        assert!(called_slow(&mut node, sigma, [280.0, 70.0, 70.0, 70.0]).take(500).any(|it| it));
    }
}

#[test]
fn first_page_view_of_a_new_rule_stays_in_its_region() {
    assert_eq!(Node::connected().page_view(20.0), 0);
}

#[test]
fn successor_keeps_slowly_arriving_page_view_in_its_region() {
    let mut node = Node::connected();
    node.serve(100, [150.0; 4]);

    assert_eq!(node.successor().page_view(120.0), 0);
    assert!(Node::connected().page_view(120.0) > 0, "a node without estimates must be careful");
}

#[test]
fn successor_avoids_slow_region_and_slow_target() {
    for (service_ms, avoided) in [(SLOW_REGION, 0..2), ([400.0, 70.0, 70.0, 70.0], 0..1)] {
        let mut node = Node::connected();
        node.serve(300, service_ms);

        let counts = node.successor().serve(30, service_ms);

        assert!(counts[avoided].iter().sum::<usize>() <= 2, "{counts:?}");
    }
}

#[test]
fn successor_returns_to_recovered_region() {
    let mut node = Node::connected();
    node.serve(300, HEALTHY);
    node.serve(100, SLOW_REGION);
    let mut next = node.successor();

    next.serve(100, HEALTHY);

    let [.., third, fourth] = next.serve(100, HEALTHY);
    assert!(third + fourth <= 4);
}

#[test]
fn successor_starts_slowly_in_hanging_region() {
    let mut node = Node::connected();
    node.serve(100, HEALTHY);
    node.page_view(10.0);
    node.now = node.now + ms(3_000.0);

    assert!(node.successor().page_view(10.0) > 0);
}

proptest! {
    #[test]
    fn any_saved_numbers_give_finite_costs(
        [a, b, c] in proptest::array::uniform3(proptest::num::f32::NORMAL | proptest::num::f32::ZERO),
        count: u32,
    ) {
        let times =
            ServiceTimes { times_ms: vec![a, b], counts: vec![count; 3], mean_ms: c, variance: a };
        let sample = LocalitySample { service_ms: b, others: count, member: 0 };
        let samples = vec![sample; 200];
        let locality = LocalityEstimates { region: 1, samples, backoff_ms: c, ..Default::default() };
        let (heads, localities) = (times.clone(), vec![locality]);
        let mut node = Node::new();
        let rule = TrafficEstimates { heads, responses: times, request_interval_ms: a, localities };
        node.selector.restore(&rule, node.now);
        let (round_trip_ms, mean_ms) = (Some(a), Some(b));
        let target = TargetEstimates {
            round_trip_ms, mean_ms, slowness: c, slowness_variance: a, samples: count,
            ..Default::default()
        };
        node.cells[0].restore(&target, node.now);

        node.serve(20, HEALTHY);

        let candidates = node.cells.each_ref().map(Candidate::new);
        let how = Criteria { balance: &Balance::Latency, outlier: &Outlier::default(), key: None };
        let all = explain(how, None, &candidates, &node.selector, node.now).targets;
        prop_assert!(all.iter().all(|target| target.cost.total.is_finite()));
    }
}
