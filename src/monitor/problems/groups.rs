//! Decides which nodes of node groups to forget, and reports the problems of groups. These nodes
//! join and leave without an operator.
//!
//! The module is pure and stateless. It derives everything from the known nodes, which
//! orchestrators store and report to each other. Each call costs O(nodes).
//!
//! Invariant: if a group has lost all its nodes without a clean shutdown, one node is remembered
//! until an operator forgets the group. The error then survives a restart.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::group::{GroupMembership, GroupName, LOST_RETENTION};

use super::expiry::{expires, expiry_problem};
use super::relay_regions::names;
use crate::fleet::followers::{Follower, Followers};
use crate::fleet::node_state::{NodeState, Observation, Severity, node_state, span};
use crate::fleet::problem::{Finding, NextStep};
use crate::fleet::problem_kind::ProblemKind;

/// How long a group may be without nodes before that is an error. A hot restart, or the switch to
/// another orchestrator, takes less.
pub(crate) const RECONNECT_GRACE: Duration = Duration::from_secs(5);

/// The state of a node group, derived from its nodes.
#[derive(Clone, Debug)]
pub struct Group<'a> {
    /// The name of the group.
    pub name: GroupName,
    /// The region of the group's nodes. If their tokens name different regions, a running node
    /// takes precedence.
    pub region: &'a str,
    /// The nodes that report, directly or through neighbours, each with the group token for which
    /// its certificate was issued.
    pub running: Vec<(&'a Follower, GroupMembership)>,
    /// The nodes that are silent, or gone without announcing a shutdown.
    pub lost: Vec<&'a Follower>,
    /// How many of the running nodes have a problem.
    pub attention: usize,
    /// Whether a node has announced its shutdown and is not forgotten yet.
    is_leaving: bool,
}

/// Returns the groups that have a known node, sorted by name.
pub fn groups<'a>(followers: &'a Followers, seen: &Observation) -> Vec<Group<'a>> {
    by_group(followers)
        .into_iter()
        .map(|(name, members)| build_group(name, members, seen))
        .collect()
}

fn build_group<'a>(
    name: GroupName,
    members: Vec<(&'a Follower, GroupMembership)>,
    seen: &Observation,
) -> Group<'a> {
    let mut group = Group {
        name,
        region: members.first().map_or("", |(node, _)| &node.hello.region),
        running: Vec::new(),
        lost: Vec::new(),
        attention: 0,
        is_leaving: false,
    };

    for (node, membership) in members {
        match node_state(node, seen).state {
            state if seen.has_lost(node, state) => group.lost.push(node),
            NodeState::ShutDown => group.is_leaving = true,
            state => {
                group.attention += usize::from(state.severity().is_some());
                group.region = &node.hello.region;
                group.running.push((node, membership));
            }
        }
    }

    group
}

/// Returns the nodes to forget now. `written` returns when a record of the ledger was written.
pub fn departed(
    followers: &Followers,
    written: impl Fn(&RuleId) -> Option<WallTime>,
    now: Moment,
) -> Vec<NodeId> {
    let mut departed = Vec::new();
    if followers.iter().all(|node| node.stream.is_some()) {
        return departed;
    }

    for members in by_group(followers).into_values() {
        let is_there = |node: &Follower| node.stream.is_some() || node.fed(now).is_some();
        let has_stream = members.iter().any(|(node, _)| is_there(node));

        // Split the absent nodes into those that left on purpose and those that were lost.
        let mut left = Vec::new();
        let mut lost = Vec::new();
        for (node, membership) in members.into_iter().filter(|(node, _)| !is_there(node)) {
            if node.shut_down || membership.is_revoked(&written) {
                left.push(node);
            } else {
                lost.push(node);
            }
        }

        let last = |nodes: &[&Follower]| nodes.iter().map(|node| lost_since(node)).max();
        // Forget lost nodes only after `LOST_RETENTION`, unless the group's last node left cleanly.
        // They would then look like the loss of the whole group.
        let is_scaled_to_zero = !has_stream && last(&left) >= last(&lost);
        if !is_scaled_to_zero {
            if !has_stream {
                // Keep one node, so that the loss of the group is still reported. The nodes are
                // sorted by name, so all orchestrators keep the same one.
                lost.pop();
            }
            lost.retain(|node| now.since(lost_since(node)) >= LOST_RETENTION);
        }

        departed.extend(lost.into_iter().chain(left).map(|node| node.hello.node.clone()));
    }

    departed
}

