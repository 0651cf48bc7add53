//! Rules and their sites, written at nodes without an orchestrator, arrive in any order.
//!
//! Each author keeps its private rules behind a site. Then no node may ever have a private rule
//! without a site for its host: not through gossip, and not while the orchestrator adopts them.

use std::collections::BTreeSet;

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ledger::record::Body;
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::{Outline, OutlineReader, Protection, ProtectionKind};
use tradewind_replication::effects::OverrideWrite;
use tradewind_replication::protection::order::order_overrides;
use tradewind_test_support::seeds;

use super::seed;
use super::simulation::{MS, Options, SECOND, SimulatedFleet, override_write};

/// Reads rules such as `site h1 7`: what it is, its host, and a number that makes it new.
pub struct PlainTextReader;

impl OutlineReader for PlainTextReader {
    fn protects(&self, data: &[u8]) -> bool {
        data.starts_with(b"site")
    }

    fn outline(&self, data: &[u8]) -> Option<Outline> {
        let host = std::str::from_utf8(data).ok()?.split(' ').nth(1)?.to_owned();
        let is_site = self.protects(data);
        let (kind, settings) = (ProtectionKind::Authentication, Bytes::copy_from_slice(data));
        let protections = Vec::from_iter(is_site.then_some(Protection {
            kind,
            when: vec![],
            settings,
            admits_strangers: false,
        }));
        let hosts = vec![HostPattern::Exact(host)];
        Some(Outline { hosts, is_site, protections, ..Outline::default() })
    }
}

/// The active configuration that a host's author has set for it.
#[derive(Default)]
struct Host {
    rules: Vec<String>,
    site: Option<String>,
}

impl Host {
    /// A random write that leaves no private rule without a site.
    fn change(&mut self, host: &str, step: u32, rng: &mut ChaCha8Rng) -> Vec<OverrideWrite> {
        // Peers pull in the order of ids: either a rule or its site may come first.
        let new_id = |rng: &mut ChaCha8Rng| {
            format!("{}-{host}-{}", rng.random_range('a'..='z'), rng.random::<u32>())
        };
        let put = |id: &str, kind: &str| override_write(id, &format!("{kind} {host} {step}"));
        let delete = |id: String| OverrideWrite { body: Body::Retired, ..override_write(&id, "") };
        let mut writes = Vec::new();
        match (rng.random_range(0..6), self.site.clone()) {
            (0, Some(_)) => {
                writes.extend(self.rules.drain(..).chain(self.site.take()).map(delete));
            }
            (1, Some(_)) if !self.rules.is_empty() => {
                writes.extend(self.rules.drain(..).map(delete))
            }
            (1, Some(_)) => writes.extend(self.site.take().map(delete)),
            (2, Some(old)) => {
                writes.extend([put(self.site.insert(new_id(rng)), "site"), delete(old)])
            }
            (3, Some(site)) => {
                writes.push(put(&site, "site"));
                writes.extend(self.rules.iter().map(|rule| put(rule, "private")));
            }
            (_, site) => {
                if site.is_none() {
                    writes.push(put(self.site.insert(new_id(rng)), "site"));
                }
                self.rules.push(new_id(rng));
                writes.extend(self.rules.last().map(|rule| put(rule, "private")));
            }
        }
        writes
    }
}

/// The hosts that have a private rule and no site.
fn open_hosts(set: &RuleSet) -> Vec<String> {
    let (mut private, mut sites) = (BTreeSet::new(), BTreeSet::new());
    for serving in set.ids().iter().filter_map(|id| set.serving(id)) {
        match std::str::from_utf8(&serving.data).unwrap().split(' ').collect::<Vec<_>>()[..] {
            ["private", host, _] => private.insert(host.to_owned()),
            ["site", host, _] => sites.insert(host.to_owned()),
            _ => false,
        };
    }
    private.difference(&sites).cloned().collect()
}

/// Runs two outages, so that the second one changes rules of the ledger. Returns the hosts that were
/// open at some node at some moment.
fn run(seed: u64, is_ordered: bool) -> Vec<String> {
    let mut sim = SimulatedFleet::new(Options { nodes: NODES, ..Options::default() }, seed);
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x5eed);
    sim.checks.observer = Some(open_hosts);
    sim.put("first", "1");
    sim.start_all();
    sim.run(SECOND * 4);
    let mut hosts: [Host; 4] = Default::default();
    for outage in 0..2 {
        sim.set_authority(false);
        (sim.faults.loss, sim.faults.parts) = (0.2, 0.5);
        for step in outage * STEPS..(outage + 1) * STEPS {
            let number = rng.random_range(0..hosts.len());
            let mut writes = hosts[number].change(&format!("h{number}"), step, &mut rng);
            let author = number % 2;
            if is_ordered {
                let set = sim.nodes[author].engine.as_ref().unwrap().rule_set();
                order_overrides(&mut writes, set, &PlainTextReader).unwrap();
            }
            let ticket = sim.write_at(author, writes);
            sim.run(MS * rng.random_range(5..200));
            assert!(sim.answers[&ticket].is_ok(), "{:?}", sim.answers[&ticket]);
            let other = rng.random_range(2..NODES);
            if rng.random_bool(0.1) {
                sim.crash(other);
                sim.start(other);
            }
        }
        // Some nodes hand in what they have so far, and the others follow the ledger through peers.
        sim.faults.no_stream = (0..NODES).filter(|_| rng.random_bool(0.6)).collect();
        sim.set_authority(true);
        sim.run(SECOND * 6);
        sim.faults = Default::default();
        let settled = sim.run_until(SECOND * 120, |sim| {
            sim.all_equal() && sim.alive().all(|(_, node)| node.rule_set().overrides.is_empty())
        });
        assert!(settled.is_some(), "all overrides are adopted");
        let live = hosts.iter().map(|host| host.rules.len() + host.site.iter().len());
        assert_eq!(sim.authority.ledger().live_count(), 1 + live.sum::<usize>(), "none is lost");
    }
    assert!(sim.counts.parted > 0, "pulls brought parts of writes");
    sim.checks.observed
}

#[test]
fn private_rule_never_activates_before_its_authentication() {
    for seed in seeds(3, 12) {
        println!("seed {seed}");
        assert_eq!(run(seed, true), [""; 0]);
    }
}

#[test]
fn lagging_node_receives_authentication_before_dependent_overrides() {
    let mut sim =
        SimulatedFleet::new(Options { nodes: 2, cities: 2, ..Options::default() }, seed(1));
    sim.checks.observer = Some(open_hosts);
    sim.put("first", "1");
    sim.start_all();
    sim.run(SECOND * 4);
    sim.crash(1);

    for round in 0..10 {
        sim.set_authority(true);
        let site = format!("site-{round}");
        sim.put(&site, &format!("site h{round} 0"));
        assert!(sim.run_until(SECOND * 30, |sim| sim.all_have(&site, 1)).is_some());

        sim.set_authority(false);
        let rule = format!("rule-{round}");
        sim.write_at(0, vec![override_write(&rule, &format!("private h{round} 0"))]);
        sim.run(SECOND);

        sim.start(1);
        assert!(sim.run_until(SECOND * 60, |sim| sim.all_have(&rule, 1)).is_some());
        sim.crash(1);
    }

    assert_eq!(sim.checks.observed, [""; 0]);
}

/// A single schedule may deliver every site in time by chance.
#[test]
fn unordered_writes_expose_private_hosts() {
    assert!(seeds(3, 12).any(|seed| !run(seed, false).is_empty()));
}

const NODES: usize = 6;
/// Writes in one outage.
const STEPS: u32 = 25;
