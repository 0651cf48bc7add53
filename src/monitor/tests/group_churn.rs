//! A thousand nodes of a group come and go in virtual time, while rules are written and the
//! orchestrator restarts. A failure names its seed.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::samples::{at, report, s};
use tradewind_test_support::{seeds, sized};

use super::tests::member;
use super::*;
use crate::fleet::followers::StreamId;
use crate::fleet::node_problems::node_problems;

const NODES: usize = sized(150, 1_000);
/// The group has between half as many running nodes and this many.
const MAX_RUNNING: usize = 20;
/// Seconds after which the orchestrator closes the stream of a silent node.
const SILENCE: u64 = 10;

struct ChurnSimulation {
    rng: ChaCha8Rng,
    second: u64,
    revision: u64,
    followers: Followers,
    running: Vec<(Hello, StreamId)>,
    /// Machines that were switched off, whose streams are still open, and since when.
    silent: Vec<(NodeId, StreamId, u64)>,
    started: usize,
    goodbyes: usize,
}

impl ChurnSimulation {
    fn start_node(&mut self) {
        let name = GroupName::parse("edge").unwrap().node_name(&self.rng.random::<[u8; 32]>());
        let hello = member(&name, 90);
        let (stream, is_new) = self.followers.hello(hello.clone(), s(self.second)).unwrap();
        assert!(is_new, "{name} collides");
        self.running.push((hello, stream));
        self.started += 1;
    }

    fn remove_node(&mut self) {
        let (hello, stream) =
            self.running.swap_remove(self.rng.random_range(0..self.running.len()));
        let (node, now) = (hello.node, s(self.second));
        match self.rng.random_range(0..4) {
            0 => self.silent.push((node, stream, self.second)),
            1 => self.followers.gone(&node, stream, now),
            _ => {
                self.followers.said_goodbye(&node, stream, now);
                self.followers.gone(&node, stream, now);
                self.goodbyes += 1;
            }
        }
    }

    fn restart_orchestrator(&mut self) {
        let stored = std::mem::take(&mut self.followers);
        stored.iter().for_each(|node| self.followers.remember(node.hello.clone()));
        self.silent.clear();
        self.second = 0;
        for (hello, stream) in &mut self.running {
            *stream = self.followers.hello(hello.clone(), s(0)).unwrap().0;
        }
    }

    /// One second passes, and gives what is an error then.
    fn tick(&mut self) -> Vec<Finding> {
        self.second += 1;
        self.revision += u64::from(self.rng.random_bool(0.2));
        let (now, head) = (s(self.second), at(self.revision));
        for (hello, stream) in &self.running {
            self.followers.report(&hello.node, *stream, report(self.revision), head, now);
        }
        for (node, stream, _) in self.silent.extract_if(.., |one| one.2 + SILENCE <= self.second) {
            self.followers.gone(&node, stream, now);
        }
        for node in departed(&self.followers, |_| None, now) {
            self.followers.forget(&node);
        }
        let seen = Observation::of(&self.followers, head, Duration::from_secs(1), now);
        let mut problems = node_problems(&self.followers, &seen, |_| false);
        problems.extend(group_problems(
            &groups(&self.followers, &seen),
            |_| None,
            now,
            WallTime(0),
        ));
        assert!(problems.len() <= 1, "one notice for the group: {problems:?}");
        problems.retain(|problem| problem.severity != Severity::Notice);
        problems
    }
}

#[test]
fn node_churn_leaves_no_errors_or_stale_entries() {
    for seed in seeds(1, 10) {
        let mut sim = ChurnSimulation {
            rng: ChaCha8Rng::seed_from_u64(seed),
            second: 0,
            revision: 1,
            followers: Followers::default(),
            running: Vec::new(),
            silent: Vec::new(),
            started: 0,
            goodbyes: 0,
        };

        let mut has_restarted = false;
        while sim.started < NODES {
            while sim.running.len() < MAX_RUNNING && sim.started < NODES {
                sim.start_node();
            }
            for _ in 0..sim.rng.random_range(0..MAX_RUNNING / 4) {
                sim.remove_node();
            }
            assert_eq!(sim.tick(), [], "seed {seed}");
            assert!(sim.followers.iter().all(|node| !node.shut_down), "seed {seed}");
            if sim.started >= NODES / 2 && !std::mem::replace(&mut has_restarted, true) {
                sim.restart_orchestrator();
            }
        }

        let lost = sim.followers.len() - sim.running.len();
        assert!(lost > NODES / 3 && sim.goodbyes > NODES / 3, "seed {seed}: {lost} are lost");

        for _ in 0..LOST_RETENTION.as_secs() + SILENCE {
            assert_eq!(sim.tick(), [], "seed {seed}");
        }

        let known: Vec<&NodeId> = sim.followers.iter().map(|node| &node.hello.node).collect();
        let mut living: Vec<&NodeId> = sim.running.iter().map(|(hello, _)| &hello.node).collect();
        living.sort();
        assert_eq!(known, living, "seed {seed}");
    }
}
