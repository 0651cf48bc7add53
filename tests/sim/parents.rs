//! The promise of purges holds across parents, and each of its safeguards is needed.
//!
//! The promise: a request that begins after its node has applied a purge gets nothing that was fetched
//! before the purge; after a soft purge, nothing as fresh. Messages arrive in any order, purges reach
//! each node at any time or never, nodes restart, and the target fails. The stamps, the comparison of
//! positions and the choice of the parent are the real ones.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_balancer::parents::rank;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::{AppliedPurges, LogId, Purge, PurgeScope};
use tradewind_model::protocol::required_purges::{MAX_LISTED_LOGS, RequiredPurges};
use tradewind_proxy::cache::policy::resource::Resource;
use tradewind_proxy::cache::policy::stamps::{Stamp, Stamps, Subject, Verdict};
use tradewind_proxy::cache::policy::tags::Tags;

const NODES: usize = 4;
/// The first nodes are the parents.
const PARENTS: usize = 2;
const PATHS: [&str; 2] = ["/a", "/b"];
const STEPS: u64 = 1_000;

/// What a simulation can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Safeguard {
    ListedPositions,
    HashOfOtherLogs,
    StaleMark,
    WaitersCheckAtParent,
}

/// An entry or a fetch of one node: for other nodes or for its own clients, and of which path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    node: usize,
    as_parent: bool,
    path: usize,
}

#[derive(Clone, Copy)]
struct Response {
    /// The step at which the target made it.
    fetched: u64,
    is_stale: bool,
}

/// The steps at which the newest purges of a path were issued, among those that a node has applied.
#[derive(Clone, Copy, Default)]
struct Purged {
    hard: u64,
    soft: u64,
}

enum Waiter {
    Client(Purged),
    /// The fetch of another node.
    Node(u64),
}

struct Fetch {
    key: Key,
    stamp: Stamp,
    waiters: Vec<Waiter>,
}

enum Message {
    AtParent { fetch: u64, parent: Key, required: RequiredPurges, has_waited: bool },
    AtTarget { fetch: u64 },
    Response { fetch: u64, response: Option<Response> },
}

#[derive(Default)]
struct Node {
    stamps: Stamps,
    applied: AppliedPurges,
    purged: [Purged; PATHS.len()],
}

#[derive(Clone, Copy)]
struct Batch {
    issued: u64,
    path: usize,
    soft: bool,
}

/// What has happened in some simulations.
#[derive(Debug, Default)]
struct Counts {
    broken: u64,
    parent_hits: u64,
    parent_behind: u64,
    parent_stale: u64,
}

struct CacheSimulation<'c> {
    without: Option<Safeguard>,
    rng: ChaCha8Rng,
    step: u64,
    nodes: Vec<Node>,
    logs: Vec<Vec<Batch>>,
    entries: BTreeMap<Key, (Stamp, Response)>,
    /// By the step at which they began.
    fetches: BTreeMap<u64, Fetch>,
    messages: Vec<Message>,
    is_target_down: bool,
    counts: &'c mut Counts,
}

