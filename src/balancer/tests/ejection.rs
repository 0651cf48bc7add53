//! How a target is taken out of service and returns, and how many of a rule's are out at once.

use std::collections::BTreeSet;

use rand::RngExt;

use super::*;
use crate::AffectedClient;
use crate::choose::narrow::BalanceChoice;
use crate::state::ejection::{Ejection, EjectionState, FailedRequest};

/// The states of the machine, and `HalfOpen` with a request under way.
#[derive(Clone, Copy, Debug, PartialEq)]
enum At {
    InService,
    Ejected,
    Cleared,
    HalfOpen,
    OnTrial,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Picked,
    Aborted,
    Success,
    Failure,
    FailuresInARow,
    WithRetryAfter,
    PauseEnds,
}

/// One target, the requests that it has, and the time.
struct Target {
    ejection: Ejection,
    in_flight: u32,
    now: Moment,
}

impl Target {
    fn new(at: At) -> Target {
        let mut target = Target { ejection: Ejection::default(), in_flight: 0, now: start() };
        let events: &[Event] = match at {
            At::InService => &[],
            At::Ejected => &[Event::FailuresInARow],
            At::Cleared => &[Event::FailuresInARow, Event::Success],
            At::HalfOpen => &[Event::FailuresInARow, Event::PauseEnds],
            At::OnTrial => &[Event::FailuresInARow, Event::PauseEnds, Event::Picked],
        };
        events.iter().for_each(|event| target.apply(*event));
        assert_eq!(target.at(), at);
        target
    }

    fn apply(&mut self, event: Event) {
        let outlier = &Outlier::default();
        let fail = |count, retry_after| {
            let (affected_client, pay) = (None, &|| false);
            let failure = FailedRequest {
                fault: AttemptFault::Unavailable { retry_after },
                outlier,
                unit: 0.5,
                affected_client,
                pay,
            };
            (0..count).for_each(|_| _ = self.ejection.failed(&failure, self.now));
        };
        match event {
            Event::Picked => self.in_flight += 1,
            Event::Aborted => {}
            Event::Success => _ = self.ejection.succeeded(self.now),
            Event::Failure => fail(1, None),
            Event::FailuresInARow => fail(outlier.consecutive, None),
            Event::WithRetryAfter => fail(outlier.consecutive, Some(Duration::from_secs(9))),
            Event::PauseEnds => self.now = self.now + self.ejection.pause(self.now),
        }
        if !matches!(event, Event::Picked | Event::PauseEnds) {
            self.in_flight = self.in_flight.saturating_sub(1);
        }
    }

    fn at(&self) -> At {
        match self.ejection.state(self.now) {
            EjectionState::InService => At::InService,
            EjectionState::Ejected => At::Ejected,
            EjectionState::Cleared => At::Cleared,
            EjectionState::HalfOpen if self.ejection.is_free(self.in_flight) => At::HalfOpen,
            EjectionState::HalfOpen => At::OnTrial,
        }
    }
}

#[test]
fn ejection_state_machine_follows_transition_table() {
    use At::{Cleared, Ejected, HalfOpen, InService, OnTrial};
    let table = [
        (Event::Picked, [InService, Ejected, Cleared, OnTrial, OnTrial]),
        (Event::Aborted, [InService, Ejected, Cleared, HalfOpen, HalfOpen]),
        (Event::Success, [InService, Cleared, Cleared, InService, InService]),
        (Event::Failure, [InService, Ejected, Cleared, Ejected, Ejected]),
        (Event::FailuresInARow, [Ejected, Ejected, Cleared, Ejected, Ejected]),
        (Event::WithRetryAfter, [Ejected, Ejected, Ejected, Ejected, Ejected]),
        (Event::PauseEnds, [InService, HalfOpen, InService, HalfOpen, OnTrial]),
    ];

    for (event, expected) in table {
        for (before, after) in [InService, Ejected, Cleared, HalfOpen, OnTrial].iter().zip(expected)
        {
            let mut target = Target::new(*before);
            target.apply(event);
            assert_eq!(target.at(), after, "{event:?} while {before:?}");
        }
    }
}

