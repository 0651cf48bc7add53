//! What an orchestrator knows about its nodes, and when it may take writes after a start.
//!
//! Not their streams and not the ledger. Invariants: at most `limits::FOLLOWERS` are remembered,
//! those gone longest forgotten first; a stream that was replaced cannot speak for its node.

mod fed;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::{NodeId, PeerAddr, Revision};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{FeedState, Hello, RejectedRule, Report};
use tradewind_model::protocol::report_details::{BalancerSettings, NodeLinks};
use tradewind_model::rule::ports::NamedPort;

use super::propagation::Propagation;
use crate::times::TIMES;

pub use fed::Fed;

/// All nodes that ever said hello and were not forgotten.
#[derive(Clone, Debug, Default)]
pub struct Followers {
    known: BTreeMap<NodeId, Follower>,
    streams: u64,
    /// Relays that were forgotten or came back as ordinary nodes, the latest last.
    former_relays: VecDeque<NodeId>,
    /// How far each commit has come.
    pub propagation: Propagation,
}

/// One node.
#[derive(Clone, Debug)]
pub struct Follower {
    /// What it said first on its last stream.
    pub hello: Hello,
    /// Its open stream.
    pub stream: Option<StreamId>,
    /// The orchestrator that has its stream; none for this one.
    pub via: Option<Arc<str>>,
    /// Its last report.
    pub report: Option<Report>,
    /// When its last message came; none since the start.
    pub last_seen: Option<Moment>,
    /// When its last stream ended; none while one is open, and since the start.
    pub lost: Option<Moment>,
    /// It said that it ends, and has not come back.
    pub shut_down: bool,
    /// Since when its reports say what they say.
    pub since: Since,
    /// Since when it is behind the head.
    pub behind_since: Option<Moment>,
    /// When another node last took this name over from an open stream.
    pub contested: Option<Moment>,
    /// When its stream was opened.
    opened: Option<Moment>,
    /// Where the node was whose open stream this one replaced.
    replaced: Option<Addresses>,
    /// How many open streams replaced each other, each a short time after the one before.
    takeovers: u32,
    sighted: Option<Fed>,
    keeps_drain: Option<bool>,
    ports: Option<Vec<NamedPort>>,
    pub(crate) balancer: Option<BalancerSettings>,
    links: Option<(Moment, Arc<NodeLinks>)>,
    /// Since when its reports say that its stream is not live.
    lags_since: Option<Moment>,
}

/// Since when the reports of a node say something without a break; none where the last one does not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Since {
    /// That it needs an operator.
    pub alarm: Option<Moment>,
    /// That it rejects rules.
    pub rejecting: Option<Moment>,
    /// That it has no neighbours.
    pub alone: Option<Moment>,
    /// That it is taken out of service.
    pub draining: Option<Moment>,
}

/// Where a node is reached.
type Addresses = (Option<PeerAddr>, Vec<String>);

/// What came of forgetting a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgetting {
    /// It is forgotten.
    Done,
    /// It has an open stream, so that it would be back at once.
    Connected,
    /// There is no such node.
    Unknown,
}

/// One stream in the life of an orchestrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(u64);

/// Holds writes back after a start, until the fleet had a chance to say that it knows more.
#[derive(Clone, Debug)]
pub struct Gate {
    awaited: usize,
    // Those from before the start that have not said hello yet.
    silent: BTreeSet<NodeId>,
    until: Moment,
}

impl StreamId {
    /// Its number: others name it so.
    pub fn number(self) -> u64 {
        self.0
    }
}

impl Gate {
    /// A gate that waits for known followers; one without history is open at once.
    pub fn after_start(revision: u64, followers: &Followers, now: Moment) -> Gate {
        let silent: BTreeSet<NodeId> = followers.known.keys().cloned().collect();
        let awaited = if revision == 0 { 0 } else { silent.len().min(AWAITED) };
        Gate { awaited, silent, until: now + TIMES.first_nodes }
    }

    /// A node said hello, and its head was judged before.
    pub fn greeted(&mut self, node: &NodeId) {
        if self.silent.remove(node) {
            self.awaited = self.awaited.saturating_sub(1);
        }
    }

    /// Whether writes may pass.
    pub fn is_open(&self, now: Moment) -> bool {
        now >= self.until || self.awaited == 0
    }
}

