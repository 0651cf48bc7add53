//! Diagnoses why a region has no reachable relay, from the nodes that an orchestrator knows.
//!
//! A relay that has lost its stream is not considered dead, because other nodes may still reach it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::relay_problem::{RelayName, RelayProblem};

use crate::fleet::followers::{Follower, Followers};
use crate::fleet::problem::{ClauseRole, Finding, named};
use crate::traffic::overview::Overview;

/// The regions of a fleet and their relays.
pub struct RelayRegions<'a> {
    /// The nodes of the fleet.
    pub followers: &'a Followers,
    /// Finds the name that was probably meant among the candidates.
    pub closest: for<'c> fn(&str, &[&'c str]) -> Option<&'c str>,
}

/// The cause of a problem and the next step, as text for operators.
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
    /// Explains why a region has no running relay. Returns `None` if a relay may be running.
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
                    "restart {some_of}{} with --relay-listen :7600, and allow other regions to \
                     connect to that port",
                    names(&nodes)
                ),
            });
        }

        relays.iter().all(|relay| relay.shut_down).then(|| Diagnosis {
            cause: "all relays in the region are shut down".to_owned(),
            next: format!(
                "restart {}, or start another node in {region} with --relay-listen",
                names(&relays)
            ),
        })
    }

    /// Blames the network if an unreachable relay still reports to an orchestrator, and must
    /// therefore be running.
    pub(super) fn blocked_port(&self, problem: &RelayProblem, now: Moment) -> Option<Diagnosis> {
        let is_running = |relay: &&RelayName| {
            let follower = NodeId::parse(&relay.node).and_then(|node| self.followers.get(&node));
            let seen = follower.filter(|it| it.stream.is_some()).and_then(|it| it.last_seen);
            seen.is_some_and(|seen| now.since(seen) < MAX_REPORT_AGE)
        };
        let RelayName { node, address } = problem.unreachable.iter().find(is_running)?;

        Some(Diagnosis {
            cause: format!("{}, although {node} is running", problem.cause()),
            next: format!(
                "open the firewall for TCP from these nodes to {address}; if the address is not \
                 routable, use a different --relay-listen on {node}"
            ),
        })
    }

    /// Corrects problems that blame a target when the likely cause is that its region has no
    /// connected relay. The nodes may not have reported this cause themselves.
    pub fn correct_blame(&self, overview: &Overview, problems: &mut [Finding]) {
        for problem in problems {
            let Some(blamed) = &problem.target else { continue };
            let mut relayed = overview.targets.keys().filter(|target| target.via.is_some());
            let target = relayed.find(|target| target.to_string() == *blamed);
            let Some(region) = target.and_then(|target| target.via.as_deref()) else { continue };

            let nodes = self.followers.iter().filter(|node| node.hello.region == region);
            let relays: Vec<&Follower> = nodes.filter(|it| relay_address(it).is_some()).collect();
            let is_tried_directly =
                overview.flows.keys().any(|(from, to)| from == region && Some(to) == target);
            if relays.is_empty() || is_tried_directly || relays.iter().any(|it| it.stream.is_some())
            {
                continue;
            }

            problem.clauses.push((
                ClauseRole::Cause,
                format!(
                    "no relay in region {region} is connected, so the target itself may be healthy"
                ),
            ));
            problem.next = format!("restart {} first, then {}", names(&relays), problem.next);
        }
    }

    /// Whether the relay `node` has shut down normally, was forgotten, or has left its group.
    pub(super) fn is_shut_down(&self, node: &str) -> bool {
        match NodeId::parse(node).and_then(|node| self.followers.get(&node)) {
            Some(relay) => {
                relay.shut_down || relay.stream.is_none() && relay.hello.group().is_some()
            }
            None => self.followers.removed_relays().any(|previous| previous.as_str() == node),
        }
    }

    fn unknown_region(&self, region: &str) -> Diagnosis {
        let known = self.followers.iter().map(|node| node.hello.region.as_str());
        let known: BTreeSet<&str> = known.filter(|region| !region.is_empty()).collect();
        let known: Vec<&str> = known.into_iter().collect();
        let hint = match (self.closest)(region, &known) {
            Some(meant) => format!("did you mean \"{meant}\"?"),
            None if known.is_empty() => "no node has a region configured".to_owned(),
            None => format!("the fleet has {}", named(&known, "regions")),
        };

        Diagnosis {
            cause: format!("the region has no nodes, and therefore no relay ({hint})"),
            next: format!(
                "fix the target's `region`, or add a node in {region} with --relay-listen :7600"
            ),
        }
    }
}

/// Formats the nodes as `sin1` or `2 nodes (sin1, sin2)`.
pub(super) fn names(nodes: &[&Follower]) -> String {
    named(&nodes.iter().map(|node| node.hello.node.as_str()).collect::<Vec<_>>(), "nodes")
}

/// A node is considered running for this long after its last report. Nodes report every second.
const MAX_REPORT_AGE: Duration = Duration::from_secs(3);