#[test]
fn application_errors_eject_target_only_when_confirmed() {
    let outlier = Outlier::default();
    let meets = |ejection: &Ejection, client, path| {
        let affected_client = Some(AffectedClient::new(client, path));
        let failure = FailedRequest {
            fault: AttemptFault::Application,
            outlier: &outlier,
            unit: 0.5,
            affected_client,
            pay: &|| false,
        };
        ejection.failed(&failure, start());
        ejection.state(start()) == EjectionState::Ejected
    };
    let one = Ejection::default();
    assert!((0..100).all(|_| !meets(&one, 1, 1)), "one client reloads a page");
    assert_eq!(one.affected_clients.doubted(), Some(AffectedClient::new(1, 1)));
    assert!(meets(&one, 2, 1), "it fails for somebody else, too");

    let fast = Ejection::default();
    let met = (1..).take_while(|client| !meets(&fast, *client, 1)).count();
    assert_eq!(met + 1, outlier.consecutive as usize, "as fast as any other failure");
    assert_eq!(fast.affected_clients.doubted(), None);

    let elsewhere = Ejection::default();
    assert!((0..9).all(|_| !meets(&elsewhere, 1, 1)));
    elsewhere.confirm();
    assert!(meets(&elsewhere, 1, 1), "another target serves the page");

    let mended = Ejection::default();
    assert!((0..9).all(|_| !meets(&mended, 1, 1)));
    mended.succeeded(start());
    assert!(!meets(&mended, 2, 2), "they are not in a row");
}

