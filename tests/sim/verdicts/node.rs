//! The counters of a simulated node. Its summaries are made with the product's turns and sampling.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use tradewind_model::ids::{RuleId, Version};
use tradewind_model::moment::Moment;
use tradewind_model::reports::budget::SummaryBudget;
use tradewind_model::reports::clients::{ClientSet, MAX_CLIENT_TAGS, client_tag};
use tradewind_model::reports::connections::Connections;
use tradewind_model::reports::fault_locations::RequestSample;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::{Outcomes, RuleOutcomes, Symptom};
use tradewind_model::reports::refusal::{
    RefusalCause, RefusalReason, RefusalSummary, Refusals, RuleRefusals,
};
use tradewind_model::reports::summary::{NodeDetails, TrafficSummary};
use tradewind_model::reports::traffic::{Attempts, TargetCondition, TargetTraffic};
use tradewind_model::rule::target::TargetAddress;
use tradewind_monitor::fault_locations::sampler::Sampler;
use tradewind_monitor::traffic::turns::{RuleUpdate, Turns};

pub(super) const PODS: usize = 4;

#[derive(Default)]
pub(super) struct Node {
    pub(super) connections: Connections,
    pub(super) shed: u64,
    pub(super) malformed: u64,
    /// By the numbers of the rules.
    counted: BTreeMap<usize, Box<Counted>>,
    /// For each rule that is being sampled, how many requests are wanted, and those so far.
    pub(super) samples: BTreeMap<RuleId, (u16, Vec<RequestSample>)>,
    sampler: Sampler,
    turns: Turns,
}

/// What one node has counted of one rule in one second.
#[derive(Default)]
pub(super) struct Counted {
    pub(super) outcomes: Outcomes,
    pub(super) refused_clients: ClientSet,
    pub(super) attempts: [Attempts; PODS],
    pub(super) rejected: [u64; PODS],
    pub(super) states: [TargetCondition; PODS],
    /// Responses that have begun, and those of earlier seconds that have ended.
    pub(super) begun: u64,
    pub(super) finished: u64,
    pub(super) latencies: [Latencies; PODS],
}

/// A rule with the addresses of its targets.
pub(super) struct Service {
    pub(super) id: RuleId,
    pub(super) pods: [Arc<TargetAddress>; PODS],
}

impl Node {
    pub(super) fn counted(&mut self, rule: usize) -> &mut Counted {
        self.counted.entry(rule).or_default()
    }

    pub(super) fn wants_sample(&self, rule: &RuleId) -> bool {
        self.samples.get(rule).is_some_and(|(wanted, all)| all.len() < usize::from(*wanted))
    }

    pub(super) fn summarize(
        &mut self,
        services: &[Service],
        budget: SummaryBudget,
        now: Moment,
    ) -> TrafficSummary {
        let shed = take(&mut self.shed);
        let malformed = take(&mut self.malformed);
        let own = [(RefusalCause::Overload, shed), (RefusalCause::BadRequest, malformed)];
        let own = own.map(|(cause, count)| refusals(cause, None, count, ClientSet::default()));
        let mut details = NodeDetails {
            total: Outcomes::from_counts(&[shed + malformed, shed, 0, malformed]),
            connections: take(&mut self.connections),
            ..NodeDetails::default()
        };

        for (rule, counted) in take(&mut self.counted) {
            let service = &services[rule];
            details.total.add(&counted.outcomes);
            self.turns.add(&service.id, counted.update(service), now);
            let causes = refusals(
                RefusalCause::Access,
                Some(service.id.clone()),
                counted.outcomes[Symptom::Refused],
                counted.refused_clients,
            );
            if !causes.is_empty() {
                self.turns.add_refusals(
                    &service.id,
                    &RuleRefusals { causes, ..RuleRefusals::default() },
                    now,
                );
            }
        }

        let mut summary = TrafficSummary {
            window: budget.interval,
            total: details.total.answered(),
            refusals: Some(RefusalSummary { causes: own.concat(), ..RefusalSummary::default() }),
            details: Some(details),
            ..TrafficSummary::default()
        };
        self.turns.fill(budget.rules, &mut summary, now);
        let mut clients = BTreeSet::new();
        let take_samples = |id: &RuleId, wanted| {
            let (_, all) =
                self.samples.insert(id.clone(), (wanted, Vec::new())).unwrap_or_default();
            clients.extend(
                all.iter().filter(|it| it.symptom.is_none()).map(|it| client_tag(it.client)),
            );
            Some(all)
        };
        self.sampler.summarize(&mut summary, take_samples, now);
        summary.details.get_or_insert_default().clients =
            clients.into_iter().take(MAX_CLIENT_TAGS).collect();
        summary
    }
}

impl Counted {
    fn update(&self, service: &Service) -> RuleUpdate {
        let target = |pod: usize| {
            let traffic = TargetTraffic {
                number: pod as u32,
                attempts: self.attempts[pod],
                latencies: self.latencies[pod],
                state: self.states[pod],
            };
            (service.pods[pod].clone(), traffic)
        };
        RuleUpdate {
            outcomes: RuleOutcomes {
                outcomes: self.outcomes,
                ended: self.outcomes.requests + self.finished - self.begun,
                rejected_with: 404,
                rejected_at: (0..).zip(self.rejected).collect(),
                ..RuleOutcomes::default()
            },
            version: Some(Version::FIRST),
            failed_with: 500,
            targets: (0..PODS)
                .filter(|pod| {
                    self.attempts[*pod].total() > 0 || self.states[*pod] != TargetCondition::Used
                })
                .map(target)
                .collect(),
        }
    }
}

/// The list of refusals for one reason, which is empty without any.
fn refusals(
    cause: RefusalCause,
    by: Option<RuleId>,
    requests: u64,
    clients: ClientSet,
) -> Vec<Refusals> {
    let reason = RefusalReason { cause, by };
    Vec::from_iter((requests > 0).then_some(Refusals { reason, requests, clients }))
}