impl CacheSimulation<'_> {
    fn run(seed: u64, without: Option<Safeguard>, counts: &mut Counts) {
        // Every second fleet has more logs than the header lists.
        let logs = if seed.is_multiple_of(2) { 2 } else { MAX_LISTED_LOGS + 4 };
        let mut sim = CacheSimulation {
            without,
            rng: ChaCha8Rng::seed_from_u64(seed),
            step: 0,
            nodes: (0..NODES).map(|_| Node::default()).collect(),
            logs: vec![Vec::new(); logs],
            entries: BTreeMap::new(),
            fetches: BTreeMap::new(),
            messages: Vec::new(),
            is_target_down: false,
            counts,
        };
        for step in 1..=STEPS {
            sim.step = step;
            sim.act();
        }
    }

    fn act(&mut self) {
        let (node, path) = (self.rng.random_range(0..NODES), self.rng.random_range(0..PATHS.len()));
        let log = self.rng.random_range(0..self.logs.len());
        match self.rng.random_range(0..200) {
            0..50 => {
                let client = Waiter::Client(self.nodes[node].purged[path]);
                self.serve(Key { node, as_parent: false, path }, client);
            }
            50..58 => {
                let soft = self.rng.random_bool(0.4);
                self.logs[log].push(Batch { issued: self.step, path, soft });
            }
            // The node catches up, except with one log.
            58..78 => {
                (0..self.logs.len()).filter(|it| *it != log).for_each(|it| self.apply(node, it))
            }
            78..88 => self.apply(node, log),
            88 => self.restart(node),
            89 => self.skip_gap(node, log),
            90..93 => self.is_target_down = self.rng.random_bool(0.4),
            _ if self.messages.is_empty() => {}
            _ => {
                let at = self.rng.random_range(0..self.messages.len());
                let message = self.messages.swap_remove(at);
                self.receive(message);
            }
        }
    }

    /// The node applies the batches of a log that it lacks.
    fn apply(&mut self, node: usize, log: usize) {
        let position = self.nodes[node].applied.positions.get(LogId(log as u64));
        for batch in &self.logs[log][position as usize..] {
            let purge = Purge {
                hosts: Vec::new(),
                scope: PurgeScope::Url { path: PATHS[batch.path].to_owned(), query: None },
                soft: batch.soft,
                author: String::new(),
                rule_prefixes: Vec::new(),
            };
            self.nodes[node].stamps.apply(&[purge], Moment::START);
        }
        self.advance(node, log);
    }

    /// The node cannot get the batches that it lacks, and empties its cache instead.
    fn skip_gap(&mut self, node: usize, log: usize) {
        self.nodes[node].stamps.empty();
        self.advance(node, log);
    }

    fn advance(&mut self, node: usize, log: usize) {
        let (node, id) = (&mut self.nodes[node], LogId(log as u64));
        let lacking = &self.logs[log][node.applied.positions.get(id) as usize..];
        if lacking.is_empty() {
            return;
        }
        for batch in lacking {
            let purged = &mut node.purged[batch.path];
            let newest = if batch.soft { &mut purged.soft } else { &mut purged.hard };
            *newest = batch.issued.max(*newest);
        }
        node.applied.positions.advance(id, self.logs[log].len() as u64);
        node.applied.recent.retain(|other| *other != id);
        node.applied.recent.insert(0, id);
    }

    /// The node loses its cache and its positions. The nodes that wait for it go to the target.
    fn restart(&mut self, node: usize) {
        self.nodes[node] = Node::default();
        self.entries.retain(|key, _| key.node != node);
        let (lost, kept): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.fetches).into_iter().partition(|(_, it)| it.key.node == node);
        self.fetches = kept;
        for waiter in lost.into_values().flat_map(|fetch| fetch.waiters) {
            if let Waiter::Node(fetch) = waiter {
                self.messages.push(Message::AtTarget { fetch });
            }
        }
    }

    fn verdict(&self, key: Key, stamp: Stamp) -> Verdict {
        let resource = Resource::new(RuleId::parse("shop").unwrap(), "shop", PATHS[key.path], None);
        let subject = Subject { resource: &resource, tags: &Tags::default(), parents: &[] };
        self.nodes[key.node].stamps.verdict(&subject, stamp)
    }

    fn lookup(&self, key: Key) -> Option<Response> {
        let (stamp, response) = *self.entries.get(&key)?;
        match self.verdict(key, stamp) {
            Verdict::Current => Some(response),
            Verdict::Stale(_) => Some(Response { is_stale: true, ..response }),
            Verdict::Gone => None,
        }
    }

    /// Answers from the cache, joins a fetch, or begins one.
    fn serve(&mut self, key: Key, waiter: Waiter) {
        if let Some(response) = self.lookup(key).filter(|response| !response.is_stale) {
            self.counts.parent_hits += u64::from(key.as_parent);
            return self.respond(&waiter, Some(response));
        }
        let is_last_resort = key.as_parent && self.without == Some(Safeguard::WaitersCheckAtParent);
        let joined = self.fetches.iter().find(|(_, fetch)| {
            fetch.key == key
                && (is_last_resort || self.verdict(key, fetch.stamp) == Verdict::Current)
        });
        if let Some(id) = joined.map(|(id, _)| *id) {
            return self.fetches.get_mut(&id).unwrap().waiters.push(waiter);
        }
        let (node, fetch) = (&self.nodes[key.node], self.step);
        self.fetches
            .insert(fetch, Fetch { key, stamp: node.stamps.current(), waiters: vec![waiter] });
        if key.as_parent {
            return self.messages.push(Message::AtTarget { fetch });
        }
        // Sometimes the first parent is unreachable from this node.
        let ranked = rank(0..PARENTS, |parent| *parent as u64, key.path as u64);
        let parent =
            Key { node: ranked[usize::from(self.rng.random_bool(0.1))], as_parent: true, ..key };
        let required =
            RequiredPurges::parse(&RequiredPurges::of(&node.applied).to_string()).unwrap();
        self.messages.push(Message::AtParent { fetch, parent, required, has_waited: false });
    }

    fn receive(&mut self, message: Message) {
        match message {
            Message::AtParent { fetch, parent, required, has_waited } => {
                let positions = &self.nodes[parent.node].applied.positions;
                let is_current = match self.without {
                    Some(Safeguard::ListedPositions) => required.has_others(positions),
                    Some(Safeguard::HashOfOtherLogs) => required.has_listed(positions),
                    _ => required.is_met_by(positions),
                };
                if is_current {
                    self.serve(parent, Waiter::Node(fetch));
                } else if has_waited {
                    self.counts.parent_behind += 1;
                    self.messages.push(Message::AtTarget { fetch });
                } else {
                    self.messages.push(Message::AtParent {
                        fetch,
                        parent,
                        required,
                        has_waited: true,
                    });
                }
            }
            Message::AtTarget { fetch } => {
                let response = Response { fetched: self.step, is_stale: false };
                let response = (!self.is_target_down).then_some(response);
                self.messages.push(Message::Response { fetch, response });
            }
            Message::Response { fetch, response } => {
                let Some(Fetch { key, stamp, waiters }) = self.fetches.remove(&fetch) else {
                    return;
                };
                if let Some(response) = response {
                    self.entries.insert(key, (stamp, response));
                }
                let stale = self.lookup(key).map(|stored| Response { is_stale: true, ..stored });
                let is_failure_hidden = response.is_none() && stale.is_some();
                self.counts.parent_stale += u64::from(key.as_parent && is_failure_hidden);
                waiters.iter().for_each(|waiter| self.respond(waiter, response.or(stale)));
            }
        }
    }

    fn respond(&mut self, waiter: &Waiter, mut response: Option<Response>) {
        match (waiter, &mut response) {
            (Waiter::Client(purged), Some(Response { fetched, is_stale })) => {
                let is_broken = *fetched < purged.hard || *fetched < purged.soft && !*is_stale;
                self.counts.broken += u64::from(is_broken);
            }
            (Waiter::Client(_), None) => {}
            (Waiter::Node(fetch), stored) => {
                if let Some(stored) = stored
                    && self.without == Some(Safeguard::StaleMark)
                {
                    stored.is_stale = false;
                }
                self.messages.push(Message::Response { fetch: *fetch, response });
            }
        }
    }
}

