//! What an orchestrator knows about its nodes, and when it may take writes after a start.
//!
//! The streams themselves and the ledger are kept elsewhere. Invariants: at most
//! `limits::FOLLOWERS` nodes are remembered, and the nodes that have been gone longest are
//! forgotten first. Messages on a replaced stream are ignored.

mod fed;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

pub use fed::Fed;
use tradewind_model::ids::{NodeId, PeerAddr, Revision};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::limits;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::{FeedState, Hello, RejectedRule, Report};
use tradewind_model::protocol::report_details::{BalancerSettings, NodeLinks};
use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::rule::ports::NamedPort;
use tradewind_replication::times::TIMES;

use super::propagation::Propagation;

/// All nodes that have connected to an orchestrator and have not been forgotten.
#[derive(Clone, Debug, Default)]
pub struct Followers {
    known: BTreeMap<NodeId, Follower>,
    streams: u64,
    /// Relays that were forgotten or came back as ordinary nodes, the latest last.
    removed_relays: VecDeque<NodeId>,
    /// Tracks which nodes each commit has reached.
    pub propagation: Propagation,
}

/// A node as the orchestrator sees it.
#[derive(Clone, Debug)]
pub struct Follower {
    /// The hello that opened the node's latest stream.
    pub hello: Hello,
    /// The node's open stream, if it has one.
    pub stream: Option<StreamId>,
    /// The orchestrator that holds the node's stream. `None` means this orchestrator.
    pub via: Option<Arc<str>>,
    /// The node's latest report.
    pub report: Option<Report>,
    /// When the node's last message arrived. `None` if there has been none since this orchestrator
    /// started.
    pub last_seen: Option<Moment>,
    /// When the node's last stream ended. `None` while a stream is open, or if the node has not
    /// connected since this orchestrator started.
    pub lost: Option<Moment>,
    /// Whether the node has announced its shutdown and has not reconnected.
    pub shut_down: bool,
    /// When each condition in the node's reports began.
    pub since: ConditionStarts,
    /// When the node fell behind the ledger's head.
    pub behind_since: Option<Moment>,
    /// When a different node with the same name last replaced this node's open stream.
    pub contested: Option<Moment>,
    /// When the node's stream was opened.
    opened: Option<Moment>,
    /// The addresses in the last open stream that was replaced by one with other addresses. If they
    /// return, two machines share this name.
    replaced: Option<NodeAddresses>,
    /// The number of open streams that have replaced each other in quick succession.
    takeovers: u32,
    indirect: Option<Fed>,
    keeps_drain: Option<bool>,
    ports: Option<Vec<NamedPort>>,
    pub(crate) balancer: Option<BalancerSettings>,
    links: Option<(Moment, Arc<NodeLinks>)>,
    /// When the node began to report that its stream is not live.
    lags_since: Option<Moment>,
}

/// The times since which a node has continuously reported each condition. A field is `None` if the
/// latest report lacks the condition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConditionStarts {
    /// When the node raised an alarm that needs an operator.
    pub alarm: Option<Moment>,
    /// When the node began to reject rules.
    pub rejecting: Option<Moment>,
    /// When the node began to report no neighbours.
    pub alone: Option<Moment>,
    /// When the node began to drain.
    pub draining: Option<Moment>,
}

/// A node's peer address and traffic addresses.
type NodeAddresses = (Option<PeerAddr>, Vec<String>);

/// The result of an attempt to forget a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgetting {
    /// The node is forgotten.
    Done,
    /// The node is kept, because it has an open stream and would reappear at once.
    Connected,
    /// There is no such node.
    Unknown,
}

/// Identifies a node's stream within one run of an orchestrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(u64);

/// Holds writes back after a start, until nodes have had a chance to report a newer ledger.
#[derive(Clone, Debug)]
pub struct StartupBarrier {
    awaited: usize,
    // These nodes were known before the start, and have not sent a hello yet.
    silent: BTreeSet<NodeId>,
    until: Moment,
}

impl StreamId {
    /// Returns the number by which other orchestrators refer to the stream.
    pub fn number(self) -> u64 {
        self.0
    }
}

impl StartupBarrier {
    /// Creates a gate that waits for known followers. At revision 0 the gate is open at once.
    pub fn after_start(revision: u64, followers: &Followers, now: Moment) -> StartupBarrier {
        let silent: BTreeSet<NodeId> = followers.known.keys().cloned().collect();
        let awaited = if revision == 0 { 0 } else { silent.len().min(AWAITED_NODES) };
        StartupBarrier { awaited, silent, until: now + TIMES.first_nodes }
    }

