//! Why a region has no relay, judged by the nodes that an orchestrator knows.
//!
//! A relay that has lost its stream is not judged here: other nodes may still reach it.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::followers::{Follower, Followers};
use super::problems::named;
use crate::model::ids::NodeId;
use crate::model::relay_problem::RelayProblem;

/// The regions of a fleet and their relays.
pub struct RelayRegions<'a> {
    /// The nodes of the fleet.
    pub followers: &'a Followers,
    /// Finds the name that was probably meant among the candidates.
    pub closest: for<'c> fn(&str, &[&'c str]) -> Option<&'c str>,
}

/// A cause and what to do about it, both for people.
pub(super) struct Diagnosis {
    pub(super) cause: String,
    pub(super) next: String,
}

impl From<&RelayProblem> for Diagnosis {
    fn from(problem: &RelayProblem) -> Diagnosis {
        Diagnosis { cause: problem.cause(), next: problem.next_step() }
    }
}

/// The address on which a node accepts requests of other regions, if it is a relay.
pub fn relay_address(follower: &Follower) -> Option<SocketAddr> {
    follower.hello.relay_address.parse().ok()
}

impl RelayRegions<'_> {
    /// Why a region has no running relay; `None` if it may have one.
    pub(super) fn missing_relay(&self, region: &str) -> Option<Diagnosis> {
        let nodes: Vec<&Follower> =
            self.followers.iter().filter(|node| node.hello.region == region).collect();
        if nodes.is_empty() {
            return Some(self.unknown_region(region));
        }
        let relays: Vec<&Follower> =
            nodes.iter().copied().filter(|node| relay_address(node).is_some()).collect();
        if relays.is_empty() {
            let some_of = if nodes.len() == 1 { "" } else { "some of " };
            return Some(Diagnosis {
                cause: "the region has no relay".to_owned(),
                next: format!(
                    "restart {some_of}{} with --relay-listen :7600, and let other regions connect \
                     to that port",
                    names(&nodes)
                ),
            });
        }
        relays.iter().all(|relay| relay.shut_down).then(|| Diagnosis {
            cause: "all relays of the region are shut down".to_owned(),
            next: format!(
                "start {} again, or another node of {region} with --relay-listen",
                names(&relays)
            ),
        })
    }

    /// Whether the relay of this name has ended normally, was forgotten, or has left its group.
    pub(super) fn is_shut_down(&self, node: &str) -> bool {
        match NodeId::parse(node).and_then(|node| self.followers.get(&node)) {
            Some(relay) => {
                relay.shut_down || relay.stream.is_none() && relay.hello.group().is_some()
            }
            None => self.followers.former_relays().any(|former| former.as_str() == node),
        }
    }

    fn unknown_region(&self, region: &str) -> Diagnosis {
        let known = self.followers.iter().map(|node| node.hello.region.as_str());
        let known: BTreeSet<&str> = known.filter(|region| !region.is_empty()).collect();
        let known: Vec<&str> = known.into_iter().collect();
        let hint = match (self.closest)(region, &known) {
            Some(meant) => format!("did you mean \"{meant}\"?"),
            None if known.is_empty() => "no node has a region".to_owned(),
            None => format!("the fleet has {}", named(&known, "regions")),
        };
        Diagnosis {
            cause: format!("no node is in that region, so it has no relay ({hint})"),
            next: format!(
                "correct the target's `region`, or let a node join in {region} with --relay-listen \
                 :7600"
            ),
        }
    }
}

/// `sin1`, or `2 nodes (sin1, sin2)`.
pub(super) fn names(nodes: &[&Follower]) -> String {
    named(&nodes.iter().map(|node| node.hello.node.as_str()).collect::<Vec<_>>(), "nodes")
}
