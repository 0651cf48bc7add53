//! Adds up the refusals in the summaries of nodes, for the fleet document.
//!
//! Nodes of earlier releases report no refusals. Their requests are left out of the shares, so that
//! they do not count as served.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use tradewind_model::ids::RuleId;
use tradewind_model::reports::refusal::{
    RefusalReason, RefusalSummary, SiteRequests, StatusClasses,
};
use tradewind_model::reports::traffic::{TrafficSummary, share};

/// Rules, sites and reasons that are kept for each second.
const ENTRIES_MAX: usize = 20_000;

/// The refusals of the last seconds, and the totals of the last hour.
#[derive(Clone, Debug, Default)]
pub struct RefusalFigures {
    seconds: VecDeque<(u64, RefusalSums)>,
    steps: BTreeMap<u64, RefusalStep>,
}

/// The refusals of some seconds at all nodes.
#[derive(Clone, Debug, Default)]
pub struct RefusalSums {
    /// Of all requests.
    pub total: RefusedShare,
    /// By region of the nodes.
    pub regions: BTreeMap<String, RefusedShare>,
    /// By the rule that matched.
    pub rules: BTreeMap<RuleId, RefusedShare>,
    /// By the site that applied.
    pub sites: BTreeMap<RuleId, SiteRequests>,
    /// Whether a site that is missing here may have had requests.
    pub has_more_sites: bool,
    /// Refused requests by their reason.
    pub reasons: BTreeMap<RefusalReason, u64>,
}

/// One step of the last hour.
#[derive(Clone, Copy, Debug, Default)]
pub struct RefusalStep {
    /// Of all requests.
    pub total: RefusedShare,
    /// All responses.
    pub by_status: StatusClasses,
}

/// How many requests there were, and how many of them were refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RefusedShare {
    /// Those with a response.
    pub answered: u64,
    /// Those that a node refused.
    pub refused: u64,
}

impl RefusalFigures {
    /// Adds a summary to this second, and to this step of the hour.
    pub(crate) fn add(&mut self, region: &str, summary: &TrafficSummary, second: u64, step: u64) {
        if self.seconds.back().is_none_or(|(last, _)| *last < second) {
            self.seconds.push_back((second, RefusalSums::default()));
        }
        let Some((_, sums)) = self.seconds.back_mut() else { return };
        let Some(refusals) = &summary.refusals else {
            sums.has_more_sites = true;
            return;
        };
        let total = RefusedShare { answered: summary.total.answered, refused: refusals.refused };
        sums.total.add(total);
        sums.regions.entry(region.to_owned()).or_default().add(total);
        if sums.rules.len() + sums.sites.len() + sums.reasons.len() < ENTRIES_MAX {
            sums.add_lists(summary, refusals);
        }
        let step = self.steps.entry(step).or_default();
        step.total.add(total);
        step.by_status.add(refusals.by_status);
    }

    /// Drops the seconds and the steps before these.
    pub(crate) fn forget_before(&mut self, second: u64, step: u64) {
        while self.seconds.front().is_some_and(|(at, _)| *at < second) {
            self.seconds.pop_front();
        }
        while self.steps.first_key_value().is_some_and(|(at, _)| *at < step) {
            self.steps.pop_first();
        }
    }

    /// The sums over these seconds.
    pub(crate) fn sums(&self, seconds: Range<u64>) -> RefusalSums {
        let mut sums = RefusalSums::default();
        let covered = self.seconds.iter().filter(|(at, _)| seconds.contains(at));
        covered.for_each(|(_, more)| sums.add(more));
        sums
    }

    /// One step of the last hour; none if no node reported refusals then.
    pub(crate) fn step(&self, number: u64) -> Option<&RefusalStep> {
        self.steps.get(&number)
    }

    /// The sites that had requests lately; some are repeated.
    pub(crate) fn sites(&self) -> impl Iterator<Item = &RuleId> {
        self.seconds.iter().flat_map(|(_, sums)| sums.sites.keys())
    }
}

impl RefusalSums {
    fn add_lists(&mut self, summary: &TrafficSummary, refusals: &RefusalSummary) {
        for rule in &refusals.rules {
            let refused = rule.refused() - rule.unmatched();
            let counts = RefusedShare { answered: rule.answered, refused };
            self.rules.entry(rule.rule.clone()).or_default().add(counts);
        }
        for (rule, answered) in without_refusals(summary, refusals) {
            self.rules.entry(rule.clone()).or_default().add(RefusedShare { answered, refused: 0 });
        }
        for (site, requests) in &refusals.sites {
            self.sites.entry(site.clone()).or_default().add(*requests);
        }
        self.has_more_sites |= refusals.has_more_sites;
        for one in &refusals.causes {
            self.add_reason(&one.reason, one.requests);
        }
    }

    fn add(&mut self, more: &RefusalSums) {
        self.total.add(more.total);
        for (region, counts) in &more.regions {
            self.regions.entry(region.clone()).or_default().add(*counts);
        }
        for (rule, counts) in &more.rules {
            self.rules.entry(rule.clone()).or_default().add(*counts);
        }
        for (site, requests) in &more.sites {
            self.sites.entry(site.clone()).or_default().add(*requests);
        }
        self.has_more_sites |= more.has_more_sites;
        more.reasons.iter().for_each(|(reason, requests)| self.add_reason(reason, *requests));
    }

    fn add_reason(&mut self, reason: &RefusalReason, requests: u64) {
        let sum = self.reasons.entry(reason.clone()).or_default();
        *sum = sum.saturating_add(requests);
    }
}

impl RefusedShare {
    /// The share that was refused; none without requests. A node can count a refusal one summary
    /// earlier than its request, so the share is capped.
    pub fn share(self) -> Option<f64> {
        (self.answered > 0).then(|| share(self.refused, self.answered).min(1.0))
    }

    fn add(&mut self, more: RefusedShare) {
        self.answered = self.answered.saturating_add(more.answered);
        self.refused = self.refused.saturating_add(more.refused);
    }
}

/// The busy rules of a summary that its refusals do not list, each with the number of its requests.
pub(super) fn without_refusals<'s>(
    summary: &'s TrafficSummary,
    refusals: &'s RefusalSummary,
) -> impl Iterator<Item = (&'s RuleId, u64)> {
    let rules = summary.rules.iter().map(|rule| (&rule.rule, rule.requests.answered));
    rules.filter(|(id, answered)| *answered > 0 && refusals.rules.iter().all(|it| it.rule != **id))
}
