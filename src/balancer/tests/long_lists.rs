//! Rules with more targets than one choice looks at.

use std::cell::Cell;

use tradewind_model::rule::sets::SetNumber;

use super::*;
use crate::Shortlist;

/// A rule with many targets at these distances.
struct Pool {
    cells: Vec<TargetCell>,
    balance: Balance,
    sets: Vec<Option<SetNumber>>,
    down: Vec<bool>,
    selector: Selector,
    shortlist: Shortlist,
    rng: ChaCha8Rng,
    now: Moment,
    /// How often a choice has looked at a target.
    looks: Cell<usize>,
}

impl Pool {
    fn new(balance: Balance, distances: impl Iterator<Item = f64>) -> Pool {
        let cells: Vec<_> = distances.map(|net| TargetCell::new(Some(ms(net)))).collect();
        let (sets, down) = (vec![None; cells.len()], vec![false; cells.len()]);
        let rng = ChaCha8Rng::seed_from_u64(8);
        Pool {
            cells,
            balance,
            sets,
            down,
            selector: Selector::default(),
            shortlist: Shortlist::default(),
            rng,
            now: start(),
            looks: Cell::default(),
        }
    }

    /// Sends so many requests of 1 ms, and counts those of each target.
    fn send(&mut self, requests: usize) -> Vec<usize> {
        let mut counts = vec![0; self.cells.len()];
        for _ in 0..requests {
            let candidate = |at: usize| {
                self.looks.set(self.looks.get() + 1);
                let (cell, set, down) = (&self.cells[at], self.sets[at], self.down[at]);
                Candidate { set, down, ..Candidate::new(cell) }
            };
            let outlier = &Outlier::default();
            let how =
                (Criteria { balance: &self.balance, outlier, key: None }, Steering::default());
            let (all, rule) = ((self.cells.len(), candidate), &self.selector);
            let picked = self.shortlist.pick(how, all, rule, self.now, &mut self.rng, &[]);
            let Picked::Target(index) = picked else { panic!("{picked:?}") };
            counts[index] += 1;
            self.cells[index].observe_connect(ms(self.cells[index].net_ms()), self.now);
            let attempt = self.cells[index].begin(rule, self.sets[index], self.now);
            let ended = self.now + ms(self.cells[index].net_ms() + 1.0);
            self.cells[index].end(attempt, ended, SUCCESS, rule, outlier, 0.5);
            self.now = self.now + ms(1.0);
        }
        counts
    }
}

const SPREADING: [Balance; 3] = [Balance::Latency, Balance::LeastRequests, Balance::RoundRobin];

#[test]
fn balancer_finds_nearest_targets_in_large_pool() {
    let distances = (0..1_000).map(|index| if index % 200 == 7 { 5.0 } else { 80.0 });
    let counts = Pool::new(Balance::Latency, distances).send(1_000);
    assert_eq!(counts.iter().skip(7).step_by(200).sum::<usize>(), 1_000);
}

#[test]
fn every_target_in_large_pool_gets_traffic() {
    for policy in SPREADING {
        let distances = (0..100).map(|index| 0.5 + f64::from(index) / 500.0);
        let counts = Pool::new(policy.clone(), distances).send(5_000);
        assert!(counts.iter().all(|count| (15..120).contains(count)), "{policy:?}: {counts:?}");
    }
}

#[test]
fn pick_from_large_pool_inspects_few_targets() {
    for policy in SPREADING {
        let mut pool = Pool::new(policy, std::iter::repeat_n(0.5, 1_000));
        pool.send(10_000);
        assert!(pool.looks.get() < 100_000, "{:?}: {}", pool.balance, pool.looks.get());
    }
}

#[test]
fn large_pool_skips_unhealthy_targets_until_they_recover() {
    for policy in SPREADING {
        let mut pool = Pool::new(policy, std::iter::repeat_n(0.5, 200));
        pool.send(100);
        pool.down[1..].fill(true);
        assert_eq!(pool.send(100)[0], 100, "{:?}", pool.balance);
        pool.down.fill(false);
        pool.send(100);
        assert!(pool.send(100)[0] < 5, "{:?}", pool.balance);
    }
}

#[test]
fn canary_in_large_pool_keeps_share_when_partly_down() {
    for policy in SPREADING {
        let mut pool = Pool::new(policy, std::iter::repeat_n(0.5, 200));
        let set = |number| Some(SetNumber(std::num::NonZeroU16::new(number).unwrap()));
        pool.sets[..180].fill(set(1));
        pool.sets[180..].fill(set(2));
        pool.down[185..].fill(true);
        let canary: usize = pool.send(2_000)[180..].iter().sum();
        assert!((190..=210).contains(&canary), "{:?}: {canary}", pool.balance);
    }
}
