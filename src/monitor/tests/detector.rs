//! Each threshold of the detector from both sides. `tests/sim/verdicts.rs` has random traffic.

use super::*;

const POLLS: Norm = Norm::Baseline { share: 0.2, delay: 15 };

/// Whether an incident is certain after these phases of seconds, good and bad requests a second.
fn after(norm: Norm, phases: &[(u64, u64, u64)]) -> Option<bool> {
    let (mut detector, mut now) = (Detector::new(norm), 0);
    for &(seconds, good, bad) in phases {
        for second in now..now + seconds {
            // From two nodes.
            detector.count(second, bad, bad);
            detector.count(second, good, 0);
        }
        now += seconds;
    }
    detector.incident(now).map(|incident| incident.is_certain)
}

#[test]
fn error_rate_above_five_percent_is_an_incident() {
    assert_eq!(after(Norm::Rare, &[(600, 96, 4)]), None);
    assert_eq!(after(Norm::Rare, &[(9_000, 94, 6)]), Some(true));
    assert_eq!(after(Norm::Rare, &[(2, 0, 1)]), Some(true));
    assert_eq!(after(Norm::Rare, &[(100, 1, 0), (2, 0, 1)]), None);
}

#[test]
fn incident_ends_when_traffic_recovers_or_stops() {
    for (phase, expected) in [((2, 10, 0), None), ((9, 0, 0), Some(true)), ((13, 0, 0), None)] {
        assert_eq!(after(Norm::Rare, &[(60, 0, 10), phase]), expected, "{phase:?}");
    }
}

#[test]
fn error_spike_is_confirmed_only_when_successes_drop() {
    for (good, bad, expected) in
        [(0, 10, Some(true)), (5, 5, Some(true)), (9, 1, Some(false)), (10, 30, None)]
    {
        assert_eq!(after(Norm::Usual, &[(300, 10, 0), (40, good, bad)]), expected, "{good} {bad}");
    }
    assert_eq!(
        after(Norm::Usual, &[(300, 50, 1), (300, 0, 1)]),
        None,
        "only the clients have left"
    );
}

#[test]
fn detects_long_hang_and_relapse_after_recovery() {
    let hang = [(6, 10, 0), (5, 0, 0), (20_000, 0, 10), (5, 10, 0), (8, 0, 10)];
    assert_eq!(
        [3, 4, 5].map(|phases| after(POLLS, &hang[..phases])),
        [Some(true), None, Some(true)]
    );
}

#[test]
fn long_polling_is_not_mistaken_for_hang() {
    let polls = [(30, 3, 0), (40, 3, 7), (200, 3, 7), (300, 0, 10), (60, 6, 4), (60, 0, 10)];
    for phases in 1..=polls.len() {
        assert_eq!(after(POLLS, &polls[..phases]), None, "{phases}");
    }
}

#[test]
fn detects_hang_despite_some_long_polling() {
    assert_eq!(
        after(Norm::Baseline { share: 0.02, delay: 150 }, &[(300, 6, 1), (20, 0, 1), (10, 0, 7)]),
        Some(true)
    );
}

#[test]
fn five_failures_confirm_incident_on_low_traffic_rule() {
    let quiet = |bad: &[(u64, u64, u64)]| {
        after(Norm::Usual, &[&[(59, 0, 0), (1, 1, 0)].repeat(30), bad].concat())
    };
    let minutes = |count| [(59, 0, 0), (1, 0, 1)].repeat(count);
    assert_eq!([quiet(&minutes(4)), quiet(&minutes(5))], [None, Some(true)]);
    assert_ne!(quiet(&[(90, 0, 10)]), Some(true));
}

/// The lost part of the traffic after these phases of seconds and requests a second.
fn lost_after(phases: &[(u64, u64)]) -> Option<f64> {
    let (mut traffic_drop, mut now) = (Detector::new(Norm::Steady), 0);
    for &(seconds, good) in phases {
        (now..now + seconds).for_each(|second| traffic_drop.count(second, good, 0));
        now += seconds;
    }
    traffic_drop.incident(now).map(|incident| (incident.lost * 10.0).round() / 10.0)
}

#[test]
fn detects_traffic_drop_below_half_of_baseline() {
    for (phases, expected) in [
        (&[(3, 0)][..], None),
        (&[(20, 0)], Some(1.0)),
        (&[(90, 8)], Some(0.8)),
        (&[(90, 24)], None),
        (&[(600, 0), (15, 40)], None),
        (&[(4_000, 4)], None),
    ] {
        assert_eq!(lost_after(&[&[(300, 40)], phases].concat()), expected, "{phases:?}");
    }
    let nightfall: Vec<_> = (1..40).rev().map(|rate| (300, rate)).collect();
    assert!((1..nightfall.len()).all(|end| lost_after(&nightfall[..end]).is_none()));
    assert_eq!(lost_after(&[(59, 0), (1, 500)].repeat(9)), None, "a job runs every minute");
}

#[test]
fn scanner_on_idle_rule_is_not_an_incident() {
    for (pause, expected) in [(3, Some(true)), (40, None)] {
        assert_eq!(
            after(Norm::Usual, &[(300, 10, 0), (pause, 0, 0), (20, 0, 10)]),
            expected,
            "{pause}"
        );
    }
}
