//! An index of protecting rules and sites. It finds the protection that a request has to satisfy
//! even though another rule handles the request.
//!
//! A site applies to every request for its hosts. A rule applies if it may match any interpretation
//! of the request (`matching::protection`), unless the rule that handles this
//! interpretation takes precedence. For a host without protection, the only cost is the look-up of
//! the host.

use std::cmp::Ordering;
use std::sync::Arc;

use http::HeaderName;
use imbl::OrdMap;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{Action, HostPattern, PathMatch, Rule};

use super::branch::prefixes;
use super::reservations::{HostReservations, Reservation};
use super::trie::{IsEmpty, Seed, Trie};
use super::{Matched, Route, Table};
use crate::matcher;
use crate::matcher::{MatchInput, Rank};
use crate::protection::conditions::{ProtectingCondition, RegexMode, Sense, has_values_certainly};
use crate::protection::interpretations::{Interpretation, PathInterpretations, Steps, fold};

/// The protecting rules and sites, indexed by host and by decoded, lower-case path. Cloning copies
/// only a few pointers.
#[derive(Debug)]
pub struct Guards<T> {
    by_id: OrdMap<RuleId, Arc<Guard<T>>>,
    exact: Trie<HostGuards<T>>,
    suffix: Trie<HostGuards<T>>,
    any: HostGuards<T>,
    seed: Seed,
}

/// The requests that a rule or site protects, and what protects them.
#[derive(Debug)]
pub struct Guard<T> {
    /// The id of the rule or site.
    pub id: RuleId,
    /// The protection, as the caller has compiled it.
    pub payload: T,
    rule: Arc<Rule>,
    ports: RulePorts,
    /// When the rule was created, or `None` if no rule can take precedence over this guard.
    created: Option<WallTime>,
    /// The compiled conditions, one for each alternative of the rule.
    conditions: Vec<ProtectingCondition>,
    reservation: Option<Arc<Reservation>>,
}

/// A request with the rule that the table has found for it.
pub struct MatchedRequest<'r, R> {
    /// The request.
    pub request: &'r MatchInput<'r>,
    /// The table in which the request's rule was looked up.
    pub table: &'r Table<R>,
    /// The rule that handles the request, if any.
    pub taken: Option<&'r Matched<'r, R>>,
    /// Whether the rule with this id may exempt requests from a guard by taking precedence.
    pub is_current: &'r dyn Fn(&RuleId) -> bool,
}

/// The guards of one host pattern.
#[derive(Debug)]
struct HostGuards<T> {
    /// The alternatives with an exact path or a prefix, indexed by that path after `fold` (decoded
    /// and in lower case).
    literal: Trie<GuardEntries<T>>,
    /// An upper bound for the length of the keys in `literal`.
    longest: usize,
    others: GuardEntries<T>,
    reservations: HostReservations,
}

/// A list of guards, each with the index of one of its alternatives.
#[derive(Debug)]
struct GuardEntries<T>(Option<Arc<Vec<Entry<T>>>>);

type Entry<T> = (Arc<Guard<T>>, usize);

impl<T> Guard<T> {
    /// Creates the guard for the hosts and alternatives of `rule`. Without `created`, the guard
    /// applies regardless of which rule handles a request.
    pub fn new(
        id: RuleId,
        rule: Arc<Rule>,
        created: Option<WallTime>,
        expressions: RegexMode,
        payload: T,
    ) -> Guard<T> {
        let compile = |it| ProtectingCondition::new(it, Sense::Possibly, expressions);
        let conditions = rule.alternatives.iter().map(compile).collect();
        let ports = RulePorts::of(&rule);
        Guard { id, payload, ports, rule, created, conditions, reservation: None }
    }

    /// Reserves the headers that the rule's authentication sets, on all paths of its hosts.
    pub fn reserving(self, headers: Vec<HeaderName>) -> Guard<T> {
        Guard { reservation: Reservation::new(&self.rule, headers).map(Arc::new), ..self }
    }

