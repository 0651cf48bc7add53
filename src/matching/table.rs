//! The route table, which finds the rule for a request by one total order of precedence.
//!
//! All maps are persistent: cloning copies only pointers, and a change touches only the branches of
//! the rule's hosts. A look-up costs one map look-up per host label and path segment, and reads
//! fewer than ten cache lines that no other request touches.
//!
//! The table is generic over a rule's run-time payload, and knows nothing of targets.

/// Implements `Clone` for a type that is generic over the payload of rules. A derived
/// implementation would require `T: Clone`, although the payload is never cloned.
macro_rules! impl_clone {
    ($type:ident { $($field:ident),+ }) => {
        impl<T> Clone for $type<T> {
            fn clone(&self) -> Self {
                $type { $($field: self.$field.clone()),+ }
            }
        }
    };
}

/// Implements `Default` without requiring `T: Default`.
macro_rules! impl_default {
    ($type:ident { $($field:ident),+ }) => {
        impl<T> Default for $type<T> {
            fn default() -> Self {
                $type { $($field: Default::default()),+ }
            }
        }
    };
}

mod branch;
mod bucket;
mod expressions;
pub mod guards;
mod hosts;
mod port_rules;
mod readiness;
pub mod reservations;
mod route;
mod trie;

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::REGEX_NODE_BYTES;
use tradewind_model::rule::passthrough::{Carried, Passthrough};
use tradewind_model::rule::ports::{DEFAULT_PORT, RulePorts};

use self::hosts::HostBranches;
use self::port_rules::PortRules;
use self::readiness::ReadinessRules;
pub use self::route::{Matched, Route};
use self::trie::Seed;
use super::expression::RegexRefused;
use super::matcher::{self, MatchInput};
use super::regex_sizes::RegexSizes;

/// The active rules, indexed by port, host and path.
#[derive(Debug)]
pub struct Table<T> {
    routes: OrdMap<RuleId, Arc<Route<T>>>,
    ordinary: PortRules<T>,
    // The rules of each named port. Each port is behind a pointer, so that a change copies only the
    // rules of the affected ports.
    named: OrdMap<String, Arc<PortRules<T>>>,
    // Sites and maintenance rules that name no port apply at every port.
    everywhere: PortRules<T>,
    seed: Seed,
    readiness: ReadinessRules<T>,
    regex_sizes: RegexSizes,
}

impl<T> Table<T> {
    /// Creates an empty table. The hash seed affects only the memory layout, and must be secret
    /// from anyone who chooses hosts and paths.
    pub fn new(seed: u64) -> Table<T> {
        Table {
            routes: OrdMap::new(),
            ordinary: PortRules::default(),
            named: OrdMap::new(),
            everywhere: PortRules::default(),
            seed: Seed::new(seed),
            readiness: ReadinessRules::default(),
            regex_sizes: RegexSizes::new(REGEX_NODE_BYTES),
        }
    }

    /// Limits the memory for the expressions of all rules. The default is
    /// `limits::REGEX_NODE_BYTES`. Rules that are already in the table stay.
    pub fn limit_expressions(&mut self, bytes: usize) {
        self.regex_sizes.set_limit(bytes);
    }

    /// Like `insert`, but first checks that the rule's expressions fit within the memory limit.
    ///
    /// # Errors
    /// Fails with the size that all expressions would need. The table is unchanged, so the rule's
    /// previous version stays active.
    pub fn try_insert(&mut self, route: Arc<Route<T>>) -> Result<(), RegexRefused> {
        self.regex_sizes.check(&route.id, route.regex_bytes())?;
        self.insert(route);
        Ok(())
    }

    /// Inserts a rule, replacing the rule with the same id. The cost is proportional to the rule's
    /// own conditions.
    pub fn insert(&mut self, route: Arc<Route<T>>) {
        self.remove(&route.id);
        self.regex_sizes.set(&route.id, route.regex_bytes());
        self.change_hosts(&route, HostBranches::insert);
        self.readiness.insert(&route);
        self.routes.insert(route.id.clone(), route);
    }

