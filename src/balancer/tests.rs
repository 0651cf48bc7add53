//! The invariants of the latency policy, each named after its claim; on a virtual clock.

use std::time::Duration;

use proptest::prelude::*;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::{Availability, LatencyInfoRow, LatencySource};
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};
use tradewind_model::rule::{Balance, HashKey, Outlier};

use super::pick::{Candidate, Criteria, NoneReady, Picked, Steering};
use super::prior::{PeerReport, triangulate};
use super::{Attempt, Selector, TargetCell};
use crate::samples::{FAILURE, SUCCESS, exchange, ms, seen_by};

mod by_rule;
mod capacity;
mod ejection;
mod evidence;
mod hangs;
mod hedge;
mod long_lists;
mod moves;
mod names;
mod returning;
mod sets;
mod speeds;
mod stuck;
mod waiting;

const ABANDONED: RequestOutcome = RequestOutcome::Abandoned;
const CUT_SHORT: RequestOutcome = RequestOutcome::Failed(AttemptFault::CutShort);
const TIMED_OUT: RequestOutcome = RequestOutcome::Failed(AttemptFault::TimedOut);

/// A 503 that asks for a pause of so many seconds.
fn retry_after(seconds: u64) -> RequestOutcome {
    RequestOutcome::Failed(AttemptFault::Unavailable {
        retry_after: Some(Duration::from_secs(seconds)),
    })
}

fn start() -> Moment {
    Moment::START + Duration::from_secs(1)
}

fn trained(latencies: &[f64]) -> (TargetCell, Selector, Moment) {
    let (cell, selector) = (TargetCell::new(None), Selector::default());
    let mut now = start();
    for took in latencies {
        exchange(&cell, &selector, &mut now, *took, SUCCESS);
        now = now + ms(10.0);
    }
    (cell, selector, now)
}

