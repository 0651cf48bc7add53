//! Rules and their sites, written at nodes without an orchestrator, arrive in any order.
//!
//! Each author keeps its private rules behind a site. Then no node may ever have a private rule
//! without a site for its host: not through gossip, and not while the orchestrator adopts them.

use std::collections::BTreeSet;

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_engine::port::OverrideWrite;
use tradewind_engine::protection::order::order_overrides;
use tradewind_model::ledger::record::Body;
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::{Outline, OutlineReader, Protection, ProtectionKind};
use tradewind_test_support::seeds;

use super::seed;
use super::world::{MS, Options, SECOND, World, override_write};

/// Reads rules such as `site h1 7`: what it is, its host, and a number that makes it new.
struct Words;

impl OutlineReader for Words {
    fn protects(&self, data: &[u8]) -> bool {
        data.starts_with(b"site")
    }

    fn outline(&self, data: &[u8]) -> Option<Outline> {
        let host = std::str::from_utf8(data).ok()?.split(' ').nth(1)?.to_owned();
        let is_site = self.protects(data);
        let (kind, settings) = (ProtectionKind::Authentication, Bytes::copy_from_slice(data));
        let protections =
            Vec::from_iter(is_site.then_some(Protection { kind, when: vec![], settings }));
        let hosts = vec![HostPattern::Exact(host)];
        Some(Outline { hosts, is_site, protections, ..Outline::default() })
    }
}

/// What the author of a host has in force for it.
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
    let mut world = World::new(Options { nodes: NODES, ..Options::default() }, seed);
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x5eed);
    world.checks.observer = Some(open_hosts);
    world.put("first", "1");
    world.start_all();
    world.run(SECOND * 4);
    let mut hosts: [Host; 4] = Default::default();
    for outage in 0..2 {
        world.set_authority(false);
        (world.faults.loss, world.faults.parts) = (0.2, 0.5);
        for step in outage * STEPS..(outage + 1) * STEPS {
            let number = rng.random_range(0..hosts.len());
            let mut writes = hosts[number].change(&format!("h{number}"), step, &mut rng);
            let author = number % 2;
            if is_ordered {
                let set = world.nodes[author].engine.as_ref().unwrap().rule_set();
                order_overrides(&mut writes, set, &Words).unwrap();
            }
            let ticket = world.write_at(author, writes);
            world.run(MS * rng.random_range(5..200));
            assert!(world.answers[&ticket].is_ok(), "{:?}", world.answers[&ticket]);
            let other = rng.random_range(2..NODES);
            if rng.random_bool(0.1) {
                world.crash(other);
                world.start(other);
            }
        }
        // Some nodes hand in what they have so far, and the others follow the ledger through peers.
        world.faults.no_stream = (0..NODES).filter(|_| rng.random_bool(0.6)).collect();
        world.set_authority(true);
        world.run(SECOND * 6);
        world.faults = Default::default();
        let settled = world.run_until(SECOND * 120, |world| {
            world.all_equal() && world.alive().all(|(_, node)| node.rule_set().overrides.is_empty())
        });
        assert!(settled.is_some(), "all overrides are adopted");
        let live = hosts.iter().map(|host| host.rules.len() + host.site.iter().len());
        assert_eq!(world.authority.ledger().live_count(), 1 + live.sum::<usize>(), "none is lost");
    }
    assert!(world.counts.parted > 0, "pulls brought parts of writes");
    world.checks.observed
}

#[test]
fn no_node_ever_has_a_rule_without_the_site_that_it_was_written_with() {
    for seed in seeds(3, 12) {
        println!("seed {seed}");
        assert_eq!(run(seed, true), [""; 0]);
    }
}

#[test]
fn a_node_with_an_old_ledger_gets_its_sites_before_later_overrides() {
    let mut world = World::new(Options { nodes: 2, cities: 2, ..Options::default() }, seed(1));
    world.checks.observer = Some(open_hosts);
    world.put("first", "1");
    world.start_all();
    world.run(SECOND * 4);
    world.crash(1);
    for round in 0..10 {
        world.set_authority(true);
        let site = format!("site-{round}");
        world.put(&site, &format!("site h{round} 0"));
        assert!(world.run_until(SECOND * 30, |world| world.all_have(&site, 1)).is_some());
        world.set_authority(false);
        let rule = format!("rule-{round}");
        world.write_at(0, vec![override_write(&rule, &format!("private h{round} 0"))]);
        world.run(SECOND);
        world.start(1);
        assert!(world.run_until(SECOND * 60, |world| world.all_have(&rule, 1)).is_some());
        world.crash(1);
    }
    assert_eq!(world.checks.observed, [""; 0]);
}

/// A single schedule may deliver every site in time by chance.
#[test]
fn without_prerequisites_the_same_writes_open_hosts() {
    assert!(seeds(3, 12).any(|seed| !run(seed, false).is_empty()));
}

const NODES: usize = 6;
/// Writes in one outage.
const STEPS: u32 = 25;