/// Returns the problems of `groups`. `written` returns when a record of the ledger was written.
pub fn group_problems(
    groups: &[Group<'_>],
    written: impl Fn(&RuleId) -> Option<WallTime>,
    now: Moment,
    wall: WallTime,
) -> Vec<Finding> {
    let mut problems = Vec::new();
    for group in groups {
        let found =
            [group.loss(now, wall), group.ending_token(wall), group.revoked_token(&written)];
        let region = Some(group.region.to_owned()).filter(|region| !region.is_empty());
        let located = |problem: Finding| problem.about(&group.name).with_region(region.clone());
        problems.extend(found.into_iter().flatten().map(located));
    }
    problems
}

/// Returns the groups that use a token signed by one of `keys`. Lost nodes are considered only
/// while their group has no connected node, as in the first seconds after an orchestrator has
/// started.
pub fn groups_with_token_of(followers: &Followers, keys: &[PublicKey]) -> Vec<GroupName> {
    let mut groups = by_group(followers);
    groups.retain(|_, members| {
        let has_stream = members.iter().any(|(node, _)| node.stream.is_some());
        let mut in_use = members.iter().filter(|(node, _)| node.stream.is_some() || !has_stream);
        in_use.any(|(_, token)| keys.contains(&token.token_key))
    });
    groups.into_keys().collect()
}

impl Group<'_> {
    /// Returns an error if running nodes use a token signed by one of the `retired` cluster keys.
    pub fn retired_token_finding(&self, retired: &[PublicKey]) -> Option<Finding> {
        let affected = self.running.iter().filter(|(_, token)| retired.contains(&token.token_key));
        let nodes: Vec<&Follower> = affected.map(|(node, _)| *node).collect();
        if nodes.is_empty() {
            return None;
        }

        let text = format!(
            "the token of group {} on {} was signed by a retired cluster key, so nodes cannot use \
             the token to join or renew their certificates",
            self.name,
            names(&nodes)
        );
        let region = Some(self.region.to_owned()).filter(|region| !region.is_empty());
        let problem =
            Finding::new(Severity::Error, ProblemKind::TokenKeyRetired, text, self.replace_token());
        Some(problem.about(&self.name).with_region(region))
    }

    /// The token in use that expires first.
    pub fn first_expiring_token(&self) -> Option<&GroupMembership> {
        self.running.iter().map(|(_, token)| token).min_by_key(|token| token.token_expires)
    }

    fn loss(&self, now: Moment, wall: WallTime) -> Option<Finding> {
        let since = self.lost.iter().map(|node| lost_since(node)).max()?;
        let name = &self.name;
        let is_empty = self.running.is_empty() && !self.is_leaving;

        // Report the loss of all nodes as an error, and any smaller loss as a notice.
        let problem = if is_empty && now.since(since) >= RECONNECT_GRACE {
            let mut text = format!("group {name} has unexpectedly lost all its nodes");
            let forget = NextStep::advise(
                "; if the group was removed intentionally",
                format!("tradewind forget --group {name}"),
            );
            let mut next =
                forget.clone().within("check the group's autoscaler, machines and network", "");

            // If their token has expired, advise replacing it instead.
            let tokens = self.lost.iter().filter_map(|node| node.hello.group());
            if let Some(at) = tokens.map(|token| token.token_expires).max()
                && at <= wall
            {
                text.push_str(&format!("; their token {}", expires(at, wall)));
                let advice = "the nodes may still be serving traffic, and will reconnect without a \
                    restart if you ";
                next = self.replace_token().within(advice, &forget.text);
            }

            Finding::new(Severity::Error, ProblemKind::GroupLost, text, next)
        } else {
            let text = format!(
                "group {name} has unexpectedly lost {}; lost nodes are removed after {}",
                names(&self.lost),
                span(LOST_RETENTION)
            );
            Finding::new(Severity::Notice, ProblemKind::GroupNodesLost, text, String::new())
        };

        Some(problem.with_since(since))
    }

    fn ending_token(&self, now: WallTime) -> Option<Finding> {
        let ending = self.running.iter().filter(|(_, token)| token.is_token_ending(now));
        let at = ending.clone().map(|(_, token)| token.token_expires).min()?;
        let nodes: Vec<&Follower> = ending.map(|(node, _)| *node).collect();

        let mut text = format!(
            "the token of group {} {} on {}; nodes need a valid token to join or renew their \
             certificates",
            self.name,
            expires(at, now),
            names(&nodes)
        );
        if nodes.iter().any(|node| node.stream.is_none()) {
            text.push_str(
                "; disconnected nodes still serve traffic, and will reconnect without a restart \
                 once given a valid token",
            );
        }

        Some(expiry_problem(ProblemKind::TokenExpires, text, self.replace_token(), at <= now))
    }

    fn revoked_token(&self, written: impl Fn(&RuleId) -> Option<WallTime>) -> Option<Finding> {
        let revoked = self.running.iter().filter(|(_, token)| token.is_token_revoked(&written));
        let nodes: Vec<&Follower> = revoked.map(|(node, _)| *node).collect();
        if nodes.is_empty() {
            return None;
        }

        let text = format!(
            "the token of group {} on {} has been revoked; certificates that are not renewed \
             will expire within seven days",
            self.name,
            names(&nodes)
        );
        Some(Finding::new(Severity::Warning, ProblemKind::TokenRevoked, text, self.replace_token()))
    }

    fn replace_token(&self) -> NextStep {
        let region = match self.region {
            "" => String::new(),
            region => format!(" --region {region}"),
        };
        let advice = "put a new token in the template and in the nodes' --join file";
        NextStep::advise(advice, format!("tradewind join-token --group {}{region}", self.name))
    }
}

fn by_group(followers: &Followers) -> BTreeMap<GroupName, Vec<(&Follower, GroupMembership)>> {
    let mut groups: BTreeMap<GroupName, Vec<_>> = BTreeMap::new();
    for node in followers.iter() {
        if let Some(membership) = node.hello.group() {
            groups.entry(membership.name.clone()).or_default().push((node, membership));
        }
    }
    groups
}

/// When the node's stream ended, or when a silent node last reported. Returns the orchestrator's
/// start time for a node that has not connected since then.
fn lost_since(node: &Follower) -> Moment {
    node.lost.or(node.last_seen).unwrap_or(Moment::START)
}

#[cfg(test)]
#[path = "../tests/groups.rs"]
mod tests;

#[cfg(test)]
#[path = "../tests/group_churn.rs"]
mod churn;
