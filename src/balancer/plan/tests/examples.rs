//! What a plan does in typical cases. The invariants alone would allow one that always stops.

use std::assert_matches;
use std::time::Duration;

use tradewind_model::rule::RetryOn;

use super::node::{PLAIN, Request, Rule, Setup, detour, relay};
use crate::path_health::ForwardingPath::{self, Direct, Parent};
use crate::plan::RequestDelivery::{Answered, PossiblyDelivered, Unsent};
use crate::plan::*;

const RELAYED: Setup = Setup { reach: TargetReach::Relays, relays: 2, ..PLAIN };

/// Lets the next send fail, and returns the target and the path of the one after it.
#[track_caller]
fn after(
    request: &mut Request<'_>,
    cause: FailureCause,
    delivery: RequestDelivery,
) -> (usize, ForwardingPath) {
    request.fail(cause, delivery);
    let PlanStep::Send(next) = request.step else { panic!("{:?}", request.step) };
    (next.target, next.path.unwrap())
}

/// The blame assigned for each attempt so far.
fn blames(request: &Request<'_>) -> Vec<Blame> {
    let mut blames = Vec::new();
    for verdict in &request.node.verdicts {
        if let PlanVerdict::AttemptFailed(failure) = verdict {
            blames.push(failure.blame);
        }
    }
    blames
}

#[test]
fn unsent_post_exhausts_paths_and_replicas_before_standby() {
    let targets = &[(0, 2), (1, 1)];
    let rule = Rule::new(Setup {
        targets,
        reach: TargetReach::DirectFirst,
        kind: RequestKind::Write,
        ..RELAYED
    });
    let request = &mut rule.request();

    assert_eq!(after(request, FailureCause::StaleConnection, Unsent), (0, Direct));
    for next in
        [(0, relay(0)), (0, relay(1)), (1, Direct), (1, relay(0)), (1, relay(1)), (2, Direct)]
    {
        assert_eq!(after(request, FailureCause::ConnectRefused, Unsent), next);
    }
}

#[test]
fn stale_connection_does_not_consume_retry() {
    let rule = Rule::new(PLAIN);
    let request = &mut rule.request();

    assert_eq!(after(request, FailureCause::StaleConnection, PossiblyDelivered), (0, Direct));
    assert_eq!(after(request, FailureCause::Closed, PossiblyDelivered), (1, Direct));
    assert_eq!(blames(request), [Blame::Connection, Blame::Target]);
}

#[test]
fn last_relay_gets_three_reconnects_before_detour() {
    let rule = Rule::new(Setup { detours: 1, ..RELAYED });
    let request = &mut rule.request();

    for next in [relay(1), relay(1), relay(1), relay(1), detour(0)] {
        assert_eq!(after(request, FailureCause::RelayBroken, Unsent), (0, next));
    }
    assert_eq!(request.node.verdicts, [PlanVerdict::RelayUnreachable; 2]);
}

#[test]
fn relays_missing_new_rule_are_retried_for_three_seconds() {
    let rule = Rule::new(Setup { relays: 4, detours: 3, ..RELAYED });
    let request = &mut rule.request();

    while after(request, FailureCause::RelayRefused, Unsent).0 == 0 {}
    assert_eq!(request.node.waited, Duration::from_millis(3_300));
    assert_eq!(request.node.verdicts, [PlanVerdict::AttemptFailed(SendFailure::no_path())]);
}

#[test]
fn skips_target_that_all_relays_report_down() {
    let rule = Rule::new(Setup { attempts: Some(1), ..RELAYED });
    let request = &mut rule.request();
    assert_eq!(after(request, FailureCause::CheckFails, Unsent), (0, relay(1)));
    assert_eq!(after(request, FailureCause::CheckFails, Unsent), (1, relay(0)));

    let mut disputed = rule.request();
    disputed.fail(FailureCause::ConnectRefused, Unsent);
    disputed.fail(FailureCause::CheckFails, Unsent);
    assert!(!disputed.node.verdicts.contains(&PlanVerdict::TargetDown));
}

#[test]
fn target_is_not_blamed_until_all_paths_are_tried() {
    let rule = Rule::new(Setup { relays: 3, ..RELAYED });
    let request = &mut rule.request();

    assert_eq!(after(request, FailureCause::ConnectTimeout, Unsent), (0, relay(1)));
    assert_eq!(after(request, FailureCause::ConnectTimeout, Unsent), (1, relay(0)));
    assert_eq!(blames(request), [Blame::Path]);
}

#[test]
fn cache_fetch_tries_two_parents_before_origin() {
    let rule = Rule::new(Setup { parents: 3, attempts: Some(1), ..PLAIN });
    let request = &mut rule.request();

    assert_eq!(after(request, FailureCause::RelayBroken, PossiblyDelivered), (0, Parent(1)));
    assert_eq!(after(request, FailureCause::RelayRefused, Unsent), (0, Direct));
    assert_eq!(after(&mut rule.request(), FailureCause::ParentUnusable, Unsent), (0, Direct));
}

