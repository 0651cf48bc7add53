//! Keeps hosts protected in a fleet with nodes of earlier releases, whose behaviour cannot be
//! changed.
//!
//! A node with a rule format below `FAILS_CLOSED` keeps serving a host when it rejects the host's
//! protecting rule or site. It also applies only the oldest of several sites with the same host
//! pattern. Writes that such a node does not understand are therefore refused, and a host that is
//! open anyway is reported as a problem.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::{Outline, host_text};

use crate::fleet::followers::{Follower, Followers};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, named};
use crate::fleet::problem_kind::ProblemKind;

/// The first rule format whose nodes answer 503 for a host if they reject its protecting rule.
/// These nodes also apply the protection of all sites of a host.
pub const FAILS_CLOSED: u32 = 2;
/// The first rule format with `match.ports`.
const NAMED_PORTS: u32 = 17;

/// A write was refused because some nodes are too old for a rule's protection or cache. Nothing was
/// written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{noun} {rule} {feature}, and cannot be activated on {}, whose release is too old{}; upgrade \
     these nodes (`tradewind forget` removes decommissioned ones), or pass --force to override",
    named(&.nodes.iter().map(NodeId::as_str).collect::<Vec<_>>(), "nodes"),
    .older_site.as_ref().map(|id| format!(" and applies only the older site {id}")).unwrap_or_default()
)]
pub struct NodesTooOld {
    /// The first rule of the write that the nodes do not understand.
    pub rule: RuleId,
    /// `site` or `rule`.
    pub noun: &'static str,
    /// Why every node must understand the rule, such as `protects its hosts`.
    pub feature: &'static str,
    /// The known nodes that the rule selects and that do not understand it. Invariant: never empty.
    pub nodes: Vec<NodeId>,
    /// The older site that the nodes would apply instead.
    pub older_site: Option<RuleId>,
}

/// One version of a protecting rule, or of any site, in the ledger.
#[derive(Clone, Debug)]
pub struct Held {
    /// The rule's id.
    pub id: RuleId,
    /// When the rule was created.
    pub created: WallTime,
    /// The part of this version that the control plane reads.
    pub outline: Outline,
}

/// Why a node serves a host without its protection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum GapCause<'a> {
    NotUnderstood,
    Rejected,
    OlderSite(&'a RuleId),
}

/// An unprotected host pattern, the index of the rule that should protect it, and the cause.
type Gap<'a> = (Option<&'a HostPattern>, usize, GapCause<'a>);

/// Returns the reason why every node must understand a rule, whatever its format. A site's limits
/// are treated as protection here, because a node that rejects the site serves its rules without
/// them.
pub fn essential_feature(rule: &Outline) -> Option<&'static str> {
    if rule.protects() || rule.is_site && rule.has_limits {
        return Some(PROTECTS);
    }
    rule.has_cache.then_some("has a cache filter")
}

/// Returns the known nodes whose rule format is below `format`, and that any of a rule's `versions`
/// selects. The previous version matters because a node that rejects the new version keeps the
/// previous one.
pub fn nodes_below(format: u32, versions: &[&Outline], followers: &Followers) -> Vec<NodeId> {
    let is_affected = |node: &&Hello| {
        node.rule_format < format && versions.iter().any(|version| selects(version, node))
    };
    let nodes = followers.iter().map(|follower| &follower.hello).filter(is_affected);
    nodes.map(|node| node.node.clone()).collect()
}

/// Whether a known node applies only the oldest of several sites.
pub fn has_older_nodes(followers: &Followers) -> bool {
    followers.iter().any(|follower| follower.hello.rule_format < FAILS_CLOSED)
}

