//! The policy of a rule: its request-handling settings, which rules with equal settings share.
//!
//! Most rules have the defaults or the settings of other rules. Sharing keeps them in the
//! processor's cache when requests are distributed over very many rules.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};

use tradewind_matching::matcher::MatchInput;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::given::Given;
use tradewind_model::rule::passthrough::{Carried, Passthrough};
use tradewind_model::rule::{
    Balance, Buffering, Filter, Forwarding, Limits, Outlier, Retry, Rule, Timeouts,
};
use tradewind_rules::filters;
use tradewind_rules::filters::ActiveFilters;
use tradewind_rules::filters::connections::ConnectionCheck;
use tradewind_rules::filters::delegation::ReplayHeaders;

use crate::routes::active::{ActiveRoute, RuleStats};
use crate::routes::auth_sources::{AuthSources, RuleSources};

/// How the requests of a rule are handled.
#[derive(Debug)]
pub struct RulePolicy {
    pub(crate) balance: Balance,
    pub(crate) has_bounded_load: bool,
    pub(crate) forwarding: Forwarding,
    pub(crate) timeouts: Timeouts,
    /// Whether `timeouts.connect` has its default value. The default is not a hard limit.
    pub(crate) has_default_connect: bool,
    pub(crate) retry: Retry,
    /// Whether neither the rule nor one of its sites has `retry.attempts`.
    pub(crate) has_default_attempts: bool,
    /// Whether neither the rule nor one of its sites has `retry.on`.
    pub(crate) has_default_retry_on: bool,
    pub(crate) outlier: Outlier,
    pub(crate) limits: Limits,
    pub(crate) buffering: Buffering,
    pub(crate) filters: ActiveFilters,
    pub(crate) passthrough: Option<Passthrough>,
    /// The checks that decide whether a site's protecting filters close a passed-through
    /// connection. They are compiled when the first such connection needs them.
    connection_checks: OnceLock<Vec<ConnectionCheck>>,
    /// The password files and keys of the filters.
    pub(crate) auth_sources: RuleSources,
    /// The concurrency limits of the host's sites.
    pub(crate) site_limits: Vec<SiteLimit>,
    /// The rules and sites that a combined policy consists of, the most specific first. Empty for a
    /// rule's own policy.
    pub(crate) levels: Vec<PolicyLevel>,
    /// The route that has delegated its request to this internal rule.
    pub(crate) entry: Option<Arc<ActiveRoute>>,
    /// The settings that the rule states explicitly.
    given: Option<Box<Given>>,
    /// The settings from which `filters` was compiled.
    filter_settings: Vec<Filter>,
}

/// A site's limit on the concurrent requests of all its rules, with the counter of those requests.
#[derive(Clone, Debug)]
pub(crate) struct SiteLimit {
    pub(crate) most: u32,
    pub(crate) stats: Arc<RuleStats>,
}

/// A rule or site that has contributed to a combined policy.
#[derive(Clone, Debug)]
pub(crate) struct PolicyLevel {
    pub(crate) id: RuleId,
    pub(crate) is_site: bool,
    /// The uncombined policy of this rule or site.
    pub(crate) policy: Arc<RulePolicy>,
    pub(crate) stats: Arc<RuleStats>,
}

/// The most recent policies, for sharing with further rules. The references are weak, because a
/// policy would otherwise keep its password files and key sets reloading after its rules are gone.
#[derive(Debug, Default)]
pub(crate) struct RecentPolicies(VecDeque<Weak<RulePolicy>>);

