//! The requests of all rules together, by second and by step.

use std::collections::BTreeMap;

use tradewind_model::reports::cache_traffic::CacheRequests;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::refusal::RefusalReason;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::reports::traffic::{RequestStats, Requests};

use super::arrival::{ReceivedSummary, RegionIndex};
use crate::refusals::stats::{RefusalStep, RefusedShare};

/// The maximum number of refusal reasons that are kept per second.
const MAX_REASONS: usize = 20_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct FleetSecond {
    pub(super) regions: BTreeMap<RegionIndex, RegionSecond>,
    pub(super) reasons: BTreeMap<RefusalReason, u64>,
    pub(super) has_more_sites: bool,
    pub(super) has_waiting_rules: bool,
    pub(super) cache: CacheRequests,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RegionSecond {
    pub(super) requests: Requests,
    pub(super) latencies: Latencies,
    pub(super) unanswered: u64,
    /// The region's refusals. `None` if none of its nodes reports refusals.
    pub(super) refused: Option<RefusedShare>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct FleetStep {
    pub(super) stats: Step,
    pub(super) details: StepDetails,
    pub(super) refusals: Option<RefusalStep>,
}

/// The stats of all requests in one ten-second step.
pub type Step = RequestStats;

/// The cache results and the number of nodes in one ten-second step.
#[derive(Clone, Debug, Default)]
pub struct StepDetails {
    /// The requests of all rules with a cache.
    pub cache: CacheRequests,
    /// The number of nodes that sent summaries. It is set when the next step begins.
    pub nodes: Option<usize>,
}

impl FleetSecond {
    pub(super) fn add(&mut self, arrival: &ReceivedSummary<'_>) {
        let summary = arrival.summary;
        let region = self.regions.entry(arrival.region).or_default();
        region.requests.add(summary.total);
        region.latencies += &summary.latencies;
        region.unanswered = region.unanswered.saturating_add(summary.total_outcomes().unanswered());
        if let Some(cache) = &summary.cache {
            self.cache.add(&cache.total);
        }
        self.has_waiting_rules |= summary.details.as_ref().is_some_and(|it| it.has_waiting_rules);

        let Some(refusals) = &summary.refusals else {
            self.has_more_sites = true;
            return;
        };

        self.has_more_sites |= refusals.has_more_sites;
        region
            .refused
            .get_or_insert_default()
            .add(RefusedShare { answered: summary.total.answered, refused: refusals.refused });
        for one in refusals.causes.iter().take(MAX_REASONS - self.reasons.len()) {
            let sum = self.reasons.entry(one.reason.clone()).or_default();
            *sum = sum.saturating_add(one.requests);
        }
    }
}

impl FleetStep {
    pub(super) fn add(&mut self, summary: &TrafficSummary) {
        self.stats.requests.add(summary.total);
        self.stats.latencies += &summary.latencies;
        if let Some(cache) = &summary.cache {
            self.details.cache.add(&cache.total);
        }

        if let Some(refusals) = &summary.refusals {
            let step = self.refusals.get_or_insert_default();
            step.total
                .add(RefusedShare { answered: summary.total.answered, refused: refusals.refused });
            step.by_status.add(refusals.by_status);
        }
    }
}
