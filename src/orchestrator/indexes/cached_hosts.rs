//! The hosts for which a rule or a site has a `cache` filter, to warn about purges that cover nothing.

use std::collections::BTreeSet;
use std::sync::Mutex;

use imbl::OrdMap;
use tradewind_control::messages::rules::scope::{rule_scope, site_scope};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_model::protocol::purge::Purge;
use tradewind_model::rule::HostPattern;
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_replication::protection::scope::Scope;
use tradewind_rules::documents::version::RuleVersions;

/// The maximum number of hosts that one warning names.
const MAX_NAMED_HOSTS: usize = 10;

/// The scopes of the rule versions that have a cache.
#[derive(Clone, Default)]
pub(crate) struct CachingRules(pub(super) OrdMap<RuleId, Vec<Scope>>);

/// The hosts of the `CachingRules`, which are indexed when a purge needs them.
#[derive(Default)]
pub(crate) struct CachedHosts(Mutex<State>);

#[derive(Default)]
struct State {
    indexed: Option<Position>,
    hosts: HostIndex<()>,
}

impl CachingRules {
    pub(super) fn entry(rule: &RuleVersions) -> Option<Vec<Scope>> {
        let caching = rule.iter().filter(|version| version.has_cache);
        let scopes =
            Vec::from_iter(caching.filter_map(|it| rule_scope(it).or_else(|| site_scope(it))));
        (!scopes.is_empty()).then_some(scopes)
    }
}

impl CachedHosts {
    /// Returns a warning if the purges name hosts for which none of the `rules` has a cache.
    /// `position` is that of the rules' ledger.
    pub(crate) fn warning(
        &self,
        rules: &CachingRules,
        position: Option<Position>,
        purges: &[Purge],
    ) -> Option<String> {
        let state = &mut *self.0.locked();
        if state.indexed < position {
            *state = State { indexed: position, hosts: HostIndex::default() };
            for pattern in rules.0.values().flatten().flat_map(Scope::patterns) {
                state.hosts.insert(pattern, ());
            }
        }

        // Check each list of hosts only once. A request has a purge for each prefix or tag, and
        // they all have the same hosts.
        let mut lists: Vec<&[HostPattern]> = purges.iter().map(|it| &it.hosts[..]).collect();
        lists.dedup();
        let is_uncached = |host: &&HostPattern| state.hosts.overlapping(Some(*host)).is_empty();
        let uncached: BTreeSet<String> =
            lists.into_iter().flatten().filter(is_uncached).map(HostPattern::text).collect();

        let more = if uncached.len() > MAX_NAMED_HOSTS { ", ..." } else { "" };
        let named: Vec<String> = uncached.into_iter().take(MAX_NAMED_HOSTS).collect();
        (!named.is_empty()).then(|| {
            let hosts = named.join(", ");
            format!("no rule or site enables caching for {hosts}{more}; check the spelling")
        })
    }
}
