//! Computes the traffic stats of sites that are in a rollout.
//!
//! Requests are counted by rule, and a site serves no request itself. A site's stats are therefore
//! the sum over the rules for its hosts. If no rule names a host, the rules with a wider pattern
//! are used.
//!
//! A node that does not use the site yet reports these stats too, for comparison. The site's auth
//! service is left out, because its 401 and 403 responses are not faults of a target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::reports::summary::RolloutStats;
use tradewind_model::rule::outline::Outline;
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{HostPattern, Rule};
use tradewind_proxy::routes::active::{ActiveRoute, RouteTraffic};
use tradewind_proxy::routes::sites::Routes;
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_rules::documents::rollout_proto::{StagedData, decode};
use tradewind_rules::documents::version::RuleVersion;

use super::recent_stats::RecentStats;
use crate::activation::StagedRuleState;

/// The sites that are being rolled out.
#[derive(Default)]
pub(crate) struct SiteStats {
    seen: Option<Position>,
    sites: BTreeMap<RuleId, StagedSite>,
}

struct StagedSite {
    rollout: String,
    version: Version,
    /// The hosts and protection of the site's old version, if there is one, and of its new version.
    outlines: Vec<Outline>,
    /// The stats of the site's hosts before the rollout. `None` until they are first read.
    before: Option<ObservedTraffic>,
    uses_new: bool,
    /// The counters of each rule when it was first read in this stage.
    from: BTreeMap<RuleId, ObservedTraffic>,
}

impl SiteStats {
    /// Updates the sites from the ledger's changes since the last call.
    pub(crate) fn follow(&mut self, ledger: &Ledger) {
        let seen = self.seen.replace(ledger.position());
        let changed = ledger.changes_for_index(seen).unwrap_or_else(|| {
            self.sites.retain(|id, _| ledger.record(id).is_some());
            ledger.records().cloned().collect()
        });

        for record in changed {
            let known = self.sites.remove(&record.id);
            if let Some(mut site) = StagedSite::of(&record) {
                let same = known.filter(|known| known.rollout == site.rollout);
                site.before = same.and_then(|known| known.before);
                self.sites.insert(record.id.clone(), site);
            }
        }
    }

    /// Whether this is a site in a rollout.
    pub(crate) fn contains(&self, id: &RuleId) -> bool {
        self.sites.contains_key(id)
    }

    /// The stats of each site since its stage began here. `staged` is sorted by id.
    pub(crate) fn read(
        &mut self,
        routes: &Routes,
        staged: &[(RuleId, StagedRuleState)],
        recent: &RecentStats,
    ) -> Vec<RolloutStats> {
        if self.sites.is_empty() {
            return Vec::new();
        }

        // Index the rules by their host patterns.
        let mut index = HostIndex::default();
        for route in routes.routes().filter(|it| !it.is_site() && it.rule.internal.is_none()) {
            for pattern in patterns(&route.rule) {
                index.insert(pattern, (pattern, &**route));
            }
        }

        let stats = self.sites.iter_mut().map(|(id, site)| {
            // Start counting afresh when this node switches to the site's other version.
            let here = staged.binary_search_by(|(other, _)| other.cmp(id)).ok();
            let uses_new = here
                .is_some_and(|at| staged[at].1.uses_new && staged[at].1.version == site.version);
            if site.uses_new != uses_new {
                site.uses_new = uses_new;
                site.from.clear();
            }

            // Add up the stats of the rules that serve the site's hosts.
            let mut rules = site.rules(&index);
            // Requests to the site's hosts that match no rule are counted for the site itself.
            rules.extend(routes.route(id).map(|route| (&route.id, &**route)));
            site.stats(id, &rules, recent)
        });
        stats.collect()
    }
}

/// Active rules by id.
type Rules<'r> = BTreeMap<&'r RuleId, &'r ActiveRoute>;

impl StagedSite {
    fn of(record: &Record) -> Option<StagedSite> {
        if !record.is_live_rule() {
            return None;
        }

        let data = record.body.data()?;
        let StagedData { old, rollout } = decode(data).ok()??;
        let versions = old.iter().chain([&rollout.next]);
        RuleVersion::oldest(&rollout.next).is_site.then(|| StagedSite {
            rollout: rollout.id.clone(),
            version: record.version,
            outlines: versions.filter_map(|data| RuleVersion::oldest(data).outline()).collect(),
            before: None,
            uses_new: false,
            from: BTreeMap::new(),
        })
    }

    /// Returns the rules that serve the site's hosts.
    fn rules<'r>(&self, index: &HostIndex<(Option<&HostPattern>, &'r ActiveRoute)>) -> Rules<'r> {
        let is_auth_service =
            |id: &RuleId| self.outlines.iter().any(|outline| outline.auth_rules.contains(id));
        let shares_port =
            |rule: &Rule| self.outlines.iter().any(|it| it.ports().overlaps(&RulePorts::of(rule)));

        let mut rules = Rules::new();
        for pattern in self.outlines.iter().flat_map(Outline::patterns) {
            let including = index.including(pattern).into_iter().map(|(own, _)| own);
            let wider: BTreeSet<_> = including.filter(|own| *own != pattern).collect();
            let mut found = index.overlapping(pattern);
            found.retain(|(_, route)| !is_auth_service(&route.id) && shares_port(&route.rule));
            if found.iter().any(|(own, _)| !wider.contains(own)) {
                found.retain(|(own, _)| !wider.contains(own));
            }
            rules.extend(found.into_iter().map(|(_, route)| (&route.id, route)));
        }
        rules
    }

    fn stats(&mut self, id: &RuleId, rules: &Rules<'_>, recent: &RecentStats) -> RolloutStats {
        let before = *self.before.get_or_insert_with(|| {
            let mut sum = ObservedTraffic::default();
            for rule in rules.keys() {
                sum.add(&recent.last_minute(rule));
            }
            sum
        });

        let mut now = ObservedTraffic::default();
        // Rules can share a target, whose requests in flight must be counted only once.
        let mut waiting = BTreeMap::new();
        for (rule, route) in rules {
            let stats = route.observed();
            now.add(&stats.since(self.from.entry((*rule).clone()).or_insert(stats)));
            let targets = route.payload.upstreams.iter().map(|upstream| &upstream.known);
            waiting.extend(targets.map(|known| (Arc::as_ptr(known), known.cell.in_flight())));
        }

        RolloutStats {
            rule: id.clone(),
            version: self.version,
            uses_new: self.uses_new,
            now,
            before,
            waiting: waiting.values().sum(),
        }
    }
}

/// Returns the host patterns of a rule. A rule for all hosts yields a single `None`.
fn patterns(rule: &Rule) -> impl Iterator<Item = Option<&HostPattern>> {
    rule.hosts.iter().map(Some).chain(rule.hosts.is_empty().then_some(None))
}
