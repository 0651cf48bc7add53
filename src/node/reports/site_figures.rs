//! The figures of sites in a rollout: those of the rules that take the requests of their hosts.
//!
//! A site takes no request itself, and requests are counted by rule. So for each host of a site the
//! rules that name it are added up, or else the rules with a wider pattern. A node reports them also
//! while it does not have the site, for the comparison. The auth service of the site is left out, because
//! its 401 and 403 are no faults of a target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tradewind_engine::protection::host_index::HostIndex;
use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::reports::outcome_counts::{Observed, Outcomes};
use tradewind_model::reports::traffic::RolloutFigures;
use tradewind_model::rule::outline::{Outline, OutlineReader};
use tradewind_model::rule::ports::Ports;
use tradewind_model::rule::{HostPattern, Rule};
use tradewind_proxy::routes::active::{ActiveRoute, RouteTraffic};
use tradewind_proxy::routes::sites::Routes;
use tradewind_rules::wire::protection::{StoredRules, is_site};
use tradewind_rules::wire::rollout_proto::{StagedData, decode};

use super::recent_figures::RecentFigures;
use crate::activation::Staged;

/// The sites that are being rolled out.
#[derive(Default)]
pub(crate) struct SiteFigures {
    seen: Option<Position>,
    sites: BTreeMap<RuleId, StagedSite>,
}

struct StagedSite {
    rollout: String,
    version: Version,
    /// The old version, if there is one, and the new one.
    outlines: Vec<Outline>,
    /// The figures of its hosts before the rollout, once they were read.
    before: Option<Observed>,
    uses_new: bool,
    /// The counters of each rule when it was first read in this stage.
    from: BTreeMap<RuleId, Observed>,
}

impl SiteFigures {
    /// Takes in the changes of the ledger.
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

    /// The figures of each site since its stage began here. `staged` is sorted by id.
    pub(crate) fn read(
        &mut self,
        routes: &Routes,
        staged: &[(RuleId, Staged)],
        recent: &RecentFigures,
    ) -> Vec<StageFigures> {
        if self.sites.is_empty() {
            return Vec::new();
        }
        let mut index = HostIndex::default();
        for route in routes.routes().filter(|route| !route.is_site()) {
            for pattern in patterns(&route.rule) {
                index.insert(pattern, (pattern, &**route));
            }
        }
        let figures = self.sites.iter_mut().map(|(id, site)| {
            let here = staged.binary_search_by(|(other, _)| other.cmp(id)).ok();
            let uses_new = here
                .is_some_and(|at| staged[at].1.uses_new && staged[at].1.version == site.version);
            if std::mem::replace(&mut site.uses_new, uses_new) != uses_new {
                site.from.clear();
            }
            let mut rules = site.rules(&index);
            // Requests of its hosts that no rule takes are counted for the site itself.
            rules.extend(routes.route(id).map(|route| (&route.id, &**route)));
            site.figures(id, &rules, recent)
        });
        figures.collect()
    }
}

/// What is reported of a rule or site in a rollout, with its outcomes now and before.
pub(super) type StageFigures = (RolloutFigures, [Outcomes; 2]);

/// Active rules by id.
type Rules<'r> = BTreeMap<&'r RuleId, &'r ActiveRoute>;

impl StagedSite {
    fn of(record: &Record) -> Option<StagedSite> {
        let data = record.body.data().filter(|_| record.is_live_rule())?;
        let StagedData { old, rollout } = decode(data).ok()??;
        let versions = old.iter().chain([&rollout.next]);
        is_site(&rollout.next).then(|| StagedSite {
            rollout: rollout.id.clone(),
            version: record.version,
            outlines: versions.filter_map(|data| StoredRules.outline(data)).collect(),
            before: None,
            uses_new: false,
            from: BTreeMap::new(),
        })
    }

    /// The rules that take the requests of its hosts.
    fn rules<'r>(&self, index: &HostIndex<(Option<&HostPattern>, &'r ActiveRoute)>) -> Rules<'r> {
        let is_auth_service =
            |id: &RuleId| self.outlines.iter().any(|outline| outline.auth_rules.contains(id));
        let shares_port =
            |rule: &Rule| self.outlines.iter().any(|it| it.ports().overlaps(&Ports::of(rule)));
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

    fn figures(&mut self, id: &RuleId, rules: &Rules<'_>, recent: &RecentFigures) -> StageFigures {
        let before = *self.before.get_or_insert_with(|| {
            let mut sum = Observed::default();
            rules.keys().for_each(|rule| sum.add(&recent.last_minute(rule)));
            sum
        });
        let mut now = Observed::default();
        // Rules share the state of a target.
        let mut waiting = BTreeMap::new();
        for (rule, route) in rules {
            let figures = route.observed();
            now.add(&figures.since(self.from.entry((*rule).clone()).or_insert(figures)));
            let targets = route.payload.upstreams.iter().map(|upstream| &upstream.known);
            waiting.extend(targets.map(|known| (Arc::as_ptr(known), known.cell.in_flight())));
        }
        let figures = RolloutFigures {
            rule: id.clone(),
            version: self.version,
            uses_new: self.uses_new,
            now: now.figures,
            before: before.figures,
            waiting: waiting.values().sum(),
        };
        (figures, [now.outcomes, before.outcomes])
    }
}

/// The host patterns of a rule; a single `None` stands for every host.
fn patterns(rule: &Rule) -> impl Iterator<Item = Option<&HostPattern>> {
    rule.hosts.iter().map(Some).chain(rule.hosts.is_empty().then_some(None))
}