    /// Removes a rule and returns it.
    pub fn remove(&mut self, id: &RuleId) -> Option<Arc<Route<T>>> {
        let route = self.routes.remove(id)?;
        self.regex_sizes.set(id, 0);
        self.change_hosts(&route, HostBranches::remove);
        self.readiness.remove(id);
        Some(route)
    }

    /// The rule with this id.
    pub fn route(&self, id: &RuleId) -> Option<&Arc<Route<T>>> {
        self.routes.get(id)
    }

    /// All rules, sorted by id.
    pub fn routes(&self) -> impl Iterator<Item = &Arc<Route<T>>> {
        self.routes.values()
    }

    /// The `ready` rules and the drains, sorted by id.
    pub fn readiness_rules(&self) -> impl Iterator<Item = &Arc<Route<T>>> {
        self.readiness.routes.values()
    }

    /// Whether a `ready` rule may match this path. There are false positives, but no false
    /// negatives.
    pub fn may_be_readiness_check(&self, path: &str) -> bool {
        self.readiness.may_match(path)
    }

    /// How many rules there are.
    pub fn len(&self) -> usize {
        self.routes.len()
    }

    /// Whether the table has no rules.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// Finds the rule that handles a request.
    ///
    /// `ready` rules come first, and maintenance rules second. Other rules are ordered by host,
    /// path, method, scheme, headers, query, age and id (Gateway API, HTTPRoute precedence). A rule
    /// whose `home` is another region is skipped if a rule of this node's region matches for the
    /// same host pattern.
    pub fn first_match(&self, request: &MatchInput<'_>) -> Option<Matched<'_, T>> {
        self.first_wanted(request, &|_| true)
    }

    /// Like `first_match`, but skips rules that are not `wanted`. The predicate is called only for
    /// matching rules.
    pub fn first_wanted<'t>(
        &'t self,
        request: &MatchInput<'_>,
        wanted: &impl Fn(&Matched<'t, T>) -> bool,
    ) -> Option<Matched<'t, T>> {
        let header = |name: &str| request.header(name);
        let meets = |route: &Route<T>, alternative: usize| {
            matcher::allows(&route.rule.alternatives[alternative], request, &header)
                && route.unmet(alternative, request).is_none()
        };
        self.find_meeting(request, &meets, wanted)
    }