/// Checks that a write does not add a protecting site to a host with an older site, because nodes
/// of earlier releases apply only the oldest. `before` and `after` are the sites before and after
/// the write.
///
/// # Errors
/// The error names both sites and the affected nodes.
pub fn check_sites(
    before: &[&Held],
    after: &[&Held],
    followers: &Followers,
) -> Result<(), NodesTooOld> {
    for nodes in classes(followers.iter()) {
        let known = gaps(before, nodes[0]).into_iter();
        let known: BTreeSet<_> = known.map(|(host, at, _)| (host, &before[at].id)).collect();

        for (host, at, cause) in gaps(after, nodes[0]) {
            if let GapCause::OlderSite(older) = cause
                && !known.contains(&(host, &after[at].id))
            {
                let nodes = nodes.iter().map(|node| node.hello.node.clone()).collect();
                return Err(NodesTooOld {
                    rule: after[at].id.clone(),
                    noun: "site",
                    feature: PROTECTS,
                    nodes,
                    older_site: Some(older.clone()),
                });
            }
        }
    }

    Ok(())
}

/// An error for each host that a node of an earlier release serves without its protection.
pub fn open_hosts(rules: &[&Held], followers: &Followers) -> Vec<Finding> {
    // Collect the nodes at which each host lacks its protection.
    let mut open: BTreeMap<Gap<'_>, Vec<&str>> = BTreeMap::new();
    for nodes in classes(followers.iter().filter(|follower| !follower.shut_down)) {
        for gap in gaps(rules, nodes[0]) {
            open.entry(gap).or_default().extend(nodes.iter().map(|one| one.hello.node.as_str()));
        }
    }

    // One cause per host is enough, because all causes have the same next step.
    let mut open: Vec<(Gap<'_>, Vec<&str>)> = open.into_iter().collect();
    open.dedup_by(|((host, ..), nodes), ((first_host, ..), first_nodes)| {
        host == first_host && nodes == first_nodes
    });

    // Describe the first hosts one by one, and group the rest under a summary.
    let rest = open.split_off(open.len().min(MAX_DESCRIBED_HOSTS));
    let mut problems: Vec<Finding> =
        open.iter().map(|(gap, nodes)| describe(*gap, rules[gap.1], nodes)).collect();

    if !rest.is_empty() {
        let hosts = rest.iter().take(MAX_LISTED_HOSTS).map(|((host, ..), _)| host_text(*host));
        let text = format!(
            "{} more hosts are missing access restrictions on nodes running older releases, \
             including {}",
            rest.len(),
            hosts.collect::<Vec<_>>().join(", ")
        );
        let group = Arc::new(Finding::new(Severity::Error, KIND, text, "upgrade these nodes"));
        problems.extend(rest.iter().map(|(gap, nodes)| Finding {
            group: Some(group.clone()),
            ..describe(*gap, rules[gap.1], nodes)
        }));
    }
    problems
}

/// Returns an error if older nodes mistake the protection of a named port for protection of their
/// ordinary ports. They cannot apply that protection, so they refuse all requests for its hosts.
pub fn closed_hosts(rules: &[&Held], followers: &Followers) -> Option<Finding> {
    let mut older = Vec::from_iter(followers.iter().filter(|it| !it.shut_down).map(|it| &it.hello));
    older.retain(|node| (FAILS_CLOSED..NAMED_PORTS).contains(&node.rule_format));

    let closing = rules.iter().filter(|Held { outline, .. }| {
        older.iter().any(|node| selects(outline, node))
            && outline.protects()
            && !outline.ports().has(None)
    });
    let Held { id, outline, .. } = closing.min_by_key(|rule| !rule.outline.hosts.is_empty())?;
    older.retain(|node| selects(outline, node));

    let text = format!(
        "requests for {} get 503 at {}, whose release wrongly applies the {} of {} {id} to the \
         default ports",
        host_text(outline.hosts.first()),
        named(&Vec::from_iter(older.iter().map(|node| node.node.as_str())), "nodes"),
        outline.kinds(),
        outline.noun(),
    );
    let next = "upgrade these nodes, or exclude them from the rule with `nodes`";
    Some(Finding::new(Severity::Error, ProblemKind::HostClosed, text, next).with_rule(id.clone()))
}

/// Groups the nodes of earlier releases by rule format, region, labels and rejected rules. The
/// rules then need checking only once per group.
fn classes<'f>(followers: impl Iterator<Item = &'f Follower>) -> Vec<Vec<&'f Follower>> {
    let mut classes: BTreeMap<_, Vec<&Follower>> = BTreeMap::new();
    for follower in followers {
        let Hello { rule_format, region, labels, .. } = &follower.hello;
        if *rule_format < FAILS_CLOSED {
            let class = (rule_format, region, labels, rejected(follower));
            classes.entry(class).or_default().push(follower);
        }
    }
    classes.into_values().collect()
}