impl RulePolicy {
    fn of(id: &RuleId, rule: &Rule, sources: &AuthSources) -> RulePolicy {
        let filters = filters::activate(id, &rule.filters);

        RulePolicy {
            balance: rule.balance.clone(),
            has_bounded_load: rule.has_bounded_load,
            forwarding: rule.forwarding,
            timeouts: with_wait(rule.timeouts.clone(), rule.given.as_deref(), &rule.forwarding),
            has_default_connect: rule.timeouts.connect == Timeouts::default().connect
                && rule.given.as_ref().is_none_or(|given| given.timeouts.connect.is_none()),
            retry: rule.retry.clone(),
            has_default_attempts: rule.retry.attempts == Retry::default().attempts
                && rule.given.as_ref().is_none_or(|given| given.retry.attempts.is_none()),
            has_default_retry_on: rule.given.as_ref().is_none_or(|given| given.retry.on.is_empty()),
            outlier: rule.health.outlier.clone(),
            limits: rule.limits.clone(),
            buffering: rule.buffering.clone(),
            auth_sources: sources.of_filters(&filters),
            filters,
            passthrough: Passthrough::of(rule).cloned(),
            connection_checks: OnceLock::new(),
            site_limits: Vec::new(),
            levels: Vec::new(),
            entry: None,
            given: rule.given.clone(),
            filter_settings: rule.filters.clone(),
        }
    }

    /// Whether `rule` has the same settings as this policy.
    fn is_of(&self, rule: &Rule) -> bool {
        self.balance == rule.balance
            && self.has_bounded_load == rule.has_bounded_load
            && self.forwarding == rule.forwarding
            && self.timeouts == rule.timeouts
            && self.retry == rule.retry
            && self.outlier == rule.health.outlier
            && self.limits == rule.limits
            && self.buffering == rule.buffering
            && self.given == rule.given
            && self.filter_settings == rule.filters
    }

    /// Combines the policy of a rule, if there is one, with those of its sites.
    ///
    /// `sites` lists the most specific site first. The rule takes precedence over its sites, and a
    /// more specific site over the others, but each keeps its own concurrency limit. The routes in
    /// `protecting` add only their protecting filters.
    pub(crate) fn within(
        sites: &[&Arc<ActiveRoute>],
        protecting: &[&Arc<ActiveRoute>],
        rule: Option<&ActiveRoute>,
    ) -> RulePolicy {
        let routes = rule.into_iter().chain(sites.iter().chain(protecting).map(|route| &***route));
        let own = rule.map(|route| &*route.payload.policy);
        let of_sites = sites.iter().map(|site| &*site.payload.policy);
        let levels: Vec<&RulePolicy> = own.into_iter().chain(of_sites).collect();
        let first = levels[0];

        // Merge the timeouts and retries. Those of a site are meant for requests, so passed-through
        // connections do not inherit them.
        let settings = if first.passthrough.is_some() { &levels[..1] } else { &levels[..] };
        let given = settings.iter().filter_map(|level| level.given.as_deref());
        let given = given.fold(Given::default(), |given, more| given.or(more));

        // Collect the filters, and the authentication sources that they need.
        let filters: Vec<&ActiveFilters> = levels.iter().map(|level| &level.filters).collect();
        let (of_rule, of_sites) = filters.split_at(usize::from(own.is_some()));
        let protecting = protecting.iter().map(|route| &*route.payload.policy);
        let policies = levels.iter().copied().chain(protecting.clone());
        let auth_sources = RuleSources::combined(policies.map(|policy| &policy.auth_sources));
        let protecting: Vec<&ActiveFilters> = protecting.map(|policy| &policy.filters).collect();

        // Combine the filters, and keep only those that suit this kind of rule.
        let is_maintenance = rule.is_some_and(ActiveRoute::is_maintenance);
        let mut filters = ActiveFilters::combined(
            of_rule.first().copied(),
            of_sites,
            &protecting,
            is_maintenance,
        );
        if rule.is_some_and(ActiveRoute::is_ready_rule) {
            filters = filters.only_access();
        } else if first.passthrough.is_some() {
            filters = filters.for_connections();
        }

        // Collect the sites' concurrency limits. Passed-through connections are exempt: they last
        // for hours, and would use up the limit for the requests of the site's other hosts.
        let limiting = if first.passthrough.is_none() { sites } else { &[] };
        let site_limits = limiting.iter().filter_map(|site| {
            let most = site.payload.policy.limits.max_in_flight?;
            Some(SiteLimit { most, stats: site.payload.stats.clone() })
        });

        RulePolicy {
            balance: first.balance.clone(),
            has_bounded_load: first.has_bounded_load,
            forwarding: first.forwarding,
            timeouts: with_wait(given.timeouts.complete(), Some(&given), &first.forwarding),
            has_default_connect: given.timeouts.connect.is_none(),
            retry: Retry {
                hedge: settings.iter().find_map(|level| level.retry.hedge),
                methods: first_given(levels.iter().map(|level| &level.retry.methods)),
                grpc_statuses: first_given(levels.iter().map(|level| &level.retry.grpc_statuses)),
                ..Retry::from_given(&given.retry)
            },
            has_default_attempts: given.retry.attempts.is_none(),
            has_default_retry_on: given.retry.on.is_empty(),
            outlier: first.outlier.clone(),
            limits: Limits {
                max_in_flight: own.and_then(|own| own.limits.max_in_flight),
                max_request_body: levels.iter().find_map(|level| level.limits.max_request_body),
                queue: own.and_then(|own| own.limits.queue),
            },
            buffering: first.buffering.clone(),
            filters,
            passthrough: first.passthrough.clone(),
            connection_checks: OnceLock::new(),
            auth_sources,
            site_limits: site_limits.collect(),
            levels: routes.map(PolicyLevel::of).collect(),
            entry: None,
            given: None,
            filter_settings: Vec::new(),
        }
    }

