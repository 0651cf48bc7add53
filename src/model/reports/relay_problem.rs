//! Problems that keep a node from reaching targets through the relays of another region.
//!
//! The log, `explain` and the list of problems take their causes and next steps from here.

use std::fmt;

use crate::ids::RuleId;
use crate::words;

/// What is wrong between one node and the relays of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayProblem {
    /// The kind of problem.
    pub fault: RelayFault,
    /// The region of the targets.
    pub region: String,
    /// One of the node's rules that have a target in `region`.
    pub rule: RuleId,
    /// The relays of the region that the node cannot reach.
    pub unreachable: Vec<RelayName>,
}

/// The name and address of a relay, for display.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RelayName {
    /// The relay's node name, or its address if the relay is known only from `--relay`.
    pub node: String,
    /// The relay's `ADDRESS:PORT`.
    pub address: String,
}

/// What a node knows about one relay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayStatus {
    /// The relay's name and address.
    pub name: RelayName,
    /// Whether the node can connect to the relay.
    pub is_reachable: bool,
    /// Whether the relay is being taken out of service.
    pub is_draining: bool,
}

words! {
    /// The kinds of problems with the relays of a region, the worst first.
    pub enum RelayFault {
        /// The node has no certificate of the cluster, so no relay would accept it.
        NoCertificate = "no_certificate",
        /// The node knows no relay of the region.
        NoRelay = "no_relay",
        /// The node reaches none of the relays that it knows.
        Unreachable = "unreachable",
        /// The node reaches relays, but none of them has forwarded its last request.
        Refused = "refused",
        /// All relays that the node reaches are being taken out of service.
        Draining = "draining",
        /// The node reaches some of the relays only.
        PartlyUnreachable = "partly_unreachable",
    }
}

impl RelayProblem {
    /// Creates a problem that lists the unreachable entries of `relays`.
    pub fn new(fault: RelayFault, region: &str, rule: &RuleId, relays: &[RelayStatus]) -> Self {
        let unreachable = relays.iter().filter(|relay| !relay.is_reachable);
        RelayProblem {
            fault,
            region: region.to_owned(),
            rule: rule.clone(),
            unreachable: unreachable.map(|relay| relay.name.clone()).collect(),
        }
    }

    /// A human-readable cause, meant to follow a sentence that names the region and the nodes.
    pub fn cause(&self) -> String {
        let named = self.unreachable.iter().take(NAMED_RELAYS).map(ToString::to_string);
        let mut relays = named.collect::<Vec<_>>().join(", ");
        if self.unreachable.len() > NAMED_RELAYS {
            relays.push_str(" and others");
        }

        match self.fault {
            RelayFault::NoCertificate => {
                "nodes cannot use relays without a fleet certificate".to_owned()
            }
            RelayFault::NoRelay => "no relay available in the region".to_owned(),
            RelayFault::Unreachable => format!("no relay in the region is responding ({relays})"),
            RelayFault::Refused => {
                "the relays in the region are not forwarding requests".to_owned()
            }
            RelayFault::Draining => "all reachable relays in the region are draining".to_owned(),
            RelayFault::PartlyUnreachable => format!("no connection to {relays}"),
        }
    }

    /// What an operator should do.
    pub fn next_step(&self) -> String {
        let region = &self.region;
        match self.fault {
            RelayFault::NoCertificate => {
                "restart each affected node with --join TOKEN, using a token from `tradewind \
                 join-token`, or exclude the node from the rule's `nodes`"
                    .to_owned()
            }
            RelayFault::NoRelay => format!(
                "check the target's `region`, or start nodes in {region} with --relay-listen \
                 :7600; without an orchestrator, also pass --relay {region}=ADDRESS:PORT"
            ),
            RelayFault::Unreachable | RelayFault::PartlyUnreachable => format!(
                "check that the relays in {region} are running, that firewalls let other \
                 regions connect to their --relay-listen port, and that no certificate is \
                 revoked or expired"
            ),
            RelayFault::Refused => format!(
                "run `tradewind status` to check that the relays in {region} have the current \
                 version of the rule and are not overloaded"
            ),
            RelayFault::Draining => format!(
                "start another node in {region} with --relay-listen before the relays stop, or \
                 run `tradewind undrain NODE`"
            ),
        }
    }

