//! The tenants of the fleet document.

use std::cmp::Reverse;

use tradewind_model::moment::millis;
use tradewind_model::reports::tenants::{TenantTable, TenantUsage};

use super::document::traffic::TenantEntry;

/// How many tenants are listed for each measure of their usage.
const LISTED_PER_MEASURE: usize = 8;

/// Lists the heaviest tenants by their target time, followed by all others together.
pub(super) fn tenants(mut table: TenantTable) -> Vec<TenantEntry> {
    table.keep_heaviest(LISTED_PER_MEASURE);

    let mut listed = Vec::from_iter(table.tenants().map(|(name, usage)| (Some(name), usage)));
    listed.sort_by_key(|(_, usage)| Reverse((usage.target_time, usage.requests)));
    listed.extend((table.others.requests > 0).then_some((None, &table.others)));
    listed.into_iter().map(|(name, usage)| entry(name, usage)).collect()
}

fn entry(name: Option<&str>, usage: &TenantUsage) -> TenantEntry {
    TenantEntry {
        name: name.map(str::to_owned),
        requests: usage.requests,
        failed: usage.failed,
        refused: usage.refused,
        received_bytes: usage.received,
        sent_bytes: usage.sent,
        target_time_ms: millis(usage.target_time),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tradewind_model::ids::NodeId;
    use tradewind_model::moment::Moment;
    use tradewind_model::reports::summary::TrafficSummary;
    use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;

    use super::*;

    #[test]
    fn tenants_of_all_nodes_are_listed_by_target_time_for_a_minute() {
        let mut summary = TrafficSummary::default();
        let table = &mut summary.details.insert(Default::default()).tenants;
        for seconds in 1..=20 {
            let target_time = Duration::from_secs(seconds);
            let usage = TenantUsage { requests: 1, target_time, ..TenantUsage::default() };
            table.add(&format!("t{seconds}"), &usage);
        }
        let mut traffic = FleetTraffic::default();

        for node in ["fra1", "iad1"] {
            traffic.add_summary(&NodeId::parse(node).unwrap(), "", &summary, Moment::START);
        }

        let after =
            |seconds| tenants(traffic.tenant_usage(Moment::START + Duration::from_secs(seconds)));
        let [first, .., last] = &after(0)[..] else { panic!("expected several tenants") };
        assert_eq!((first.name.as_deref(), first.target_time_ms), (Some("t20"), 40_000));
        assert_eq!((last.name.as_deref(), last.requests), (None, 8));
        assert_eq!([after(59).len(), after(60).len()], [17, 0]);
    }
}
