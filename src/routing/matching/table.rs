//! The route table: which rule takes a request, in one total order.
//!
//! Persistent maps all through: a copy is a pointer, and a change touches only the branches of
//! its hosts. Cost of a look-up: one map look-up per label of the host and segment of the path,
//! and less than ten cache lines that no other request touches.
//! Generic over what a rule needs at run time; knows nothing of targets.

/// Implements `Clone` for a type that is generic over the payload of rules: a derived implementation
/// would ask the same of the payload, which is never cloned.
macro_rules! impl_clone {
    ($type:ident { $($field:ident),+ }) => {
        impl<T> Clone for $type<T> {
            fn clone(&self) -> Self {
                $type { $($field: self.$field.clone()),+ }
            }
        }
    };
}

/// The same for `Default`.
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
mod route;
mod trie;

use std::cmp::Reverse;
use std::sync::Arc;

use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::REGEX_NODE_BYTES;
use tradewind_model::rule::passthrough::{Carried, Passthrough};
use tradewind_model::rule::ports::{DEFAULT_PORT, Ports};

use self::hosts::Hosts;
use self::port_rules::PortRules;
use self::readiness::ReadinessRules;
pub use self::route::{Matched, Route};
use self::trie::Seed;
use super::expression::RegexRefused;
use super::matcher::{self, MatchInput};
use super::regex_sizes::RegexSizes;

/// Rules by what they match.
#[derive(Debug)]
pub struct Table<T> {
    routes: OrdMap<RuleId, Arc<Route<T>>>,
    ordinary: PortRules<T>,
    // Behind pointers, so that a change copies only the rules of its own ports.
    named: OrdMap<String, Arc<PortRules<T>>>,
    // The sites and the maintenance that name no port.
    everywhere: PortRules<T>,
    seed: Seed,
    readiness: ReadinessRules<T>,
    regex_sizes: RegexSizes,
}

impl<T> Table<T> {
    /// No rules. The seed only changes where entries are in memory; it must be secret from those who
    /// choose hosts and paths.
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

    /// How much memory the expressions of all rules may take, for a node that has little:
    /// `limits::REGEX_NODE_BYTES` where nothing is said. Rules that are in force stay.
    pub fn limit_expressions(&mut self, bytes: usize) {
        self.regex_sizes.set_limit(bytes);
    }

    /// Puts a rule in force as `insert` does, if its expressions fit beside those of the others
    /// into the memory that a node has for them.
    ///
    /// # Errors
    /// Says how much they would take. Nothing was changed: the rule's last version stays in force.
    pub fn try_insert(&mut self, route: Arc<Route<T>>) -> Result<(), RegexRefused> {
        self.regex_sizes.check(&route.id, route.regex_bytes())?;
        self.insert(route);
        Ok(())
    }

    /// Puts a rule in force, in place of the one with the same id; O(its own conditions).
    pub fn insert(&mut self, route: Arc<Route<T>>) {
        self.remove(&route.id);
        self.regex_sizes.set(&route.id, route.regex_bytes());
        self.change_hosts(&route, Hosts::insert);
        self.readiness.insert(&route);
        self.routes.insert(route.id.clone(), route);
    }

    /// Takes a rule out of force.
    pub fn remove(&mut self, id: &RuleId) -> Option<Arc<Route<T>>> {
        let route = self.routes.remove(id)?;
        self.regex_sizes.set(id, 0);
        self.change_hosts(&route, Hosts::remove);
        self.readiness.remove(id);
        Some(route)
    }

    /// The rule with this id.
    pub fn route(&self, id: &RuleId) -> Option<&Arc<Route<T>>> {
        self.routes.get(id)
    }

    /// All rules, by id.
    pub fn routes(&self) -> impl Iterator<Item = &Arc<Route<T>>> {
        self.routes.values()
    }

    /// The `ready` rules and the drains, by id.
    pub fn readiness_rules(&self) -> impl Iterator<Item = &Arc<Route<T>>> {
        self.readiness.routes.values()
    }

    /// Whether a `ready` rule may match this path. It is never wrong where it says no.
    pub fn may_be_readiness_check(&self, path: &str) -> bool {
        self.readiness.may_match(path)
    }

    /// How many rules there are.
    pub fn len(&self) -> usize {
        self.routes.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.routes.is_empty()
    }

