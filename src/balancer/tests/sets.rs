//! Weights are shares of the traffic: at any concurrency, for any latencies, with every policy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use rand::RngExt;
use tradewind_model::hash::identity;
use tradewind_model::rule::sets::{SetNumber, number};
use tradewind_model::rule::{Scheme, Target, TargetAddress};
use tradewind_test_support::sized;

use super::*;
use crate::explain::explain;

const SPREADING: [Balance; 4] = [
    Balance::Latency,
    Balance::LeastRequests,
    Balance::RoundRobin,
    // Requests without the key.
    Balance::Hash(HashKey::ClientIp),
];

fn target(at: usize, weight: u32, group: Option<&str>) -> Target {
    let address =
        TargetAddress { scheme: Scheme::Http, host: format!("t{at}"), port: 80, via: None };
    Target { weight, group: group.map(Arc::from), ..Target::new(address) }
}

/// A rule's targets and what is known of them.
struct WeightedPool {
    weights: Vec<u32>,
    sets: Vec<Option<SetNumber>>,
    cells: Vec<TargetCell>,
    down: Vec<bool>,
    selector: Selector,
    outlier: Outlier,
    now: Moment,
    rng: ChaCha8Rng,
}

impl WeightedPool {
    fn new(weights: &[u32], seed: u64) -> WeightedPool {
        WeightedPool::grouped(
            &weights.iter().map(|weight| (*weight, None)).collect::<Vec<_>>(),
            seed,
        )
    }