    /// Records a node's hello. The caller must have checked the node's head first.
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
    /// Restores a node that was known before the orchestrator started.
    ///
    /// A stored hello may have a format below `LOWEST_RULE_FORMAT`. It is read as that format,
    /// because the node cannot reconnect with a lower one.
    pub fn remember(&mut self, mut hello: Hello) {
        hello.rule_format = hello.rule_format.max(LOWEST_RULE_FORMAT);
        if self.known.len() < limits::FOLLOWERS {
            let node = hello.node.clone();
            self.known.entry(node).or_insert_with(|| Follower::new(hello));
        }
    }

    /// Marks a restored node as having shut down normally.
    pub fn remember_shut_down(&mut self, node: &NodeId) {
        if let Some(follower) = self.known.get_mut(node) {
            follower.shut_down = true;
        }
    }

    /// Records that a node is no longer a relay. Only the latest `limits::RELAYS` names are kept.
    pub fn add_removed_relay(&mut self, node: NodeId) {
        if self.removed_relays.len() >= limits::RELAYS {
            self.removed_relays.pop_front();
        }
        self.removed_relays.push_back(node);
    }

    /// Relays that were forgotten, or came back as ordinary nodes.
    pub(crate) fn removed_relays(&self) -> impl Iterator<Item = &NodeId> {
        self.removed_relays.iter()
    }