    /// The policy of a request that `entry` delegates to the rule `internal`.
    ///
    /// The internal rule supplies the settings for targets. The `outer` routes, which are the matched
    /// rule and its sites, add their concurrency limits and the defaults for timeouts and retries.
    /// `entry` supplies the filters, the buffering and the body limit.
    pub(super) fn delegated(
        entry: &Arc<ActiveRoute>,
        outer: &[&Arc<ActiveRoute>],
        internal: &ActiveRoute,
    ) -> RulePolicy {
        let first = &entry.payload.policy;
        let mut levels = first.levels.clone();
        if levels.is_empty() {
            levels.push(PolicyLevel::of(entry));
        }
        let filters = first.filters.with_internal(&internal.payload.policy.filters, levels.len());
        levels.push(PolicyLevel::of(internal));

        let own = RulePolicy::within(outer, &[], Some(internal));
        RulePolicy {
            filters,
            levels,
            auth_sources: RuleSources::combined([&first.auth_sources].into_iter()),
            buffering: first.buffering.clone(),
            limits: Limits { max_request_body: first.limits.max_request_body, ..own.limits },
            entry: Some(entry.clone()),
            ..own
        }
    }

    /// The headers of the rule's `replay` filter, if it has one.
    #[inline]
    pub(crate) fn replay_headers(&self) -> Option<&ReplayHeaders> {
        self.filters.delegation.as_ref()?.replay_headers()
    }

    /// The kind of connection that the rule passes through. `None` if the rule serves HTTP.
    pub(crate) fn carried(&self) -> Option<Carried> {
        self.passthrough.as_ref().map(|settings| settings.carried)
    }

    /// Whether the rule has the `tcp` filter.
    pub(crate) fn is_tcp(&self) -> bool {
        self.carried().is_some_and(Carried::is_tcp)
    }

    /// Finds a site filter that closes a passed-through connection, because the filter would have
    /// to see its requests. Returns the site and the filter's name.
    pub(crate) fn closed_by(&self, connection: &MatchInput<'_>) -> Option<(&RuleId, &'static str)> {
        let carried = self.carried()?;
        self.levels.iter().filter(|level| level.is_site).find_map(|site| {
            let compile =
                || site.policy.filter_settings.iter().filter_map(ConnectionCheck::of).collect();
            let mut checks = site.policy.connection_checks.get_or_init(compile).iter();
            Some((&site.id, checks.find(|check| check.closes(connection, carried))?.name))
        })
    }

    /// The size limit of request bodies: the lower of the rule's limit and `node_limit`.
    pub(crate) fn body_limit(&self, node_limit: u64) -> u64 {
        self.limits.max_request_body.map_or(node_limit, |limit| limit.min(node_limit))
    }
}

