//! Counts the nodes that have applied a batch, for clients that wait for a purge.

use tradewind_model::moment::Moment;
use tradewind_replication::purges::issuer::Receipt;
use tradewind_replication::times::{TIMES, reconnect_spread};

use crate::fleet::followers::{Follower, Followers};

/// The limit on the names in one list. Further nodes are only counted.
pub(crate) const MAX_NAMES: usize = 100;

/// How far a batch has spread through the fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of nodes that have applied the batch.
    pub applied: u32,
    /// Nodes that are connected or about to reconnect, and have not reported the batch yet.
    pub waiting: NodeNames,
    /// Unreachable nodes, which will apply the batch when they return.
    pub absent: NodeNames,
    /// Whether the nodes were found by following neighbours, because no orchestrator listed them.
    pub by_neighbours: bool,
}

/// A number of nodes, and the names of the first ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeNames {
    /// The total number of nodes.
    pub count: u32,
    /// The names of up to `MAX_NAMES` nodes.
    pub names: Vec<String>,
}

impl Progress {
    /// Computes the progress of a batch from the reports of an orchestrator's nodes.
    ///
    /// A node that has shut down is left out, because its cache is gone. A node that has just lost
    /// its stream, or has had none since the orchestrator `started`, probably still serves. It is
    /// awaited for as long as a reconnect takes.
    pub fn of(followers: &Followers, receipt: Receipt, started: Moment, now: Moment) -> Progress {
        let grace = TIMES.next_stream + reconnect_spread(followers.len());
        let may_return = |node: &Follower| now.since(node.lost.unwrap_or(started)) < grace;

        let mut progress = Progress::default();
        for follower in followers.iter().filter(|follower| !follower.shut_down) {
            let name = follower.hello.node.as_str();
            match follower.report.as_ref().map(|report| &report.purges) {
                Some(positions) if positions.get(receipt.log) >= receipt.number => {
                    progress.applied += 1;
                }
                _ if follower.stream.is_none() && may_return(follower) => {
                    progress.waiting.add(name)
                }
                _ if follower.stream.is_none() => progress.absent.add(name),
                _ => progress.waiting.add(name),
            }
        }
        progress
    }

    /// Whether every reachable node has applied the batch.
    pub fn is_complete(&self) -> bool {
        self.waiting.count == 0
    }
}

impl NodeNames {
    /// Counts a node, and keeps its name if there is room.
    pub fn add(&mut self, name: &str) {
        self.count += 1;
        if self.names.len() < MAX_NAMES {
            self.names.push(name.to_owned());
        }
    }
}