    /// Whether the matching rule `other` takes precedence over this alternative, in the order of
    /// `Table::first_match`.
    ///
    /// If the rules differ in their `home` region, ambiguous cases keep the protection. A
    /// rule of another region never lifts the protection of a local rule. A local rule lifts the
    /// protection of another region's rule only if it is at least as specific.
    fn yields_to<R>(&self, alternative: usize, other: &Matched<'_, R>, host: &str) -> bool {
        let Some(created) = self.created else { return false };
        let route = other.route;
        if self.rule.is_at_home() && route.rule.is_away() {
            return false;
        }

        let own = &self.rule.alternatives[alternative];
        let theirs = &route.rule.alternatives[other.alternative];
        let own_order = (host_order(&self.rule, host), path_order(own.path.as_ref()));
        let their_order = (host_order(&route.rule, host), path_order(theirs.path.as_ref()));

        match their_order.cmp(&own_order) {
            Ordering::Greater => true,
            Ordering::Less => false,
            Ordering::Equal => {
                let own_rank = Rank::of(own, alternative, created, &self.id);
                let rank = Rank::of(theirs, other.alternative, route.created, &route.id);
                // An older rule for `/Admin` must not lift the guard of `/admin`. To the route
                // table these are different paths, so age never decides between them.
                let is_other_spelling = literal(own.path.as_ref()) != literal(theirs.path.as_ref());
                if !rank.ties_with(&own_rank) {
                    return rank < own_rank;
                }

                let is_replaced = self.rule.is_away() && route.rule.is_at_home();
                !is_other_spelling && (is_replaced || rank < own_rank)
            }
        }
    }
}

impl<T> Guards<T> {
    /// Creates an empty index. See `Table::new` for the seed.
    pub fn new(seed: u64) -> Guards<T> {
        Guards {
            by_id: OrdMap::new(),
            exact: Trie::default(),
            suffix: Trie::default(),
            any: HostGuards::default(),
            seed: Seed::new(seed),
        }
    }

    /// Whether there is no guard.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The ids of all guards.
    pub fn ids(&self) -> impl Iterator<Item = &RuleId> {
        self.by_id.keys()
    }

    /// Adds a guard, in place of the one with the same id.
    pub fn insert(&mut self, guard: Guard<T>) {
        self.remove(&guard.id);
        let guard = Arc::new(guard);
        let add = |entries: &mut Vec<Entry<T>>, index| entries.push((guard.clone(), index));
        self.change(&guard, add, HostReservations::insert);
        self.by_id.insert(guard.id.clone(), guard);
    }

    /// Removes the guard with this id, if there is one.
    pub fn remove(&mut self, id: &RuleId) {
        let Some(guard) = self.by_id.remove(id) else { return };
        let remove = |entries: &mut Vec<Entry<T>>, _| entries.retain(|(other, _)| other.id != *id);
        self.change(&guard, remove, HostReservations::remove);
    }

    /// Returns the `wanted` guards that apply to a request, sorted by id. Passes each reservation of
    /// the request's host and port to `reserve`.
    pub fn find<'g, R>(
        &'g self,
        routed: &MatchedRequest<'_, R>,
        wanted: &dyn Fn(&Guard<T>) -> bool,
        reserve: &mut dyn FnMut(&'g Arc<Reservation>),
    ) -> Vec<&'g Guard<T>> {
        let mut found: Vec<&Guard<T>> = Vec::new();
        let mut interpretations = None;
        let wanted = &|guard: &Guard<T>| wanted(guard) && guard.ports.has(routed.request.port);

        self.visit_host(routed.request.host, |paths| {
            paths.reservations.applying(routed.request).for_each(&mut *reserve);

            // Skip the analysis of the path if no guard can apply. That is the usual case: the only
            // guards are the request's own rule and sites, which are not `wanted`.
            if paths.literal.is_empty() && !paths.others.iter().any(|(guard, _)| wanted(guard)) {
                return;
            }

            // Check each way in which a target may interpret the path.
            match interpretations
                .get_or_insert_with(|| PathInterpretations::of(routed.request.path))
            {
                Some(interpretations) => {
                    for interpretation in interpretations.iter() {
                        self.find_in(paths, routed, &interpretation, wanted, &mut found);
                    }
                }
                // A path with too many interpretations cannot be checked, so all guards of the host
                // apply.
                None => {
                    let all = paths.literal.values().into_iter().chain([&paths.others]);
                    let guards = all.flat_map(GuardEntries::iter).map(|(guard, _)| &**guard);
                    found.extend(guards.filter(|guard| wanted(guard)));
                }
            }
        });

