//! The number of a name's addresses, and their changes, make no difference between names.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::seq::IndexedRandom;
use tradewind_model::rule::sets::SetNumber;
use tradewind_model::rule::{Action, sets};
use tradewind_model::samples::forwarding;
use tradewind_test_support::{seeds, sized};

use super::*;
use crate::choose::narrow::BalanceChoice;
use crate::levels::{Level, Levels, keeps_client};
use crate::{RuleCells, Shortlist};

pub(super) const POLICIES: [Balance; 5] = [
    Balance::Latency,
    Balance::LeastRequests,
    Balance::RoundRobin,
    Balance::Hash(HashKey::ClientIp),
    Balance::First,
];
const UNAVAILABLE: RequestOutcome =
    RequestOutcome::Failed(AttemptFault::Unavailable { retry_after: None });

/// A rule whose targets have plain addresses until they are resolved.
pub(super) struct Service {
    balance: Balance,
    pub(super) outlier: Outlier,
    weights: Vec<u32>,
    sets: Vec<Option<SetNumber>>,
    levels: Option<Levels>,
    names: Vec<TargetCell>,
    pub(super) replicas: Vec<Replica>,
    pub(super) selector: Selector,
    shortlist: Shortlist,
    pub(super) now: Moment,
    rng: ChaCha8Rng,
}

pub(super) struct Replica {
    pub(super) name: usize,
    pub(super) cell: TargetCell,
    identity: u64,
    down: bool,
}

impl Service {
    pub(super) fn new(balance: &Balance, weights: &[u32], priorities: &[u8]) -> Service {
        let mut rule = forwarding(weights);
        let Action::Forward(targets) = &mut rule.action else { unreachable!() };
        targets.iter_mut().zip(priorities).for_each(|(target, it)| target.priority = *it);
        let address =
            |name| Replica { name, cell: TargetCell::new(None), identity: 0, down: false };
        let selector = Selector::default();
        selector.set_target_count(2);
        Service {
            balance: balance.clone(),
            outlier: Outlier::default(),
            weights: weights.to_vec(),
            sets: sets::number(rule.targets()),
            levels: Levels::new(&rule, &Level::of_rule(&rule, "fra")),
            names: weights.iter().map(|_| TargetCell::new(None)).collect(),
            replicas: (0..weights.len()).map(address).collect(),
            selector,
            shortlist: Shortlist::default(),
            now: start(),
            rng: ChaCha8Rng::seed_from_u64(1),
        }
    }

    fn draw(seed: u64) -> Service {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let count = rng.random_range(2..=5);
        let weights: Vec<u32> = (0..count).map(|_| *[1, 1, 1, 4].choose(rng).unwrap()).collect();
        let priorities: Vec<u8> =
            (0..count).map(|_| *[0, 0, 0, 1, 2].choose(rng).unwrap()).collect();
        let mut service = Service::new(&POLICIES[seed as usize % 5], &weights, &priorities);
        service.outlier.max_ejected = *[0.1, 0.5, 0.5, 1.0].choose(rng).unwrap();
        if let Some(levels) = &mut service.levels {
            levels.spill_below = *[0.0, 0.7].choose(rng).unwrap();
        }
        service
    }

    /// A name keeps each of its addresses with this chance, and gets so many new ones.
    pub(super) fn resolve(&mut self, name: usize, kept: f64, new: usize) {
        let down = self.replicas.iter().filter(|it| it.name == name).all(|it| it.down);
        self.replicas.retain(|it| it.name != name || self.rng.random_bool(kept));
        for _ in 0..new {
            let cell = self.names[name].new_replica();
            self.replicas.push(Replica { name, cell, identity: self.rng.random(), down });
        }
        self.replicas.sort_by_key(|it| it.name);
        self.shortlist = Shortlist::default();
    }

    fn candidate<'a>(&'a self, cells: &'a RuleCells, index: usize) -> Candidate<'a> {
        let Replica { name, cell, identity, down } = &self.replicas[index];
        Candidate {
            weight: self.weights[*name],
            set: self.sets[*name],
            identity: *name as u64,
            replica_identity: *identity,
            down: *down,
            ..Candidate::seen_by(cells, cell)
        }
    }

    fn levels(&self) -> Option<Levels> {
        let names: Vec<usize> = self.replicas.iter().map(|it| it.name).collect();
        Some(self.levels.clone()?.of_replicas(&names))
    }