    fn grouped(targets: &[(u32, Option<&str>)], seed: u64) -> WeightedPool {
        println!("seed {seed}, targets {targets:?}");
        let targets: Vec<Target> =
            targets.iter().enumerate().map(|(at, one)| target(at, one.0, one.1)).collect();
        WeightedPool {
            weights: targets.iter().map(|target| target.weight).collect(),
            sets: number(&targets),
            cells: targets.iter().map(|_| TargetCell::new(None)).collect(),
            down: vec![false; targets.len()],
            selector: Selector::default(),
            outlier: Outlier::default(),
            now: start(),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    fn candidates(&self) -> Vec<Candidate<'_>> {
        let candidate = |at: usize| Candidate {
            weight: self.weights[at],
            set: self.sets[at],
            identity: identity(&at.to_le_bytes()),
            down: self.down[at],
            ..Candidate::new(&self.cells[at])
        };
        (0..self.cells.len()).map(candidate).collect()
    }

    fn pick(&mut self, balance: &Balance, key: Option<u64>, tried: &[usize]) -> Picked {
        let mut rng = self.rng.clone();
        let criteria = Criteria { balance, outlier: &self.outlier, key };
        let picked = pick(criteria, &self.candidates(), &self.selector, self.now, &mut rng, tried);
        self.rng = rng;
        picked
    }

    fn target(&mut self, balance: &Balance, key: Option<u64>, tried: &[usize]) -> usize {
        match self.pick(balance, key, tried) {
            Picked::Target(index) => index,
            none => panic!("{none:?}"),
        }
    }

    fn begin(&self, target: usize) -> Attempt {
        self.cells[target].begin(&self.selector, self.sets[target], self.now)
    }

    fn end(&self, target: usize, attempt: Attempt, outcome: RequestOutcome) {
        let (selector, outlier) = (&self.selector, &self.outlier);
        self.cells[target].end(attempt, self.now, outcome, selector, outlier, 0.5);
    }

    /// Simulates clients that each send their next request as soon as they receive a response.
    /// Returns how many of the `requests` each target received.
    fn serve(
        &mut self,
        balance: &Balance,
        clients: usize,
        requests: usize,
        answer: impl Fn(usize, f64) -> (f64, RequestOutcome),
    ) -> Vec<usize> {
        let mut counts = vec![0; self.cells.len()];
        let mut under_way = BTreeMap::new();
        for number in 0..requests + clients {
            if number >= clients
                && let Some(((at, _), (target, attempt, outcome))) = under_way.pop_first()
            {
                self.now = at;
                self.end(target, attempt, outcome);
            }
            if number < requests {
                let target = self.target(balance, None, &[]);
                counts[target] += 1;
                let (took, outcome) = answer(target, self.rng.random_range(0.5..1.5));
                let attempt = self.begin(target);
                under_way.insert((self.now + ms(took), number), (target, attempt, outcome));
            }
        }
        counts
    }

    fn eject(&mut self, target: usize, seconds: u64) {
        for _ in 0..self.outlier.consecutive {
            let attempt = self.begin(target);
            self.end(target, attempt, retry_after(seconds));
            // From its first error on, the rule has a cell of its own for the target.
            self.cells[target] = seen_by(&self.selector, &self.cells[target]);
        }
        assert_eq!(self.cells[target].availability(self.now), Availability::Ejected);
    }

    /// Each target's share, in whole percent.
    fn shares(&self, balance: &Balance) -> Vec<u32> {
        let criteria = Criteria { balance, outlier: &self.outlier, key: None };
        let all = explain(criteria, None, &self.candidates(), &self.selector, self.now).targets;
        all.iter().map(|one| (one.share * 100.0).round() as u32).collect()
    }
}

/// That each of these sums is this part of all, within so many hundredths.
fn assert_shares(counts: &[usize], sets: &[&[usize]], weights: &[f64], within: f64, what: &str) {
    let all: usize = counts.iter().sum();
    let total: f64 = weights.iter().sum();
    for (set, weight) in sets.iter().zip(weights) {
        let had: usize = set.iter().map(|index| counts[*index]).sum();
        let share = 100.0 * had as f64 / all as f64;
        let fair = 100.0 * weight / total;
        assert!((share - fair).abs() <= within, "{what}: {share:.2} % for {fair:.2}: {counts:?}");
    }
}

#[test]
#[ignore = "slow"]
fn weights_hold_at_any_concurrency_and_latency() {
    let latencies = [[20.0, 5.0, 1.0], [5.0, 20.0, 400.0]];
    for weights in [&[900, 90, 10][..], &[95, 5], &[1, 2, 3]].into_iter().take(sized(1, 3)) {
        for (seed, balance) in (1..).zip(&SPREADING) {
            for clients in [2, 300] {
                for took in latencies {
                    let mut pool = WeightedPool::new(weights, seed);
                    let answer = |target: usize, luck| (took[target] * luck, SUCCESS);
                    let counts = pool.serve(balance, clients, 10_000, answer);
                    let sets: Vec<[usize; 1]> = (0..weights.len()).map(|at| [at]).collect();
                    let sets: Vec<&[usize]> = sets.iter().map(|set| &set[..]).collect();
                    let fair: Vec<f64> = weights.iter().copied().map(f64::from).collect();
                    let what = format!("{balance:?}, {clients} clients, {took:?} ms");
                    assert_shares(&counts, &sets, &fair, 0.1, &what);
                }
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn canary_split_uses_targets_in_nearest_region() {
    let weights = [95, 5, 95, 5, 95, 5];
    let distance = [4.0, 4.0, 40.0, 40.0, 90.0, 90.0];
    for clients in [1, 8, 40] {
        let mut pool = WeightedPool::new(&weights, 7);
        let answer = |target: usize, luck| (distance[target] + luck, SUCCESS);
        let counts = pool.serve(&Balance::Latency, clients, 10_000, answer);
        assert_shares(&counts, &[&[0, 2, 4], &[1, 3, 5]], &[95.0, 5.0], 0.1, "regions");
        assert!(counts[0] * 10 > 9 * (counts[0] + counts[2] + counts[4]), "{counts:?}");
        assert!(counts[1] * 10 > 9 * (counts[1] + counts[3] + counts[5]), "{counts:?}");
        assert_eq!(pool.shares(&Balance::Latency), [95, 5, 0, 0, 0, 0]);
        assert_eq!(pool.shares(&Balance::RoundRobin), [32, 2, 32, 2, 32, 2]);
    }
}

#[test]
fn weights_hold_across_threads() {
    for balance in &SPREADING {
        let pool = WeightedPool::new(&[90, 10], 3);
        let counts = [AtomicUsize::new(0), AtomicUsize::new(0)];

        std::thread::scope(|scope| {
            for thread in 0..4u64 {
                let (pool, counts) = (&pool, &counts);
                scope.spawn(move || {
                    let mut rng = ChaCha8Rng::seed_from_u64(thread);
                    let criteria = Criteria { balance, outlier: &pool.outlier, key: None };
                    let all = pool.candidates();
                    for _ in 0..2_500 {
                        let picked = pick(criteria, &all, &pool.selector, pool.now, &mut rng, &[]);
                        let Picked::Target(index) = picked else { panic!("{picked:?}") };
                        let attempt = pool.begin(index);
                        counts[index].fetch_add(1, Relaxed);
                        pool.end(index, attempt, SUCCESS);
                    }
                });
            }
        });

        let counts = counts.map(AtomicUsize::into_inner);
        assert_shares(&counts, &[&[0], &[1]], &[90.0, 10.0], 0.1, "four threads");
    }
}

#[test]
#[ignore = "slow"]
fn weighted_groups_in_large_pool_prefer_nearest_targets() {
    let weights: Vec<u32> = (0..120).map(|at| if at % 3 == 0 { 5 } else { 50 }).collect();
    let mut pool = WeightedPool::new(&weights, 5);
    let near = |target: usize| target < 12;
    let answer = |target: usize, luck| (if near(target) { 5.0 } else { 80.0 } + luck, SUCCESS);
    pool.serve(&Balance::Latency, 8, 2_000, answer);
    let counts = pool.serve(&Balance::Latency, 8, 10_000, answer);
    let of_set = |canary: bool| (0..120).filter(|at| (at % 3 == 0) == canary).collect::<Vec<_>>();
    let (stable, canaries) = (of_set(false), of_set(true));
    assert_shares(&counts, &[&stable, &canaries], &[4_000.0, 200.0], 0.1, "long lists");
    for set in [stable, canaries] {
        let sum = |of: &dyn Fn(usize) -> bool| -> usize {
            set.iter().filter(|at| of(**at)).map(|at| counts[*at]).sum()
        };
        assert!(sum(&near) * 10 > 9 * sum(&|_| true), "{counts:?}");
    }
}

#[test]
#[ignore = "slow"]
fn share_of_unavailable_group_is_redistributed_proportionally() {
    for balance in &SPREADING {
        for by_check in [true, false] {
            let mut pool = WeightedPool::new(&[60, 30, 5, 5, 0], 11);
            let answer = |_, luck| (5.0 * luck, SUCCESS);
            pool.serve(balance, 4, 100, answer);
            assert_eq!(pool.shares(balance)[..2], [60, 30]);
            for target in [2, 3] {
                if by_check {
                    pool.down[target] = true;
                } else {
                    pool.eject(target, 3_600);
                }
            }
            assert_eq!(pool.shares(balance), [67, 33, 0, 0, 0]);
            let counts = pool.serve(balance, 8, 10_000, answer);
            assert_eq!(counts[2..], [0, 0, 0]);
            assert_shares(&counts, &[&[0], &[1]], &[60.0, 30.0], 0.1, &format!("{balance:?}"));
        }
    }
}

#[test]
#[ignore = "slow"]
fn failing_canary_is_ejected_until_it_recovers() {
    for balance in &SPREADING {
        let mut pool = WeightedPool::new(&[95, 5], 13);
        pool.outlier.max_ejected = 0.1;
        pool.outlier.eject_for = Duration::from_secs(2);
        let answer =
            |target: usize, luck| (5.0 * luck, if target == 1 { FAILURE } else { SUCCESS });
        let counts = pool.serve(balance, 8, 10_000, answer);
        assert!((5..=20).contains(&counts[1]), "{balance:?}: {counts:?}");
        // It is well again, and has what it had before.
        pool.now = pool.now + Duration::from_secs(3);
        let well = |_, luck| (5.0 * luck, SUCCESS);
        pool.serve(balance, 8, 1_000, well);
        let counts = pool.serve(balance, 8, 10_000, well);
        assert_shares(&counts, &[&[0], &[1]], &[95.0, 5.0], 0.1, &format!("{balance:?}"));
    }
}

#[test]
fn weighted_group_gets_slow_start_after_ejection() {
    for balance in &SPREADING {
        let mut pool = WeightedPool::new(&[50, 49], 17);
        pool.serve(balance, 8, 200, |_, luck| (5.0 * luck, SUCCESS));
        pool.eject(0, 1);
        pool.now = pool.now + Duration::from_secs(2);
        let begin = |pool: &mut WeightedPool, requests: usize| {
            let targets: Vec<usize> = (0..requests)
                .map(|_| {
                    let target = pool.target(balance, None, &[]);
                    let _ = pool.begin(target);
                    target
                })
                .collect();
            targets.iter().filter(|target| **target == 0).count()
        };

        assert_eq!(begin(&mut pool, 20), 1, "{balance:?}: one trial");

        let attempt = pool.begin(0);
        pool.end(0, attempt, SUCCESS);
        assert_eq!(begin(&mut pool, 20), 1, "{balance:?}: two at once after it");
    }
}

#[test]
fn ejections_are_ignored_if_too_little_weight_remains() {
    for balance in &SPREADING {
        // Servers of different size: each is a set of its own.
        let mut pool = WeightedPool::new(&[4, 3, 2, 1], 19);
        pool.serve(balance, 4, 100, |_, luck| (5.0 * luck, SUCCESS));
        pool.eject(0, 60);
        assert_eq!(pool.shares(balance), [0, 50, 33, 17]);
        pool.eject(3, 60);
        assert_eq!(pool.shares(balance), [0, 60, 40, 0], "half may be out");
        pool.eject(2, 60);
        assert_eq!(pool.shares(balance), [40, 30, 20, 10], "not seven of ten");
        pool.down[1] = true;
        assert_eq!(pool.shares(balance), [57, 0, 29, 14], "better than nobody");
        pool.down = vec![true; 4];
        assert_eq!(pool.pick(balance, None, &[]), Picked::NoneReady(NoneReady::AllDown));

        let mut pool = WeightedPool::new(&[95, 5], 19);
        pool.eject(0, 60);
        assert_eq!(pool.shares(balance), [0, 100], "one set may always be out");
    }
}

#[test]
fn panic_threshold_applies_within_each_group() {
    let names = ["old", "old", "old", "old", "new", "new", "new"].map(Some);
    let targets: Vec<(u32, Option<&str>)> = names.iter().map(|name| (1, *name)).collect();
    let mut pool = WeightedPool::grouped(&targets, 23);
    (4..6).for_each(|target| pool.eject(target, 60));
    assert_eq!(pool.shares(&Balance::RoundRobin), [14; 7], "one of three need not do for all");
    pool.eject(6, 60);
    assert_eq!(pool.shares(&Balance::RoundRobin), [25, 25, 25, 25, 0, 0, 0], "a bad release");
}

#[test]
#[ignore = "slow"]
fn retry_stays_in_group_until_all_its_targets_are_tried() {
    for balance in &SPREADING {
        let mut pool = WeightedPool::new(&[95, 95, 5, 5], 29);
        for key in 0..200 {
            for first in 0..4 {
                let second = pool.target(balance, Some(key), &[first]);
                assert_eq!(second, first ^ 1, "{balance:?}");
                let third = pool.target(balance, Some(key), &[first, second]);
                assert_ne!(third / 2, first / 2, "{balance:?}");
                let fourth = pool.target(balance, Some(key), &[first, second, third]);
                assert_eq!(fourth, third ^ 1, "{balance:?}");
                let _ = pool.target(balance, Some(key), &[first, second, third, fourth]);
            }
        }

        // Retries do not affect the distribution of first attempts.
        let mut counts = [0; 4];
        for _ in 0..10_000 {
            let first = pool.target(balance, None, &[]);
            counts[first] += 1;
            let _ = pool.target(balance, None, &[first]);
        }
        assert_shares(&counts, &[&[0, 1], &[2, 3]], &[95.0, 5.0], 0.1, &format!("{balance:?}"));
    }
}

#[test]
fn hashed_client_stays_in_its_weighted_group() {
    let by_address = Balance::Hash(HashKey::ClientIp);
    let mut pool = WeightedPool::new(&[40, 40, 10, 10], 31);
    let key = |client: u64| Some(identity(&client.to_le_bytes()));
    let before: Vec<usize> =
        (0..10_000).map(|client| pool.target(&by_address, key(client), &[])).collect();
    let mut counts = [0; 4];
    before.iter().for_each(|target| counts[*target] += 1);
    assert_shares(&counts, &[&[0, 1], &[2, 3]], &[80.0, 20.0], 1.5, "keys, by chance");

    // One client sends very much: its target has all of it.
    let hot = (0..).find(|client| before[*client] == 2).expect("one of a fifth");
    let mut used = BTreeSet::new();
    for _ in 0..200 {
        let target = pool.target(&by_address, key(hot as u64), &[]);
        used.insert(target);
        let _ = pool.begin(target);
    }
    assert_eq!(used, BTreeSet::from([2]));

    let mut pool = WeightedPool::new(&[40, 40, 10, 10], 31);
    pool.eject(2, 60);
    for (client, before) in (0..).zip(&before) {
        let now = pool.target(&by_address, key(client), &[]);
        assert_eq!(now, if *before == 2 { 3 } else { *before }, "client {client}");
    }
    pool.eject(3, 60);
    for (client, before) in (0..).zip(&before) {
        let now = pool.target(&by_address, key(client), &[]);
        assert!(if *before > 1 { now < 2 } else { now == *before }, "client {client}");
    }
}

#[test]
fn targets_are_grouped_by_name_or_equal_weight() {
    let sets = |targets: &[(u32, Option<&str>)]| -> Vec<usize> {
        let pool = WeightedPool::grouped(targets, 0);
        let of = |set| pool.sets.iter().position(|other| *other == set).unwrap();
        assert_eq!(pool.sets[0].is_some(), BTreeSet::from_iter(&pool.sets).len() > 1);
        pool.sets.iter().copied().map(of).collect()
    };
    assert_eq!(sets(&[(1, None), (1, None), (0, None)]), [0, 0, 0]);
    assert_eq!(sets(&[(5, Some("a")), (7, Some("a")), (0, Some("b"))]), [0, 0, 0]);
    assert_eq!(sets(&[(95, None), (5, None), (95, None), (5, None)]), [0, 1, 0, 1]);
    assert_eq!(sets(&[(1, Some("a")), (1, Some("b")), (9, Some("a"))]), [0, 1, 0]);
    assert_eq!(sets(&[(1, Some("a")), (1, None), (1, None), (2, None)]), [0, 1, 1, 3]);
}

#[test]
fn first_policy_ignores_weights() {
    let mut pool = WeightedPool::new(&[1, 99], 37);
    assert!((0..100).all(|_| pool.target(&Balance::First, None, &[]) == 0));
    assert_eq!(pool.shares(&Balance::First), [100, 0]);
    pool.eject(0, 60);
    assert!((0..100).all(|_| pool.target(&Balance::First, None, &[]) == 1));
}

#[test]
fn weights_hold_across_many_low_traffic_nodes() {
    let mut pool = WeightedPool::new(&[95, 5], 41);
    let mut counts = [0; 2];
    for _ in 0..2_000 {
        pool.selector = Selector::default();
        pool.selector.start_at(pool.rng.random());
        (0..5).for_each(|_| counts[pool.target(&Balance::RoundRobin, None, &[])] += 1);
    }
    assert_shares(&counts, &[&[0], &[1]], &[95.0, 5.0], 1.0, "seeded");
}
