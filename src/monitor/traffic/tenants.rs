//! The recent usage of the fleet's heaviest tenants, and the tenants that queues refuse.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::tenants::TenantTable;
use tradewind_model::reports::traffic::RefusedClient;

use super::arrival::ReceivedSummary;
use super::window::{SlidingWindow, step};

/// With the current step, these make up the last 50 to 60 s.
const EARLIER_STEPS: u64 = 5;
/// The most pairs of a rule and a refused tenant that one step keeps.
const MAX_REFUSED: usize = 1_000;

/// The requests of one tenant that the queue of one rule has refused.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueRefusals {
    pub(crate) requests: u64,
    pub(crate) nodes: BTreeSet<NodeId>,
}

type RefusedTenants = BTreeMap<(RuleId, String), QueueRefusals>;

/// The tables are shared between snapshots.
#[derive(Clone, Debug, Default)]
pub(crate) struct FleetTenants {
    steps: SlidingWindow<Arc<TenantTable>, EARLIER_STEPS>,
    refused: SlidingWindow<Arc<RefusedTenants>, EARLIER_STEPS>,
}

impl FleetTenants {
    pub(super) fn add(&mut self, arrival: &ReceivedSummary<'_>) {
        let tenants = arrival.summary.details.as_ref().map(|details| &details.tenants);
        if let Some(tenants) = tenants.filter(|it| **it != TenantTable::default()) {
            Arc::make_mut(self.steps.at(step(arrival.now))).merge(tenants);
        }

        for one in arrival.summary.refused.iter().filter(|it| it.limit == RefusedClient::QUEUE) {
            let all = Arc::make_mut(self.refused.at(step(arrival.now)));
            let key = (one.rule.clone(), one.client.clone());
            if all.len() < MAX_REFUSED || all.contains_key(&key) {
                all.entry(key).or_default().add(one.requests, [arrival.node]);
            }
        }
    }

    /// The refusals of about the last minute, by rule and tenant.
    pub(crate) fn refused(&self, now: Moment) -> BTreeMap<&RuleId, BTreeMap<&str, QueueRefusals>> {
        let mut all: BTreeMap<_, BTreeMap<_, QueueRefusals>> = BTreeMap::new();
        for ((rule, tenant), more) in self.refused.current(step(now)).flat_map(|it| it.iter()) {
            let of_tenant = all.entry(rule).or_default().entry(tenant.as_str()).or_default();
            of_tenant.add(more.requests, &more.nodes);
        }
        all
    }

    /// The usage of about the last minute.
    pub(super) fn recent(&self, now: Moment) -> TenantTable {
        let mut all = TenantTable::default();
        self.steps.current(step(now)).for_each(|table| all.merge(table));
        all
    }
}

impl QueueRefusals {
    fn add<'n>(&mut self, requests: u64, nodes: impl IntoIterator<Item = &'n NodeId>) {
        self.requests = self.requests.saturating_add(requests);
        self.nodes.extend(nodes.into_iter().cloned());
    }
}
