//! The rules of one port. The rules of other ports add no cost to a look-up.

use std::sync::Arc;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::{Action, Rule};

use super::hosts::HostBranches;
use super::route::Route;
use super::trie::Seed;
use crate::matcher::MatchInput;

/// The rules of one port by kind, in the order of precedence. Most parts are empty, and then need
/// no look-up.
#[derive(Debug)]
pub(super) struct PortRules<T> {
    pub(super) ready: HostBranches<T>,
    pub(super) maintenance: HostBranches<T>,
    /// TCP rules without hosts.
    whole_port: HostBranches<T>,
    /// Rules that take all connections with TLS for their hosts.
    by_server_name: HostBranches<T>,
    pub(super) hosts: HostBranches<T>,
    /// The sites, which handle no requests themselves.
    pub(super) sites: HostBranches<T>,
    /// The rules with `startTls: postgres`. Each of them is also stored in one of the other fields.
    pub(super) postgres: HostBranches<T>,
}

impl<T> PortRules<T> {
    /// Returns the part in which a rule belongs, or `None` for drains, pools and internal rules,
    /// which match nothing.
    pub(super) fn part_for(&mut self, rule: &Rule) -> Option<&mut HostBranches<T>> {
        Some(match rule.action {
            Action::Maintenance(_) => &mut self.maintenance,
            Action::Site => &mut self.sites,
            Action::Ready(_) => &mut self.ready,
            Action::Drain(_) | Action::Pool(_) => return None,
            _ if rule.internal.is_some() => return None,
            _ if Passthrough::takes_whole_ports(rule) => &mut self.whole_port,
            _ if Passthrough::of(rule).is_some() => &mut self.by_server_name,
            _ => &mut self.hosts,
        })
    }

    #[inline]
    pub(super) fn takes_connections(&self) -> bool {
        !self.whole_port.is_empty() || !self.by_server_name.is_empty()
    }

    pub(super) fn takes_requests(&self) -> bool {
        ![&self.hosts, &self.ready, &self.maintenance].into_iter().all(HostBranches::is_empty)
    }

    /// Finds the rule that takes the whole connection. A rule with hosts is ignored if a rule for
    /// HTTPS has a more specific pattern.
    pub(super) fn for_connection(
        &self,
        seed: Seed,
        server_name: Option<&str>,
    ) -> Option<&Arc<Route<T>>> {
        let host = server_name.unwrap_or_default();
        let connection = MatchInput { host, path: "/", ..MatchInput::default() };

        let mut rules = &self.whole_port;
        if rules.is_empty() {
            rules = &self.by_server_name;
            let specificity = rules.specificity(seed, host);
            if specificity == 0 || specificity < self.hosts.specificity(seed, host) {
                return None;
            }
        }

        rules.find(seed, &connection, &|_, _| true, &|_| true).map(|found| found.route)
    }

    pub(super) fn naming(&self, seed: Seed, host: &str) -> Option<&Arc<Route<T>>> {
        let parts = [&self.by_server_name, &self.hosts, &self.maintenance, &self.ready];
        parts.into_iter().find_map(|rules| rules.naming(seed, host))
    }

    /// The pairs of rules between which only age and id decide.
    pub(super) fn ties(&self) -> impl Iterator<Item = (RuleId, RuleId)> {
        self.parts().into_iter().flat_map(HostBranches::ties)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts().into_iter().all(HostBranches::is_empty)
    }

    fn parts(&self) -> [&HostBranches<T>; 6] {
        let PortRules { ready, maintenance, whole_port, by_server_name, hosts, sites, postgres: _ } =
            self;
        [ready, maintenance, whole_port, by_server_name, hosts, sites]
    }
}

impl_default!(PortRules { ready, maintenance, whole_port, by_server_name, hosts, sites, postgres });
impl_clone!(PortRules { ready, maintenance, whole_port, by_server_name, hosts, sites, postgres });
