//! The tenant of a request, and what the request adds to that tenant's usage.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::lock::Locked;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::tenants::TenantUsage;
use tradewind_telemetry::request_record::RequestRecord;

use super::RequestRecorder;

impl RequestRecorder {
    #[inline]
    pub(crate) fn tenant(&self) -> Option<&Arc<str>> {
        self.tenant.get()
    }

    /// Names the request's tenant. Later calls are ignored.
    pub(crate) fn set_tenant(&self, name: Arc<str>) {
        self.tenant.get_or_init(|| name);
    }

    /// Adds the finished request to the usage of its tenant.
    pub(super) fn count_usage(&self, tenant: &str, record: &RequestRecord) {
        let symptom = self.symptom(record);
        let at_node = record.overhead.unwrap_or_default() + record.queued.unwrap_or_default();
        let at_targets = record.duration.saturating_sub(at_node);
        let usage = TenantUsage {
            requests: 1,
            failed: (symptom == Some(Symptom::Failed)).into(),
            refused: (symptom == Some(Symptom::Refused)).into(),
            received: record.received,
            sent: record.sent,
            target_time: if record.attempts > 0 { at_targets } else { Duration::ZERO },
        };
        self.worker.tally.tenants.locked().add(tenant, &usage);
    }
}
