//! Elections in virtual time: probes have jitter, delays and timeouts, and may pass through a relay.

use proptest::prelude::*;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::servers::{NAMES, Results, Servers};
use super::*;

const TICK: Duration = Duration::from_millis(50);
const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(1);
const HURRIED_INTERVAL: Duration = Duration::from_millis(250);
/// Long enough for every result to be confirmed and reported.
const SETTLING: Duration = Duration::from_secs(20);

/// A node, and the relay that probes for it if it has one. The relay hurries no probe, as if it
/// had only some of the servers.
struct Node {
    election: Election,
    at_relay: Election,
    checks: [Check; 3],
    has_relay: bool,
    now: Moment,
    rng: ChaCha8Rng,
}

#[derive(Clone, Copy, Default)]
struct Check {
    probed: ResultHistory,
    reported: ResultHistory,
    next_probe: Moment,
    next_poll: Moment,
    /// The probe in progress, with its beginning and end.
    running: Option<(RoleProbe, Moment, Moment)>,
}

impl Node {
    fn start(seed: u64, has_relay: bool, results: Results) -> Node {
        let mut node = Node {
            election: Election::default(),
            at_relay: Election::default(),
            checks: Default::default(),
            has_relay,
            now: Moment::START + TICK,
            rng: ChaCha8Rng::seed_from_u64(seed),
        };
        node.settle(results);
        node
    }

    fn restart(&mut self, is_hot: bool) {
        self.election =
            if is_hot { timeless(self.election.clone()) } else { self.election.restarted() };
        for check in &mut self.checks {
            *check = if self.has_relay {
                Check { reported: ResultHistory::default(), ..*check }
            } else {
                Check::default()
            };
        }
    }

    /// Runs until the results have settled. Returns every server that was used meanwhile.
    fn settle(&mut self, results: Results) -> String {
        let end = self.now + SETTLING + INTERVAL.mul_f64(self.rng.random());
        let mut history = String::new();
        while self.now < end {
            self.now = self.now + TICK;
            for at in 0..3 {
                if self.advance(at, results) {
                    self.review(results);
                    history += used(&self.election);
                }
            }
        }
        history
    }

    /// Advances the check of one server. Returns whether the node has got a result.
    fn advance(&mut self, at: usize, results: Results) -> bool {
        let now = self.now;
        let check = &mut self.checks[at];
        let Some(result) = results[at] else {
            *check = Check::default();
            return false;
        };

        if check.running.is_none() && now >= check.next_probe {
            check.running = Some(match result {
                Silent => (RoleProbe::TimedOut, now, now + TIMEOUT),
                _ => (RoleProbe::Shows(result), now, now + TICK * self.rng.random_range(1..6)),
            });
            check.next_probe = now + TIMEOUT + INTERVAL.mul_f64(self.rng.random_range(0.5..1.1));
        }
        let ended = check.running.take_if(|(.., end)| now >= *end);
        if let Some((probe, began, _)) = ended {
            check.probed.record_probe(probe, FALL, began, now);
        }
        if !self.has_relay {
            return ended.is_some();
        }

        let listed = (0..3).filter(|at| results[*at].is_some());
        if ended.is_some() {
            self.at_relay
                .review(listed.map(|at| (NAMES[at], self.checks[at].probed.observation())));
        }

        let check = &mut self.checks[at];
        let is_due = now >= check.next_poll;
        if is_due {
            let report = match check.probed.observation().result {
                Pass if self.at_relay.promoted() == Some(NAMES[at]) => RoleReport::Promoted,
                result => RoleReport::Shows(result),
            };
            let lag = (FALL + 1) * (INTERVAL + TIMEOUT);
            check.reported.record_report(report, lag, now, now + TICK / 2);
            check.next_poll = now + INTERVAL.mul_f64(self.rng.random_range(0.4..0.5));
        }
        is_due
    }

    fn review(&mut self, results: Results) {
        let seen = self.checks.map(|it| if self.has_relay { it.reported } else { it.probed });
        let listed = (0..3).filter(|at| results[*at].is_some());
        self.election.review(listed.map(|at| (NAMES[at], seen[at].observation())));

        let awaited = self.election.awaited();
        for (name, check) in NAMES.iter().zip(&mut self.checks) {
            if awaited.contains(name) && !self.has_relay {
                check.next_probe = check.next_probe.min(self.now + HURRIED_INTERVAL);
            }
        }
    }
}

fn any_replica() -> impl Strategy<Value = CheckResult> {
    prop_oneof![Just(Other), Just(Error)]
}

proptest! {
    #[test]
    fn delays_relays_and_restarts_do_not_change_choice(
        seed: u64,
        has_relay: bool,
        replica in any_replica(),
        steps in prop::collection::vec((any::<prop::sample::Index>(), 0..8), 1..12),
    ) {
        let mut servers = Servers::START;
        let mut ideal = after_round(&Election::default(), servers.results(replica));
        let mut node = Node::start(seed, has_relay, servers.results(replica));

        for (event, restart) in steps {
            if restart < 2 {
                node.restart(restart == 0);
            }
            if restart == 1 {
                ideal = ideal.restarted();
            }

            // A restarted node first gets the relay's results from before the next event.
            if restart == 1 && has_relay {
                ideal = after_round(&ideal, servers.results(replica));
                node.settle(servers.results(replica));
            }

            let before = used(&ideal).to_owned();
            let (event, later) = event.get(&servers.events()).clone();
            servers = later;
            ideal = after_round(&ideal, servers.results(replica));
            let history = node.settle(servers.results(replica));

            prop_assert_eq!(used(&node.election), used(&ideal), "after {}", event);
            let allowed = format!("-{before}{}", used(&ideal));
            prop_assert!(history.chars().all(|it| allowed.contains(it)), "{event}: {history}");
        }
    }

    #[test]
    fn clean_switchovers_make_no_rival(seed: u64, has_relay: bool, replica in any_replica()) {
        let mut servers = Servers::START;
        let mut node = Node::start(seed, has_relay, servers.results(replica));

        for (old, new) in [("A", "B"), ("B", "A"), ("A", "C"), ("C", "B"), ("B", "A")] {
            servers = servers.after(&format!("demote {old}")).after(&format!("promote {new}"));
            node.settle(servers.results(replica));

            prop_assert_eq!(used(&node.election), new);
        }
    }
}
