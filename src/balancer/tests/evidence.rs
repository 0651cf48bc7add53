//! What counts as evidence against a target, and how it is put into words.

use std::assert_matches;

use super::*;
use crate::choose::pick::unmeasured;
use crate::explain::{BalanceExplanation, explain};
use crate::penalty_reason::PenaltyReason;

/// A rule whose requests take 20 ms, with a target next door and one 90 ms away.
struct TwoRegions {
    cells: [TargetCell; 2],
    selector: Selector,
    now: Moment,
}

impl TwoRegions {
    fn new() -> TwoRegions {
        let cells = [TargetCell::new(None), TargetCell::new(Some(ms(250.0)))];
        let mut regions = TwoRegions { cells, selector: Selector::default(), now: start() };
        regions.cells[0].observe_connect(ms(1.0), regions.now);
        regions.cells[1].observe_connect(ms(90.0), regions.now);
        for _ in 0..200 {
            assert_eq!(regions.next(), 0);
            regions.answer(21.0);
        }
        regions
    }

    fn next(&self) -> usize {
        match choose(&self.cells, &[1, 1], &self.selector, self.now, 1) {
            Picked::Target(index) => index,
            none => panic!("{none:?}"),
        }
    }

    /// A request to the near target, which is answered after this time.
    fn answer(&mut self, took: f64) {
        let attempt = self.begin(took);
        self.end(attempt, SUCCESS);
    }

    /// Begins a request to the near target, and lets this time pass.
    fn begin(&mut self, then: f64) -> Attempt {
        let attempt = self.cells[0].begin(&self.selector, None, self.now);
        self.now = self.now + ms(then);
        attempt
    }

    fn end(&self, attempt: Attempt, outcome: RequestOutcome) {
        self.cells[0].end(attempt, self.now, outcome, &self.selector, &Outlier::default(), 0.5);
    }

    fn availability(&self) -> Availability {
        seen_by(&self.selector, &self.cells[0]).availability(self.now)
    }

    fn candidates(&self) -> [Candidate<'_>; 2] {
        let candidate = Candidate::new;
        self.cells.each_ref().map(candidate)
    }

    fn explain(&self) -> BalanceExplanation {
        let (balance, outlier) = (&Balance::Latency, &Outlier::default());
        let criteria = Criteria { balance, outlier, key: None };
        let cells = self.selector.cells();
        let candidates = self.candidates().map(|it| Candidate { cell: cells.of(it.cell), ..it });
        explain(criteria, None, &candidates, &self.selector, self.now)
    }

    /// Why requests go to the far target.
    fn penalty(&self) -> Option<PenaltyReason> {
        let all = self.explain().targets;
        let penalties = PenaltyReason::of_rule(&all, |_, _| true);
        assert_eq!(penalties[1], None, "no target is farther");
        penalties[0]
    }
}

#[test]
fn reported_traffic_share_reflects_recent_requests() {
    let mut regions = TwoRegions::new();
    for number in 0..1_000 {
        let cell = &regions.cells[usize::from(number % 4 == 0)];
        exchange(cell, &regions.selector, &mut regions.now, cell.net_ms() + 20.0, SUCCESS);
    }
    let shares =
        |regions: &TwoRegions| regions.explain().places.iter().map(|it| it.share).collect();
    let real: Vec<f64> = shares(&regions);
    assert!((real[0] - 0.75).abs() < 0.02 && (real[1] - 0.25).abs() < 0.02, "{real:?}");
    regions.now = regions.now + Duration::from_mins(2);
    assert!(shares(&regions)[0] > 0.999);
}

#[test]
fn unmeasured_target_is_initially_preferred_to_distant_one() {
    let cells = [TargetCell::new(None), TargetCell::new(Some(ms(250.0)))];
    let BalanceExplanation { targets, places } =
        TwoRegions { cells, selector: Selector::default(), now: start() }.explain();
    assert_eq!((targets[0].share, targets[1].share), (1.0, 0.0));
    assert!(places.iter().all(|locality| locality.is_time_assumed && locality.is_distance_assumed));
}

#[test]
fn tail_latency_raises_cost_despite_normal_median() {
    let mut regions = TwoRegions::new();
    for took in [1_001.0, 1_001.0, 21.0, 21.0, 21.0].repeat(8) {
        regions.next();
        regions.answer(took);
    }
    let service_ms = regions.explain().places[0].cost.svc;
    assert!(service_ms > 100.0, "{service_ms} ms, where the median is 20 ms");
}

