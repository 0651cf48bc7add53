//! When a request is late, and how much work its copies may add.

use super::*;
use crate::hedge::Hedging;

/// A rule after so many responses of 100 ms.
fn warm(responses: usize) -> (TargetCell, Selector, Moment) {
    warm_at(0.1, responses)
}

fn warm_at(round_trip_ms: f64, responses: usize) -> (TargetCell, Selector, Moment) {
    let (cell, selector, mut now) = trained(&[]);
    cell.observe_connect(ms(round_trip_ms), now);
    for _ in 0..responses {
        exchange(&cell, &selector, &mut now, 100.0, SUCCESS);
        Hedging(&selector).earn(&cell, ms(100.0));
    }
    (cell, selector, now)
}

#[test]
fn hedge_delay_ignores_latency_of_losing_attempts() {
    let (cell, selector, _) = warm(49);
    assert_eq!(Hedging(&selector).delay(&cell), None);
    for (has_lost, expected_ms) in [(true, 180..220), (false, 2_000..3_500)] {
        let (cell, selector, mut now) = warm(50);
        for _ in 0..10 {
            let mut attempt = cell.begin(&selector, None, now);
            if has_lost {
                attempt.lose();
            }
            now = now + ms(2_000.0);
            cell.end(attempt, now, SUCCESS, &selector, &Outlier::default(), 0.5);
        }
        let delay = Hedging(&selector).delay(&cell).unwrap();
        assert!(expected_ms.contains(&delay.as_millis()), "{delay:?}");
    }
}

#[test]
fn hedging_adds_at_most_five_percent_load() {
    for (copy_ms, expected) in
        [(1.0, 48_000..52_000), (100.0, 48_000..52_000), (4_000.0, 1_240..1_260)]
    {
        let (cell, selector, _) = warm(50);
        let (hedging, mut copies) = (Hedging(&selector), 0);
        for _ in 0..1_000_000 {
            hedging.earn(&cell, ms(100.0));
            if let Some(advance) = hedging.spend() {
                hedging.settle(advance, &cell, ms(copy_ms));
                copies += 1;
            }
        }
        assert!(expected.contains(&copies), "{copies} copies of {copy_ms} ms");
    }
}

#[test]
fn slow_pages_earn_hedge_budget_among_fast_responses() {
    let (cell, selector, mut now) = warm(0);
    let (hedging, mut copies) = (Hedging(&selector), 0);
    for service_ms in [2.0, 2.0, 2.0, 200.0].repeat(1_000) {
        exchange(&cell, &selector, &mut now, service_ms, SUCCESS);
        hedging.earn(&cell, ms(service_ms));
        if let Some(advance) = hedging.spend() {
            hedging.settle(advance, &cell, ms(200.0));
            copies += 1;
        }
    }
    assert!((48..54).contains(&copies), "{copies} copies for 1,000 pages");
}

#[test]
fn hedge_budget_is_capped_and_paused_during_slowdown() {
    let (cell, selector, _) = warm(2_000);
    let hedging = Hedging(&selector);
    (0..13).for_each(|_| hedging.earn(&cell, ms(400.0)));
    assert!(hedging.spend().is_none());
    (0..4).for_each(|_| hedging.earn(&cell, ms(100.0)));
    assert!((30..=31).contains(&std::iter::from_fn(|| hedging.spend()).count()));
}

#[test]
fn hedge_goes_to_least_loaded_nearby_target() {
    let (_, selector, now) = warm(50);
    let cells = [0.1, 0.1, 0.1, 60.0, 0.1].map(|round_trip_ms| warm_at(round_trip_ms, 50).0);
    let (busy, idle, down) = (1, 2, 4);
    cells[busy].begin(&selector, None, now);
    let candidate = Candidate::new;
    let mut all = cells.each_ref().map(candidate);
    all[down].down = true;
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    for expected in [idle, busy] {
        assert_eq!(Hedging(&selector).second_target(&all, None, 0, now, rng), Some(expected));
        all[expected].weight = 0;
    }
    assert_eq!(Hedging(&selector).second_target(&all, None, 0, now, rng), None);
}