impl Followers {
    /// A node from before the start.
    pub fn remember(&mut self, hello: Hello) {
        if self.known.len() < limits::FOLLOWERS {
            let node = hello.node.clone();
            self.known.entry(node).or_insert_with(|| Follower::new(hello));
        }
    }

    /// A node from before the start that had ended normally.
    pub fn remember_shut_down(&mut self, node: &NodeId) {
        if let Some(follower) = self.known.get_mut(node) {
            follower.shut_down = true;
        }
    }

    /// Notes that a node is no relay any more. Only the latest `limits::RELAYS` names are kept.
    pub fn add_former_relay(&mut self, node: NodeId) {
        if self.former_relays.len() >= limits::RELAYS {
            self.former_relays.pop_front();
        }
        self.former_relays.push_back(node);
    }

    /// Relays that were forgotten, or came back as ordinary nodes.
    pub fn former_relays(&self) -> impl Iterator<Item = &NodeId> {
        self.former_relays.iter()
    }

    /// What `forget` would come to.
    pub fn may_forget(&self, node: &NodeId) -> Forgetting {
        match self.known.get(node) {
            None => Forgetting::Unknown,
            Some(follower) if follower.stream.is_some() => Forgetting::Connected,
            Some(_) => Forgetting::Done,
        }
    }

    /// Forgets a node that is not connected.
    pub fn forget(&mut self, node: &NodeId) -> Forgetting {
        let forgetting = self.may_forget(node);
        if forgetting == Forgetting::Done {
            if self.known.remove(node).is_some_and(|follower| follower.hello.is_relay()) {
                self.add_former_relay(node.clone());
            }
            self.propagation.forget(node);
        }
        forgetting
    }

    /// One node.
    pub fn get(&self, node: &NodeId) -> Option<&Follower> {
        self.known.get(node)
    }

    /// A node said hello. Gives the stream's id, and whether what it said of itself is new;
    /// `None` when so many nodes are connected that none can be forgotten for it.
    pub fn hello(&mut self, hello: Hello, now: Moment) -> Option<(StreamId, bool)> {
        if !self.known.contains_key(&hello.node) && self.known.len() >= limits::FOLLOWERS {
            let idle = self.known.values().filter(|follower| follower.stream.is_none());
            let oldest = idle.min_by_key(|follower| follower.last_seen)?.hello.node.clone();
            self.known.remove(&oldest);
            self.propagation.forget(&oldest);
        }
        if hello.is_relay() {
            self.former_relays.retain(|node| *node != hello.node);
        } else if self.known.get(&hello.node).is_some_and(|held| held.hello.is_relay()) {
            self.add_former_relay(hello.node.clone());
        }
        self.streams += 1;
        let stream = StreamId(self.streams);
        let is_same = |held: &Follower| !held.shut_down && is_same_node(&held.hello, &hello);
        let is_new = !self.known.get(&hello.node).is_some_and(is_same);
        let first = || Follower::new(hello.clone());
        let follower = self.known.entry(hello.node.clone()).or_insert_with(first);
        let is_open = follower.stream.is_some();
        let is_takeover = is_open && follower.is_fresh(now);
        follower.takeovers = if is_takeover { follower.takeovers + 1 } else { 0 };
        if is_open && follower.is_other_than(&hello) || follower.takeovers >= TAKEOVERS {
            follower.contested = Some(now);
        }
        if is_open && addresses(&follower.hello) != addresses(&hello) {
            follower.replaced = Some(addresses(&follower.hello));
        }
        (follower.hello, follower.stream, follower.via) = (hello, Some(stream), None);
        (follower.last_seen, follower.opened) = (Some(now), Some(now));
        (follower.lost, follower.shut_down) = (None, false);
        Some((stream, is_new))
    }

    /// Another orchestrator says that a node follows it, since `age` ago. `None` where a younger
    /// stream is known.
    pub fn hello_via(
        &mut self,
        hello: Hello,
        via: Arc<str>,
        age: Duration,
        now: Moment,
    ) -> Option<(StreamId, bool)> {
        let opened = now - age;
        let node = hello.node.clone();
        let held = self.known.get(&node).filter(|held| held.stream.is_some());
        if held.is_some_and(|held| held.opened > Some(opened) && held.via.as_ref() != Some(&via)) {
            return None;
        }
        let entry = self.hello(hello, now)?;
        if let Some(follower) = self.known.get_mut(&node) {
            (follower.via, follower.opened) = (Some(via), Some(opened));
        }
        Some(entry)
    }

