//! Tests the scope of a fault: all rules or one, and all clients or only new ones.

use super::*;
use crate::AffectedClient;
use crate::choose::levels::keeps_client;
use crate::explain::explain;
use crate::penalty_reason::PenaltyReason;

const UNAVAILABLE: AttemptFault = AttemptFault::Unavailable { retry_after: None };

/// A target of two rules.
struct SharedTarget {
    cell: TargetCell,
    rules: [Selector; 2],
    now: Moment,
}

impl SharedTarget {
    fn new() -> SharedTarget {
        let (cell, _, now) = trained(&[10.0; 20]);
        SharedTarget { cell, rules: Default::default(), now }
    }

    fn cell(&self, rule: usize) -> TargetCell {
        seen_by(&self.rules[rule], &self.cell)
    }

    /// A request of the first rule, from this client.
    fn request(&mut self, client: Option<u64>, has_good_head: bool, outcome: RequestOutcome) {
        let (cell, rule) = (self.cell(0), &self.rules[0]);
        let mut attempt = cell.begin(rule, None, self.now);
        self.now = self.now + ms(10.0);
        client.into_iter().for_each(|client| attempt.set_client(AffectedClient::new(client, 7)));
        if has_good_head {
            cell.respond(&mut attempt, self.now, rule);
        }
        cell.end(attempt, self.now, outcome, rule, &Outlier::default(), 0.5);
    }

    fn eject(&mut self, fault: AttemptFault) {
        (0..5).for_each(|_| self.request(None, false, RequestOutcome::Failed(fault)));
    }

    fn availabilities(&self) -> [Availability; 2] {
        [0, 1].map(|rule| self.cell(rule).availability(self.now))
    }

    fn keeps_sessions(&self) -> bool {
        let cells = [self.cell(0), TargetCell::new(None)];
        let candidate = |at: usize| Candidate::new(&cells[at]);
        keeps_client(None, 0, 2, candidate, &Outlier::default(), self.now)
    }
}

#[test]
fn only_connect_failures_eject_target_for_all_rules() {
    for fault in [
        AttemptFault::Unreachable,
        AttemptFault::NoResponse,
        AttemptFault::TimedOut,
        AttemptFault::Application,
        UNAVAILABLE,
    ] {
        let mut target = SharedTarget::new();
        target.eject(fault);
        let other = if fault == AttemptFault::Unreachable {
            Availability::Ejected
        } else {
            Availability::Ready
        };
        assert_eq!(target.availabilities(), [Availability::Ejected, other], "{fault:?}");
    }
}

#[test]
fn ejected_target_recovers_while_busy_with_other_rules() {
    let mut target = SharedTarget::new();
    target.eject(UNAVAILABLE);
    let _busy = target.cell.begin(&target.rules[1], None, target.now);
    target.now = target.now + Duration::from_secs(2);
    assert!(
        target.availabilities()[0] == Availability::HalfOpen && target.cell(0).is_free(target.now)
    );
    for has_own_health in [true, false] {
        target.request(None, true, RequestOutcome::Good);
        assert_eq!(target.availabilities(), [Availability::Ready; 2]);
        assert_eq!(target.cell(0).has_own_health(), has_own_health);
        target.now = target.now + Duration::from_secs(61);
    }
}

#[test]
fn consecutive_failures_after_response_headers_eject_target() {
    for (succeeds_too, expected) in [(false, Availability::Ejected), (true, Availability::Ready)] {
        let mut target = SharedTarget::new();
        for client in 0..5 {
            target.request(Some(client), true, RequestOutcome::Failed(AttemptFault::Application));
            if succeeds_too {
                target.request(Some(client), true, RequestOutcome::Good);
            }
        }
        assert_eq!(target.availabilities()[0], expected);
    }
}

#[test]
fn rejected_requests_neither_eject_target_nor_affect_latency() {
    let mut target = SharedTarget { cell: TargetCell::new(None), ..SharedTarget::new() };
    (0..50).for_each(|client| target.request(Some(client), false, RequestOutcome::Refused));
    assert_eq!(target.availabilities(), [Availability::Ready; 2], "it has had its first request");
    assert_eq!(target.cell.readings(target.now), None);
}

#[test]
fn sticky_sessions_move_only_if_target_fails_many_clients() {
    for (clients, stay) in [(1, true), (2, true), (5, false)] {
        let mut target = SharedTarget::new();
        for request in 0..5 {
            target.request(Some(request % clients), false, RequestOutcome::Failed(UNAVAILABLE));
        }
        assert_eq!(
            (target.availabilities()[0], target.keeps_sessions()),
            (Availability::Ejected, stay)
        );
        target.now = target.now + Duration::from_secs(2);
        target.request(Some(0), false, RequestOutcome::Failed(UNAVAILABLE));
        assert_eq!(target.keeps_sessions(), clients == 1, "after a failed trial");
    }
    for fault in [AttemptFault::Unreachable, AttemptFault::TimedOut] {
        let mut target = SharedTarget::new();
        target.eject(fault);
        assert!(!target.keeps_sessions(), "{fault:?}");
    }
}

