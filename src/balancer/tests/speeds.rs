//! Which of the equally near targets count as slow, and when they are tried again.

use std::assert_matches;

use super::*;
use crate::explain::explain;
use crate::penalty_reason::PenaltyReason;

/// A rule with two near targets and one request a second.
struct TwoTargets {
    cells: [TargetCell; 2],
    selector: Selector,
    now: Moment,
    interval: Duration,
    rng: ChaCha8Rng,
}

impl TwoTargets {
    /// Starts with 100 requests that take 20 ms at both targets.
    fn new() -> TwoTargets {
        let cells = [(); 2].map(|()| TargetCell::new(None));
        cells.iter().for_each(|cell| cell.observe_connect(ms(0.5), start()));
        let rng = ChaCha8Rng::seed_from_u64(1);
        let mut rule = TwoTargets {
            cells,
            selector: Selector::default(),
            now: start(),
            interval: ms(1_000.0),
            rng,
        };
        rule.send(100, [20.0; 2]);
        rule
    }

    /// Sends requests that take these times at the two targets. Returns how many the first one gets.
    fn send(&mut self, requests: usize, times_ms: [f64; 2]) -> usize {
        let TwoTargets { cells, selector, now, interval, rng } = self;
        let mut at_first = 0;
        for _ in 0..requests {
            *now = *now + *interval;
            let picked = pick_with(&Balance::Latency, cells, &[1, 1], selector, *now, rng);
            let Picked::Target(index) = picked else { panic!("{picked:?}") };
            exchange(&cells[index], selector, now, times_ms[index], SUCCESS);
            at_first += usize::from(index == 0);
        }
        at_first
    }
}

#[test]
fn slower_targets_are_explored_less_often() {
    let [twice, fiftyfold] = [40.0, 1_000.0].map(|slow_ms| {
        let mut rule = TwoTargets::new();
        rule.send(1_000, [slow_ms, 20.0]);
        rule.send(3_000, [slow_ms, 20.0])
    });

    assert!((30..100).contains(&twice), "{twice}");
    assert!((2..5).contains(&fiftyfold), "{fiftyfold}");
}

#[test]
fn recovered_target_regains_traffic_within_thousand_requests() {
    let mut rule = TwoTargets::new();
    rule.send(3_000, [2_000.0, 20.0]);

    rule.send(1_001, [20.0; 2]);

    assert!(rule.send(100, [20.0; 2]) > 30);
}

#[test]
fn restarted_target_gets_requests_to_warm_up() {
    let restarts: [fn(&mut TwoTargets); 2] = [
        |rule| rule.cells[0].passed_check(true, rule.now),
        |rule| {
            let refused = RequestOutcome::Failed(AttemptFault::Unreachable);
            exchange(&rule.cells[0], &rule.selector, &mut rule.now, 1.0, refused);
        },
    ];
    for restart in restarts {
        let mut rule = TwoTargets::new();
        rule.send(300, [200.0, 20.0]);

        restart(&mut rule);

        assert!(rule.send(200, [200.0, 20.0]) > 20);
    }
}

#[test]
fn cold_target_warms_up_after_undetected_restart() {
    let mut rule = TwoTargets::new();
    rule.interval = ms(100.0);

    let mut cold_requests = 0;
    for _ in 0..600 {
        let first_ms = if cold_requests < 15 { 200.0 } else { 20.0 };
        cold_requests += rule.send(1, [first_ms, 20.0]);
    }

    assert!(rule.send(100, [20.0; 2]) > 30);
}

#[test]
fn burst_after_idle_period_stays_on_nearby_target() {
    let mut rule = TwoTargets::new();
    rule.cells[0] = TargetCell::new(Some(ms(170.0)));
    rule.now = rule.now + Duration::from_hours(1);

    for _ in 0..6 {
        assert_eq!(choose(&rule.cells, &[1, 1], &rule.selector, rule.now, 1), Picked::Target(1));
        rule.cells[1].begin(&rule.selector, None, rule.now);
    }
}

#[test]
fn slow_requests_with_affinity_do_not_penalise_target() {
    let mut rule = TwoTargets::new();

    for _ in 0..20 {
        let mut report = rule.cells[0].begin(&rule.selector, None, rule.now);
        report.bind();
        rule.now = rule.now + ms(2_000.0);
        rule.cells[0].end(report, rule.now, SUCCESS, &rule.selector, &Outlier::default(), 0.5);
    }

    assert!(rule.send(40, [20.0; 2]) > 10);
}

#[test]
fn shared_slowdown_does_not_penalise_any_target() {
    for requests in [1, 3, 10, 30] {
        let mut rule = TwoTargets::new();

        rule.send(requests, [1_000.0; 2]);
        rule.send(100, [20.0; 2]);

        let at_first = rule.send(100, [20.0; 2]);
        assert!((30..70).contains(&at_first), "{at_first} after {requests} slow requests");
    }
}

#[test]
fn explanation_reports_slow_target_as_unused() {
    let mut rule = TwoTargets::new();
    rule.send(300, [200.0, 20.0]);
    let later = rule.now + Duration::from_mins(1);
    let candidates = rule.cells.each_ref().map(Candidate::new);
    let criteria = Criteria { balance: &Balance::Latency, outlier: &Outlier::default(), key: None };

    let targets = explain(criteria, None, &candidates, &rule.selector, later).targets;
    let reasons = PenaltyReason::beside_siblings(&targets, &candidates, |_, _| true, later);

    assert!(targets[0].share < 0.01, "{targets:?}");
    assert_matches!(reasons[..], [Some(PenaltyReason::Reserve(3.0..)), None], "{reasons:?}");
}

#[test]
fn distant_target_with_known_rtt_gets_no_requests() {
    let mut rule = TwoTargets::new();
    rule.cells[0] = TargetCell::new(None);
    rule.cells[0].observe_connect(ms(170.0), rule.now);

    assert_eq!(rule.send(100, [190.0, 20.0]), 0);
}

#[test]
fn new_target_inherits_rtt_of_its_region() {
    let mut rule = TwoTargets::new();
    let in_region = |cell: &TargetCell| cell.set_region(7);
    rule.cells[0] = TargetCell::new(Some(ms(170.0)));
    in_region(&rule.cells[0]);
    rule.send(1, [190.0, 20.0]);

    rule.cells[0] = TargetCell::new(None);
    in_region(&rule.cells[0]);

    assert_eq!(rule.send(100, [190.0, 20.0]), 0);
}