    fn criteria(&self, key: u64) -> Criteria<'_> {
        Criteria { balance: &self.balance, outlier: &self.outlier, key: Some(key) }
    }

    pub(super) fn pick(&mut self, key: u64, tried: &[usize]) -> Option<usize> {
        let (cells, levels, mut rng) = (self.selector.cells(), self.levels(), self.rng.clone());
        let how = (self.criteria(key), Steering { levels: levels.as_ref(), ..Steering::default() });
        let all = (self.replicas.len(), |index| self.candidate(&cells, index));
        let picked = self.shortlist.pick(how, all, &self.selector, self.now, &mut rng, tried);
        self.rng = rng;
        if let Picked::Target(index) = picked { Some(index) } else { None }
    }

    pub(super) fn keeps_client(&self, index: usize) -> bool {
        let cells = self.selector.cells();
        let candidate = |index| self.candidate(&cells, index);
        keeps_client(
            self.levels().as_ref(),
            index,
            self.replicas.len(),
            candidate,
            &self.outlier,
            self.now,
        )
    }

    /// The names that the policy chooses from, those that are out of service, and those that keep their
    /// sticky sessions.
    fn state(&self) -> [BTreeSet<usize>; 3] {
        let (cells, levels) = (self.selector.cells(), self.levels());
        let all: Vec<_> = (0..self.replicas.len()).map(|at| self.candidate(&cells, at)).collect();
        let name = |index: usize| self.replicas[index].name;
        let mut used = BTreeSet::new();
        if let Ok(choice) =
            BalanceChoice::new(self.criteria(0), levels.as_ref(), &all, &[], self.now)
        {
            for set in choice.shares().into_keys() {
                used.extend(choice.narrow(set, false).usable().map(name));
            }
        }
        let is_out =
            |it: &usize| (0..all.len()).all(|at| name(at) != *it || all[at].is_out_of_service());
        let keeping = (0..all.len()).filter(|at| self.keeps_client(*at));
        [used, (0..self.names.len()).filter(is_out).collect(), keeping.map(name).collect()]
    }

    fn send(&self, index: usize, outcome: RequestOutcome, outlier: &Outlier) {
        let cell = seen_by(&self.selector, &self.replicas[index].cell);
        let attempt = cell.begin(&self.selector, self.sets[self.replicas[index].name], self.now);
        cell.end(attempt, self.now + ms(0.001), outcome, &self.selector, outlier, 0.5);
    }

    /// Each name has a pause of its own length, so that no tie decides which ejections are ignored.
    fn send_with_fixed_pause(&self, index: usize, outcome: RequestOutcome) {
        let eject_for = ms(100.0) * (1 + self.replicas[index].name as u32);
        self.send(index, outcome, &Outlier { eject_for, ..self.outlier });
    }

    /// A name gets a new state: enough requests end in this way to show it, and its check has this result.
    /// Some replicas of a name that passes fail their checks.
    fn change(&mut self, name: usize, outcome: RequestOutcome, down: bool) {
        let replicas: Vec<_> =
            (0..self.replicas.len()).filter(|at| self.replicas[*at].name == name).collect();
        for index in replicas.iter().cycle().take(32) {
            self.replicas[*index].down = down || *index != replicas[0] && self.rng.random_bool(0.2);
            self.send_with_fixed_pause(*index, outcome);
        }
    }

    /// Sends 20 requests a second, and counts those of each name.
    fn serve(&mut self, seconds: u64, outcome: impl Fn(usize) -> RequestOutcome) -> Vec<usize> {
        let mut counts = vec![0; self.names.len()];
        for key in 0..20 * seconds {
            self.now = self.now + ms(50.0);
            let index = self.pick(key, &[]).unwrap();
            self.send(index, outcome(index), &self.outlier);
            counts[self.replicas[index].name] += 1;
        }
        counts
    }
}

#[test]
#[ignore = "slow"]
fn dns_changes_do_not_affect_balancing_between_hostnames() {
    let (mut ejections, mut failovers) = (0, 0);

    for seed in seeds(30, 5_000) {
        let [mut plain, mut named] = [seed; 2].map(Service::draw);
        let rng = &mut ChaCha8Rng::seed_from_u64(!seed);
        let mut outcomes = vec![SUCCESS; plain.names.len()];
        (0..outcomes.len()).for_each(|name| named.resolve(name, 0.0, rng.random_range(1..=3)));

        for step in 0..300 {
            let (name, key) = (rng.random_range(0..outcomes.len()), rng.random());
            // After a minute, every ejected name is due for a trial.
            plain.now = plain.now + ms(if step % 30 == 0 { 60_000.0 } else { 0.1 });
            named.now = plain.now;
            if step % 30 == 0 {
                outcomes[name] = *[SUCCESS, SUCCESS, FAILURE, UNAVAILABLE].choose(rng).unwrap();
                let down = rng.random_bool(0.15);
                plain.change(name, outcomes[name], down);
                named.change(name, outcomes[name], down);
                continue;
            }
            // With more than 32 replicas in all, turns have no strict order.
            if rng.random_bool(0.2) && named.replicas.len() <= 28 {
                named.resolve(name, *[0.0, 0.5].choose(rng).unwrap(), rng.random_range(1..=4));
            }
            let state = plain.state();
            assert_eq!(named.state(), state, "seed {seed}, step {step}");
            let (expected, chosen) = (plain.pick(key, &[]), named.pick(key, &[]));
            assert_eq!(expected.is_some(), chosen.is_some(), "seed {seed}, step {step}");
            let Some(index) = chosen else { continue };
            let name = named.replicas[index].name;
            if !matches!(plain.balance, Balance::Latency | Balance::LeastRequests) {
                assert_eq!(Some(name), expected, "seed {seed}, step {step}");
            }
            assert!(state[0].contains(&name), "seed {seed}, step {step}");
            plain.send_with_fixed_pause(name, outcomes[name]);
            named.send_with_fixed_pause(index, outcomes[name]);
            ejections += usize::from(!state[1].is_empty());
            failovers += usize::from(plain.levels.as_ref().is_some_and(|it| it.is_standby(name)));
        }
    }

    assert!(
        ejections > sized(1_000, 10_000) && failovers > sized(200, 2_000),
        "{ejections}, {failovers}"
    );
}