/// Lengthens the default of `timeouts.request` by `waitForTarget`.
fn with_wait(mut timeouts: Timeouts, given: Option<&Given>, forwarding: &Forwarding) -> Timeouts {
    if given.is_none_or(|given| given.timeouts.request.is_none()) {
        timeouts.request += forwarding.wait_for_target;
    }
    timeouts
}

fn first_given<'l, T: Clone + 'l>(mut lists: impl Iterator<Item = &'l Vec<T>>) -> Vec<T> {
    lists.find(|list| !list.is_empty()).cloned().unwrap_or_default()
}

impl PolicyLevel {
    fn of(route: &ActiveRoute) -> PolicyLevel {
        PolicyLevel {
            id: route.id.clone(),
            is_site: route.is_site(),
            policy: route.payload.policy.clone(),
            stats: route.payload.stats.clone(),
        }
    }

    /// Whether this rule or site has reached its `maxInFlight`.
    pub(crate) fn is_full(&self) -> bool {
        let limit = self.policy.limits.max_in_flight;
        limit.is_some_and(|limit| self.stats.in_flight.load(Relaxed) >= limit)
    }
}

impl RecentPolicies {
    /// The policy of a rule; shared if an equal one was used recently.
    pub(crate) fn of(
        &mut self,
        id: &RuleId,
        rule: &Rule,
        sources: &AuthSources,
    ) -> Arc<RulePolicy> {
        if rule.filters.iter().any(Filter::remembers) {
            return Arc::new(RulePolicy::of(id, rule, sources));
        }
        if let Some(known) = self.0.iter().filter_map(Weak::upgrade).find(|it| it.is_of(rule)) {
            return known;
        }

        let policy = Arc::new(RulePolicy::of(id, rule, sources));
        self.0.truncate(RECENT_MAX - 1);
        self.0.push_front(Arc::downgrade(&policy));
        policy
    }
}

/// How many recent policies are kept for sharing. A few are enough, because the rules of one
/// operator tend to repeat the same settings.
const RECENT_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use tradewind_model::rule::{Action, Respond};

    use super::*;

    fn rule(attempts: u32) -> Rule {
        let respond = Respond { status: 200, headers: Vec::new(), body: String::new() };
        let retry = Retry { attempts, ..Retry::default() };
        Rule { retry, ..Rule::new(Action::Respond(respond)) }
    }

    #[test]
    fn rules_with_different_settings_do_not_share_policy() {
        let mut recent = RecentPolicies::default();
        let id = RuleId::parse("a").unwrap();
        let sources = AuthSources::default();
        let plain = recent.of(&id, &rule(1), &sources);

        let changes: [fn(&mut Rule); 5] = [
            |rule| rule.has_bounded_load = true,
            |rule| rule.forwarding.sends_target_host = true,
            |rule| rule.retry.hedge = Some(true),
            |rule| rule.retry.methods.push("POST".to_owned()),
            |rule| rule.retry.grpc_statuses.push(14),
        ];
        for change in changes {
            let mut changed = rule(1);
            change(&mut changed);
            assert!(!Arc::ptr_eq(&plain, &recent.of(&id, &changed, &sources)), "{changed:?}");
        }
    }

    #[test]
    fn bounded_policy_cache_shares_equal_policies() {
        let (mut recent, id) = (RecentPolicies::default(), RuleId::parse("a").unwrap());
        let sources = AuthSources::default();
        let first = recent.of(&id, &rule(1), &sources);
        let other = recent.of(&id, &rule(2), &sources);
        assert!(!Arc::ptr_eq(&first, &other));
        assert!(Arc::ptr_eq(&first, &recent.of(&id, &rule(1), &sources)));
        for attempts in 3..1_000 {
            assert_eq!(recent.of(&id, &rule(attempts), &sources).retry.attempts, attempts);
        }
        assert_eq!(recent.0.len(), RECENT_MAX);
        assert!(!Arc::ptr_eq(&first, &recent.of(&id, &rule(1), &sources)), "forgotten");
    }
}
