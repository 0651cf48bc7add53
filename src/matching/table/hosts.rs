//! Rules indexed by host pattern. Exact hosts are searched first, then wildcards, then rules
//! without hosts.
//!
//! Within one host pattern, rules whose `home` is another region are ignored if a rule of this
//! node's region matches the request. Rules without `home` always apply.

use std::sync::Arc;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::{HostPattern, Rule};

use super::branch::HostBranch;
use super::route::{Matched, Route};
use super::trie::{Seed, Trie};
use crate::matcher::MatchInput;

/// The rules of each host pattern.
#[derive(Debug)]
pub(super) struct HostBranches<T> {
    pub(super) exact: Trie<HostBranch<T>>,
    pub(super) suffix: Trie<HostBranch<T>>,
    pub(super) any: HostBranch<T>,
    /// How many rules have this node's region as their `home`. While there are none, look-ups skip
    /// the check of `home`.
    at_home: usize,
    count: usize,
}

impl<T> HostBranches<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The first rule for the host that matches and is `wanted`.
    pub(super) fn find<'t>(
        &'t self,
        seed: Seed,
        request: &MatchInput<'_>,
        meets: &impl Fn(&Route<T>, usize) -> bool,
        wanted: &impl Fn(&Matched<'t, T>) -> bool,
    ) -> Option<Matched<'t, T>> {
        let find = |branch: &'t HostBranch<T>| {
            let first = branch.find(seed, request, meets, wanted)?;
            if self.at_home > 0 && first.route.rule.is_away() {
                return find_at_home(branch, seed, request, meets, wanted).or(Some(first));
            }
            Some(first)
        };

        if let Some(found) = self.exact.find(seed, request.host).and_then(find) {
            return Some(found);
        }

        let mut rest = request.host;
        while !self.suffix.is_empty()
            && let Some((_, suffix)) = rest.split_once('.')
        {
            rest = suffix;
            if let Some(found) = self.suffix.find(seed, suffix).and_then(find) {
                return Some(found);
            }
        }

        find(&self.any)
    }

    /// The sites of each pattern that matches this host: by specificity, and then the oldest first.
    pub(super) fn levels<'t>(&'t self, seed: Seed, host: &str) -> Vec<&'t Arc<Route<T>>> {
        let mut found: Vec<&Arc<Route<T>>> = Vec::new();
        let mut add = |branch: &'t HostBranch<T>| {
            // Add each site only once, even if several of its patterns match the host.
            let earlier = found.len();
            for site in branch.routes_for_all_paths() {
                if !found[..earlier].iter().any(|known| Arc::ptr_eq(known, site)) {
                    found.push(site);
                }
            }
        };

        if let Some(branch) = self.exact.find(seed, host) {
            add(branch);
        }
        if !self.suffix.is_empty() {
            for branch in suffixes(host).filter_map(|suffix| self.suffix.find(seed, suffix)) {
                add(branch);
            }
        }
        add(&self.any);

        found
    }

    /// Any rule of the most specific pattern that matches this host.
    pub(super) fn naming(&self, seed: Seed, host: &str) -> Option<&Arc<Route<T>>> {
        let of_suffix = || suffixes(host).find_map(|suffix| self.suffix.find(seed, suffix));
        self.exact.find(seed, host).or_else(of_suffix)?.any_route()
    }

    /// The length of the most specific pattern that matches the host and has a rule for HTTPS, or 0
    /// if there is none.
    pub(super) fn specificity(&self, seed: Seed, host: &str) -> usize {
        if self.exact.find(seed, host).is_some_and(HostBranch::serves_https) {
            return host.len();
        }

        suffixes(host)
            .find(|suffix| self.suffix.find(seed, suffix).is_some_and(HostBranch::serves_https))
            .map_or(0, str::len)
    }

    /// The pairs of rules between which only age and id decide.
    pub(super) fn ties(&self) -> impl Iterator<Item = (RuleId, RuleId)> {
        let by_host = self.exact.values().into_iter().chain(self.suffix.values());
        by_host.chain([&self.any]).flat_map(HostBranch::ties)
    }

    /// Adds a rule that is not there yet.
    pub(super) fn insert(&mut self, seed: Seed, route: &Arc<Route<T>>) {
        self.change(seed, route, HostBranch::insert);
        self.count += 1;
        self.at_home += usize::from(route.rule.is_at_home());
    }

    /// Removes a rule that was added.
    pub(super) fn remove(&mut self, seed: Seed, route: &Arc<Route<T>>) {
        self.change(seed, route, HostBranch::remove);
        self.count -= 1;
        self.at_home -= usize::from(route.rule.is_at_home());
    }

    /// Changes the branch of each of the rule's hosts.
    fn change(
        &mut self,
        seed: Seed,
        route: &Arc<Route<T>>,
        change: impl Fn(&mut HostBranch<T>, Seed, &Arc<Route<T>>),
    ) {
        if route.rule.hosts.is_empty() {
            change(&mut self.any, seed, route);
        }

        for host in &route.rule.hosts {
            let (map, key) = match host {
                HostPattern::Exact(name) => (&mut self.exact, name),
                HostPattern::Suffix(suffix) => (&mut self.suffix, suffix),
            };
            map.change(seed, key, |branch| change(branch, seed, route));
        }
    }
}

/// Finds the first matching rule whose `home` is not another region. Returns `None` unless a rule
/// of this region matches.
#[inline(never)]
fn find_at_home<'t, T>(
    branch: &'t HostBranch<T>,
    seed: Seed,
    request: &MatchInput<'_>,
    meets: &impl Fn(&Route<T>, usize) -> bool,
    wanted: &impl Fn(&Matched<'t, T>) -> bool,
) -> Option<Matched<'t, T>> {
    let first_that = |counts: fn(&Rule) -> bool| {
        let wanted = |matched: &Matched<'t, T>| counts(&matched.route.rule) && wanted(matched);
        branch.find(seed, request, meets, &wanted)
    };

    let first = first_that(|rule| !rule.is_away())?;
    (first.route.rule.is_at_home() || first_that(Rule::is_at_home).is_some()).then_some(first)
}

impl_default!(HostBranches { exact, suffix, any, at_home, count });
impl_clone!(HostBranches { exact, suffix, any, at_home, count });

/// What follows each dot of a host, the longest first.
fn suffixes(host: &str) -> impl Iterator<Item = &str> {
    host.match_indices('.').map(|(at, _)| &host[at + 1..])
}
