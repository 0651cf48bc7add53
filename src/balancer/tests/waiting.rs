//! Tests how waiting time is attributed during uploads, client disconnects and retries.

use super::*;

#[test]
fn slow_upload_does_not_penalise_target() {
    let (cell, selector, begun) = trained(&[7.0; 40]);
    let outlier = Outlier::default();
    let locality = selector.add_locality(selector.locate(&cell, None), begun);
    let cost = |now| cell.estimate(&locality, &selector, now).cost().total;
    let later = begun + Duration::from_mins(1);
    let before = cost(begun);

    let mut upload = cell.begin(&selector, None, begun);
    cell.pause_for_upload(&mut upload, &selector);
    assert_eq!((cell.in_flight(), cell.open()), (0, 1));
    assert!(cost(later) <= before, "{} after {before}", cost(later));

    cell.resume(&mut upload, &selector, later);
    assert_eq!((cell.in_flight(), cell.open()), (1, 1));
    let ages: Vec<f64> = cell.address.ages.held(later).map(|(age_ms, _)| age_ms).collect();
    assert_eq!(ages, [0.0], "it is waited for from now on");

    upload.sent(later);
    cell.end(upload, later + ms(7.0), SUCCESS, &selector, &outlier, 0.5);
    let told = cell.readings(later).unwrap();

    let mut upload = cell.begin(&selector, None, later);
    cell.pause_for_upload(&mut upload, &selector);
    let end = later + Duration::from_mins(1);
    cell.end(upload, end, ABANDONED, &selector, &outlier, 0.5);
    assert_eq!((cell.in_flight(), cell.open()), (0, 0));
    assert_eq!(cell.readings(later).unwrap(), told);
    assert!(cost(end) <= before, "{} after {before}", cost(end));
}

#[test]
fn hanging_target_is_avoided_when_clients_disconnect_early() {
    let (well, selector, now) = trained(&[7.0; 40]);
    let cells = [well, TargetCell::new(None)];
    cells[1].observe_connect(ms(2.0), now);
    let choose = |now| choose(&cells, &[1, 1], &selector, now, 1);
    let leave = |now, after| {
        let attempt = cells[1].begin(&selector, None, now);
        let left = now + after;
        cells[1].end(attempt, left, ABANDONED, &selector, &Outlier::default(), 0.5);
        left
    };

    assert_eq!(choose(now), Picked::Target(1), "an unknown target is tried first");

    let now = leave(now, ms(2.0));
    assert_eq!(choose(now), Picked::Target(1), "an immediate disconnect is ignored");

    let now = (0..3).fold(now, |now, _| leave(now, Duration::from_secs(5)));
    // Use up the exploration budget, so that it cannot affect the choice.
    while selector.spend(0.0) {}
    assert_eq!(choose(now), Picked::Target(0));
    assert_eq!(
        cells[1].availability(now),
        Availability::Unknown,
        "not ejected: only a client says so"
    );
}

#[test]
fn retry_does_not_advance_round_robin() {
    let cells = [TargetCell::new(None), TargetCell::new(None)];
    let candidates = cells.each_ref().map(Candidate::new);
    let (selector, mut rng) = (Selector::default(), ChaCha8Rng::seed_from_u64(1));
    let criteria =
        Criteria { balance: &Balance::RoundRobin, outlier: &Outlier::default(), key: None };
    let mut next =
        |tried: &[usize]| match pick(criteria, &candidates, &selector, start(), &mut rng, tried) {
            Picked::Target(index) => index,
            none => panic!("{none:?}"),
        };
    let mut first = [0; 2];
    for _ in 0..10 {
        let one = next(&[]);
        first[one] += 1;
        assert_eq!(next(&[one]), 1 - one);
    }
    assert_eq!(first, [5, 5]);
}

#[test]
fn unproven_target_gets_at_most_four_concurrent_uploads() {
    let (well, selector, now) = trained(&[7.0; 40]);
    let cells = [well, TargetCell::new(None)];
    // With these transfers, the new target is the less loaded one as long as it may be chosen.
    (0..10).for_each(|_| cells[0].body_begin());
    let choose = || choose(&cells, &[1, 1], &selector, now, 1);
    let mut uploads = 0;
    while choose() == Picked::Target(1) {
        let mut upload = cells[1].begin(&selector, None, now);
        assert_eq!(choose(), Picked::Target(0), "one at a time until the client is slow");
        cells[1].pause_for_upload(&mut upload, &selector);
        uploads += 1;
    }
    assert_eq!(uploads, 4);
}

#[test]
fn hang_is_reported_only_while_requests_avoid_target() {
    let (cell, selector, begun) = trained(&[7.0; 40]);
    selector.add_locality(selector.locate(&cell, None), begun);
    let after = |seconds| begun + Duration::from_secs(seconds);
    let [first, ..] = [0; 3].map(|_| cell.begin(&selector, None, begun));
    for (second, is_reported) in [(2, false), (8, true)] {
        assert!(!cell.is_reported_as_ejected(after(second)), "these may be long polls");
        cell.explore(&cell.own_estimate(after(second)), after(second));
        assert_eq!(cell.is_reported_as_ejected(after(second)), is_reported);
    }
    assert!(!cell.is_reported_as_ejected(after(100)), "nothing is known without requests");
    cell.end(first, after(9), SUCCESS, &selector, &Outlier::default(), 0.5);
    assert!(!cell.is_reported_as_ejected(after(9)));
}

#[test]
fn closing_connections_immediately_does_not_attract_more_traffic() {
    for balance in [Balance::Latency, Balance::LeastRequests] {
        let mut service = super::names::Service::new(&balance, &[1, 1], &[]);
        let mut closed = 0;

        for key in 0..1_000 {
            service.now = service.now + ms(50.0);
            let index = service.pick(key, &[]).unwrap();
            let cell = &service.replicas[index].cell;
            let attempt = cell.begin(&service.selector, None, service.now);
            cell.end(
                attempt,
                service.now + ms(1.0),
                SUCCESS,
                &service.selector,
                &service.outlier,
                0.5,
            );
            if index == 0 {
                cell.closed_at_once(service.now);
                closed += 1;
            } else {
                cell.body_begin();
            }
        }

        assert!((100..550).contains(&closed), "{balance:?}: {closed}");
    }
}

#[test]
fn later_successes_clear_target_of_blame_for_stuck_connection() {
    let (cell, selector, begun) = trained(&[7.0; 40]);
    let stuck = cell.begin(&selector, None, begun);
    for (second, has_worked) in [(1, false), (21, true)] {
        let now = begun + Duration::from_secs(second);
        let other = cell.begin(&selector, None, now);
        cell.end(other, now, SUCCESS, &selector, &Outlier::default(), 0.5);
        assert_eq!(cell.has_worked_beside(&stuck), has_worked);
    }
}
