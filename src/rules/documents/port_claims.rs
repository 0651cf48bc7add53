//! Finds rules that cannot share a named port, because one of them takes all of its connections.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::ports::{DEFAULT_PORT, RulePorts};

use super::pools::is_same_route;
use super::version::{RuleVersion, RuleVersions};

/// The named ports that one version of a rule uses.
#[derive(Clone, Debug)]
pub struct PortClaim {
    pub id: RuleId,
    /// The names of the ports, without `default`.
    pub ports: Vec<String>,
    pub nodes: NodeSelector,
    share: Share,
    home: String,
    pub data: Bytes,
}

/// How much of a port's traffic a rule takes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Share {
    /// The rule takes no traffic. It is a site or a maintenance rule, which only affects the other
    /// rules of the port.
    Nothing,
    Part,
    Whole,
}

/// Two rules of which a node can serve only one.
#[derive(Clone, Debug)]
pub struct PortConflict {
    pub port: String,
    /// The TCP rule that takes the whole port.
    pub owner: RuleId,
    pub other: RuleId,
}

impl PortClaim {
    /// Reads the claim of one version of a rule. Returns `None` if it names no port.
    pub fn of(id: &RuleId, version: &RuleVersion) -> Option<PortClaim> {
        let RulePorts::Named(mut ports) = version.ports() else { return None };
        ports.retain(|name| name != DEFAULT_PORT);

        let share = if version.is_site || version.is_maintenance {
            Share::Nothing
        } else if version.has_tcp && version.matching()?.hosts.is_empty() {
            Share::Whole
        } else {
            Share::Part
        };

        Some(PortClaim {
            id: id.clone(),
            ports,
            nodes: version.nodes(),
            share,
            home: version.message()?.home.clone(),
            data: version.bytes().clone(),
        })
    }

    /// The claims of all versions of a rule.
    pub fn of_versions(id: &RuleId, versions: &RuleVersions) -> Vec<PortClaim> {
        versions.iter().filter_map(|version| PortClaim::of(id, version)).collect()
    }

    /// Whether this TCP rule conflicts with another rule on its port. Copies of one route do not
    /// conflict, because several clusters may write it, each for its own region.
    fn excludes(&self, other: &PortClaim) -> bool {
        let has_other_home =
            !self.home.is_empty() && !other.home.is_empty() && self.home != other.home;
        let is_copy = || {
            other.share == Share::Whole
                && (has_other_home || is_same_route(&self.data, &other.data))
        };

        self.id != other.id
            && other.share != Share::Nothing
            && self.nodes.overlaps(&other.nodes)
            && !is_copy()
    }
}

impl PortConflict {
    /// Advice on resolving a port conflict.
    pub const REMEDY: &str = "use a different port or different `nodes` for one of the rules";

    pub fn among<'c>(claims: impl Iterator<Item = &'c PortClaim>) -> Vec<PortConflict> {
        let mut by_port: BTreeMap<&String, Vec<&PortClaim>> = BTreeMap::new();
        for claim in claims {
            for port in &claim.ports {
                by_port.entry(port).or_default().push(claim);
            }
        }

        let mut found = Vec::new();
        for (port, mut claims) in by_port {
            claims.sort_by_key(|claim| claim.share != Share::Whole);
            let owners = claims.partition_point(|claim| claim.share == Share::Whole);

            for (index, other) in claims.iter().enumerate() {
                let owner = claims[..index.min(owners)].iter().find(|owner| owner.excludes(other));
                found.extend(owner.map(|it| PortConflict {
                    port: port.clone(),
                    owner: it.id.clone(),
                    other: other.id.clone(),
                }));
            }
        }

        found
    }

    /// Returns the first new conflict that a write would cause.
    ///
    /// `held` returns the stored claims, and is called only if the write names a port. `None` in
    /// `written` deletes a rule.
    pub fn of_write(
        written: &BTreeMap<&RuleId, Option<&Bytes>>,
        held: impl FnOnce() -> Vec<PortClaim>,
    ) -> Option<PortConflict> {
        let new: Vec<_> = written
            .iter()
            .filter_map(|(id, data)| PortClaim::of(id, &RuleVersion::newest((*data)?)))
            .collect();
        if new.is_empty() {
            return None;
        }

        let held = held();
        let known = PortConflict::among(held.iter());
        let is_known = |port: &String, id: &RuleId| {
            known.iter().any(|it| it.port == *port && (it.owner == *id || it.other == *id))
        };

        let kept = held.iter().filter(|claim| !written.contains_key(&claim.id));
        let mut after = PortConflict::among(kept.chain(&new)).into_iter();
        after.find(|it| !is_known(&it.port, &it.owner) || !is_known(&it.port, &it.other))
    }
}

impl fmt::Display for PortConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PortConflict { port, owner, other } = self;
        write!(
            f,
            "rules {owner} and {other} cannot share port {port}, because {owner} uses the whole \
             port for TCP forwarding"
        )
    }
}
