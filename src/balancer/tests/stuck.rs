//! A primary passes its tests but answers no request, and its clients leave after 30 s.

use std::collections::VecDeque;

use super::names::{POLICIES, Service};
use super::*;
use crate::{AffectedClient, FailoverCost, RequestTraits};

const PAGES: &[&str] = &["/", "/cart", "/search", "/help"];
const PRIMARY: usize = 0;
const STANDBY: usize = 1;

/// The clients of a rule with a primary and a standby, and the proxy's part in diverting them.
struct Site {
    service: Service,
    paths: &'static [&'static str],
    clients: u64,
    has_session: bool,
    interval: Duration,
    requests: usize,
    /// The unanswered requests, with the time at which their clients leave.
    waiting: VecDeque<(Moment, TargetCell, Attempt, AffectedClient, RequestTraits<'static>)>,
}

impl Site {
    /// Starts after 60 prompt responses.
    fn new(balance: &Balance, paths: &'static [&'static str], per_second: f64) -> Site {
        let mut site = Site {
            service: Service::new(balance, &[1, 1], &[0, 1]),
            paths,
            clients: 100,
            has_session: true,
            interval: Duration::from_secs_f64(1.0 / per_second),
            requests: 0,
            waiting: VecDeque::new(),
        };
        (0..60).for_each(|_| assert_eq!(site.request(&[]), PRIMARY));
        site
    }

    /// Runs while the targets in `silent` answer nothing. Returns the seconds until the primary is
    /// ejected, if that happens before the rule's timeout.
    fn seconds_until_ejection(&mut self, silent: &[usize]) -> Option<u64> {
        let begun = self.service.now;
        while self.service.now.since(begun) < Duration::from_secs(59) {
            self.request(silent);
            if !self.service.keeps_client(PRIMARY) {
                return Some(self.service.now.since(begun).as_secs());
            }
        }
        None
    }

    fn request(&mut self, silent: &[usize]) -> usize {
        self.service.now = self.service.now + self.interval;
        self.requests += 1;
        let path = self.paths[self.requests % self.paths.len()];
        let request = RequestTraits { path, has_session: self.has_session };
        let client = AffectedClient::new(self.requests as u64 % self.clients + 1, 0);
        let picked = self.service.pick(self.requests as u64, &[]).unwrap();

        let Service { selector, outlier, now, replicas, .. } = &self.service;
        let cell_of = |index: usize| seen_by(selector, &replicas[index].cell);
        let index = if cell_of(picked).claim_diversion(request, *now) { STANDBY } else { picked };
        let cell = cell_of(index);
        let mut attempt = cell.begin(selector, None, *now);
        let timeout = Duration::from_mins(1);
        cell.ask_for(&mut attempt, path, selector, outlier, timeout, || FailoverCost::Moving);

        if silent.contains(&index) {
            self.waiting.push_back((
                *now + Duration::from_secs(30),
                cell,
                attempt,
                client,
                request,
            ));
        } else {
            cell_of(PRIMARY).note_success_elsewhere(&attempt, request, *now);
            cell.end(attempt, *now + ms(10.0), SUCCESS, selector, outlier, 0.5);
        }

        let due = self.waiting.partition_point(|(until, ..)| until <= now);
        for (_, cell, attempt, client, request) in self.waiting.drain(..due) {
            cell.note_departure(&attempt, (client, request), selector, *now);
            cell.end(attempt, *now, ABANDONED, selector, outlier, 0.5);
        }
        index
    }
}

#[test]
fn stuck_primary_is_ejected_soon_after_clients_leave() {
    for balance in &POLICIES {
        for (per_second, most_seconds) in [(20.0, 33), (0.5, 48)] {
            let mut site = Site::new(balance, PAGES, per_second);

            let seconds = site.seconds_until_ejection(&[PRIMARY]);

            let is_soon = seconds.is_some_and(|it| (30..=most_seconds).contains(&it));
            assert!(is_soon, "{balance:?}, {per_second}/s: {seconds:?}");
        }
    }
}

#[test]
fn no_failover_if_standby_is_stuck_too() {
    let mut site = Site::new(&Balance::Latency, PAGES, 5.0);

    assert_eq!(site.seconds_until_ejection(&[PRIMARY, STANDBY]), None);
}

#[test]
fn stuck_primary_is_kept_if_all_requests_share_one_path() {
    let mut site = Site::new(&Balance::Latency, &["/graphql"], 5.0);

    assert_eq!(site.seconds_until_ejection(&[PRIMARY]), None);
}

#[test]
fn stuck_primary_is_kept_if_few_clients_disconnect() {
    let mut site = Site { clients: 3, ..Site::new(&Balance::Latency, PAGES, 5.0) };

    assert_eq!(site.seconds_until_ejection(&[PRIMARY]), None);
}

#[test]
fn no_failover_if_requested_paths_were_never_fast() {
    let paths = &["/events", "/poll"];
    let mut site = Site { paths, ..Site::new(&Balance::Latency, PAGES, 5.0) };

    assert_eq!(site.seconds_until_ejection(&[PRIMARY]), None);
}

#[test]
fn no_failover_if_primary_responds_just_after_standby() {
    let mut site = Site::new(&Balance::Latency, PAGES, 20.0);
    while site.request(&[PRIMARY]) == PRIMARY {}

    let during_second_chance = [(); 15].map(|()| site.request(&[PRIMARY]));
    let afterwards = [(); 100].map(|()| site.request(&[]));

    assert_eq!(during_second_chance, [PRIMARY; 15]);
    assert_eq!(afterwards, [PRIMARY; 100]);
}

#[test]
fn no_failover_if_low_traffic_primary_responds_again() {
    let mut site = Site::new(&Balance::Latency, PAGES, 0.5);
    while site.request(&[PRIMARY]) == PRIMARY {}

    assert_eq!([(); 30].map(|()| site.request(&[])), [PRIMARY; 30]);
}

#[test]
fn sessionless_requests_are_not_diverted_to_test_stuck_sessions() {
    let mut site = Site::new(&Balance::Latency, PAGES, 5.0);
    (0..140).for_each(|_| _ = site.request(&[PRIMARY]));

    site.has_session = false;

    assert_eq!([(); 100].map(|()| site.request(&[PRIMARY])), [PRIMARY; 100]);
}

#[test]
fn second_stuck_target_is_ejected_without_more_disconnects() {
    let mut site = Site::new(&Balance::First, PAGES, 5.0);
    site.service = Service::new(&Balance::First, &[1, 1, 1], &[0, 1, 0]);
    (0..60).for_each(|_| _ = site.request(&[]));
    assert!(site.seconds_until_ejection(&[PRIMARY, 2]).is_some());

    let chosen: Vec<usize> = (0..50).map(|_| site.request(&[PRIMARY, 2])).collect();

    assert_eq!((chosen[0], chosen[49]), (2, STANDBY), "{chosen:?}");
}
