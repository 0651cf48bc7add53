//! What counts as evidence against a target, and how it is put into words.

use super::*;
use crate::balance::choose::pick::unmeasured;
use crate::balance::explain::{BalanceExplanation, explain};
use crate::balance::handicap::Handicap;

/// A rule whose requests take 20 ms, with a target next door and one 90 ms away.
struct Regions {
    cells: [TargetCell; 2],
    selector: Selector,
    now: Moment,
}

impl Regions {
    fn new() -> Regions {
        let cells = [TargetCell::new(None), TargetCell::new(Some(ms(250.0)))];
        let mut regions = Regions { cells, selector: Selector::default(), now: start() };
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

    fn standing(&self) -> Standing {
        seen_by(&self.selector, &self.cells[0]).standing(self.now)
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
    fn handicap(&self) -> Option<Handicap> {
        let all = self.explain().targets;
        let handicaps = Handicap::of_rule(&all, |_, _| true);
        assert_eq!(handicaps[1], None, "no target is farther");
        handicaps[0]
    }
}

#[test]
fn the_share_is_that_of_the_last_requests_and_without_any_the_expected_one() {
    let mut regions = Regions::new();
    for number in 0..1_000 {
        let cell = &regions.cells[usize::from(number % 4 == 0)];
        exchange(cell, &regions.selector, &mut regions.now, cell.net_ms() + 20.0, SUCCESS);
    }
    let shares = |regions: &Regions| regions.explain().places.iter().map(|it| it.share).collect();
    let real: Vec<f64> = shares(&regions);
    assert!((real[0] - 0.75).abs() < 0.02 && (real[1] - 0.25).abs() < 0.02, "{real:?}");
    regions.now = regions.now + Duration::from_secs(120);
    assert!(shares(&regions)[0] > 0.999);
}

#[test]
fn before_the_first_request_the_unknown_near_target_has_the_share() {
    let cells = [TargetCell::new(None), TargetCell::new(Some(ms(250.0)))];
    let BalanceExplanation { targets, places } =
        Regions { cells, selector: Selector::default(), now: start() }.explain();
    assert_eq!((targets[0].share, targets[1].share), (1.0, 0.0));
    assert!(places.iter().all(|place| place.is_time_assumed && place.is_distance_assumed));
}

#[test]
fn slow_requests_raise_the_cost_of_a_place_also_if_the_median_is_usual() {
    let mut regions = Regions::new();
    for took in [1_001.0, 1_001.0, 21.0, 21.0, 21.0].repeat(8) {
        regions.next();
        regions.answer(took);
    }
    let service_ms = regions.explain().places[0].cost.svc;
    assert!(service_ms > 100.0, "{service_ms} ms, where the median is 20 ms");
}

#[test]
fn long_polls_that_a_rule_is_known_to_have_say_nothing() {
    let mut regions = Regions::new();
    for is_known in [false, true] {
        let mut poll_and_pages = |_| {
            let poll = regions.begin(1_000.0);
            (0..4).for_each(|_| regions.answer(21.0));
            poll
        };
        let polls: Vec<Attempt> = (0..30).map(&mut poll_and_pages).collect();
        assert_eq!(regions.handicap().is_none(), is_known);
        regions.now = regions.now + Duration::from_secs(5);
        polls.into_iter().for_each(|poll| regions.end(poll, SUCCESS));
    }
    assert_eq!(regions.handicap(), None, "nor do their responses, all at once");
}

#[test]
fn three_overdue_requests_are_a_hang_until_a_later_one_is_answered() {
    let mut regions = Regions::new();
    let mut lost = vec![regions.begin(500.0)];
    assert_eq!(regions.handicap(), None);
    lost.push(regions.begin(500.0));
    assert!(matches!(regions.handicap(), Some(Handicap::Slower(_))));
    lost.push(regions.begin(500.0));
    assert!(matches!(regions.handicap(), Some(Handicap::Stalled(factor)) if factor > 20.0));
    let shown = Handicap::of_target(&regions.cells[0], regions.now).unwrap().to_string();
    assert!(shown.starts_with("it hangs or has become slow"), "{shown}");
    regions.answer(21.0);
    assert_eq!(regions.handicap(), None);
}

#[test]
fn clients_that_give_up_only_make_a_target_look_worse() {
    let mut regions = Regions::new();
    let give_up = |regions: &mut Regions, after| {
        let attempt = regions.begin(after);
        regions.end(attempt, ABANDONED);
    };
    (0..50).for_each(|_| give_up(&mut regions, 5.0));
    assert_eq!(regions.handicap(), None, "they did not wait as long as usual");
    (0..3).for_each(|_| give_up(&mut regions, 7_000.0));
    (0..50).for_each(|_| give_up(&mut regions, 5.0));
    assert!(matches!(regions.handicap(), Some(Handicap::Stalled(_))));
    assert_eq!(regions.standing(), Standing::Ready, "clients eject nobody");
}

#[test]
fn timeouts_of_a_hang_that_is_over_do_not_count() {
    let mut regions = Regions::new();
    let lost: Vec<Attempt> = (0..8).map(|_| regions.begin(50.0)).collect();
    regions.now = regions.now + Duration::from_secs(30);
    assert_eq!(regions.next(), 0, "an exploration");
    regions.answer(21.0);
    lost.into_iter().for_each(|attempt| regions.end(attempt, TIMED_OUT));
    assert_eq!((regions.next(), regions.handicap()), (0, None));
    assert_eq!(regions.cells[0].in_flight(), 0);
}

#[test]
fn timeouts_of_a_hang_that_goes_on_eject_the_target() {
    let mut regions = Regions::new();
    let lost: Vec<Attempt> = (0..8).map(|_| regions.begin(50.0)).collect();
    regions.now = regions.now + Duration::from_secs(30);
    assert_eq!(regions.next(), 0, "an exploration");
    regions.begin(1_000.0);
    lost.into_iter().for_each(|attempt| regions.end(attempt, TIMED_OUT));
    assert_eq!(regions.standing(), Standing::Ejected);
}

#[test]
fn failures_are_named_as_the_reason() {
    let mut regions = Regions::new();
    for (expected, successes) in [(Handicap::Failing, true), (Handicap::Ejected, false)] {
        for _ in 0..15 {
            let attempt = regions.begin(1.0);
            regions.end(attempt, FAILURE);
            if successes {
                regions.answer(21.0);
            }
        }
        assert_eq!(regions.handicap(), Some(expected));
    }
}

#[test]
fn long_requests_over_kept_connections_do_not_make_a_target_far() {
    let mut regions = Regions::new();
    (0..100).for_each(|_| regions.answer(10_000.0));
    assert_eq!(regions.cells[0].net_ms(), 1.0);
}

#[test]
fn a_long_distance_is_confirmed_and_all_are_measured_once_in_five_minutes() {
    let regions = Regions::new();
    let due = |seconds| {
        let now = regions.now + Duration::from_secs(seconds);
        unmeasured((2, |at| regions.candidates()[at]), 0, &regions.selector, now)
    };
    let confirmations: Vec<_> = (0..250).filter(|second| due(*second) == [1]).collect();
    assert_eq!(confirmations, [0, 1, 3, 7, 15, 31, 63, 127]);
    assert_eq!([due(255), due(301), due(303)], [vec![1], vec![0], vec![]]);
}
