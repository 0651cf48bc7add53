//! Tests that every policy detects hangs, and that long polls do not move clients with affinity.

use std::collections::VecDeque;

use tradewind_test_support::sized;

use super::names::{POLICIES, Service};
use super::*;
use crate::{FailoverCost, HangStep};

/// Clients that send 20 requests a second, and give up after some time.
struct Clients {
    service: Service,
    patience: Duration,
    /// How the requests end that have waited for that time.
    ending: RequestOutcome,
    waiting: VecDeque<(Moment, TargetCell, Attempt)>,
    /// The rule's `timeouts.request`.
    timeout: Duration,
    failover_cost: FailoverCost,
    loses_comparisons: bool,
    comparisons: VecDeque<(Moment, TargetCell)>,
}

impl Clients {
    /// After ten seconds of pages.
    fn new(service: Service, patience: u64) -> Clients {
        let mut clients = Clients {
            service,
            patience: Duration::from_secs(patience),
            ending: ABANDONED,
            waiting: VecDeque::new(),
            timeout: Duration::from_mins(1),
            failover_cost: FailoverCost::Moving,
            loses_comparisons: true,
            comparisons: VecDeque::new(),
        };
        clients.send(10, "/orders", |_| false);
        clients
    }

    /// Returns the replica of each request. A `*` in the path stands for a new word each time.
    fn send(&mut self, seconds: u64, path: &str, is_silent: impl Fn(usize) -> bool) -> Vec<usize> {
        let request = |key: u64| {
            self.service.now = self.service.now + ms(50.0);
            let index = self.service.pick(key, &[]).unwrap();
            let Service { selector, outlier, now, replicas, .. } = &self.service;
            let cell = seen_by(selector, &replicas[index].cell);
            let mut attempt = cell.begin(selector, None, *now);
            let id = now.as_nanos().to_string();
            let slug: String = id.bytes().map(|digit| char::from(digit - b'0' + b'a')).collect();
            let path = format!("{}/{id}", path.replace('*', &slug));
            let step = cell.ask_for(&mut attempt, &path, selector, outlier, self.timeout, || {
                self.failover_cost
            });
            if step == Some(HangStep::Compare) && self.loses_comparisons {
                self.comparisons.push_back((*now, cell.share()));
            }
            let done = self.comparisons.partition_point(|(begun, _)| now.since(*begun) >= ms(3e3));
            for (begun, suspect) in self.comparisons.drain(..done) {
                suspect.lose_comparison(begun, *now);
            }

            if is_silent(index) {
                self.waiting.push_back((*now + self.patience, cell, attempt));
            } else {
                cell.end(attempt, *now + ms(10.0), SUCCESS, selector, outlier, 0.5);
            }
            let due = self.waiting.partition_point(|(until, ..)| until <= now);
            for (_, cell, attempt) in self.waiting.drain(..due) {
                cell.end(attempt, *now, self.ending, selector, outlier, 0.5);
            }
            index
        };
        (0..20 * seconds).map(request).collect()
    }
}

#[test]
#[ignore = "slow"]
fn frozen_target_is_avoided_until_it_recovers() {
    for balance in &POLICIES {
        for (replicas, frozen) in [(3, 1), (1, 1), (3, 3), sized((10, 10), (50, 50))] {
            for patience in [2, 30] {
                let case = format!("{balance:?}, {frozen} of {replicas}, {patience} s");
                let mut service = Service::new(balance, &[1, 1], &[0, 1]);
                service.resolve(0, 0.0, replicas);
                let mut clients = Clients::new(service, patience);
                let at_frozen = |all: &[usize]| all.iter().filter(|at| **at < frozen).count();
                assert!(at_frozen(&clients.send(12, "/orders", |at| at < frozen)) > 0, "{case}");
                let chosen = clients.send(60, "/orders", |at| at < frozen);
                assert!(at_frozen(&chosen) <= 30, "{case}: {} of 1,200", at_frozen(&chosen));
                assert_eq!(chosen.contains(&replicas), frozen == replicas, "{case}: the standby");
                clients.send(45, "/orders", |_| false);
                assert!(at_frozen(&clients.send(10, "/orders", |_| false)) > 40, "{case}: back");
            }
        }
    }
}

#[test]
fn long_polls_do_not_trigger_failover() {
    for balance in &POLICIES {
        for patience in [10, 25] {
            let mut clients = Clients::new(Service::new(balance, &[1, 1], &[0, 1]), patience);
            assert!(!clients.send(40, "/events", |_| true).contains(&1), "{balance:?}");
            assert!(clients.service.replicas[0].cell.hangs(clients.service.now));
            assert!(clients.service.keeps_client(0), "{balance:?}");
            assert!(!clients.send(5, "/orders", |_| false).contains(&1), "{balance:?}");
        }
    }
}

#[test]
fn brief_pause_does_not_trigger_failover() {
    let mut clients = Clients::new(Service::new(&Balance::First, &[1, 1], &[]), 30);
    assert!(!clients.send(4, "/orders", |_| true).contains(&1));
    assert!(!clients.send(40, "/orders", |_| false).contains(&1));
}