    /// A node reported. Gives the time since its position was published, if it is news.
    pub fn report(
        &mut self,
        node: &NodeId,
        stream: StreamId,
        report: Report,
        head: Position,
        now: Moment,
    ) -> Option<Duration> {
        let follower = self.on_stream(node, stream)?;
        follower.last_seen = Some(now);
        let current = report.active.is_some_and(|active| active >= head);
        follower.behind_since = if current { None } else { follower.behind_since.or(Some(now)) };
        let (active, path) = (report.active, report.path);
        follower.since = follower.since.after(&report, now);
        follower.lags_since =
            (report.feed != FeedState::Live).then(|| follower.lags_since.unwrap_or(now));
        follower.report = Some(report);
        // Nothing beyond the head counts without a signature.
        let active = active.filter(|active| *active <= head)?;
        self.propagation.reported(node, active, path, now)
    }

    /// Something other than a report came from a node.
    pub fn heard(&mut self, node: &NodeId, stream: StreamId, now: Moment) {
        if let Some(follower) = self.on_stream(node, stream) {
            follower.last_seen = Some(now);
        }
    }

    /// A node says that it ends; its stream ends next.
    pub fn said_goodbye(&mut self, node: &NodeId, stream: StreamId, now: Moment) {
        if let Some(follower) = self.on_stream(node, stream) {
            follower.last_seen = Some(now);
            follower.shut_down = true;
        }
    }

    /// A stream ended; without effect when the node has opened another one since.
    pub fn gone(&mut self, node: &NodeId, stream: StreamId, now: Moment) {
        if let Some(follower) = self.on_stream(node, stream) {
            follower.stream = None;
            follower.lost = Some(now);
        }
    }

    /// A node, if this is its newest stream.
    fn on_stream(&mut self, node: &NodeId, stream: StreamId) -> Option<&mut Follower> {
        self.known.get_mut(node).filter(|follower| follower.stream == Some(stream))
    }

    /// Whether this stream may stay open: it is the node's newest one, or two nodes go by this name.
    /// Those would otherwise end each other's streams all the time.
    pub fn may_stay(&self, node: &NodeId, stream: StreamId, now: Moment) -> bool {
        self.known
            .get(node)
            .is_some_and(|follower| follower.stream == Some(stream) || follower.is_contested(now))
    }

    /// Where some other connected nodes are: those that follow `node` by name, going round. So the
    /// nodes that connect later link all of them. `here` is where the asking node reaches this
    /// orchestrator.
    pub fn peers_for(&self, node: &NodeId, here: Option<IpAddr>) -> Vec<PeerAddr> {
        let after = (Bound::Excluded(node), Bound::Unbounded);
        let others = self.known.range::<NodeId, _>(after).chain(self.known.range(..node));
        let connected = others.filter(|(_, follower)| follower.stream.is_some());
        connected.filter_map(|(_, follower)| follower.reached_from(here)).take(INTRODUCED).collect()
    }

    /// Whether two nodes seem to go by this name.
    pub fn is_contested(&self, node: &NodeId, now: Moment) -> bool {
        self.known.get(node).is_some_and(|follower| follower.is_contested(now))
    }

    /// All of them, by name.
    pub fn iter(&self) -> impl Iterator<Item = &Follower> {
        self.known.values()
    }

    /// Those after this name, or all of them.
    pub fn after(&self, node: Option<&NodeId>) -> impl Iterator<Item = &Follower> {
        let from = node.map_or(Bound::Unbounded, Bound::Excluded);
        self.known.range::<NodeId, _>((from, Bound::Unbounded)).map(|(_, follower)| follower)
    }

    /// How many have an open stream.
    pub fn connected(&self) -> usize {
        self.known.values().filter(|follower| follower.stream.is_some()).count()
    }

    /// How many have it to this orchestrator.
    pub fn connected_here(&self) -> usize {
        let here = |follower: &&Follower| follower.stream.is_some() && follower.via.is_none();
        self.known.values().filter(here).count()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.known.is_empty()
    }
}

impl Follower {
    fn new(hello: Hello) -> Follower {
        Follower {
            hello,
            stream: None,
            via: None,
            report: None,
            last_seen: None,
            lost: None,
            shut_down: false,
            since: Since::default(),
            behind_since: None,
            contested: None,
            opened: None,
            replaced: None,
            takeovers: 0,
            sighted: None,
            keeps_drain: None,
            balancer: None,
            ports: None,
            links: None,
            lags_since: None,
        }
    }

