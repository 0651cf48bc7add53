//! The released life cycle reaches the product's, and the released arithmetic keeps its laws.

use std::time::Duration;

use proptest::prelude::*;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tradewind_model::moment::Moment;
use tradewind_model::rule::{Balance, Outlier};

use super::*;
use crate::balance::Availability;
use crate::balance::pick::{Criteria, Picked};
use crate::samples::ms;

/// A target next door and one 90 ms away, after 200 requests that did not name their rule.
fn regions() -> ([TargetCell; 2], Selector, Moment) {
    let (cells, selector) = ([None, Some(ms(90.0))].map(TargetCell::new), Selector::default());
    let mut now = Moment::START + Duration::from_secs(1);
    cells[0].observe_connect(ms(1.0), now);
    for _ in 0..200 {
        assert_eq!(choose(&cells, &selector, now), Picked::Target(0));
        let attempt = cells[0].begin(now);
        now = now + ms(21.0);
        cells[0].finish(attempt, now, Outcome::Success, &selector, &Outlier::default(), 0.5);
    }
    (cells, selector, now)
}

fn choose(cells: &[TargetCell; 2], selector: &Selector, now: Moment) -> Picked {
    let candidate = |cell| Candidate { cell, weight: 1, set: None, identity: 0, down: false };
    let criteria = Criteria { balance: &Balance::Latency, outlier: &Outlier::default(), key: None };
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    pick(criteria, &cells.each_ref().map(candidate), selector, now, rng, &[])
}

#[test]
fn legacy_api_detects_hang_but_ignores_uploads() {
    let (cells, selector, begun) = regions();
    assert!((18.0..23.0).contains(&selector.typical().svcbar), "{:?}", selector.typical());
    let mut attempts = [0; 3].map(|_| cells[0].begin(begun));
    attempts.iter_mut().for_each(|attempt| cells[0].postpone(attempt));
    let sent = begun + ms(900.0);
    assert_eq!(Handicap::of_target(&cells[0], sent), None);
    attempts.iter_mut().for_each(|attempt| cells[0].expect(attempt, sent));
    let now = sent + ms(900.0);
    let handicap = Handicap::of_target(&cells[0], now).unwrap();
    assert!(handicap.to_string().starts_with("it hangs"), "{handicap:?}");
    let snapshot = cells[0].snapshot(now);
    assert_eq!((snapshot.in_flight, snapshot.outstanding_ms.round()), (3, 900.0));
    assert!(snapshot.fast > 10.0 * snapshot.slow, "{snapshot:?}");
}

#[test]
fn legacy_api_ejects_target_after_five_failures() {
    let retry_after = Some(Duration::from_secs(9));
    let failures = [None, retry_after].map(|retry_after| Outcome::ServerFailure { retry_after });
    for outcome in failures.into_iter().chain([Outcome::TimedOut]) {
        let (cells, selector, now) = regions();
        for _ in 0..5 {
            assert_eq!(cells[0].standing(now), Availability::Ready);
            let attempt = cells[0].begin_for(&selector, now);
            cells[0].finish(attempt, now, outcome, &selector, &Outlier::default(), 0.5);
        }
        assert_eq!(Handicap::of_target(&cells[0], now), Some(Handicap::Ejected), "{outcome:?}");
    }
}

fn snapshot() -> impl Strategy<Value = Snapshot> {
    (0.01..200.0f64, 0.1..500.0f64, 0.1..500.0f64, 0.0..1.0f64, 0u32..50, 0.0..1000.0f64).prop_map(
        |(net, fast, slow, err, in_flight, age)| Snapshot {
            net,
            sb: Some(1.0),
            fast: net + fast,
            slow: net + slow,
            err,
            decay: 1.0,
            err_decay: 1.0,
            in_flight,
            outstanding_ms: if in_flight == 0 { 0.0 } else { age },
        },
    )
}

fn typical() -> impl Strategy<Value = Typical> {
    (0.0..10.0f64, 0.0..50.0f64, 0.0..10.0f64).prop_map(|(qbar, svcbar, cv2)| Typical {
        qbar,
        svcbar,
        cv2,
    })
}

proptest! {
    #[test]
    fn target_cost_is_finite_and_at_least_rtt(one in snapshot(), typical in typical()) {
        let cost = one.cost(&typical).total;
        prop_assert!(cost.is_finite() && cost > 0.0 && cost >= one.net);
    }

    #[test]
    fn target_cost_is_monotonic_in_load_errors_and_latency(one in snapshot(), typical in typical()) {
        let before = one.cost(&typical).total;
        let busier = Snapshot { in_flight: one.in_flight + 1, ..one };
        prop_assert!(busier.cost(&typical).total >= before - 1e-9);
        let failing = Snapshot { err: (one.err + 0.1).min(1.0), ..one };
        prop_assert!(failing.cost(&typical).total >= before);
        let slower = Snapshot { fast: one.fast + 5.0, slow: one.slow + 5.0, ..one };
        let idle = |snapshot: Snapshot| Snapshot { in_flight: 0, outstanding_ms: 0.0, ..snapshot };
        let slow = idle(slower).cost(&typical).total;
        prop_assert!(slow >= idle(one).cost(&typical).total - 1e-9);
    }

    #[test]
    fn idle_time_never_raises_target_cost(one in snapshot(), typical in typical(), decay in 0.0..1.0f64) {
        let one = Snapshot { in_flight: 0, outstanding_ms: 0.0, ..one };
        let aged = Snapshot { decay, err_decay: decay.sqrt(), ..one };
        prop_assert!(aged.cost(&typical).total <= one.cost(&typical).total + 1e-9);
    }

    #[test]
    fn faster_target_has_lower_cost(
        net in 0.1..100.0f64, svc in 1.0..50.0f64, more in 1.0..100.0f64, in_flight in 0u32..20,
    ) {
        let typical = Typical { qbar: 1.0, svcbar: 200.0, cv2: 0.5 };
        let of = |svc: f64| Snapshot {
            net, sb: None, fast: net + svc, slow: net + svc, err: 0.0, decay: 1.0,
            err_decay: 1.0, in_flight, outstanding_ms: 0.0,
        };
        prop_assert!(of(svc).cost(&typical).total < of(svc + more).cost(&typical).total);
    }
}