        found.sort_by(|one, other| one.id.cmp(&other.id));
        found.dedup_by(|one, other| one.id == other.id);
        found
    }

    fn find_in<'g, R>(
        &self,
        paths: &'g HostGuards<T>,
        routed: &MatchedRequest<'_, R>,
        interpretation: &Interpretation<'_>,
        wanted: &dyn Fn(&Guard<T>) -> bool,
        found: &mut Vec<&'g Guard<T>>,
    ) {
        let literal = prefixes(&interpretation.folded, paths.longest);
        let literal = literal.filter_map(|prefix| paths.literal.find(self.seed, prefix));

        let mut rivals = None;
        for (guard, alternative) in literal.chain([&paths.others]).flat_map(GuardEntries::iter) {
            if !wanted(guard)
                || !guard.conditions[*alternative].holds(routed.request, interpretation)
            {
                continue;
            }

            let rivals = rivals.get_or_insert_with(|| routed.rules_for(interpretation));
            let host = routed.request.host;
            if !rivals.iter().flatten().any(|rival| guard.yields_to(*alternative, rival, host)) {
                found.push(guard);
            }
        }
    }

    /// Visits the guards of each pattern that matches this host.
    fn visit_host<'g>(&'g self, host: &str, mut visit: impl FnMut(&'g HostGuards<T>)) {
        if let Some(paths) = self.exact.find(self.seed, host) {
            visit(paths);
        }
        if !self.suffix.is_empty() {
            let ends = host.match_indices('.').map(|(at, _)| &host[at + 1..]);
            for paths in ends.filter_map(|suffix| self.suffix.find(self.seed, suffix)) {
                visit(paths);
            }
        }
        if !self.any.is_empty() {
            visit(&self.any);
        }
    }

    /// Changes the entries for each host and alternative of a guard, and its hosts' reservations.
    fn change(
        &mut self,
        guard: &Guard<T>,
        change: impl Fn(&mut Vec<Entry<T>>, usize),
        change_reservations: fn(&mut HostReservations, &Arc<Reservation>),
    ) {
        let rule = &guard.rule;
        let seed = self.seed;
        let change_paths = |paths: &mut HostGuards<T>| {
            if let Some(reservation) = &guard.reservation {
                change_reservations(&mut paths.reservations, reservation);
            }
            for (index, alternative) in rule.alternatives.iter().enumerate() {
                let change = |entries: &mut GuardEntries<T>| {
                    change(Arc::make_mut(entries.0.get_or_insert_default()), index);
                };
                match literal(alternative.path.as_ref()).map(fold) {
                    Some(key) => {
                        paths.longest = paths.longest.max(key.len());
                        paths.literal.change(seed, &key, change);
                    }
                    None => change(&mut paths.others),
                }
            }
        };

        if rule.hosts.is_empty() {
            change_paths(&mut self.any);
        }
        for host in &rule.hosts {
            match host {
                HostPattern::Exact(name) => self.exact.change(seed, name, change_paths),
                HostPattern::Suffix(suffix) => self.suffix.change(seed, suffix, change_paths),
            }
        }
    }
}

