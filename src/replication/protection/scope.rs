//! Which sites affect which rules, judged by their hosts and their node selectors.
//!
//! `diff`, `apply` and the fleet document use this module. Requests do not: they find their sites
//! in the route table.

use std::cmp::Reverse;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::passthrough::{Carried, Passthrough};
use tradewind_model::rule::{HostPattern, NodeSelector, Rule};

use super::host_index::{HostIndex, specificity};

/// The hosts and the nodes that a rule or a site is for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// The host patterns. An empty list means every host.
    pub hosts: Vec<HostPattern>,
    /// The nodes at which the rule or site applies.
    pub nodes: NodeSelector,
}

/// Sites by their hosts.
#[derive(Debug, Default)]
pub struct SiteIndex {
    sites: Vec<(RuleId, Scope)>,
    /// The indexes in `sites`, each with the specificity of the pattern under which it is listed.
    by_host: HostIndex<(usize, usize)>,
}

/// The hosts that have rules before and after a write.
#[derive(Debug, Default)]
pub struct ServedHosts {
    replaced: HostIndex<()>,
    remaining: HostIndex<()>,
}

impl Scope {
    /// The scope of a rule or a site.
    pub fn of_rule(rule: &Rule) -> Scope {
        if Passthrough::of(rule).is_some_and(|it| it.carried == Carried::Tcp) {
            return Scope::of_plain_tcp(rule.nodes.clone());
        }
        Scope { hosts: rule.hosts.clone(), nodes: rule.nodes.clone() }
    }

    /// The scope of connections that have no host, to which only sites without hosts apply.
    pub fn of_plain_tcp(nodes: NodeSelector) -> Scope {
        Scope { hosts: vec![HostPattern::Exact("plain TCP".to_owned())], nodes }
    }

    /// Iterates over the host patterns. A scope without hosts yields a single `None`, which means
    /// every host.
    pub fn patterns(&self) -> impl Iterator<Item = Option<&HostPattern>> {
        self.hosts.iter().map(Some).chain(self.hosts.is_empty().then_some(None))
    }
}

impl SiteIndex {
    /// Indexes these sites.
    pub fn new(sites: impl IntoIterator<Item = (RuleId, Scope)>) -> SiteIndex {
        let sites: Vec<(RuleId, Scope)> = sites.into_iter().collect();
        let mut by_host = HostIndex::default();
        for (index, (_, site)) in sites.iter().enumerate() {
            for pattern in site.patterns() {
                by_host.insert(pattern, (index, specificity(pattern)));
            }
        }

        SiteIndex { sites, by_host }
    }

    /// The sites that apply to some requests of a rule, the most specific one first.
    pub fn sites_of(&self, rule: &Scope) -> Vec<&(RuleId, Scope)> {
        let mut found: Vec<(usize, usize)> =
            rule.patterns().flat_map(|pattern| self.by_host.overlapping(pattern)).collect();
        found.sort_by_key(|(index, specificity)| (*index, Reverse(*specificity)));
        found.dedup_by_key(|(index, _)| *index);
        found.sort_by_key(|(_, specificity)| Reverse(*specificity));

        let sites = found.into_iter().map(|(index, _)| &self.sites[index]);
        sites.filter(|(_, site)| site.nodes.overlaps(&rule.nodes)).collect()
    }

    /// Whether a site applies to all hosts of a rule, and not only to some.
    pub fn covers(&self, site: &RuleId, rule: &Scope) -> bool {
        let is_site = |(index, _): &(usize, usize)| self.sites[*index].0 == *site;
        rule.patterns().all(|pattern| self.by_host.including(pattern).iter().any(is_site))
    }
}

impl ServedHosts {
    /// Indexes the hosts of a write. `replaced` has the earlier versions of the rules that the
    /// write changes or deletes, and `remaining` has all rules after the write. Neither contains
    /// sites.
    pub fn new(
        replaced: impl IntoIterator<Item = Scope>,
        remaining: impl IntoIterator<Item = Scope>,
    ) -> ServedHosts {
        let mut served = ServedHosts::default();
        for rule in replaced {
            for pattern in rule.patterns() {
                served.replaced.insert(pattern, ());
            }
        }

        for rule in remaining {
            for pattern in rule.patterns() {
                served.remaining.insert(pattern, ());
            }
        }
        served
    }

    /// Whether the write takes the last rule from these hosts, so that their requests get a 404.
    pub fn is_vacated(&self, hosts: Option<&HostPattern>) -> bool {
        !self.replaced.overlapping(hosts).is_empty() && self.remaining.overlapping(hosts).is_empty()
    }
}