    /// Returns the result that `forget` would have, without changing anything.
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
            let removed = self.known.remove(node);
            if removed.is_some_and(|follower| follower.hello.is_relay()) {
                self.add_removed_relay(node.clone());
            }
            self.propagation.forget(node);
        }
        forgetting
    }

    /// Looks up a node by its name.
    pub fn get(&self, node: &NodeId) -> Option<&Follower> {
        self.known.get(node)
    }

    /// Registers a node's new stream. Returns the stream's id, and whether the hello has new
    /// information about the node.
    ///
    /// Returns `None` if the table is full and all of its nodes are connected.
    pub fn hello(&mut self, hello: Hello, now: Moment) -> Option<(StreamId, bool)> {
        // Make room by forgetting the disconnected node that was seen longest ago.
        if !self.known.contains_key(&hello.node) && self.known.len() >= limits::FOLLOWERS {
            let idle = self.known.values().filter(|follower| follower.stream.is_none());
            let oldest = idle.min_by_key(|follower| follower.last_seen)?.hello.node.clone();
            self.known.remove(&oldest);
            self.propagation.forget(&oldest);
        }

        // Track whether the node has stopped being a relay.
        if hello.is_relay() {
            self.removed_relays.retain(|node| *node != hello.node);
        } else if self.known.get(&hello.node).is_some_and(|held| held.hello.is_relay()) {
            self.add_removed_relay(hello.node.clone());
        }

        // Number the stream, and find or create the node's entry.
        self.streams += 1;
        let stream = StreamId(self.streams);
        let is_same = |held: &Follower| !held.shut_down && is_same_node(&held.hello, &hello);
        let is_new = !self.known.get(&hello.node).is_some_and(is_same);
        let first = || Follower::new(hello.clone());
        let follower = self.known.entry(hello.node.clone()).or_insert_with(first);

        // Detect two nodes that use the same name.
        let is_open = follower.stream.is_some();
        let is_takeover = is_open && follower.is_fresh(now);
        follower.takeovers = if is_takeover { follower.takeovers + 1 } else { 0 };
        if is_open && follower.is_other_than(&hello) || follower.takeovers >= TAKEOVERS {
            follower.contested = Some(now);
        }
        if is_open && addresses(&follower.hello) != addresses(&hello) {
            follower.replaced = Some(addresses(&follower.hello));
        }

        // Mark the node as connected.
        follower.hello = hello;
        follower.stream = Some(stream);
        follower.via = None;
        follower.last_seen = Some(now);
        follower.opened = Some(now);
        follower.lost = None;
        follower.shut_down = false;
        Some((stream, is_new))
    }

    /// Registers a stream that a node opened to the orchestrator `via`, `age` ago. Returns `None`
    /// if a newer stream is known.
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
            follower.via = Some(via);
            follower.opened = Some(opened);
        }
        Some(entry)
    }

    /// Records a node's report. If the reported position is new, returns the time since that
    /// position was published.
    pub fn report(
        &mut self,
        node: &NodeId,
        stream: StreamId,
        mut report: Report,
        head: Position,
        now: Moment,
    ) -> Option<Duration> {
        let follower = self.on_stream(node, stream)?;
        follower.last_seen = Some(now);
        follower.take_process_state(&mut report, now);
        let indirect_reports = std::mem::take(&mut report.indirect_reports);

        let current = report.active.is_some_and(|active| active >= head);
        follower.behind_since = if current { None } else { follower.behind_since.or(Some(now)) };
        let active = report.active;
        let path = report.path;
        follower.since = follower.since.after(&report, now);
        follower.lags_since =
            (report.feed != FeedState::Live).then(|| follower.lags_since.unwrap_or(now));
        follower.report = Some(report);
        self.indirect_reports(node, indirect_reports, head, now);

        // Ignore a position beyond the head. Reports are unsigned, so nothing proves that it
        // exists.
        let active = active.filter(|active| *active <= head)?;
        self.propagation.reported(node, active, path, now)
    }

    /// Records that a node has sent a message other than a report.
    pub fn heard(&mut self, node: &NodeId, stream: StreamId, now: Moment) {
        if let Some(follower) = self.on_stream(node, stream) {
            follower.last_seen = Some(now);
        }
    }

    /// Records that a node has announced its shutdown. Its stream will end next.
    pub fn said_goodbye(&mut self, node: &NodeId, stream: StreamId, now: Moment) {
        if let Some(follower) = self.on_stream(node, stream) {
            follower.last_seen = Some(now);
            follower.shut_down = true;
        }
    }

    /// Records the end of a stream. Has no effect if the node has opened another stream since.
    pub fn gone(&mut self, node: &NodeId, stream: StreamId, now: Moment) {
        if let Some(follower) = self.on_stream(node, stream) {
            follower.stream = None;
            follower.lost = Some(now);
        }
    }

    /// Returns the node if `stream` is its newest stream.
    fn on_stream(&mut self, node: &NodeId, stream: StreamId) -> Option<&mut Follower> {
        self.known.get_mut(node).filter(|follower| follower.stream == Some(stream))
    }

    /// Whether a stream may stay open, because it is the node's newest stream or because two nodes
    /// share the name. Two such nodes would otherwise keep ending each other's streams.
    pub fn may_stay(&self, node: &NodeId, stream: StreamId, now: Moment) -> bool {
        self.known
            .get(node)
            .is_some_and(|follower| follower.stream == Some(stream) || follower.is_contested(now))
    }

    /// Returns the addresses of some connected peers to introduce to `node`. They are the next
    /// nodes by name, wrapping around, so that nodes that connect later link the whole fleet.
    ///
    /// `here` is the address at which `node` reaches this orchestrator.
    pub fn peers_for(&self, node: &NodeId, here: Option<IpAddr>) -> Vec<PeerAddr> {
        let after = (Bound::Excluded(node), Bound::Unbounded);
        let others = self.known.range::<NodeId, _>(after).chain(self.known.range(..node));
        let connected = others.filter(|(_, follower)| follower.stream.is_some());
        connected
            .filter_map(|(_, follower)| follower.reached_from(here))
            .take(INTRODUCED_PEERS)
            .collect()
    }

    /// Whether two nodes seem to go by this name.
    pub fn is_contested(&self, node: &NodeId, now: Moment) -> bool {
        self.known.get(node).is_some_and(|follower| follower.is_contested(now))
    }

    /// Iterates over all nodes, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Follower> {
        self.known.values()
    }

    /// Iterates over the nodes whose names sort after `node`, or over all nodes for `None`.
    pub fn after(&self, node: Option<&NodeId>) -> impl Iterator<Item = &Follower> {
        let from = node.map_or(Bound::Unbounded, Bound::Excluded);
        self.known.range::<NodeId, _>((from, Bound::Unbounded)).map(|(_, follower)| follower)
    }

    /// The number of nodes with an open stream to any orchestrator.
    pub fn connected(&self) -> usize {
        self.known.values().filter(|follower| follower.stream.is_some()).count()
    }

    /// The number of nodes with an open stream to this orchestrator.
    pub fn connected_here(&self) -> usize {
        let here = |follower: &&Follower| follower.stream.is_some() && follower.via.is_none();
        self.known.values().filter(here).count()
    }

    /// The number of known nodes.
    pub fn len(&self) -> usize {
        self.known.len()
    }

    /// Whether no node is known.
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
            since: ConditionStarts::default(),
            behind_since: None,
            contested: None,
            opened: None,
            replaced: None,
            takeovers: 0,
            indirect: None,
            keeps_drain: None,
            balancer: None,
            ports: None,
            links: None,
            lags_since: None,
        }
    }

    /// Returns the node's peer address as seen by a machine that reaches this orchestrator at
    /// `here`.
    pub fn reached_from(&self, here: Option<IpAddr>) -> Option<PeerAddr> {
        let address = self.hello.peer_address?;
        let is_here = self.hello.beside_orchestrator && self.via.is_none();
        let here = here.map(|ip| ip.to_canonical()).filter(|ip| is_here && !ip.is_loopback());
        Some(here.map_or(address, |ip| PeerAddr(SocketAddr::new(ip, address.0.port()))))
    }

    /// When the node's stream was opened.
    pub fn opened(&self) -> Option<Moment> {
        self.opened
    }

    /// Whether the node's stream was opened recently.
    fn is_fresh(&self, now: Moment) -> bool {
        self.opened.is_some_and(|opened| now.since(opened) < TIMES.replaced_stream)
    }

    /// Whether `hello` comes from a different node with the same name.
    ///
    /// Such a node normally has another key. A cloned machine has the same key, and is recognised
    /// when the addresses of a replaced stream return.
    fn is_other_than(&self, hello: &Hello) -> bool {
        self.hello.key != hello.key || self.replaced.as_ref() == Some(&addresses(hello))
    }

    /// Whether two nodes seem to go by this name: their streams replace each other.
    pub fn is_contested(&self, now: Moment) -> bool {
        self.contested.is_some_and(|at| now.since(at) < TIMES.contested)
    }

    /// Returns the rules of the commit at `revision` that the node has rejected. Rules that a later
    /// commit has changed are left out.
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

    /// Whether the node has just connected and has not sent a report yet. After a start, reports
    /// may queue behind the rules that nodes hand in.
    pub(crate) fn is_new(&self, now: Moment) -> bool {
        self.report.is_none() && self.opened.is_some_and(|at| now.since(at) < TIMES.first_nodes * 2)
    }

    /// How long the node has been behind `head`.
    pub fn behind(&self, head: Position, now: Moment) -> Duration {
        let active = self.report.as_ref().and_then(|report| report.active);
        match self.behind_since {
            _ if active.is_some_and(|active| active >= head) => Duration::ZERO,
            Some(since) => now.since(since),
            // The node was up to date at its last message, and the head has moved since.
            None => self.last_seen.map_or(Duration::ZERO, |seen| now.since(seen)),
        }
    }
}

