//! The recent usage of the fleet's heaviest tenants.

use std::sync::Arc;

use tradewind_model::moment::Moment;
use tradewind_model::reports::tenants::TenantTable;

use super::arrival::ReceivedSummary;
use super::window::{SlidingWindow, step};

/// With the current step, these make up the last 50 to 60 s.
const EARLIER_STEPS: u64 = 5;

/// The tables are shared between snapshots.
#[derive(Clone, Debug, Default)]
pub(crate) struct FleetTenants {
    steps: SlidingWindow<Arc<TenantTable>, EARLIER_STEPS>,
}

impl FleetTenants {
    pub(super) fn add(&mut self, arrival: &ReceivedSummary<'_>) {
        let tenants = arrival.summary.details.as_ref().map(|details| &details.tenants);
        if let Some(tenants) = tenants.filter(|it| **it != TenantTable::default()) {
            Arc::make_mut(self.steps.at(step(arrival.now))).merge(tenants);
        }
    }

    /// The usage of about the last minute.
    pub(super) fn recent(&self, now: Moment) -> TenantTable {
        let mut all = TenantTable::default();
        self.steps.current(step(now)).for_each(|table| all.merge(table));
        all
    }
}
