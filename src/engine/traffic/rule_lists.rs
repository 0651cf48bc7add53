//! Joins the lists in which a summary carries the data of its rules.
//!
//! One rule is spread over ten lists, because `TrafficSummary` is released and limited to 2 KiB.
//! Readers use `RuleReport` instead. A new counter needs no further list, only a row in
//! `RuleCounter`.

use std::collections::BTreeMap;

use smallvec::SmallVec;
use tradewind_model::ids::RuleId;
use tradewind_model::reports::cache_traffic::{RuleCacheTraffic, RuleCookies};
use tradewind_model::reports::fault_locations::FaultLocation;
use tradewind_model::reports::outcome_counts::{OutcomeSummary, RuleOutcomes, Symptom};
use tradewind_model::reports::refusal::{RuleRefusals, SiteRequests};
use tradewind_model::reports::traffic::{RuleTraffic, TargetCondition, TrafficSummary};

/// The two parts of a node's report, which both have lists of rules.
#[derive(Clone, Copy)]
pub struct RuleLists<'a> {
    /// The part that all releases send.
    pub summary: &'a TrafficSummary,
    /// The part that releases after 0.2.0 add.
    pub outcomes: Option<&'a OutcomeSummary>,
}

/// The parts of a summary that concern one rule.
#[derive(Default)]
pub(crate) struct RuleReport<'a> {
    pub(crate) traffic: SmallVec<&'a RuleTraffic, 1>,
    pub(crate) outcomes: SmallVec<&'a RuleOutcomes, 1>,
    pub(crate) refusals: Option<&'a RuleRefusals>,
    pub(crate) auth_failure: Option<&'a str>,
    pub(crate) site: Option<&'a SiteRequests>,
    pub(crate) cache: Option<&'a RuleCacheTraffic>,
    pub(crate) cookies: Option<&'a RuleCookies>,
    pub(crate) places: Option<&'a [FaultLocation]>,
}

impl<'a> RuleLists<'a> {
    /// The traffic of all listed rules. A rule with many unhealthy targets has several entries.
    pub fn traffic(self) -> impl Iterator<Item = &'a RuleTraffic> {
        self.summary.rules.iter().chain(self.outcomes.into_iter().flat_map(|it| &it.more_rules))
    }

    /// The refusals of all listed rules.
    pub(super) fn refusals(self) -> impl Iterator<Item = &'a RuleRefusals> {
        let first = self.summary.refusals.iter().flat_map(|it| &it.rules);
        first.chain(self.outcomes.into_iter().flat_map(|it| &it.more_refusals))
    }

    pub(super) fn by_rule(self) -> BTreeMap<&'a RuleId, RuleReport<'a>> {
        let mut rules: BTreeMap<_, RuleReport<'a>> = BTreeMap::new();
        for traffic in self.traffic() {
            rules.entry(&traffic.rule).or_default().traffic.push(traffic);
        }
        for cache in self.summary.cache.iter().flat_map(|it| &it.rules) {
            rules.entry(&cache.rule).or_default().cache = Some(cache);
        }

        for refusals in self.refusals() {
            rules.entry(&refusals.rule).or_default().refusals = Some(refusals);
        }
        for (site, requests) in self.summary.refusals.iter().flat_map(|it| &it.sites) {
            rules.entry(site).or_default().site = Some(requests);
        }

        let Some(all) = self.outcomes else { return rules };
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
}

impl RuleReport<'_> {
    /// Whether requests or targets of the rule fail, or requests are refused.
    pub(super) fn has_errors(&self) -> bool {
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
