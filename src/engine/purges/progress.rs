//! Which nodes have applied a batch, for those who wait for a purge.

use tradewind_model::moment::Moment;

use super::issuer::Receipt;
use crate::fleet::followers::{Follower, Followers, reconnect_spread};
use crate::times::TIMES;

/// Names in one list; the rest is only counted.
pub const MAX_NAMES: usize = 100;

/// How far a batch has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Nodes that have applied it.
    pub applied: u32,
    /// Nodes of earlier releases, which have no cache.
    pub without_cache: u32,
    /// Nodes that are connected or about to reconnect, and have not reported it yet.
    pub waiting: NodeNames,
    /// Nodes that are not reachable. They apply it when they return.
    pub absent: NodeNames,
    /// Whether the nodes were found by following neighbours, because no orchestrator listed them.
    pub by_neighbours: bool,
}

/// A number of nodes, and the names of the first ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeNames {
    /// How many there are.
    pub count: u32,
    /// Up to `MAX_NAMES`.
    pub names: Vec<String>,
}

impl Progress {
    /// What the reports of an orchestrator's nodes say. A node that has shut down is left out: its
    /// cache has ended with it. A node that has just lost its stream, or has had none since the
    /// orchestrator `started`, probably still serves, and is awaited for the time of a reconnect.
    pub fn of(followers: &Followers, receipt: Receipt, started: Moment, now: Moment) -> Progress {
        let grace = TIMES.next_stream + reconnect_spread(followers.len());
        let may_return = |node: &Follower| now.since(node.lost.unwrap_or(started)) < grace;
        let mut progress = Progress::default();
        for follower in followers.iter().filter(|follower| !follower.shut_down) {
            let name = follower.hello.node.as_str();
            match follower.report.as_ref().map(|report| &report.purges) {
                Some(Some(positions)) if positions.get(receipt.log) >= receipt.number => {
                    progress.applied += 1;
                }
                _ if follower.stream.is_none() && may_return(follower) => {
                    progress.waiting.add(name)
                }
                _ if follower.stream.is_none() => progress.absent.add(name),
                Some(None) => progress.without_cache += 1,
                Some(Some(_)) | None => progress.waiting.add(name),
            }
        }
        progress
    }

    /// Whether every reachable node has applied it.
    pub fn is_complete(&self) -> bool {
        self.waiting.count == 0
    }
}

impl NodeNames {
    /// Counts a node.
    pub fn add(&mut self, name: &str) {
        self.count += 1;
        if self.names.len() < MAX_NAMES {
            self.names.push(name.to_owned());
        }
    }
}