    /// Like `first_wanted`, but `meets` checks the conditions of an alternative other than host and
    /// path.
    pub(crate) fn find_meeting<'t>(
        &'t self,
        request: &MatchInput<'_>,
        meets: &impl Fn(&Route<T>, usize) -> bool,
        wanted: &impl Fn(&Matched<'t, T>) -> bool,
    ) -> Option<Matched<'t, T>> {
        let find = |rules: &'t HostBranches<T>| {
            if rules.is_empty() { None } else { rules.find(self.seed, request, meets, wanted) }
        };
        let Some(rules) = self.at(request.port) else { return find(&self.everywhere.maintenance) };

        // Readiness checks take precedence, followed by maintenance.
        if self.readiness.may_match(request.path)
            && let found @ Some(_) = find(&rules.ready)
        {
            return found;
        }

        for maintenance in [&rules.maintenance, &self.everywhere.maintenance] {
            if let found @ Some(_) = find(maintenance) {
                return found;
            }
        }

        // Next comes a `passthrough` or `tcp` rule that takes the whole connection.
        if rules.takes_connections() {
            let server_name = (request.scheme == "https").then_some(request.host);
            if let Some(route) = rules.for_connection(self.seed, server_name) {
                return Some(Matched { route, alternative: 0, prefix: None }).filter(wanted);
            }
        }

        rules.hosts.find(self.seed, request, meets, wanted)
    }

    /// Whether any rule of this port has `passthrough` or `tcp`.
    pub fn takes_connections(&self, port: Option<&str>) -> bool {
        self.at(port).is_some_and(PortRules::takes_connections)
    }

    /// Returns any rule, at any port, whose `hosts` match `host`. Sites are ignored.
    pub fn naming(&self, host: &str) -> Option<&Arc<Route<T>>> {
        let named = self.named.values().map(|rules| &**rules);
        [&self.ordinary, &self.everywhere]
            .into_iter()
            .chain(named)
            .find_map(|rules| rules.naming(self.seed, host))
    }

    /// Whether any rule of this port answers requests.
    pub fn takes_requests(&self, port: Option<&str>) -> bool {
        self.at(port).is_some_and(PortRules::takes_requests)
    }

    /// The settings of the rule that takes a whole connection, or `None` if the connection is
    /// served as HTTP.
    pub fn passthrough(
        &self,
        port: Option<&str>,
        server_name: Option<&str>,
    ) -> Option<&Passthrough> {
        let rules = self.at(port).filter(|rules| rules.takes_connections())?;
        Passthrough::of(&rules.for_connection(self.seed, server_name)?.rule)
    }

    /// Whether any rule of this port has `startTls: postgres`.
    pub fn answers_postgres(&self, port: Option<&str>) -> bool {
        self.at(port).is_some_and(|rules| !rules.postgres.is_empty())
    }

    /// Whether TLS for this host is passed through to a target.
    pub fn passes(&self, port: Option<&str>, host: &str) -> bool {
        self.passthrough(port, Some(host)).is_some_and(|it| it.carried != Carried::TerminatedTls)
    }

    /// Returns the sites of a host, most specific first.
    ///
    /// For the same pattern, a site that names the port comes before a site for every port, and then
    /// the older site comes first.
    pub fn sites_at(&self, port: Option<&str>, host: &str) -> Vec<&Arc<Route<T>>> {
        let common = &self.everywhere.sites;
        let mut sites = if common.is_empty() { Vec::new() } else { common.levels(self.seed, host) };
        if let Some(rules) = self.at(port).filter(|rules| !rules.sites.is_empty()) {
            sites.splice(..0, rules.sites.levels(self.seed, host));
            sites.sort_by_key(|site| Reverse(guards::host_order(&site.rule, host)));
        }
        sites
    }

    /// Returns the pairs of rules that match the same requests, so that only age and id decide
    /// between them.
    pub fn conflicts(&self) -> Vec<(RuleId, RuleId)> {
        let ports = self.named.values().map(Arc::as_ref).chain([&self.ordinary, &self.everywhere]);
        let mut pairs: Vec<_> = ports.flat_map(PortRules::ties).collect();
        pairs.sort();
        pairs.dedup();
        pairs
    }

    #[inline]
    fn at(&self, port: Option<&str>) -> Option<&PortRules<T>> {
        match port {
            None | Some(DEFAULT_PORT) => Some(&self.ordinary),
            Some(name) => self.named.get(name).map(Arc::as_ref),
        }
    }

    /// Applies `change`, an insertion or a removal, to the host index of each port that the rule
    /// uses.
    fn change_hosts(
        &mut self,
        route: &Arc<Route<T>>,
        change: impl Fn(&mut HostBranches<T>, Seed, &Arc<Route<T>>),
    ) {
        let change_port = |rules: &mut PortRules<T>| {
            if let Some(hosts) = rules.part_for(&route.rule) {
                change(hosts, self.seed, route);
            }
            if Passthrough::of(&route.rule).is_some_and(|it| it.answers_postgres) {
                change(&mut rules.postgres, self.seed, route);
            }
        };

        let ports = RulePorts::of(&route.rule);
        if ports == RulePorts::Every {
            change_port(&mut self.everywhere);
        }

        for name in ports.names() {
            if name == DEFAULT_PORT {
                change_port(&mut self.ordinary);
                continue;
            }

            // Change a named port, and drop it if no rule is left.
            let mut rules = self.named.remove(name).unwrap_or_default();
            change_port(Arc::make_mut(&mut rules));
            if !rules.is_empty() {
                self.named.insert(name.to_owned(), rules);
            }
        }
    }
}

impl_clone!(Table { routes, ordinary, named, everywhere, seed, readiness, regex_sizes });

#[cfg(test)]
mod tests;
