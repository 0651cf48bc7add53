//! Remembers a sample of each node's clients, to tell whether they move when the node ends.
//!
//! All nodes list the lowest tags of their clients, so a client that is listed at one node is also
//! listed at another of similar size.

use std::collections::BTreeMap;
use std::sync::Arc;

use tradewind_model::ids::NodeId;
use tradewind_model::reports::clients::{MAX_CLIENT_TAGS, TAG_RANGE};

use super::arrival::ReceivedSummary;
use super::window::WINDOW;
use crate::detector::MIN_SILENCE;

/// The number of tags that are kept for one node.
const MAX_TAGS: usize = 4 * MAX_CLIENT_TAGS;
/// How long a client counts as present after its last request.
pub(crate) const PRESENT_SECONDS: u64 = 60;
/// The clients of a node that ended this long ago are assumed to have moved. Operators have been
/// paged by then.
pub(crate) const MOVED_SECONDS: u64 = 3_000;
/// The clients have moved if one in this many reappears. The others may just have left the site.
const MOVED_RATIO: usize = 4;

/// The clients of all nodes, including the nodes that have ended.
#[derive(Clone, Debug, Default)]
pub(crate) struct FleetClients(BTreeMap<NodeId, Arc<NodeClients>>);

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeClients {
    tags: BTreeMap<u32, Client>,
    /// The second of the node's last summary.
    heard: u64,
    /// The last second in which the node listed a client.
    pub(crate) last_client: u64,
    /// The tags from this value on may be missing. After the node's end, it is the lowest such value
    /// among the nodes to which the clients could have moved.
    horizon: u32,
}

#[derive(Clone, Copy, Debug)]
struct Client {
    first: u64,
    last: u64,
    /// The number of summaries that have listed the client.
    listings: u32,
    /// When the client was first listed at another node. It is only looked up after this node's end.
    elsewhere: Option<u64>,
}

impl FleetClients {
    pub(super) fn add(&mut self, arrival: &ReceivedSummary<'_>) {
        let tags = arrival.summary.details.as_ref().map_or(&[][..], |it| &it.clients);
        if !tags.is_empty() || self.0.contains_key(arrival.node) {
            let node = Arc::make_mut(self.0.entry(arrival.node.clone()).or_default());
            node.add(tags, arrival.summary.total.answered, arrival.second);
        }
    }

    /// Looks for the clients of the nodes that have recently stopped reporting.
    pub(super) fn end_step(&mut self, second: u64) {
        self.0.retain(|_, node| second <= node.heard + MOVED_SECONDS);
        let is_reporting = |node: &NodeClients| second < node.heard + WINDOW.as_secs();
        let is_searched =
            |node: &NodeClients| !is_reporting(node) && second <= node.heard + 2 * PRESENT_SECONDS;
        if !self.0.values().any(|node| is_searched(node)) {
            return;
        }

        let mut first_listed: BTreeMap<u32, u64> = BTreeMap::new();
        let mut horizon = TAG_RANGE;
        for node in self.0.values().filter(|node| is_reporting(node)) {
            horizon = horizon.min(node.horizon);
            for (tag, client) in &node.tags {
                let first = first_listed.entry(*tag).or_insert(client.first);
                *first = client.first.min(*first);
            }
        }

        for node in self.0.values_mut().filter(|node| is_searched(node)).map(Arc::make_mut) {
            node.horizon = horizon;
            for (tag, client) in &mut node.tags {
                client.elsewhere = client.elsewhere.or(first_listed.get(tag).copied());
            }
        }
    }

    /// Returns `None` if the node has listed no client.
    pub(crate) fn of(&self, node: &NodeId) -> Option<&NodeClients> {
        self.0.get(node).map(Arc::as_ref)
    }

    pub(super) fn forget(&mut self, node: &NodeId) {
        self.0.remove(node);
    }
}

impl NodeClients {
    fn add(&mut self, tags: &[u32], requests: u64, second: u64) {
        self.heard = second;
        self.tags.retain(|_, client| second <= client.last + PRESENT_SECONDS);
        for tag in tags {
            let new = Client { first: second, last: second, listings: 0, elsewhere: None };
            let client = self.tags.entry(*tag).or_insert(new);
            *client =
                Client { last: second, listings: client.listings + 1, elsewhere: None, ..*client };
            self.last_client = second;
        }

        // A full list comes from a sample of the requests, so even some of its low tags are missing.
        self.horizon = tags.get(MAX_CLIENT_TAGS - 1).map_or(TAG_RANGE, |highest| {
            let sampled = u64::from(TAG_RANGE) * MAX_CLIENT_TAGS as u64 / requests.max(1);
            sampled.min(u64::from(*highest)) as u32
        });
        while self.tags.len() > MAX_TAGS {
            self.horizon = self.tags.pop_last().map_or(0, |(tag, _)| tag.min(self.horizon));
        }
    }

    /// Whether the clients of a node that has ended have reappeared at other nodes.
    ///
    /// Returns `None` if their addresses do not tell: most clients came only once, or were listed at
    /// other nodes all along, like the address of a load balancer.
    pub(crate) fn have_moved(&self) -> Option<bool> {
        let visible =
            self.tags.iter().filter(|(tag, it)| **tag < self.horizon || it.elsewhere.is_some());
        let visible = visible.map(|(_, client)| client);
        let own = visible.clone().filter(|it| it.elsewhere.is_none_or(|since| since >= it.last));

        let total: u32 = visible.map(|it| it.listings).sum();
        let is_majority = |listings: u32| listings * 2 > total;
        if !is_majority(own.clone().map(|it| it.listings).sum()) {
            return None;
        }

        let moved = own.clone().filter(|it| it.elsewhere.is_some()).count();
        if moved * MOVED_RATIO >= own.clone().count() {
            return Some(true);
        }

        let regulars = own.filter(|it| it.last >= it.first + MIN_SILENCE / 2);
        is_majority(regulars.map(|it| it.listings).sum()).then_some(false)
    }
}