    /// Where those reach its peer port who reach this orchestrator at `here`.
    pub fn reached_from(&self, here: Option<IpAddr>) -> Option<PeerAddr> {
        let address = self.hello.peer_address?;
        let is_here = self.hello.beside_orchestrator && self.via.is_none();
        let here = here.map(|ip| ip.to_canonical()).filter(|ip| is_here && !ip.is_loopback());
        Some(here.map_or(address, |ip| PeerAddr(SocketAddr::new(ip, address.0.port()))))
    }

    /// When its stream was opened.
    pub fn opened(&self) -> Option<Moment> {
        self.opened
    }

    /// Whether its stream was opened a short time ago.
    fn is_fresh(&self, now: Moment) -> bool {
        self.opened.is_some_and(|opened| now.since(opened) < TIMES.replaced_stream)
    }

    /// Whether this hello comes from another node of the same name: it has another key, or, where a
    /// machine was copied with its key, the addresses that this stream replaced.
    fn is_other_than(&self, hello: &Hello) -> bool {
        self.hello.key != hello.key || self.replaced.as_ref() == Some(&addresses(hello))
    }

    /// Whether two nodes seem to go by this name: their streams replace each other.
    pub fn is_contested(&self, now: Moment) -> bool {
        self.contested.is_some_and(|at| now.since(at) < TIMES.contested)
    }

    /// Rules of the commit at this revision that are not in force there: it has the commit, and
    /// rejected the version that the commit made. One that was overtaken since is not counted.
    pub fn rejects<'a>(
        &'a self,
        ledger: &'a Ledger,
        revision: Revision,
    ) -> impl Iterator<Item = &'a RejectedRule> {
        self.rejected().iter().filter(move |rejected| {
            ledger.record(&rejected.id).is_some_and(|record| {
                record.revision == revision && record.version == rejected.version
            })
        })
    }

    /// Whether it has just connected, and its first report is still to come. After a start, reports
    /// may wait behind the rules that nodes hand in.
    pub fn is_new(&self, now: Moment) -> bool {
        self.report.is_none() && self.opened.is_some_and(|at| now.since(at) < TIMES.first_nodes * 2)
    }

    /// How long it has been behind `head`.
    pub fn behind(&self, head: Position, now: Moment) -> Duration {
        let active = self.report.as_ref().and_then(|report| report.active);
        match self.behind_since {
            _ if active.is_some_and(|active| active >= head) => Duration::ZERO,
            Some(since) => now.since(since),
            // It was current when it last spoke, and the head has moved since.
            None => self.last_seen.map_or(Duration::ZERO, |seen| now.since(seen)),
        }
    }
}

impl Since {
    /// The same after the next report.
    fn after(self, report: &Report, now: Moment) -> Since {
        let lasts = |since: Option<Moment>, holds: bool| holds.then(|| since.unwrap_or(now));
        Since {
            alarm: lasts(self.alarm, !report.alarm.is_empty()),
            rejecting: lasts(self.rejecting, !report.rejected.is_empty()),
            alone: lasts(self.alone, report.neighbours == Some(0)),
            draining: lasts(self.draining, report.draining),
        }
    }
}

fn addresses(hello: &Hello) -> Addresses {
    (hello.peer_address, hello.traffic_addresses.clone())
}

/// Whether both say the same about the node, whatever the node holds by now.
fn is_same_node(one: &Hello, other: &Hello) -> bool {
    let stripped =
        |hello: &Hello| Hello { head: None, link_serial: 0, beacon_tick: 0, ..hello.clone() };
    stripped(one) == stripped(other)
}

/// Over how long the nodes of a fleet spread their attempts to reconnect.
pub fn reconnect_spread(nodes: usize) -> Duration {
    Duration::from_secs(1).mul_f64(nodes as f64 / RECONNECTS)
}

/// Nodes that may reconnect within a second: an orchestrator takes several times as many.
const RECONNECTS: f64 = 1_000.0;
/// Followers that are awaited after a start.
const AWAITED: usize = 3;
/// Nodes that a new one learns of: enough that some of them answer.
const INTRODUCED: usize = 16;
/// As many such streams in a row are not one node with a bad connection, nor a hand-over. Its two
/// processes take the stream from each other every second, until the new one has its rules and health checks.
const TAKEOVERS: u32 = 20;

#[cfg(test)]
#[path = "../tests/followers.rs"]
mod tests;