    /// The rule that takes a request: a `ready` rule, one for maintenance, then the first in the order of
    /// host, path, method, scheme, headers, query, age and id (Gateway API, HTTPRoute precedence).
    /// Rules with another region's `home` give way if one with this node's matches for the same host pattern.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn first_match(&self, request: &MatchInput<'_>) -> Option<Matched<'_, T>> {
        self.first_wanted(request, &|_| true)
    }

    /// The same among the rules that are `wanted`, which is called only for those that match.
    #[cfg_attr(not(doc), doc(hidden))]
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

    /// The same where `meets` checks the conditions of an alternative other than host and path.
    pub(crate) fn find_meeting<'t>(
        &'t self,
        request: &MatchInput<'_>,
        meets: &impl Fn(&Route<T>, usize) -> bool,
        wanted: &impl Fn(&Matched<'t, T>) -> bool,
    ) -> Option<Matched<'t, T>> {
        let find = |rules: &'t Hosts<T>| {
            if rules.is_empty() { None } else { rules.find(self.seed, request, meets, wanted) }
        };
        let Some(rules) = self.at(request.port) else { return find(&self.everywhere.maintenance) };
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
        if rules.takes_connections() {
            let server_name = (request.scheme == "https").then_some(request.host);
            if let Some(route) = rules.for_connection(self.seed, server_name) {
                return Some(Matched { route, alternative: 0, prefix: None }).filter(wanted);
            }
        }
        rules.hosts.find(self.seed, request, meets, wanted)
    }

    /// Whether any rule of this port has `passthrough` or `tcp`.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn takes_connections(&self, port: Option<&str>) -> bool {
        self.at(port).is_some_and(PortRules::takes_connections)
    }

    /// A rule of any port whose `hosts` include this one, other than a site.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn naming(&self, host: &str) -> Option<&Arc<Route<T>>> {
        let named = self.named.values().map(|rules| &**rules);
        [&self.ordinary, &self.everywhere]
            .into_iter()
            .chain(named)
            .find_map(|rules| rules.naming(self.seed, host))
    }

    /// Whether any rule of this port answers requests.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn takes_requests(&self, port: Option<&str>) -> bool {
        self.at(port).is_some_and(PortRules::takes_requests)
    }

    /// The settings of the rule that takes a whole connection; none if that carries HTTP.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn passthrough(
        &self,
        port: Option<&str>,
        server_name: Option<&str>,
    ) -> Option<&Passthrough> {
        let rules = self.at(port).filter(|rules| rules.takes_connections())?;
        Passthrough::of(&rules.for_connection(self.seed, server_name)?.rule)
    }

    /// Whether any rule of this port has `startTls: postgres`.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn answers_postgres(&self, port: Option<&str>) -> bool {
        self.at(port).is_some_and(|rules| !rules.postgres.is_empty())
    }

    /// Whether a node leaves TLS for this host to a target.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn passes(&self, port: Option<&str>, host: &str) -> bool {
        self.passthrough(port, Some(host)).is_some_and(|it| it.carried != Carried::TerminatedTls)
    }

    /// The sites of a host, the most specific one first. Of several for one pattern it returns the
    /// oldest; of the others only the protection applies. A site that names the port is more specific than
    /// one with the same pattern for every port.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn sites_at(&self, port: Option<&str>, host: &str) -> Vec<&Arc<Route<T>>> {
        let common = &self.everywhere.sites;
        let mut sites = if common.is_empty() { Vec::new() } else { common.levels(self.seed, host) };
        if let Some(rules) = self.at(port).filter(|rules| !rules.sites.is_empty()) {
            sites.splice(..0, rules.sites.levels(self.seed, host));
            sites.sort_by_key(|site| Reverse(guards::host_order(&site.rule, host)));
        }
        sites
    }

    /// Pairs of rules that only age and id tell apart where both match.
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

    fn change_hosts(
        &mut self,
        route: &Arc<Route<T>>,
        change: impl Fn(&mut Hosts<T>, Seed, &Arc<Route<T>>),
    ) {
        let change_port = |rules: &mut PortRules<T>| {
            if let Some(hosts) = rules.part_for(&route.rule) {
                change(hosts, self.seed, route);
            }
            if Passthrough::of(&route.rule).is_some_and(|it| it.answers_postgres) {
                change(&mut rules.postgres, self.seed, route);
            }
        };
        let ports = Ports::of(&route.rule);
        if ports == Ports::Every {
            change_port(&mut self.everywhere);
        }
        for name in ports.names() {
            if name == DEFAULT_PORT {
                change_port(&mut self.ordinary);
                continue;
            }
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
