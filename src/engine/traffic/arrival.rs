//! Splits a received summary by rule and by target, so that each row is looked up only once.

use std::collections::BTreeMap;

use smallvec::SmallVec;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::cache_traffic::{RuleCacheTraffic, RuleCookies};
use tradewind_model::reports::outcome_counts::{
    OtherAttempts, OutcomeSummary, Outcomes, RuleOutcomes, Symptom, TargetError,
};
use tradewind_model::reports::places::{ReplicaSet, SymptomPlace};
use tradewind_model::reports::refusal::{RuleRefusals, SiteRequests};
use tradewind_model::reports::traffic::{RuleTraffic, TargetCondition, TrafficSummary};

/// The maximum number of distinct regions. Further regions share the last index.
const MAX_REGIONS: usize = 4_096;

/// Identifies a region of nodes by its index in `RegionNames`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RegionIndex(u16);

#[derive(Clone, Debug, Default)]
pub(crate) struct RegionNames(Vec<String>);

#[derive(Clone, Copy)]
pub(crate) struct ReceivedSummary<'a> {
    pub(crate) node: &'a NodeId,
    pub(crate) region: RegionIndex,
    pub(crate) region_name: &'a str,
    pub(crate) summary: &'a TrafficSummary,
    /// The outcomes of the requests. Releases up to 0.2.0 do not report them.
    pub(crate) outcomes: Option<&'a OutcomeSummary>,
    pub(crate) now: Moment,
    pub(crate) second: u64,
}

/// The parts of a summary that concern one rule.
#[derive(Default)]
pub(crate) struct RuleReport<'a> {
    pub(crate) traffic: SmallVec<[&'a RuleTraffic; 1]>,
    pub(crate) outcomes: SmallVec<[&'a RuleOutcomes; 1]>,
    pub(crate) refusals: Option<&'a RuleRefusals>,
    pub(crate) auth_failure: Option<&'a str>,
    pub(crate) site: Option<&'a SiteRequests>,
    pub(crate) cache: Option<&'a RuleCacheTraffic>,
    pub(crate) cookies: Option<&'a RuleCookies>,
    pub(crate) places: Option<&'a [SymptomPlace]>,
}

/// The parts of a summary that concern one target, independent of rules.
#[derive(Default)]
pub(super) struct TargetReport<'a> {
    pub(super) attempts: Option<&'a OtherAttempts>,
    pub(super) error: Option<TargetError>,
    pub(super) replicas: Option<&'a ReplicaSet>,
    /// Why the target's health check fails.
    pub(super) failing_check: Option<&'a str>,
    /// Whether the check failed in the node's previous summary.
    pub(super) had_failing_check: bool,
    pub(super) is_planned_downtime: bool,
}

impl RegionNames {
    pub(super) fn number(&mut self, name: &str) -> RegionIndex {
        let index = self.0.iter().position(|known| known == name).unwrap_or_else(|| {
            if self.0.len() < MAX_REGIONS {
                self.0.push(name.to_owned());
            }
            self.0.len() - 1
        });
        RegionIndex(index as u16)
    }

    pub(crate) fn name(&self, region: RegionIndex) -> &str {
        &self.0[usize::from(region.0)]
    }
}

impl<'a> ReceivedSummary<'a> {
    /// The traffic of all listed rules. A rule with many targets in trouble has several entries.
    pub(super) fn rules(&self) -> impl Iterator<Item = &'a RuleTraffic> + use<'a> {
        self.summary.rules.iter().chain(self.outcomes.into_iter().flat_map(|it| &it.more_rules))
    }

    pub(super) fn by_rule(&self) -> BTreeMap<&'a RuleId, RuleReport<'a>> {
        let mut rules: BTreeMap<_, RuleReport<'a>> = BTreeMap::new();
        for traffic in self.rules() {
            rules.entry(&traffic.rule).or_default().traffic.push(traffic);
        }
        for cache in self.summary.cache.iter().flat_map(|it| &it.rules) {
            rules.entry(&cache.rule).or_default().cache = Some(cache);
        }

        if let Some(all) = &self.summary.refusals {
            for refusals in &all.rules {
                rules.entry(&refusals.rule).or_default().refusals = Some(refusals);
            }
            for (site, requests) in &all.sites {
                rules.entry(site).or_default().site = Some(requests);
            }
        }

        let Some(all) = self.outcomes else { return rules };
        for refusals in &all.more_refusals {
            rules.entry(&refusals.rule).or_default().refusals = Some(refusals);
        }
        for outcomes in &all.rules {
            rules.entry(&outcomes.rule).or_default().outcomes.push(outcomes);
        }
        for (rule, reason) in &all.auth_failures {
            rules.entry(rule).or_default().auth_failure = Some(reason);
        }
        for cookies in &all.cookies {
            rules.entry(&cookies.rule).or_default().cookies = Some(cookies);
        }
        for found in &all.places {
            rules.entry(&found.rule).or_default().places = Some(&found.places);
        }

        rules
    }

    /// Splits the summary by target URL. `failed_before` lists the failing checks of the node's
    /// previous summary.
    pub(super) fn by_target(
        &self,
        failed_before: &'a [(String, String)],
    ) -> BTreeMap<&'a str, TargetReport<'a>> {
        let mut targets: BTreeMap<&str, TargetReport<'a>> = BTreeMap::new();
        let Some(all) = self.outcomes else { return targets };

        for other in &all.other_attempts {
            targets.entry(&other.url).or_default().attempts = Some(other);
        }
        for (url, error) in &all.target_errors {
            targets.entry(url).or_default().error = Some(*error);
        }
        for set in &all.replicas {
            targets.entry(&set.url).or_default().replicas = Some(set);
        }

        for (url, reason) in &all.failing_checks {
            targets.entry(url).or_default().failing_check = Some(reason);
        }
        for (url, _) in failed_before {
            targets.entry(url).or_default().had_failing_check = true;
        }
        for url in &all.planned_downtimes {
            targets.entry(url).or_default().is_planned_downtime = true;
        }

        targets
    }

    /// The outcomes of all requests. Releases up to 0.2.0 report only failures.
    pub(super) fn total(&self) -> Outcomes {
        self.outcomes.map_or(self.summary.total.into(), |it| it.total)
    }
}

impl RuleReport<'_> {
    /// Whether requests or targets of the rule fail, or requests are refused.
    pub(super) fn has_trouble(&self) -> bool {
        let mut targets = self.traffic.iter().flat_map(|it| &it.targets);
        targets.any(|it| it.state != TargetCondition::Used)
            || self.traffic.iter().any(|it| it.requests.failed > 0)
            || self.outcomes.iter().any(|it| it.outcomes[Symptom::Failed] > 0)
            || self.refusals.is_some_and(|it| it.refused() > 0)
    }

    pub(crate) fn answered(&self) -> u64 {
        self.traffic.iter().map(|it| it.requests.answered).sum()
    }

    pub(crate) fn unanswered(&self) -> u64 {
        self.outcomes.iter().map(|it| it.outcomes.unanswered()).sum()
    }
}