impl ConditionStarts {
    /// Returns the start times as updated by a new report.
    fn after(self, report: &Report, now: Moment) -> ConditionStarts {
        let lasts = |since: Option<Moment>, holds: bool| holds.then(|| since.unwrap_or(now));
        ConditionStarts {
            alarm: lasts(self.alarm, !report.alarm.is_empty()),
            rejecting: lasts(self.rejecting, !report.rejected.is_empty()),
            alone: lasts(self.alone, report.neighbours == Some(0)),
            draining: lasts(self.draining, report.draining),
        }
    }
}

fn addresses(hello: &Hello) -> NodeAddresses {
    (hello.peer_address, hello.traffic_addresses.clone())
}

/// Whether two hellos are equal, apart from the ledger state that the node holds.
fn is_same_node(one: &Hello, other: &Hello) -> bool {
    let stripped = |hello: &Hello| Hello { head: None, beacon_tick: 0, ..hello.clone() };
    stripped(one) == stripped(other)
}

/// The number of known nodes that must reconnect after a start for `StartupBarrier` to let writes
/// pass early.
const AWAITED_NODES: usize = 3;
/// The number of peers that are introduced to a new node, enough that some of them answer.
const INTRODUCED_PEERS: usize = 16;
/// The number of quick stream replacements after which two nodes are assumed to share a name.
///
/// A bad connection or a hot restart causes fewer. During a hot restart, the two processes take the
/// stream from each other every second, until the new process has its rules and health checks.
const TAKEOVERS: u32 = 20;

#[cfg(test)]
#[path = "../tests/followers.rs"]
mod tests;
