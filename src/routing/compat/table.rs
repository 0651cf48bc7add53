//! The released route table, whose routes hold the released `Rule`.

use std::sync::Arc;

use tradewind_model::compat::rule::Rule;
use tradewind_model::compat::rule_parts::Action;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;

use super::matching::MatchInput;
use crate::matching::captures::Captured;
use crate::matching::expression::RegexRefused;
use crate::matching::rejected::{self, Rejected};
use crate::matching::{matcher, table as current};

/// A compiled rule.
#[derive(Debug)]
pub struct Route<T> {
    /// The caller's run-time state for the rule.
    pub payload: T,
    /// The id of the rule.
    pub id: RuleId,
    /// The definition of the rule.
    pub rule: Arc<Rule>,
    /// When the rule was created. Older rules win ties.
    pub created: WallTime,
    compiled: Arc<current::Route<()>>,
}

/// A rule that matches a request.
#[derive(Debug)]
pub struct Matched<'t, T> {
    /// The rule.
    pub route: &'t Arc<Route<T>>,
    /// The index of the alternative that matched.
    pub alternative: usize,
    /// The length in bytes of the matched prefix, if the path condition is a prefix.
    pub prefix: Option<usize>,
}

/// The active rules, indexed by host and path. Cloning copies only pointers.
#[derive(Debug)]
pub struct Table<T>(current::Table<Arc<Route<T>>>);

impl<T> Route<T> {
    /// Compiles a rule's expressions. `payload` is called only if they compile.
    ///
    /// # Errors
    /// Fails if an expression cannot be compiled.
    pub fn compile(
        id: RuleId,
        rule: Arc<Rule>,
        created: WallTime,
        payload: impl FnOnce(&Rule) -> T,
    ) -> Result<Route<T>, RegexRefused> {
        let compiled = current::Route::compile(id.clone(), rule.current().into(), created, |_| ())?;
        Ok(Route { payload: payload(&rule), id, rule, created, compiled: Arc::new(compiled) })
    }

    /// Whether this is a maintenance rule, which takes precedence over the ordinary rules of its
    /// hosts.
    pub fn is_maintenance(&self) -> bool {
        matches!(self.rule.action, Action::Maintenance(_))
    }

    /// Whether this rule answers readiness checks, which takes precedence over all other rules.
    pub fn is_ready_rule(&self) -> bool {
        matches!(self.rule.action, Action::Ready(_))
    }

    /// Whether this is a site, which holds settings that the rules of its hosts share.
    pub fn is_site(&self) -> bool {
        matches!(self.rule.action, Action::Site)
    }

    /// Copies the route with another payload.
    pub fn with_payload(&self, payload: T) -> Route<T> {
        self.with_targets_of(self.rule.clone(), payload)
    }

    /// Copies the route for a rule that differs only in its targets. Nothing is compiled again.
    pub fn with_targets_of(&self, rule: Arc<Rule>, payload: T) -> Route<T> {
        let Route { id, created, compiled, .. } = self;
        Route { payload, id: id.clone(), rule, created: *created, compiled: compiled.clone() }
    }

    /// The parts of a request that this alternative has captured, if the rule uses them.
    pub fn captured(&self, alternative: usize, request: &MatchInput<'_>) -> Option<Captured> {
        self.compiled.capture(alternative, &request.current())
    }

    /// Converts the route to the product's type. It reads the public fields again, because the
    /// caller may have changed them after compiling.
    fn current<P>(&self, payload: P) -> Arc<current::Route<P>> {
        let mut route = self.compiled.with_targets_of(self.rule.current().into(), payload);
        route.id = self.id.clone();
        route.created = self.created;
        Arc::new(route)
    }
}

impl<'t, T> Matched<'t, T> {
    fn from_current(matched: &current::Matched<'t, Arc<Route<T>>>) -> Matched<'t, T> {
        let current::Matched { route, alternative, prefix } = *matched;
        Matched { route: &route.payload, alternative, prefix }
    }
}

impl<T> Table<T> {
    /// Creates an empty table. The hash seed affects only the memory layout, and must be secret
    /// from anyone who chooses hosts and paths.
    pub fn new(seed: u64) -> Table<T> {
        Table(current::Table::new(seed))
    }

    /// Limits the memory for the expressions of all rules. The default is
    /// `limits::REGEX_NODE_BYTES`. Rules that are already in the table stay.
    pub fn limit_expressions(&mut self, bytes: usize) {
        self.0.limit_expressions(bytes);
    }