/// A choice for a rule without levels and cookies.
fn pick(
    criteria: Criteria<'_>,
    candidates: &[Candidate<'_>],
    selector: &Selector,
    now: Moment,
    rng: &mut ChaCha8Rng,
    tried: &[usize],
) -> Picked {
    super::pick::pick(criteria, Steering::default(), candidates, selector, now, rng, tried)
}

fn choose(
    cells: &[TargetCell],
    weights: &[u32],
    selector: &Selector,
    now: Moment,
    seed: u64,
) -> Picked {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    pick_with(&Balance::Latency, cells, weights, selector, now, &mut rng)
}

fn pick_with(
    policy: &Balance,
    cells: &[TargetCell],
    weights: &[u32],
    selector: &Selector,
    now: Moment,
    rng: &mut ChaCha8Rng,
) -> Picked {
    let of_rule = selector.cells();
    let candidates: Vec<Candidate<'_>> = cells
        .iter()
        .zip(weights)
        .map(|(cell, weight)| Candidate { weight: *weight, ..Candidate::new(of_rule.of(cell)) })
        .collect();
    let criteria = Criteria { balance: policy, outlier: &Outlier::default(), key: None };
    pick(criteria, &candidates, selector, now, rng, &[])
}

#[test]
fn measured_latency_overrides_optimistic_peer_report() {
    let row = LatencyInfoRow {
        target: "http://t:1".to_string(),
        latency_ms: 0.0,
        net_ms: 0.0,
        svc_ms: 0.0,
        err: 0.0,
        confidence: 1.0,
        samples: 1,
        age_ms: 0,
        source: LatencySource::Measured,
    };

    let prior = triangulate(&[PeerReport { row: &row, rtt: Duration::ZERO }]).unwrap();
    let (cell, selector) = (TargetCell::new(None), Selector::default());
    let mut now = start() + Duration::from_hours(1);
    cell.import(&prior, now);
    selector.import(prior.svc_ms);

    for _ in 0..4 {
        now = now + ms(500.0);
        exchange(&cell, &selector, &mut now, 10.0, SUCCESS);
    }

    let readings = cell.readings(now).unwrap();
    assert!(readings.net_ms > 9.9, "{readings:?}");
    assert!(readings.latency_ms > 8.0 - 0.1, "{readings:?}");
}

#[test]
fn client_deadline_penalises_target_only_if_response_is_overdue() {
    let (cell, selector, mut now) = trained(&[20.0; 40]);
    let before = cell.readings(now).unwrap();
    for took in [0.01, 1.0, 5.0, 19.0, 99.0] {
        exchange(&cell, &selector, &mut now, took, CUT_SHORT);
    }
    let after = cell.readings(now).unwrap();
    assert_eq!((after.net_ms, after.latency_ms), (before.net_ms, before.latency_ms));
    assert_eq!(
        (after.err, seen_by(&selector, &cell).availability(now)),
        (0.0, Availability::Ready)
    );

    for _ in 0..5 {
        exchange(&cell, &selector, &mut now, 2_000.0, CUT_SHORT);
    }
    assert!(cell.readings(now).unwrap().err > 0.1, "nobody else waits longer: it hangs");
    assert_eq!(seen_by(&selector, &cell).availability(now), Availability::Ejected);
}

#[test]
fn timeout_never_lowers_latency_estimate() {
    let (cell, selector, mut now) = trained(&[200.0; 40]);
    let before = cell.readings(now).unwrap();
    for _ in 0..4 {
        exchange(&cell, &selector, &mut now, 50.0, TIMED_OUT);
    }
    let after = cell.readings(now).unwrap();
    assert!(after.net_ms >= before.net_ms - 1e-9, "{after:?}");
    assert!(after.latency_ms >= before.latency_ms - 1e-9, "{after:?}");
}

/// What peers with these round trips report leaves all numbers finite, and matters little after four
/// samples.
fn assert_priors_fade(rows: &[(LatencyInfoRow, Duration)]) {
    let reports: Vec<PeerReport<'_>> =
        rows.iter().map(|(row, rtt)| PeerReport { row, rtt: *rtt }).collect();
    let (cell, selector) = (TargetCell::new(None), Selector::default());
    let mut now = start() + Duration::from_hours(1);
    if let Some(prior) = triangulate(&reports) {
        cell.import(&prior, now);
        selector.import(prior.svc_ms);
        assert!(cell.availability(now) != Availability::Ejected, "a peer never ejects");
        let cost = cell.own_estimate(now).cost().total;
        assert!(cost.is_finite() && cost > 0.0);
    }
    let prior = cell.readings(now).map_or(10.0, |readings| readings.latency_ms);
    for _ in 0..4 {
        now = now + ms(500.0);
        exchange(&cell, &selector, &mut now, 10.0, SUCCESS);
    }
    let mixed = cell.readings(now).unwrap().latency_ms;
    assert!(mixed.is_finite());
    // Rounding to nanoseconds and the decay of idle time move it by hundredths.
    let most = 0.2 * (prior - 10.0).abs() + 0.1;
    assert!((mixed - 10.0).abs() <= most, "{mixed} of {prior}");
}

#[test]
fn latency_estimate_converges_without_peer_reports() {
    assert_priors_fade(&[]);
}

proptest! {
    #[test]
    fn in_flight_count_equals_started_minus_finished(ends in prop::collection::vec(0u8..6, 0..60)) {
        let (cell, selector) = (TargetCell::new(None), Selector::default());
        let mut now = start();
        let mut open = Vec::new();
        let (mut sent, mut done) = (0u32, 0u32);

        for end in ends {
            now = now + ms(3.0);
            let outcome = match end {
                5 => CUT_SHORT,
                0 => SUCCESS,
                1 => FAILURE,
                2 => TIMED_OUT,
                3 => ABANDONED,
                _ => {
                    open.push(cell.begin(&selector, None, now));
                    sent += 1;
                    continue;
                }
            };
            if let Some(attempt) = open.pop() {
                cell.end(attempt, now, outcome, &selector, &Outlier::default(), 0.5);
                done += 1;
            }
        }

        prop_assert_eq!(cell.in_flight(), sent - done);
        let cost = cell.own_estimate(now).cost().total;
        prop_assert!(cost.is_finite() && cost > 0.0);
    }

    #[test]
    fn fast_failure_raises_error_rate_without_lowering_latency(
        latencies in prop::collection::vec(5.0..50.0f64, 20..40), fast in 0.05..1.0f64,
    ) {
        let (cell, selector, mut now) = trained(&latencies);
        let before = cell.readings(now).unwrap();
        exchange(&cell, &selector, &mut now, fast, FAILURE);
        let after = cell.readings(now).unwrap();
        prop_assert!(after.err > before.err);
        prop_assert_eq!((after.latency_ms, after.svc_ms), (before.latency_ms, before.svc_ms));
    }

    #[test]
    fn arbitrary_peer_reports_fade_after_four_samples(
        rows in prop::collection::vec(
            (any::<f64>(), any::<f64>(), any::<f64>(), any::<u64>(), any::<u64>(), 0u64..500),
            0..8,
        ),
    ) {
        let rows: Vec<(LatencyInfoRow, Duration)> = rows
            .into_iter()
            .map(|(net, svc, err, samples, age, rtt)| (LatencyInfoRow {
                target: "http://t:1".to_string(), latency_ms: net + svc, net_ms: net,
                svc_ms: svc, err, confidence: 1.0, samples, age_ms: age % 1_000_000,
                source: LatencySource::Measured,
            }, Duration::from_millis(rtt)))
            .collect();
        assert_priors_fade(&rows);
    }

    #[test]
    fn triangulation_never_overestimates_distance(
        target in (-100.0..100.0f64, -100.0..100.0f64),
        own in (-100.0..100.0f64, -100.0..100.0f64),
        peers in prop::collection::vec((-100.0..100.0f64, -100.0..100.0f64), 1..6),
    ) {
        let distance =
            |a: (f64, f64), b: (f64, f64)| ((a.0 - b.0).powi(2) + (a.1 - b.1).powi(2)).sqrt();
        let rows: Vec<(LatencyInfoRow, f64)> = peers
            .iter()
            .map(|at| (*at, distance(own, *at)))
            .filter(|(_, rtt)| *rtt >= 3.0)
            .map(|(at, rtt)| (LatencyInfoRow {
                target: "t".to_string(), latency_ms: 0.0, net_ms: distance(at, target),
                svc_ms: 1.0, err: 0.0, confidence: 1.0, samples: 9, age_ms: 1,
                source: LatencySource::Measured,
            }, rtt))
            .collect();

        let words: Vec<PeerReport<'_>> =
            rows.iter().map(|(row, rtt)| PeerReport { row, rtt: ms(*rtt) }).collect();
        if let Some(prior) = triangulate(&words) {
            prop_assert!(prior.net_ms <= distance(own, target).max(0.01) + 1e-6);
        }
    }

    #[test]
    fn balancer_never_picks_ejected_target(
        failing in prop::collection::vec(any::<bool>(), 3..8), seed in any::<u64>(),
    ) {
        prop_assume!(failing.iter().filter(|f| **f).count() * 2 < failing.len());
        let selector = Selector::default();
        let cells: Vec<TargetCell> = failing.iter().map(|_| TargetCell::new(None)).collect();
        let mut now = start();
        for (cell, failing) in cells.iter().zip(&failing) {
            exchange(cell, &selector, &mut now, 5.0, SUCCESS);
            for _ in 0..5 {
                exchange(cell, &selector, &mut now, 0.1, if *failing { FAILURE } else { SUCCESS });
            }
        }
        let weights = vec![1; cells.len()];
        match choose(&cells, &weights, &selector, now, seed) {
            Picked::Target(index) => prop_assert!(!failing[index], "ejected"),
            Picked::NoneReady(why) => prop_assert!(false, "{why:?}"),
        }
    }
}

#[test]
fn identical_targets_get_equal_shares() {
    let selector = Selector::default();
    let cells: Vec<TargetCell> = (0..4).map(|_| TargetCell::new(None)).collect();
    let mut rng = ChaCha8Rng::seed_from_u64(5);
    let mut now = start();
    let mut counts = [0u32; 4];
    for _ in 0..4_000 {
        let picked = pick_with(&Balance::Latency, &cells, &[1; 4], &selector, now, &mut rng);
        let Picked::Target(index) = picked else { panic!("{picked:?}") };
        counts[index] += 1;
        exchange(&cells[index], &selector, &mut now, 10.0, SUCCESS);
    }
    for count in counts {
        assert!((800..1_200).contains(&count), "{counts:?}");
    }
}

#[test]
#[ignore = "slow"]
fn exploration_finds_recovered_target_with_little_traffic() {
    let selector = Selector::default();
    let cells = [TargetCell::new(None), TargetCell::new(None)];
    let mut rng = ChaCha8Rng::seed_from_u64(6);
    let mut now = start();
    cells.iter().zip([1.0, 30.0]).for_each(|(cell, net)| cell.observe_connect(ms(net), now));
    let slow_until = now + Duration::from_mins(1);
    let (mut to_slow, mut sent, mut back_at) = (0u32, 0u32, None);

    while now < slow_until + Duration::from_secs(30) {
        let slow = now < slow_until && now > start() + Duration::from_secs(10);
        let picked = pick_with(&Balance::Latency, &cells, &[1; 2], &selector, now, &mut rng);
        let Picked::Target(index) = picked else { panic!("{picked:?}") };

        if slow && now > start() + Duration::from_secs(15) {
            sent += 1;
            to_slow += u32::from(index == 0);
        }
        if now > slow_until && index == 0 && back_at.is_none() {
            back_at = Some(now);
        }

        let took = if index == 0 && slow { 300.0 } else { 4.0 + cells[index].net_ms() };
        let attempt = cells[index].begin(&selector, None, now);
        cells[index].end(attempt, now + ms(took), SUCCESS, &selector, &Outlier::default(), 0.5);
        now = now + ms(10.0);
    }

    assert!(f64::from(to_slow) <= 0.005 * f64::from(sent) + 4.0, "{to_slow} of {sent}");
    assert!(to_slow > 0, "the slow target is tried occasionally");
    let back = back_at.expect("a recovered target is found again").since(slow_until);
    assert!(back <= Duration::from_secs(10), "{back:?}");
}

#[test]
fn latency_estimate_expires_after_ttl() {
    let (cell, _, now) = trained(&[10.0, 10.0]);
    assert_eq!(cell.availability(now), Availability::Ready);
    assert_eq!(cell.availability(now + super::TTL), Availability::Unknown);
    let hinted = TargetCell::new(Some(Duration::from_millis(4)));
    assert_eq!(hinted.availability(now), Availability::Ready);
}

#[test]
fn ejection_backoff_doubles_after_failed_trial() {
    let (cell, selector, mut now) = trained(&[10.0; 20]);
    while selector.spend(0.0) {}
    for _ in 0..5 {
        exchange(&cell, &selector, &mut now, 1.0, FAILURE);
    }
    assert_eq!(cell.availability(now), Availability::Ejected);
    now = now + Duration::from_millis(1_300);
    assert_eq!(cell.availability(now), Availability::HalfOpen);
    exchange(&cell, &selector, &mut now, 1.0, FAILURE);
    assert_eq!(
        cell.availability(now + Duration::from_millis(1_300)),
        Availability::Ejected,
        "doubled"
    );
    now = now + Duration::from_millis(2_600);
    exchange(&cell, &selector, &mut now, 10.0, SUCCESS);
    assert_eq!(cell.availability(now), Availability::Ready);
}

#[test]
fn ejection_backoff_stays_short_while_exploration_budget_lasts() {
    // The pause in seconds after each failed trial.
    let pauses = |took: f64, tokens: bool| -> Vec<u64> {
        let (cell, selector, mut now) = trained(&[10.0; 20]);
        (0..5).for_each(|_| exchange(&cell, &selector, &mut now, took, FAILURE));
        let mut pauses = Vec::new();

        for _ in 0..60 {
            let begun = now;
            while cell.availability(now) == Availability::Ejected {
                now = now + ms(250.0);
            }
            pauses.push(now.since(begun).as_secs());
            if tokens {
                (0..200).for_each(|_| selector.earn(now));
            } else {
                while selector.spend(0.0) {}
            }
            exchange(&cell, &selector, &mut now, took, FAILURE);
        }
        pauses
    };

    let doubled = [1, 2, 4, 8, 16, 30, 30];
    assert_eq!(pauses(1.0, false)[..7], doubled);
    for took in [1.0, 1_000.0] {
        let paid = pauses(took, true);
        let of = |pause: u64| paid.iter().filter(|one| **one == pause).count();
        assert_eq!([1, 2, 4].map(of), [9, 8, 43]);
    }
}

#[test]
fn recovered_target_restarts_with_low_error_rate() {
    let err = |cell: &TargetCell, now| cell.readings(now).unwrap().err;
    let (cell, selector, mut now) = trained(&[10.0; 20]);
    (0..5).for_each(|_| exchange(&cell, &selector, &mut now, 1.0, FAILURE));
    let before = err(&cell, now);
    assert!(before > 0.2);
    now = now + Duration::from_millis(2_500);
    exchange(&cell, &selector, &mut now, 10.0, SUCCESS);
    assert!(err(&cell, now) < before / 8.0);
    assert!(cell.health().ejection.limit().is_some(), "a slow start follows an ejection");
}

#[test]
fn balancer_never_picks_unhealthy_target() {
    let selector = Selector::default();
    let cells = [TargetCell::new(None), TargetCell::new(None)];
    let with = |down: &[usize], balance: &Balance, seed: u64| {
        let of = |at: usize| Candidate {
            identity: at as u64,
            down: down.contains(&at),
            ..Candidate::new(&cells[at])
        };
        let criteria = Criteria { balance, outlier: &Outlier::default(), key: Some(seed) };
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        pick(criteria, &[of(0), of(1)], &selector, start(), &mut rng, &[])
    };
    let by_address = Balance::Hash(HashKey::ClientIp);
    let policies =
        [Balance::Latency, Balance::LeastRequests, Balance::RoundRobin, Balance::First, by_address];

    for balance in &policies {
        for seed in 0..50 {
            assert_eq!(with(&[0], balance, seed), Picked::Target(1), "{balance:?}");
        }

        let all = with(&[0, 1], balance, 1);
        assert_eq!(all, Picked::NoneReady(NoneReady::AllDown), "{balance:?}");
    }
}

#[test]
fn balancer_picks_nothing_if_all_weights_are_zero() {
    let selector = Selector::default();
    let cells = [TargetCell::new(None), TargetCell::new(None)];

    let none = choose(&cells, &[0, 0], &selector, start(), 1);

    assert_eq!(none, Picked::NoneReady(NoneReady::NoWeight));
}

#[test]
fn round_robin_and_least_requests_respect_weights() {
    for policy in [Balance::RoundRobin, Balance::LeastRequests] {
        let selector = Selector::default();
        let cells: Vec<TargetCell> = (0..3).map(|_| TargetCell::new(None)).collect();
        let mut rng = ChaCha8Rng::seed_from_u64(7);
        let mut now = start();
        let mut counts = [0u32; 3];
        for _ in 0..6_000 {
            let picked = pick_with(&policy, &cells, &[1, 2, 3], &selector, now, &mut rng);
            let Picked::Target(index) = picked else { panic!("{picked:?}") };
            counts[index] += 1;
            exchange(&cells[index], &selector, &mut now, 1.0, SUCCESS);
        }
        for (index, count) in counts.iter().enumerate() {
            let fair = 1_000 * (u32::try_from(index).unwrap() + 1);
            assert!(count.abs_diff(fair) < fair / 3, "{policy:?}: {counts:?}");
        }
    }
}

#[test]
fn busy_half_open_target_is_preferred_to_ejected_one() {
    let (dead, healed) = (TargetCell::new(None), TargetCell::new(None));
    let selector = Selector::default();
    let mut now = start();
    for cell in [&dead, &healed] {
        exchange(cell, &selector, &mut now, 1.0, SUCCESS);
    }

    for (cell, seconds) in [(&dead, 30), (&healed, 1)] {
        for _ in 0..5 {
            exchange(cell, &selector, &mut now, 1.0, retry_after(seconds));
        }
    }

    let [dead, healed] = [dead, healed].map(|cell| seen_by(&selector, &cell));
    now = now + Duration::from_secs(2);
    assert_eq!(dead.availability(now), Availability::Ejected);
    assert_eq!(healed.availability(now), Availability::HalfOpen);

    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let policies = [Balance::First, Balance::RoundRobin, Balance::LeastRequests, Balance::Latency];
    let trial = healed.begin(&selector, None, now);
    let cells = [dead, healed];

    for policy in policies {
        for _ in 0..20 {
            let picked = pick_with(&policy, &cells, &[1, 1], &selector, now, &mut rng);
            assert_eq!(picked, Picked::Target(1), "{policy:?}");
        }
    }

    cells[1].end(trial, now, SUCCESS, &selector, &Outlier::default(), 0.5);
}

#[test]
fn unmeasured_target_gets_one_request_at_a_time_after_first_burst() {
    let cells = [TargetCell::new(Some(ms(1.0))), trained(&[20.0; 40]).0];
    let (selector, mut now) = (Selector::default(), start() + Duration::from_secs(1));
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut next = |now| pick_with(&Balance::Latency, &cells, &[1, 1], &selector, now, &mut rng);
    assert_eq!(next(now), Picked::Target(0), "the near one first");
    let attempt = cells[0].begin(&selector, None, now);
    assert_eq!(next(now), Picked::Target(0), "the requests of a page view stay together");
    now = now + ms(30.0);
    assert_eq!(next(now), Picked::Target(1), "nobody knows yet how fast it is");
    cells[0].observe_connect(ms(1.0), now);
    cells[0].end(attempt, now, SUCCESS, &selector, &Outlier::default(), 0.5);
    assert_eq!(next(now), Picked::Target(0));
    cells[0].hint(ms(500.0));
    assert_eq!(next(now), Picked::Target(0), "what was measured counts, and no new hint");
}

#[test]
fn latency_hint_can_be_updated_before_first_measurement() {
    let cell = TargetCell::new(Some(ms(5.0)));
    let now = start();
    assert!((cell.net_ms() - 5.0).abs() < 1e-9);
    cell.hint(ms(80.0));
    assert!((cell.net_ms() - 80.0).abs() < 1e-9);
    let late = TargetCell::new(None);
    assert_eq!(late.availability(now), Availability::Unknown);
    late.hint(ms(80.0));
    assert_eq!(late.availability(now), Availability::Ready);
    let mut now = now;
    exchange(&late, &Selector::default(), &mut now, 9.0, SUCCESS);
    now = now + Duration::from_secs(601);
    assert!(!late.is_sampled(now), "peers are asked about it, hint or not");
}