/// The protection that is not enforced at one node.
fn gaps<'a>(rules: &[&'a Held], follower: &Follower) -> Vec<Gap<'a>> {
    gaps_at(rules, &follower.hello, &rejected(follower))
}

/// The protecting sites that a node below `FAILS_CLOSED` ignores, because their hosts have an older site.
pub fn ignored_sites<'a>(rules: &[&'a Held], node: &Hello) -> Vec<&'a Held> {
    let gaps = gaps_at(rules, node, &BTreeSet::new()).into_iter();
    gaps.filter(|(_, _, cause)| matches!(cause, GapCause::OlderSite(_)))
        .map(|(_, at, _)| rules[at])
        .collect()
}

fn gaps_at<'a>(rules: &[&'a Held], node: &Hello, rejected: &BTreeSet<&RuleId>) -> Vec<Gap<'a>> {
    let mut here: Vec<(usize, &Held)> = rules.iter().copied().enumerate().collect();
    here.retain(|(_, rule)| selects(&rule.outline, node));
    here.sort_by_key(|(_, rule)| (rule.created, &rule.id));

    let mut oldest_sites = BTreeMap::new();
    let mut gaps = Vec::new();
    for (at, Held { id, outline, .. }) in here {
        for pattern in outline.patterns() {
            let cause = if node.rule_format < outline.format {
                Some(GapCause::NotUnderstood)
            } else if rejected.contains(id) {
                Some(GapCause::Rejected)
            } else if outline.is_site {
                let oldest = *oldest_sites.entry(pattern).or_insert(id);
                (oldest != id).then_some(GapCause::OlderSite(oldest))
            } else {
                None
            };

            if let Some(cause) = cause
                && outline.protects()
            {
                gaps.push((pattern, at, cause));
            }
        }
    }

    gaps
}

fn describe((host, _, cause): Gap<'_>, rule: &Held, nodes: &[&str]) -> Finding {
    let Held { id, outline, .. } = rule;
    let (why, or) = match cause {
        GapCause::NotUnderstood => ("does not support it".to_owned(), String::new()),
        GapCause::Rejected => {
            ("rejects it but still serves the host".to_owned(), format!(", or fix {id}"))
        }
        GapCause::OlderSite(older) => (
            format!("applies only the older site {older}"),
            format!(", or move the filters of {id} to {older}"),
        ),
    };

    let text = format!(
        "{} is unprotected on {}: the {} of {} {id} is not enforced because the older release {why}",
        host_text(host),
        named(nodes, "nodes"),
        outline.kinds(),
        outline.noun(),
    );

    let node = if let [only] = nodes { NodeId::parse(only) } else { None };
    let next = format!("upgrade these nodes{or}");
    Finding { rule: Some(id.clone()), node, ..Finding::new(Severity::Error, KIND, text, next) }
}

fn selects(rule: &Outline, node: &Hello) -> bool {
    rule.nodes.selects(&node.region, &node.labels)
}

fn rejected(follower: &Follower) -> BTreeSet<&RuleId> {
    follower.report.iter().flat_map(|report| &report.rejected).map(|one| &one.id).collect()
}

const PROTECTS: &str = "protects its hosts";
const KIND: ProblemKind = ProblemKind::HostOpen;
/// The number of open hosts that are shown as separate problems. This leaves room for others in the
/// list of at most 100 problems.
const MAX_DESCRIBED_HOSTS: usize = 50;
/// The number of further open hosts that the summary problem names.
const MAX_LISTED_HOSTS: usize = 200;