    /// Like `insert`, but first checks that the rule's expressions fit within the memory limit.
    ///
    /// # Errors
    /// Fails with the size that all expressions would need, and leaves the table unchanged.
    pub fn try_insert(&mut self, route: Arc<Route<T>>) -> Result<(), RegexRefused> {
        self.0.try_insert(route.current(route.clone()))
    }

    /// Inserts a rule, replacing the rule with the same id.
    pub fn insert(&mut self, route: Arc<Route<T>>) {
        self.0.insert(route.current(route.clone()));
    }

    /// Removes a rule and returns it.
    pub fn remove(&mut self, id: &RuleId) -> Option<Arc<Route<T>>> {
        self.0.remove(id).map(|route| route.payload.clone())
    }

    /// The rule with this id.
    pub fn route(&self, id: &RuleId) -> Option<&Arc<Route<T>>> {
        self.0.route(id).map(|route| &route.payload)
    }

    /// All rules, sorted by id.
    pub fn routes(&self) -> impl Iterator<Item = &Arc<Route<T>>> {
        self.0.routes().map(|route| &route.payload)
    }

    /// The `ready` rules and the drains, sorted by id.
    pub fn readiness_rules(&self) -> impl Iterator<Item = &Arc<Route<T>>> {
        self.0.readiness_rules().map(|route| &route.payload)
    }

    /// Whether a `ready` rule may match this path. There are false positives, but no false
    /// negatives.
    pub fn may_be_readiness_check(&self, path: &str) -> bool {
        self.0.may_be_readiness_check(path)
    }

    /// How many rules there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the table has no rules.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the pairs of rules that match the same requests, so that only age and id decide
    /// between them.
    pub fn conflicts(&self) -> Vec<(RuleId, RuleId)> {
        self.0.conflicts()
    }

    /// The site rules that apply to a host, the most specific one first.
    pub fn sites(&self, host: &str) -> Vec<&Arc<Route<T>>> {
        self.0.sites_at(None, host).into_iter().map(|route| &route.payload).collect()
    }

    /// Finds the rule that matches a request.
    pub fn find<'t, 'h>(
        &'t self,
        request: &MatchInput<'_>,
        header: &impl Fn(&str) -> Option<&'h str>,
    ) -> Option<Matched<'t, T>> {
        self.find_matched(request, header, &|_| true)
    }

    /// Like `find`, but skips rules that `wanted` rejects. `wanted` is called only for matching
    /// rules, with the length of the matched path prefix.
    pub fn find_where<'t, 'h>(
        &'t self,
        request: &MatchInput<'_>,
        header: &impl Fn(&str) -> Option<&'h str>,
        wanted: &impl Fn(&Route<T>, Option<usize>) -> bool,
    ) -> Option<Matched<'t, T>> {
        self.find_matched(request, header, &|matched| wanted(matched.route, matched.prefix))
    }

    /// Like `find_where`, but `wanted` receives the whole match.
    pub fn find_matched<'t, 'h>(
        &'t self,
        request: &MatchInput<'_>,
        header: &impl Fn(&str) -> Option<&'h str>,
        wanted: &impl Fn(&Matched<'t, T>) -> bool,
    ) -> Option<Matched<'t, T>> {
        let request = request.current();
        let meets = |route: &current::Route<_>, alternative: usize| {
            matcher::allows(&route.rule.alternatives[alternative], &request, header)
                && route.unmet(alternative, &request).is_none()
        };

        let found = self.0.find_meeting(&request, &meets, &|it| wanted(&Matched::from_current(it)));
        found.as_ref().map(Matched::from_current)
    }
}

impl<T> Clone for Table<T> {
    fn clone(&self) -> Self {
        Table(self.0.clone())
    }
}

/// Returns up to `most` rules for the request's host that do not take the request, the closest
/// matches first. `taken` is the rule that does take it, and is left out.
pub fn rejected<'t, 'h, T: 't>(
    routes: impl Iterator<Item = &'t Arc<Route<T>>>,
    request: &MatchInput<'_>,
    header: &impl Fn(&str) -> Option<&'h str>,
    taken: Option<&RuleId>,
    most: usize,
) -> Vec<Rejected> {
    let routes = Vec::from_iter(routes.map(|route| route.current(())));
    rejected::rejected(routes.iter(), &request.current(), header, taken, most)
}