fn assert_no_purged_response_is_served(seeds: std::ops::Range<u64>) {
    let mut counts = Counts::default();
    for seed in seeds {
        CacheSimulation::run(seed, None, &mut counts);
        assert_eq!(counts.broken, 0, "seed {seed}");
    }
    println!("{counts:?}");
    let Counts { parent_hits, parent_behind, parent_stale, .. } = counts;
    assert!(parent_hits > 100 && parent_behind > 100 && parent_stale > 10, "{counts:?}");
}

#[test]
fn parent_cache_never_restores_purged_response() {
    assert_no_purged_response_is_served(0..100);
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_parent_cache_never_restores_purged_response_across_many_seeds() {
    assert_no_purged_response_is_served(100..20_100);
}

#[test]
fn disabling_any_parent_cache_safeguard_serves_purged_responses() {
    use Safeguard::{HashOfOtherLogs, ListedPositions, StaleMark, WaitersCheckAtParent};
    for without in [ListedPositions, HashOfOtherLogs, StaleMark, WaitersCheckAtParent] {
        let mut counts = Counts::default();
        let breaking = (0..2_000).find(|seed| {
            CacheSimulation::run(*seed, Some(without), &mut counts);
            counts.broken > 0
        });
        println!("without {without:?}: broken at seed {breaking:?}");
        assert!(breaking.is_some(), "{without:?}");
    }
}