    /// Describes the problem in one line. `nodes` names the affected nodes, such as `fra1` or `this
    /// node`.
    pub fn text(&self, nodes: &str, cause: &str) -> String {
        let RelayProblem { region, rule, .. } = self;
        if self.fault.blocks_requests() {
            format!("rule {rule}: {nodes} cannot reach the targets in region {region}: {cause}")
        } else {
            format!(
                "rule {rule}: {nodes} can use only some of the relays in region {region}: {cause}"
            )
        }
    }
}

impl RelayFault {
    /// Diagnoses a node's access to the `relays` of one region. Returns `None` if all is well.
    /// `is_refused` means that no relay has forwarded a recent request.
    pub fn of(has_certificate: bool, relays: &[RelayStatus], is_refused: bool) -> Option<Self> {
        let reachable = || relays.iter().filter(|relay| relay.is_reachable);

        if !has_certificate {
            Some(RelayFault::NoCertificate)
        } else if relays.is_empty() {
            Some(RelayFault::NoRelay)
        } else if reachable().count() == 0 {
            Some(RelayFault::Unreachable)
        } else if is_refused {
            Some(RelayFault::Refused)
        } else if reachable().all(|relay| relay.is_draining) {
            Some(RelayFault::Draining)
        } else if reachable().count() < relays.len() {
            Some(RelayFault::PartlyUnreachable)
        } else {
            None
        }
    }

    /// Whether requests fail to reach the region.
    pub fn blocks_requests(self) -> bool {
        !matches!(self, RelayFault::Draining | RelayFault::PartlyUnreachable)
    }
}

words! {
    /// Whether a node can use a relay, as `explain` shows it.
    pub enum RelayUsability {
        /// The relay takes requests.
        Reachable = "reachable",
        /// The node reaches the relay, which is being taken out of service.
        Draining = "draining",
        /// The node cannot connect to the relay.
        Unreachable = "unreachable",
    }
}

impl RelayStatus {
    /// Whether the node can use the relay.
    pub fn usability(&self) -> RelayUsability {
        if !self.is_reachable {
            RelayUsability::Unreachable
        } else if self.is_draining {
            RelayUsability::Draining
        } else {
            RelayUsability::Reachable
        }
    }
}

impl fmt::Display for RelayName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RelayName { node, address } = self;
        if node == address { write!(f, "{address}") } else { write!(f, "{node} at {address}") }
    }
}

/// Maximum relays that `RelayProblem::cause` lists by name.
pub const NAMED_RELAYS: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    fn relay(is_reachable: bool, is_draining: bool) -> RelayStatus {
        let name = RelayName { node: "sin1".to_owned(), address: "10.2.0.5:7600".to_owned() };
        RelayStatus { name, is_reachable, is_draining }
    }

    #[test]
    fn reports_most_severe_relay_fault() {
        let (up, down, draining) = (relay(true, false), relay(false, false), relay(true, true));
        for (relays, is_refused, expected) in [
            (vec![], false, Some(RelayFault::NoRelay)),
            (vec![down.clone()], true, Some(RelayFault::Unreachable)),
            (vec![up.clone()], true, Some(RelayFault::Refused)),
            (vec![draining.clone(), down.clone()], false, Some(RelayFault::Draining)),
            (vec![up.clone(), down], false, Some(RelayFault::PartlyUnreachable)),
            (vec![up.clone(), draining], false, None),
            (vec![up], false, None),
        ] {
            assert_eq!(RelayFault::of(true, &relays, is_refused), expected, "{relays:?}");
            assert_eq!(RelayFault::of(false, &relays, is_refused), Some(RelayFault::NoCertificate));
        }
    }
}