#[test]
fn known_long_polls_do_not_penalise_target() {
    let mut regions = TwoRegions::new();
    for is_known in [false, true] {
        let mut poll_and_pages = |_| {
            let poll = regions.begin(1_000.0);
            (0..4).for_each(|_| regions.answer(21.0));
            poll
        };
        let polls: Vec<Attempt> = (0..30).map(&mut poll_and_pages).collect();
        assert_eq!(regions.penalty().is_none(), is_known);
        regions.now = regions.now + Duration::from_secs(5);
        polls.into_iter().for_each(|poll| regions.end(poll, SUCCESS));
    }
    assert_eq!(regions.penalty(), None, "nor do their responses, all at once");
}

#[test]
fn three_overdue_requests_mark_target_as_stalled() {
    let mut regions = TwoRegions::new();
    let mut lost = vec![regions.begin(500.0)];
    assert_eq!(regions.penalty(), None);
    lost.push(regions.begin(500.0));
    assert_matches!(regions.penalty(), Some(PenaltyReason::Slower(_)));
    lost.push(regions.begin(500.0));
    assert_matches!(regions.penalty(), Some(PenaltyReason::Stalled(factor)) if factor > 20.0);
    let shown = PenaltyReason::of_target(&regions.cells[0], regions.now).unwrap().to_string();
    assert!(shown.starts_with("it hangs or has slowed down"), "{shown}");

    while regions.next() != 0 {
        regions.now = regions.now + ms(100.0);
    }
    regions.answer(21.0);
    regions.now = regions.now + ms(10.0);
    assert_eq!(regions.penalty(), None, "one good exploration ends the avoidance");
}

#[test]
fn abandoned_requests_penalise_target_without_ejecting_it() {
    let mut regions = TwoRegions::new();
    let give_up = |regions: &mut TwoRegions, after| {
        let attempt = regions.begin(after);
        regions.end(attempt, ABANDONED);
    };
    (0..50).for_each(|_| give_up(&mut regions, 5.0));
    assert_eq!(regions.penalty(), None, "they did not wait as long as usual");
    (0..3).for_each(|_| give_up(&mut regions, 7_000.0));
    (0..50).for_each(|_| give_up(&mut regions, 5.0));
    assert_matches!(regions.penalty(), Some(PenaltyReason::Stalled(_)));
    assert_eq!(regions.availability(), Availability::Ready, "clients eject nobody");
}

#[test]
fn timeouts_are_ignored_once_target_has_recovered() {
    let mut regions = TwoRegions::new();
    let lost: Vec<Attempt> = (0..8).map(|_| regions.begin(50.0)).collect();
    regions.now = regions.now + Duration::from_secs(30);
    assert_eq!(regions.next(), 0, "an exploration");
    regions.answer(21.0);
    lost.into_iter().for_each(|attempt| regions.end(attempt, TIMED_OUT));
    assert_eq!((regions.next(), regions.penalty()), (0, None));
    assert_eq!(regions.cells[0].in_flight(), 0);
}

#[test]
fn timeouts_eject_target_that_still_hangs() {
    let mut regions = TwoRegions::new();
    let lost: Vec<Attempt> = (0..8).map(|_| regions.begin(50.0)).collect();
    regions.now = regions.now + Duration::from_secs(30);
    assert_eq!(regions.next(), 0, "an exploration");
    regions.begin(1_000.0);
    lost.into_iter().for_each(|attempt| regions.end(attempt, TIMED_OUT));
    assert_eq!(regions.availability(), Availability::Ejected);
}

#[test]
fn failures_are_reported_as_penalty_reason() {
    let mut regions = TwoRegions::new();
    for (expected, successes) in [(PenaltyReason::Failing, true), (PenaltyReason::Ejected, false)] {
        for _ in 0..15 {
            let attempt = regions.begin(1.0);
            regions.end(attempt, FAILURE);
            if successes {
                regions.answer(21.0);
            }
        }
        assert_eq!(regions.penalty(), Some(expected));
    }
}

#[test]
fn slow_responses_do_not_inflate_rtt_estimate() {
    let mut regions = TwoRegions::new();
    (0..100).for_each(|_| regions.answer(10_000.0));
    assert_eq!(regions.cells[0].net_ms(), 1.0);
}

#[test]
fn distant_target_is_remeasured_with_exponential_backoff() {
    let regions = TwoRegions::new();
    let due = |seconds| {
        let now = regions.now + Duration::from_secs(seconds);
        unmeasured((2, |at| regions.candidates()[at]), 0, &regions.selector, now)
    };
    let confirmations: Vec<_> = (0..250).filter(|second| due(*second) == [1]).collect();
    assert_eq!(confirmations, [0, 1, 3, 7, 15, 31, 63, 127]);
    assert_eq!([due(255), due(301), due(303)], [vec![1], vec![0], vec![]]);
}