#[test]
fn burst_of_slow_requests_does_not_trigger_failover() {
    let mut clients = Clients::new(Service::new(&Balance::First, &[1, 1], &[]), 15);
    clients.ending = SUCCESS;
    clients.send(1, "/orders", |_| true);
    clients.send(20, "/orders", |_| false);
    assert!(!clients.send(60, "/orders", |_| true).contains(&1));
    clients.patience = Duration::from_mins(10);
    assert!(clients.send(120, "/orders", |_| true).contains(&1), "unless they never end");
}

#[test]
fn hang_is_detected_even_if_paths_never_repeat() {
    let mut clients = Clients::new(Service::new(&Balance::First, &[1, 1], &[]), 60);
    clients.send(10, "/wiki/*", |_| false);
    assert!(!clients.send(15, "/polls/*", |_| true).contains(&1));
    clients.send(1, "/wiki/*", |_| false);
    clients.send(10, "/wiki/*", |at| at == 0);
    for _ in 0..20 {
        assert!(!clients.send(1, "/wiki/*", |at| at == 0).contains(&0));
        assert!(!clients.service.keeps_client(0));
    }
}

#[test]
fn stuck_target_fails_over_early_if_clients_leave_or_failover_is_cheap() {
    for balance in &POLICIES {
        for (patience, failover_cost, is_left) in [
            (50, FailoverCost::Moving, false),
            (10, FailoverCost::Moving, true),
            (50, FailoverCost::Steering, true),
        ] {
            let mut clients = Clients::new(Service::new(balance, &[1, 1], &[0, 1]), patience);
            clients.loses_comparisons = false;
            clients.failover_cost = failover_cost;
            let chosen = clients.send(40, "/orders", |at| at == 0);
            assert_eq!(chosen.contains(&1), is_left, "{balance:?} {patience} {failover_cost:?}");
        }
    }
}

/// Clients leave after 30 s, or never, as with gRPC calls without a deadline.
#[test]
#[ignore = "slow"]
fn stuck_target_that_passes_probes_fails_over_after_timeout() {
    for balance in &POLICIES {
        for (patience, timeout, wait) in
            [(30, 60, 60), (3_600, 60, 60), (30, 120, 120), (25, 30, 60)]
        {
            let case = format!("{balance:?} {patience} {timeout}");
            let mut clients = Clients::new(Service::new(balance, &[1, 1], &[0, 1]), patience);
            clients.loses_comparisons = false;
            clients.timeout = Duration::from_secs(timeout);

            assert!(!clients.send(wait - 1, "/orders", |at| at == 0).contains(&1), "{case}");
            assert!(clients.send(10, "/orders", |at| at == 0).contains(&1), "{case}");
            let chosen = clients.send(180, "/orders", |at| at == 0);
            let at_stuck = chosen.iter().filter(|at| **at == 0).count();
            assert!(at_stuck <= 30, "{case}: {at_stuck} of 3,600");

            // The target recovers, and answers the requests that still wait.
            clients.ending = SUCCESS;
            clients.waiting.iter_mut().for_each(|(until, ..)| *until = clients.service.now);
            clients.send(180, "/orders", |_| false);
            assert!(!clients.send(10, "/orders", |_| false).contains(&1), "{case}: back");
        }
    }
}

#[test]
fn long_polls_past_timeout_do_not_trigger_failover() {
    for balance in &POLICIES {
        let mut clients = Clients::new(Service::new(balance, &[1, 1], &[0, 1]), 30);
        clients.loses_comparisons = false;
        assert!(!clients.send(180, "/events", |_| true).contains(&1), "{balance:?}");
    }
}

#[test]
fn old_hang_does_not_trigger_later_failover() {
    let mut clients = Clients::new(Service::new(&Balance::First, &[1, 1], &[]), 25);
    clients.loses_comparisons = false;
    clients.send(20, "/orders", |_| true);

    let Service { selector, outlier, now, .. } = &mut clients.service;
    for (until, cell, attempt) in clients.waiting.drain(..) {
        cell.end(attempt, until, ABANDONED, selector, outlier, 0.5);
    }
    *now = *now + Duration::from_hours(1);

    assert!(!clients.send(2, "/orders", |_| true).contains(&1));
    assert!(!clients.send(10, "/orders", |_| false).contains(&1));
}

#[test]
fn hanging_target_is_reported_until_it_responds() {
    let mut clients = Clients::new(Service::new(&POLICIES[0], &[1, 1], &[0, 1]), 50);
    clients.loses_comparisons = false;
    for (seconds, is_silent, is_stalled) in [(4, true, false), (6, true, true), (1, false, false)] {
        clients.send(seconds, "/orders", |_| is_silent);
        let Service { selector, replicas, now, .. } = &clients.service;
        assert_eq!(seen_by(selector, &replicas[0].cell).is_stalled(*now), is_stalled, "{seconds}");
    }
}