fn usable(outlier: &Outlier, candidates: &[Candidate<'_>], now: Moment) -> Vec<usize> {
    let criteria = Criteria { balance: &Balance::Latency, outlier, key: None };
    let choice = BalanceChoice::new(criteria, None, candidates, &[], now);
    choice.map(|choice| choice.narrow(None, false).usable().collect()).unwrap_or_default()
}

#[test]
fn ejections_respect_max_percentage_and_duration() {
    let mut most_ejected = 0;
    for seed in 0..100 {
        println!("seed {seed}");
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let selector = Selector::default();
        let cells: Vec<TargetCell> =
            (0..rng.random_range(1..12)).map(|_| TargetCell::new(None)).collect();
        let outlier = Outlier {
            consecutive: rng.random_range(1..4),
            eject_for: Duration::from_secs(rng.random_range(1..40)),
            max_ejected: rng.random_range(0.0..1.0),
        };
        let usable_at = |now| -> Vec<usize> {
            let of_rule = selector.cells();
            let candidates: Vec<Candidate<'_>> =
                cells.iter().map(|cell| of_rule.of(cell)).map(Candidate::new).collect();
            usable(&outlier, &candidates, now)
        };
        let most = ((outlier.max_ejected * cells.len() as f64) as usize).max(1);
        let mut now = start();
        for _ in 0..300 {
            now = now + ms(rng.random_range(0.0..800.0));
            let cell = seen_by(&selector, &cells[rng.random_range(0..cells.len())]);
            let seconds = rng.random_range(0..60);
            let outcome = match rng.random_range(0..6) {
                0 => SUCCESS,
                1 => ABANDONED,
                2 => retry_after(seconds),
                _ => RequestOutcome::Failed(AttemptFault::NoResponse),
            };
            let attempt = cell.begin(&selector, None, now);
            cell.end(attempt, now, outcome, &selector, &outlier, rng.random_range(0.0..1.0));

            let ejected = |index: &usize| {
                seen_by(&selector, &cells[*index]).availability(now) == Availability::Ejected
            };
            let in_use = usable_at(now);
            let out = (0..cells.len()).filter(|index| ejected(index) && !in_use.contains(index));
            let out = out.count();
            assert!(out <= most, "{out} of {} for {outlier:?}", cells.len());
            most_ejected = most_ejected.max(out);
            let later = now + outlier.eject_for;
            assert_eq!(usable_at(later).len(), cells.len(), "all are tried again for {outlier:?}");
        }
    }
    assert!(most_ejected > 5, "{most_ejected}");
}

const NOW: Moment = Moment::START;

/// A target; ejected for so many seconds where there is a number.
fn target(seconds: Option<u64>) -> TargetCell {
    let (cell, selector) = (TargetCell::new(None), Selector::default());
    let request = |outcome| exchange(&cell, &selector, &mut { NOW }, 0.0, outcome);
    request(SUCCESS);
    if let Some(seconds) = seconds {
        (0..Outlier::default().consecutive).for_each(|_| request(retry_after(seconds)));
    }
    seen_by(&selector, &cell)
}

/// Which get traffic, where the last `down` fail their check.
fn served(max_ejected: f64, ejected: &[Option<u64>], down: usize) -> Vec<usize> {
    let cells: Vec<TargetCell> = ejected.iter().map(|seconds| target(*seconds)).collect();
    let candidate =
        |(index, cell)| Candidate { down: index >= ejected.len() - down, ..Candidate::new(cell) };
    let candidates: Vec<Candidate<'_>> = cells.iter().enumerate().map(candidate).collect();
    let (selector, mut rng) = (Selector::default(), ChaCha8Rng::seed_from_u64(1));
    let outlier = Outlier { max_ejected, ..Outlier::default() };
    let criteria = Criteria { balance: &Balance::RoundRobin, outlier: &outlier, key: None };
    let chosen =
        (0..100).filter_map(|_| match pick(criteria, &candidates, &selector, NOW, &mut rng, &[]) {
            Picked::Target(index) => Some(index),
            Picked::NoneReady(_) => None,
        });
    chosen.collect::<BTreeSet<usize>>().into_iter().collect()
}

/// Ten targets, the first of them ejected for so long.
fn of_ten(max_ejected: f64, ejected: &[u64], down: usize) -> Vec<usize> {
    let mut all = [None; 10];
    for (one, seconds) in all.iter_mut().zip(ejected) {
        *one = Some(*seconds);
    }
    served(max_ejected, &all, down)
}

#[test]
fn ejection_cap_keeps_longest_ejections() {
    assert_eq!(of_ten(0.3, &[9, 9, 9], 0), [3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(of_ten(0.3, &[9, 5, 8, 7], 0), [1, 4, 5, 6, 7, 8, 9]);
    assert_eq!(of_ten(0.3, &[5, 9, 5, 9, 5], 0), [2, 4, 5, 6, 7, 8, 9], "the first of equals");
    assert_eq!(of_ten(0.35, &[6, 7, 8, 9], 0), [0, 4, 5, 6, 7, 8, 9], "rounded down");
    assert_eq!(of_ten(0.3, &[5, 6, 7], 1), [3, 4, 5, 6, 7, 8], "a check is no ejection");
}

#[test]
fn nonzero_ejection_cap_always_allows_one_ejection() {
    assert_eq!(served(0.3, &[Some(9), None, None], 0), [1, 2]);
    assert_eq!(of_ten(0.01, &[9], 0), [1, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(of_ten(0.0, &[9], 0), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
}

#[test]
fn ejections_are_ignored_above_panic_threshold() {
    assert_eq!(of_ten(0.5, &[9; 5], 0), [5, 6, 7, 8, 9]);
    assert_eq!(of_ten(0.5, &[9; 6], 0).len(), 10);
    assert_eq!(of_ten(0.5, &[9; 3], 3).len(), 7);
    assert_eq!(of_ten(0.3, &[9; 6], 0).len(), 10);
    assert_eq!(of_ten(0.7, &[9; 7], 0), [7, 8, 9]);
    assert_eq!(of_ten(0.7, &[9; 8], 0).len(), 10);
    assert_eq!(of_ten(1.0, &[9; 9], 0), [9]);
    assert_eq!(of_ten(1.0, &[9; 4], 5), [4]);
    assert_eq!(of_ten(1.0, &[9; 10], 0).len(), 10, "better than none");
}

#[test]
fn ejection_is_reported_once_despite_failed_trials() {
    let cell = TargetCell::new(None);
    let rule = Selector::default();
    let mut now = start();
    let mut request = |outcome| {
        now = now + Duration::from_mins(1);
        cell.end(cell.begin(&rule, None, now), now, outcome, &rule, &Outlier::default(), 0.5)
    };

    for _ in 0..2 {
        let reports: Vec<_> = (0..50).filter_map(|_| request(FAILURE)).collect();
        let [only] = reports[..] else { panic!("{reports:?}") };
        assert_eq!(
            (only.fault, only.failures, only.is_for_all_rules),
            (AttemptFault::Unreachable, 5, true)
        );
        assert_eq!(request(SUCCESS), None);
    }
}
