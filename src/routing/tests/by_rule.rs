//! Whom a fault concerns: all rules or one, all visitors or only new ones.

use tradewind_model::outcome::{Fault, RequestOutcome};

use super::*;
use crate::cell::Witness;
use crate::levels::keeps_client;

const UNAVAILABLE: Fault = Fault::Unavailable { retry_after: None };

/// A target of two rules.
struct Shared {
    cell: TargetCell,
    rules: [Selector; 2],
    now: Moment,
}

impl Shared {
    fn new() -> Shared {
        let (cell, _, now) = trained(&[10.0; 20]);
        Shared { cell, rules: Default::default(), now }
    }

    fn cell(&self, rule: usize) -> TargetCell {
        self.rules[rule].cells().of(&self.cell).share()
    }

    /// A request of the first rule, from this client.
    fn request(&mut self, client: Option<u64>, has_good_head: bool, outcome: RequestOutcome) {
        let (cell, rule) = (self.cell(0), &self.rules[0]);
        let mut attempt = cell.begin_in(rule, None, self.now);
        self.now = self.now + ms(10.0);
        client.into_iter().for_each(|client| attempt.witnessed(Witness::new(client, 7)));
        if has_good_head {
            cell.respond(&mut attempt, self.now, rule);
        }
        cell.end(attempt, self.now, outcome, rule, &Outlier::default(), 0.5);
    }

    fn eject(&mut self, fault: Fault) {
        (0..5).for_each(|_| self.request(None, false, RequestOutcome::Failed(fault)));
    }

    fn standings(&self) -> [Standing; 2] {
        [0, 1].map(|rule| self.cell(rule).standing(self.now))
    }

    fn keeps_visitors(&self) -> bool {
        let cells = [self.cell(0), TargetCell::new(None)];
        let candidate = |at: usize| Candidate {
            cell: &cells[at],
            weight: 1,
            set: None,
            identity: 0,
            down: false,
        };
        keeps_client(None, 0, 2, candidate, &Outlier::default(), self.now)
    }
}

#[test]
fn only_failures_to_connect_eject_a_target_for_other_rules() {
    for fault in
        [Fault::Unreachable, Fault::NoResponse, Fault::TimedOut, Fault::Application, UNAVAILABLE]
    {
        let mut target = Shared::new();
        target.eject(fault);
        let other = if fault == Fault::Unreachable { Standing::Ejected } else { Standing::Ready };
        assert_eq!(target.standings(), [Standing::Ejected, other], "{fault:?}");
    }
}

#[test]
fn a_trial_does_not_wait_for_other_rules_and_the_fault_is_forgotten_after_it() {
    let mut target = Shared::new();
    target.eject(UNAVAILABLE);
    let _busy = target.cell.begin_in(&target.rules[1], None, target.now);
    target.now = target.now + Duration::from_secs(2);
    assert!(target.standings()[0] == Standing::HalfOpen && target.cell(0).is_free());
    for has_own_health in [true, false] {
        target.request(None, true, RequestOutcome::Good);
        assert_eq!(target.standings(), [Standing::Ready; 2]);
        assert_eq!(target.cell(0).has_own_health(), has_own_health);
        target.now = target.now + Duration::from_secs(61);
    }
}

#[test]
fn failures_after_good_heads_eject_unless_whole_responses_come_between_them() {
    for (succeeds_too, expected) in [(false, Standing::Ejected), (true, Standing::Ready)] {
        let mut target = Shared::new();
        for client in 0..5 {
            target.request(Some(client), true, RequestOutcome::Failed(Fault::Application));
            if succeeds_too {
                target.request(Some(client), true, RequestOutcome::Good);
            }
        }
        assert_eq!(target.standings()[0], expected);
    }
}

#[test]
fn refusals_eject_nobody_and_are_no_latency_samples() {
    let mut target = Shared { cell: TargetCell::new(None), ..Shared::new() };
    (0..50).for_each(|client| target.request(Some(client), false, RequestOutcome::Refused));
    assert_eq!(target.standings(), [Standing::Ready; 2], "it has had its first request");
    assert_eq!(target.cell.readings(target.now), None);
}

#[test]
fn sticky_visitors_leave_an_ejected_target_only_if_it_fails_for_everybody() {
    for (clients, stay) in [(1, true), (2, true), (5, false)] {
        let mut target = Shared::new();
        for request in 0..5 {
            target.request(Some(request % clients), false, RequestOutcome::Failed(UNAVAILABLE));
        }
        assert_eq!((target.standings()[0], target.keeps_visitors()), (Standing::Ejected, stay));
        target.now = target.now + Duration::from_secs(2);
        target.request(Some(0), false, RequestOutcome::Failed(UNAVAILABLE));
        assert_eq!(target.keeps_visitors(), clients == 1, "after a failed trial");
    }
    for fault in [Fault::Unreachable, Fault::TimedOut] {
        let mut target = Shared::new();
        target.eject(fault);
        assert!(!target.keeps_visitors(), "{fault:?}");
    }
}

#[test]
fn a_check_that_recovers_ends_an_ejection_and_one_that_never_failed_only_proves_connections() {
    for fault in [Fault::Unreachable, UNAVAILABLE] {
        let mut target = Shared::new();
        target.eject(fault);
        target.now = target.now + ms(1.0);
        target.cell.passed_check(false, target.now);
        assert_eq!(target.standings()[0], Standing::Ejected);
        target.cell.passed_check(true, target.now);
        assert_eq!(target.standings()[0], Standing::Ready);

        target.eject(fault);
        target.now = target.now + Duration::from_secs(5);
        target.cell.passed_check(false, target.now);
        assert_eq!(target.standings()[0] == Standing::Ready, fault == Fault::Unreachable);
    }
}
