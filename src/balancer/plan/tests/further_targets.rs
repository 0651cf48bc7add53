//! Which targets a request tries while none receives it.

use std::assert_matches;
use std::time::Duration;

use tradewind_model::rule::RetryOn;

use super::node::{PLAIN, Rule, Setup};
use crate::plan::RequestDelivery::{PossiblyDelivered, Unsent};
use crate::plan::*;

/// A POST under a default rule with three targets in each of three localities.
const REGIONS: Setup = Setup {
    targets: &[(0, 1); 9],
    localities: &[1, 1, 1, 2, 2, 2, 3, 3, 3],
    kind: RequestKind::Write,
    ..PLAIN
};

/// The targets that a request tries, in order, if all refuse its connections.
fn tried_targets(setup: Setup) -> Vec<usize> {
    let rule = Rule::new(setup);
    let mut request = rule.request();
    while let PlanStep::Send(_) = request.step {
        request.fail(FailureCause::ConnectRefused, Unsent);
    }

    let mut targets: Vec<usize> = request.node.sends.iter().map(|send| send.target).collect();
    targets.dedup();
    targets
}

#[test]
fn request_tries_two_targets_in_each_locality() {
    assert_eq!(tried_targets(REGIONS), [0, 1, 3, 4, 6, 7]);
    assert_eq!(
        tried_targets(Setup { reach: TargetReach::Relays, relays: 2, ..REGIONS }),
        [0, 1, 3, 4, 6, 7]
    );
}

#[test]
fn request_returns_to_locality_when_no_other_remains() {
    assert_eq!(tried_targets(Setup { targets: &[(0, 1); 4], ..REGIONS }), [0, 1, 3, 2]);
    assert_eq!(tried_targets(Setup { localities: &[], ..REGIONS }), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn standby_is_tried_after_all_primaries() {
    let targets = &[(0, 1), (0, 1), (0, 1), (1, 1)];

    assert_eq!(tried_targets(Setup { targets, ..REGIONS }), [0, 1, 2, 3]);
}

#[test]
fn replicas_of_hostname_use_one_attempt() {
    let setup = Setup { targets: &[(0, 3), (0, 3), (0, 3)], localities: &[], ..REGIONS };

    assert_eq!(tried_targets(setup).len(), 9);
}

#[test]
fn ejected_target_gets_no_extra_attempt() {
    let setup = Setup { targets: &[(0, 1); 3], ejected: &[2], ..REGIONS };

    assert_eq!(tried_targets(setup), [0, 1]);
}

#[test]
fn explicit_retry_settings_limit_extra_attempts() {
    assert_eq!(tried_targets(Setup { attempts: Some(2), ..REGIONS }), [0, 1]);
    assert_eq!(tried_targets(Setup { on: &[RetryOn::Status(503)], ..REGIONS }), [0]);
    assert_eq!(tried_targets(Setup { retries_per_second: 0, ..REGIONS }), [0]);
}

#[test]
fn extra_attempts_end_within_twenty_seconds() {
    let rule = Rule::new(REGIONS);
    let mut request = rule.request();
    request.node.waited = Duration::from_secs(10);

    while let PlanStep::Send(_) = request.step {
        request.fail(FailureCause::ConnectTimeout, Unsent);
    }

    assert_eq!(request.node.waited, Duration::from_secs(19));
}

#[test]
fn get_is_retried_after_mix_of_closed_and_refused_connections() {
    let refused = (FailureCause::ConnectRefused, Unsent);
    let closed = (FailureCause::Closed, PossiblyDelivered);
    for failures in [[closed, refused, refused], [refused, closed, refused]] {
        let rule = Rule::new(Setup { kind: RequestKind::Read, ..REGIONS });
        let mut request = rule.request();

        failures.iter().for_each(|(cause, delivery)| request.fail(*cause, *delivery));

        assert_matches!(request.step, PlanStep::Send(_), "{failures:?}");
    }
}

#[test]
fn get_is_sent_third_time_only_to_another_locality() {
    let read = Setup { kind: RequestKind::Read, ..REGIONS };
    for (setup, expected) in [
        (read, &[0, 1, 3][..]),
        (Setup { localities: &[], ..read }, &[0, 1]),
        (Setup { localities: &[1, 2, 3], ..read }, &[0, 1]),
        (Setup { attempts: Some(2), ..read }, &[0, 1]),
        (Setup { targets: &[(0, 2), (0, 1), (0, 1)], ..read }, &[0, 1, 2, 3]),
        (REGIONS, &[0]),
    ] {
        let rule = Rule::new(setup);
        let mut request = rule.request();

        while let PlanStep::Send(_) = request.step {
            request.fail(FailureCause::Closed, PossiblyDelivered);
        }

        let targets: Vec<usize> = request.node.sends.iter().map(|send| send.target).collect();
        assert_eq!(targets, expected, "{setup:?}");
    }
}