#[test]
fn retry_plan_reports_why_it_stops() {
    let on_503 = Setup { on: &[RetryOn::Status(503)], ..PLAIN };
    let closed = (FailureCause::Closed, PossiblyDelivered);
    let status = |pushback| (FailureCause::Status(pushback), Answered);
    let cases = [
        (PLAIN, (FailureCause::BadUpload, PossiblyDelivered)),
        (Setup { kind: RequestKind::Write, ..PLAIN }, closed),
        (
            Setup { kind: RequestKind::Idempotent, ..PLAIN },
            (FailureCause::ResponseTimeout, RequestDelivery::InTransit),
        ),
        (Setup { kind: RequestKind::Write, ..PLAIN }, status(Pushback::None)),
        (on_503, status(Pushback::Forbidden)),
        (Setup { attempts: Some(1), ..PLAIN }, closed),
        (
            Setup { body: BodyState::Lost, ..on_503 },
            (FailureCause::StaleConnection, PossiblyDelivered),
        ),
        (Setup { targets: &[(0, 1)], ..PLAIN }, closed),
        (on_503, status(Pushback::Pause(Duration::from_mins(1)))),
        (Setup { retries_per_second: 0, ..PLAIN }, closed),
        (Setup { scope: PlanScope::Target, ..PLAIN }, closed),
    ];

    let reasons = cases.map(|(setup, (cause, delivery))| {
        let rule = Rule::new(setup);
        let mut request = rule.request();
        request.fail(cause, delivery);
        let PlanStep::Stop(reason, _) = request.step else { panic!("{setup:?} goes on") };
        reason
    });
    assert_eq!(reasons, StopReason::ALL);
}

#[test]
fn hedged_request_is_retried_if_relay_never_sent_it() {
    let rule = Rule::new(Setup {
        reach: TargetReach::Relays,
        relays: 1,
        on: &[RetryOn::RefusedStream],
        ..PLAIN
    });
    let failure = SendFailure::new(
        FailureCause::ConnectRefused,
        RequestDelivery::Unsent,
        http::StatusCode::BAD_GATEWAY,
    );

    for (path, is_retried) in [(relay(0), true), (ForwardingPath::Direct, false)] {
        let mut request = rule.request();
        let PlanStep::Send(first) = request.step else { panic!() };
        request.node.sends.push(first);
        let step =
            request.plan.after_hedge(path, failure, request.node.timing(), &mut request.node);
        assert_eq!(matches!(step, PlanStep::Send(_)), is_retried);
    }
}

#[test]
fn probe_result_decides_retry_after_connect_timeout() {
    for (blame, proven_path, expected) in [
        (Blame::Connection, None, Some((0, Some(relay(0))))),
        (Blame::Path, Some(relay(1)), Some((0, Some(relay(1))))),
        (Blame::Replica, None, Some((1, Some(relay(0))))),
        (Blame::Network, None, None),
    ] {
        let rule = Rule::new(Setup { kind: RequestKind::Write, ..RELAYED });
        let mut request = rule.request();
        // Too late for a further relay of which nothing is known.
        request.node.waited = Duration::from_secs(54);
        request.node.blame = Some(blame);
        request.node.proven_path = proven_path;

        request.fail(FailureCause::ConnectTimeout, Unsent);
        let next =
            if let PlanStep::Send(it) = request.step { Some((it.target, it.path)) } else { None };
        assert_eq!(next, expected, "{blame:?}");
    }
}

#[test]
fn retries_get_but_not_post_on_working_path() {
    for (kind, is_repeated) in [(RequestKind::Read, true), (RequestKind::Write, false)] {
        let rule = Rule::new(Setup { kind, ..RELAYED });
        let mut request = rule.request();
        request.node.blame = Some(Blame::Path);
        request.node.proven_path = Some(relay(1));

        request.fail(FailureCause::ResponseTimeout, PossiblyDelivered);
        assert_eq!(matches!(request.step, PlanStep::Send(_)), is_repeated);
    }
}

#[test]
fn unsent_request_waits_for_target_after_trying_standby() {
    let waiting = Setup { waits_for_target: true, kind: RequestKind::Write, ..PLAIN };
    let refused = (FailureCause::ConnectRefused, RequestDelivery::Unsent);
    let waits = |setup, failures: &[(FailureCause, RequestDelivery)]| {
        let rule = Rule::new(setup);
        let mut request = rule.request();
        failures.iter().for_each(|(cause, delivery)| request.fail(*cause, *delivery));
        matches!(request.step, PlanStep::AwaitTarget(_))
    };

    assert!(waits(waiting, &[refused, refused]));
    assert!(waits(Setup { retries_per_second: 0, ..waiting }, &[refused]), "it needs no budget");
    assert!(!waits(waiting, &[refused]), "the standby is left");
    assert!(!waits(waiting, &[(FailureCause::StaleConnection, PossiblyDelivered)]));
    assert!(waits(Setup { scope: PlanScope::Target, ..waiting }, &[refused]), "a relay waits too");
    assert!(!waits(PLAIN, &[refused, refused]));
}

#[test]
fn waiting_request_makes_bounded_number_of_attempts() {
    let rule = Rule::new(Setup { waits_for_target: true, ..PLAIN });
    let mut request = rule.request();

    while let PlanStep::Send(_) = request.step {
        request.fail(FailureCause::ConnectRefused, Unsent);
        request.end_wait();
    }

    let sends = request.node.sends.len() as u32;
    assert!((MAX_FREE_SENDS..=MAX_FREE_SENDS + 2).contains(&sends), "{sends}");
}

#[test]
fn waiting_for_target_does_not_reset_retry_limit() {
    let rule = Rule::new(Setup { waits_for_target: true, ..PLAIN });
    let mut request = rule.request();
    request.fail(FailureCause::Closed, PossiblyDelivered);
    request.fail(FailureCause::ConnectRefused, Unsent);
    request.end_wait();

    request.fail(FailureCause::Closed, PossiblyDelivered);

    assert_matches!(request.step, PlanStep::Stop(StopReason::NoAttemptsLeft, _));
}