#[test]
fn health_check_recovery_ends_ejection() {
    for fault in [AttemptFault::Unreachable, UNAVAILABLE] {
        let mut target = SharedTarget::new();
        target.eject(fault);
        target.now = target.now + ms(1.0);
        target.cell.passed_check(false, target.now);
        assert_eq!(target.availabilities()[0], Availability::Ejected);
        target.cell.passed_check(true, target.now);
        assert_eq!(target.availabilities()[0], Availability::Ready);

        target.eject(fault);
        target.now = target.now + Duration::from_secs(5);
        target.cell.passed_check(false, target.now);
        assert_eq!(
            target.availabilities()[0] == Availability::Ready,
            fault == AttemptFault::Unreachable
        );
    }
}

#[test]
fn passing_health_check_clears_only_connect_failures() {
    for (fault, is_failing) in [(AttemptFault::Unreachable, false), (UNAVAILABLE, true)] {
        let mut target = SharedTarget::new();
        target.request(None, false, RequestOutcome::Failed(fault));
        assert!(target.cell(0).is_failing());
        target.cell.passed_check(false, target.now);
        assert_eq!(target.cell(0).is_failing(), is_failing, "{fault:?}");
    }
}

#[test]
fn consecutive_errors_across_rules_eject_target_for_all() {
    for (succeeds_too, expected) in [(false, Availability::Ejected), (true, Availability::Ready)] {
        let mut target = SharedTarget::new();
        for _ in 0..5 {
            assert_eq!(target.availabilities()[1], Availability::Ready);
            target.request(None, false, RequestOutcome::Failed(UNAVAILABLE));
            target.rules[0] = Selector::default();
            if succeeds_too {
                target.request(None, true, RequestOutcome::Good);
            }
        }
        assert_eq!(target.availabilities()[1], expected);
    }
}

#[test]
fn failing_rule_does_not_block_recovery_for_other_rules() {
    let mut target = SharedTarget::new();
    for _ in 0..5 {
        target.rules[0] = Selector::default();
        target.request(None, false, RequestOutcome::Failed(UNAVAILABLE));
    }
    target.now = target.now + Duration::from_secs(2);
    target.request(None, false, RequestOutcome::Failed(UNAVAILABLE));
    assert_eq!(target.availabilities(), [Availability::Ejected, Availability::HalfOpen]);
    target.rules.swap(0, 1);
    target.request(None, true, RequestOutcome::Good);
    assert_eq!(target.availabilities(), [Availability::Ready, Availability::Ejected]);
}

#[test]
fn rejections_affect_new_rule_only_if_seen_by_several_rules() {
    for are_several in [false, true] {
        let mut target = SharedTarget::new();
        for client in 0..10 {
            target.request(Some(client), false, RequestOutcome::Refused);
            if are_several {
                target.rules[0] = Selector::default();
            }
        }
        assert_eq!(target.cell(1).errors(target.now).certain > 0.0, are_several);
    }
}

/// Two targets of a rule that chooses by latency, after 200 requests of 10 ms each.
fn siblings(first_outcome: RequestOutcome) -> ([TargetCell; 2], Selector, Moment) {
    let (cells, rule, mut now) = ([None; 2].map(TargetCell::new), Selector::default(), start());
    for (at, outcome) in [(0, first_outcome), (1, RequestOutcome::Good)].repeat(200) {
        cells[at].observe_connect(ms(1.0), now);
        choose(&cells, &[1, 1], &rule, now, 1);
        let cell = seen_by(&rule, &cells[at]);
        let attempt = cell.begin(&rule, None, now);
        now = now + ms(10.0);
        cell.end(attempt, now, outcome, &rule, &Outlier::default(), 0.5);
    }
    (cells, rule, now)
}

#[test]
fn client_timeouts_move_sessions_unlike_cancellations_and_long_polls() {
    for (patience_ms, stay) in [(3_000.0, false), (5.0, true), (30_000.0, true)] {
        let ([cell, _], rule, now) = siblings(RequestOutcome::Good);
        let mut target = SharedTarget { cell, rules: [rule, Selector::default()], now };

        let has_stayed = (0..15).all(|_| {
            let (cell, rule) = (target.cell(0), &target.rules[0]);
            let attempt = cell.begin(rule, None, target.now);
            target.now = target.now + ms(patience_ms);
            cell.end(
                attempt,
                target.now,
                RequestOutcome::Abandoned,
                rule,
                &Outlier::default(),
                0.5,
            );
            target.keeps_sessions()
        });

        assert_eq!(has_stayed, stay, "{patience_ms} ms");
    }
}

#[test]
fn explanation_reports_target_that_rejects_requests() {
    for (outcome, reason) in
        [(RequestOutcome::Good, None), (RequestOutcome::Refused, Some(PenaltyReason::Refusing))]
    {
        let (cells, rule, mut now) = siblings(outcome);
        for seed in 0..1_000 {
            let Picked::Target(at) = choose(&cells, &[1, 1], &rule, now, seed) else { panic!() };
            exchange(&cells[at], &rule, &mut now, 10.0, [outcome, SUCCESS][at]);
        }
        let own = rule.cells();
        let candidates = cells.each_ref().map(|cell| Candidate::new(own.of(cell)));
        let criteria =
            Criteria { balance: &Balance::Latency, outlier: &Outlier::default(), key: None };
        let all = explain(criteria, None, &candidates, &rule, now).targets;
        assert_eq!(
            PenaltyReason::beside_siblings(&all, &candidates, |_, _| true, now),
            [reason, None]
        );
    }
}
