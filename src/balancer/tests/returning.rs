//! Tests how failed targets are ejected and return to service, and that busy targets receive fewer
//! requests.

use super::*;
use crate::prior::Prior;

#[test]
fn retry_after_sets_ejection_duration() {
    let (cell, selector, mut now) = trained(&[10.0; 20]);
    let failed = retry_after(20);
    for _ in 0..4 {
        exchange(&cell, &selector, &mut now, 1.0, failed);
        let availability = seen_by(&selector, &cell).availability(now);
        assert_eq!(availability, Availability::Ready, "one caller may be asked to wait");
    }
    exchange(&cell, &selector, &mut now, 1.0, failed);
    let cell = seen_by(&selector, &cell);
    assert_eq!(cell.availability(now + Duration::from_secs(19)), Availability::Ejected);
    assert_eq!(cell.availability(now + Duration::from_secs(21)), Availability::HalfOpen);
}

#[test]
fn uploads_from_before_ejection_do_not_delay_trial() {
    let (cell, selector, mut now) = trained(&[10.0; 20]);
    let sending = |count, now| {
        let mut calls: Vec<Attempt> =
            (0..count).map(|_| cell.begin(&selector, None, now)).collect();
        calls.iter_mut().for_each(|call| cell.pause_for_upload(call, &selector));
        calls
    };

    let calls = sending(9, now);
    for _ in 0..5 {
        exchange(&cell, &selector, &mut now, 1.0, FAILURE);
    }

    now = now + Duration::from_secs(2);
    assert_eq!(cell.availability(now), Availability::HalfOpen);
    assert!(cell.is_free(now), "the uploads began before the ejection");

    let later = sending(4, now);
    assert!(!cell.is_free(now), "four newer uploads block the trial");

    for call in calls.into_iter().chain(later) {
        cell.end(call, now, ABANDONED, &selector, &Outlier::default(), 0.5);
    }
    assert!(cell.is_free(now));

    let _more = sending(4, now);
    assert!(!cell.is_free(now), "finished uploads are no longer subtracted");
}

#[test]
fn trial_request_to_slow_target_gets_short_timeout() {
    let (cell, selector, mut now) = trained(&[20.0; 40]);
    let locality = selector.add_locality(selector.locate(&cell, None), now);
    let explore =
        |cell: &TargetCell, now| cell.explore(&cell.estimate(&locality, &selector, now), now);
    explore(&cell, now);
    assert_eq!(cell.trial(&selector, now), None, "nothing speaks against it");
    for _ in 0..4 {
        exchange(&cell, &selector, &mut now, 2_000.0, TIMED_OUT);
    }
    let cell = seen_by(&selector, &cell);
    assert_eq!(cell.trial(&selector, now), None, "that is no exploration");
    explore(&cell, now);
    let late = ms(200.0);
    let given = cell.trial(&selector, now).expect("it was late, and is explored");
    assert!(given >= late && given < 2 * late, "{given:?}");
    exchange(&cell, &selector, &mut now, 200.0, TIMED_OUT);
    now = now + Duration::from_secs(2);
    assert_eq!(cell.availability(now), Availability::HalfOpen);
    assert!(cell.trial(&selector, now).is_some(), "after an ejection");

    exchange(&cell, &selector, &mut now, 20.0, SUCCESS);
    let est = cell.estimate(&locality, &selector, now).cost().est;
    assert!(est < 40.0, "what it took while it hung is forgotten: {est}");
    assert_eq!(cell.health().ejection.limit(), Some(2), "and it has to prove that");
}

#[test]
fn least_requests_picks_least_loaded_target() {
    let cells = [trained(&[10.0; 20]).0, trained(&[10.0; 20]).0];
    let (selector, now) = (Selector::default(), start() + Duration::from_secs(1));
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..3 {
        let _ = cells[0].begin(&selector, None, now);
    }
    cells[0].body_begin();
    for open in 0..4 {
        let picked = pick_with(&Balance::LeastRequests, &cells, &[1, 1], &selector, now, &mut rng);
        assert_eq!(picked, Picked::Target(1), "{open} beside 4");
        let _ = cells[1].begin(&selector, None, now);
    }
    for _ in 0..20 {
        let picked = pick_with(&Balance::LeastRequests, &cells, &[1, 2], &selector, now, &mut rng);
        assert_eq!(picked, Picked::Target(1), "four are half as many for twice the weight");
    }
}

#[test]
fn recovered_target_gets_slow_start() {
    for policy in [Balance::Latency, Balance::LeastRequests, Balance::RoundRobin] {
        let cells = [trained(&[10.0; 20]).0, trained(&[10.0; 20]).0];
        let (selector, mut now) = (Selector::default(), start() + Duration::from_secs(1));
        for _ in 0..5 {
            exchange(&cells[0], &selector, &mut now, 1.0, FAILURE);
        }

        now = now + Duration::from_secs(2);
        exchange(&cells[0], &selector, &mut now, 10.0, SUCCESS);
        assert_eq!(cells[0].availability(now), Availability::Ready);

        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..40 {
            let picked = pick_with(&policy, &cells, &[1, 1], &selector, now, &mut rng);
            let Picked::Target(index) = picked else { panic!("{picked:?}") };
            let _ = cells[index].begin(&selector, None, now);
        }

        let first = cells[0].in_flight();
        assert!((1..=2).contains(&first), "{policy:?}: {first} at once");
    }
}

#[test]
fn inflated_peer_rtt_is_corrected_within_seconds() {
    let cell = TargetCell::new(None);
    let begun = Moment::START + ms(1_000.0);
    cell.import(&Prior { net_ms: 42.0, svc_ms: 1.0, err: 0.0, age: Duration::ZERO }, begun);

    let seconds = (0..60).map(|second| begun + Duration::from_secs(second));
    let third = seconds.filter(|now| cell.address.distance.claim_measurement(*now)).nth(2).unwrap();
    assert_eq!(third.since(begun), Duration::from_secs(3));

    cell.observe_connect(ms(0.5), third);
    assert_eq!(cell.readings(third).unwrap().latency_ms, 1.5);
}

#[test]
fn lost_trials_do_not_keep_target_out_for_good() {
    // `least_requests` is left out, because it prefers an idle target to any with open requests.
    for policy in [Balance::Latency, Balance::RoundRobin, Balance::First] {
        let (cell, selector, mut now) = trained(&[10.0; 20]);
        (0..5).for_each(|_| exchange(&cell, &selector, &mut now, 1.0, FAILURE));
        now = now + Duration::from_secs(2);
        let cells = [cell, trained(&[10.0; 20]).0];
        let rng = &mut ChaCha8Rng::seed_from_u64(1);

        // Two trials never end, which would also fill the slow start that follows.
        let _lost = [(); 2].map(|()| cells[0].begin(&selector, None, now));
        assert!(!cells[0].is_free(now + Duration::from_secs(59)));

        for _ in 0..3_000 {
            let picked = pick_with(&policy, &cells, &[1, 1], &selector, now, rng);
            let Picked::Target(index) = picked else { panic!("{picked:?}") };
            exchange(&cells[index], &selector, &mut now, 10.0, SUCCESS);
            now = now + ms(90.0);
        }

        assert_eq!(cells[0].availability(now), Availability::Ready, "{policy:?}");
        assert!(cells[0].health().ejection.limit().is_none_or(|limit| limit > 2), "{policy:?}");
    }
}