impl<'r, R> MatchedRequest<'r, R> {
    /// Returns the current rules that match this interpretation of the request: the rule that
    /// handles the request, and the rule that the table finds for the interpretation.
    fn rules_for(&self, interpretation: &Interpretation<'_>) -> [Option<Matched<'r, R>>; 2] {
        let taken = self.taken.filter(|taken| self.is_certain(taken));
        let taken = taken.and_then(|&Matched { route, alternative, prefix }| {
            let still_matches = matches_interpretation(route, alternative, interpretation);
            still_matches.then_some(Matched { route, alternative, prefix })
        });
        if taken.is_some() && interpretation.path == self.request.path {
            return [taken, None];
        }

        let request = MatchInput { path: interpretation.path, ..*self.request };
        // Skip redirects, because a redirect rule may pass the request on to the next rule.
        let found = self.table.first_wanted(&request, &|found| {
            self.is_certain(found) && !matches!(found.route.rule.action, Action::Redirect(_))
        });
        [taken, found]
    }

    /// Whether a rule may exempt the request from a guard. It must pass `is_current`, and match
    /// whichever value of a repeated header or parameter a target uses.
    fn is_certain(&self, matched: &Matched<'_, R>) -> bool {
        let Matched { route, alternative, .. } = *matched;
        let further = route.further(alternative);
        (self.is_current)(&route.id)
            && has_values_certainly(&route.rule.alternatives[alternative], self.request)
            && further.is_none_or(|further| further.holds_for_all_parameters(self.request.query))
    }
}

/// Whether the path condition of an alternative matches an interpretation.
fn matches_interpretation<R>(
    route: &Route<R>,
    alternative: usize,
    interpretation: &Interpretation<'_>,
) -> bool {
    let condition = route.rule.alternatives[alternative].path.as_ref();
    let path = interpretation.path_without(Steps::spelled_by(condition));

    match condition {
        None => true,
        Some(PathMatch::Exact(exact)) => exact == path,
        Some(PathMatch::Prefix(prefix)) => matcher::covers(prefix, path),
        Some(PathMatch::Regex(_)) => route.matches(alternative, path),
    }
}

/// The text of an exact path or a prefix other than `/`.
fn literal(path: Option<&PathMatch>) -> Option<&str> {
    match path? {
        PathMatch::Exact(text) | PathMatch::Prefix(text) if text != "/" => Some(text),
        _ => None,
    }
}

/// How specific the best pattern of a rule is for a host; a greater number has precedence.
pub(super) fn host_order(rule: &Rule, host: &str) -> usize {
    let order = |pattern: &HostPattern| match pattern {
        HostPattern::Exact(name) => (name == host).then_some(usize::MAX),
        HostPattern::Suffix(suffix) => {
            host.strip_suffix(suffix)?.ends_with('.').then_some(suffix.len())
        }
    };
    rule.hosts.iter().filter_map(order).max().unwrap_or(0)
}

/// How specific a path condition is; a greater value has precedence. Prefixes are compared by their
/// number of segments, which does not depend on spelling.
fn path_order(path: Option<&PathMatch>) -> (u8, usize) {
    match path {
        Some(PathMatch::Exact(_)) => (3, 0),
        Some(PathMatch::Prefix(prefix)) if prefix != "/" => (2, prefix.matches('/').count()),
        Some(PathMatch::Regex(_)) => (1, 0),
        Some(PathMatch::Prefix(_)) | None => (0, 0),
    }
}

impl<T> GuardEntries<T> {
    fn iter(&self) -> impl Iterator<Item = &Entry<T>> {
        self.0.as_deref().map_or(&[][..], Vec::as_slice).iter()
    }
}

impl<T> IsEmpty for GuardEntries<T> {
    fn is_empty(&self) -> bool {
        self.0.as_ref().is_none_or(|entries| entries.is_empty())
    }
}

impl<T> IsEmpty for HostGuards<T> {
    fn is_empty(&self) -> bool {
        self.literal.is_empty() && self.others.is_empty()
    }
}

impl<T> Clone for GuardEntries<T> {
    fn clone(&self) -> Self {
        GuardEntries(self.0.clone())
    }
}

impl<T> Default for GuardEntries<T> {
    fn default() -> Self {
        GuardEntries(None)
    }
}

impl_clone!(Guards { by_id, exact, suffix, any, seed });
impl_clone!(HostGuards { literal, longest, others, reservations });
impl_default!(HostGuards { literal, longest, others, reservations });
