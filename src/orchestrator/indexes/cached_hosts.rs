//! The hosts for which a rule or a site has a `cache` filter, to warn about purges that cover nothing.

use std::collections::BTreeSet;
use std::sync::Mutex;

use tradewind_control::wire::rules::scope::{rule_scope, site_scope};
use tradewind_engine::protection::host_index::HostIndex;
use tradewind_engine::protection::scope::Scope;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_model::protocol::purge::Purge;
use tradewind_model::rule::HostPattern;
use tradewind_rules::wire::protection::has_cache;
use tradewind_rules::wire::rollout_proto::versions;

use super::ledger_index::LedgerIndex;

/// The maximum number of hosts that one warning names.
const MAX_NAMED_HOSTS: usize = 10;

#[derive(Default)]
pub(crate) struct CachedHosts(Mutex<State>);

#[derive(Default)]
struct State {
    scopes: LedgerIndex<Vec<Scope>>,
    indexed: Option<Position>,
    hosts: HostIndex<()>,
}

impl CachedHosts {
    /// Returns a warning if the purges name hosts for which no rule or site has a cache.
    pub(crate) fn warning(&self, ledger: &Ledger, purges: &[Purge]) -> Option<String> {
        let state = &mut *self.0.locked();
        if state.indexed < Some(ledger.position()) {
            state.scopes.follow(ledger, caching_scopes);
            state.hosts = HostIndex::default();
            for pattern in state.scopes.rules.values().flatten().flat_map(Scope::patterns) {
                state.hosts.insert(pattern, ());
            }
            state.indexed = Some(ledger.position());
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
            format!("no rule or site has a cache for {hosts}{more}; check the spelling")
        })
    }
}

/// Returns the scopes of the rule's versions that have a cache. A rule in a rollout has two
/// versions.
fn caching_scopes(record: &Record) -> Option<Vec<Scope>> {
    if !record.is_live_rule() {
        return None;
    }

    let versions = versions(record.body.data()?);
    let caching = versions.iter().filter(|data| has_cache(data));
    let scopes: Vec<Scope> =
        caching.filter_map(|data| rule_scope(data).or_else(|| site_scope(data))).collect();
    Some(scopes).filter(|scopes| !scopes.is_empty())
}