#[test]
#[ignore = "slow"]
fn failing_hostname_is_ejected_despite_changing_addresses() {
    for balance in &POLICIES {
        for (count, priority) in [(1, 0), (3, 0), (3, 1), (sized(20, 200), 0), (sized(20, 200), 1)]
        {
            let [mut plain, mut named] =
                [(); 2].map(|()| Service::new(balance, &[1, 1], &[0, priority]));
            let (mut expected, mut failed) = (0, 0);
            for round in 0..12 {
                let outcome = |fails| if fails && round > 0 { UNAVAILABLE } else { SUCCESS };
                named.resolve(0, 0.0, count);
                let counted = usize::from(round > 0);
                expected += counted * plain.serve(5, |at| outcome(at == 0))[0];
                failed += counted * named.serve(5, |at| outcome(at < count))[0];
            }
            assert!(
                (5..=expected + 16).contains(&failed),
                "{balance:?}, {count}: {failed} beside {expected}"
            );
            named.serve(35, |_| SUCCESS);
            assert!(named.serve(10, |_| SUCCESS)[0] > 70, "{balance:?}, {count}: it returns");
        }
    }
}

#[test]
fn hostname_keeps_its_share_while_one_replica_works() {
    for balance in &POLICIES {
        let mut service = Service::new(balance, &[1, 1, 1], &[0, 0, 1]);
        service.resolve(0, 0.0, 4);
        let outcome = |at| if at < 3 { UNAVAILABLE } else { SUCCESS };
        assert_eq!(service.serve(30, outcome)[2], 0, "{balance:?}");
        let counts = service.serve(30, outcome);
        assert!(counts[0] > 200 && counts[2] == 0, "{balance:?}: {counts:?}");
    }
}

#[test]
#[ignore = "slow"]
fn hostname_share_is_independent_of_replica_count() {
    for balance in &POLICIES[..4] {
        let mut service = Service::new(balance, &[1, 1], &[]);
        service.resolve(0, 0.0, 200);
        service.serve(100, |_| SUCCESS);
        let counts = service.serve(100, |_| SUCCESS);
        assert!((900..1_100).contains(&counts[0]), "{balance:?}: {counts:?}");
    }
}

#[test]
fn retry_prefers_other_hostname_unless_replica_is_ejected() {
    for balance in &POLICIES {
        let mut service = Service::new(balance, &[1, 1], &[0, 1]);
        service.resolve(0, 0.0, 2);
        service.serve(1, |_| SUCCESS);
        assert_eq!(service.pick(0, &[0]), Some(2), "{balance:?}");
        assert_eq!(service.pick(0, &[0, 2]), Some(1), "{balance:?}");
        (0..5).for_each(|_| service.send(0, UNAVAILABLE, &service.outlier));
        assert_eq!(service.pick(0, &[0]), Some(1), "{balance:?}");
    }
}

#[test]
fn choosing_replica_on_relay_does_not_advance_round_robin() {
    for weights in [[1, 1], [1, 4]] {
        let mut service = Service::new(&Balance::RoundRobin, &weights, &[]);
        service.resolve(0, 0.0, 2);
        let (cells, rng) = (service.selector.cells(), &mut service.rng.clone());
        let replicas = [0, 1].map(|index| service.candidate(&cells, index));
        let chosen = [(); 4]
            .map(|()| pick(service.criteria(0), &replicas, &service.selector, start(), rng, &[]));
        assert_eq!(chosen, [0, 1, 0, 1].map(Picked::Target));
        assert_eq!(service.selector.turn(), 0);
    }
}
