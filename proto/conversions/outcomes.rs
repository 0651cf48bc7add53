//! The field `outcomes` of a traffic summary.

use std::collections::BTreeMap;
use std::net::IpAddr;

use prost::Message;
use tradewind_model::ids::RuleId;
use tradewind_model::reports::cache_traffic::RuleCookies;
use tradewind_model::reports::connections::{ConnectionFault, Connections, TlsHost};
use tradewind_model::reports::fault_locations::{
    Dimension, FaultLocation, ReplicaFault, ReplicaSet,
};
use tradewind_model::reports::hedges::HedgeResult;
use tradewind_model::reports::outcome_counts::{
    DelegatedTraffic, MAX_LISTED, OtherAttempts, Outcomes, RuleOutcomes, Symptom, TargetError,
};
use tradewind_model::reports::roles::{RoleState, RuleRole};
use tradewind_model::reports::rule_counts::RuleCounts;
use tradewind_model::reports::summary::{BalanceChange, NodeDetails};
use tradewind_model::reports::tenants::{TenantTable, TenantUsage};
use tradewind_model::reports::traffic::Attempts;
use tradewind_model::reports::tunnels::Tunnels;

use super::values::{parsed, without_last_zeros};
use crate::codecs::{AsIs, Fitting, Micros, OrDefault, Reason, SendFirst, SkipInvalid, WriteRead};
use crate::{field, fields, message, v1 as proto};

/// The first rows of `RuleCounter`, which have a field of their own.
const HEDGE_COUNTERS: usize = HedgeResult::ALL.len();
const ATTEMPT_BYTES: usize = 16 << 10;
const CHANGE_BYTES: usize = 16 << 10;
const CHECK_BYTES: usize = 512;
const MAX_PLANNED: usize = 128;
const REPLICA_BYTES: usize = 8 << 10;
const TUNNEL_BYTES: usize = 8 << 10;
const ROLE_BYTES: usize = 16 << 10;
const HOST_BYTES: usize = 256;
/// More than full lists with the longest ids need. The usual size is below 1 KiB.
const MAX_BYTES: usize = 256 << 10;

message!(
    NodeDetails as proto::OutcomeSummary {
        total,
        has_waiting_rules,
        lacks_cpu,
        cut_off_relays = SendFirst(MAX_LISTED),
        roles = WriteRead(Fitting(ROLE_BYTES), SkipInvalid),
        rule_needing_zone,
        imminent_expiries: imminent_expiries_ms = SendFirst(MAX_LISTED),
        clients = SendFirst(MAX_LISTED),
        forbidden_targets = SendFirst(MAX_LISTED),
        balance_changes = WriteRead(Fitting(CHANGE_BYTES), SkipInvalid),
        accepted,
        other_attempts = Fitting(ATTEMPT_BYTES),
        failing_checks = WriteRead(Fitting(CHECK_BYTES), SkipInvalid),
        target_errors = WriteRead(Fitting(CHECK_BYTES), SkipInvalid),
        planned_downtimes = WriteRead(SendFirst(MAX_PLANNED), AsIs),
        fallbacks = WriteRead(SendFirst(MAX_LISTED), AsIs),
        tunnels = Fitting(TUNNEL_BYTES),
        lists_all_checks,
        replicas = Fitting(REPLICA_BYTES),
        connections = OrDefault,
        tenants,
    },
    written = |_, message| {
        message.connections.take_if(|it| it.encoded_len() == 0);
        // A receiver may ignore the symptoms beyond this number.
        message.known_symptoms = Some(Symptom::ALL.len().to_wire());
    },
    read = |_, message| field::at_most(message.encoded_len(), MAX_BYTES, "outcomes")
);
message!(
    (RuleId, RuleOutcomes) as proto::RuleOutcomes {
        0: rule,
        1: RuleOutcomes {
            outcomes: counts, ended: _, rejected_with, rejected_at, events: _, delegated,
        },
    },
    written = |(_, rule), message| {
        message.ended = (rule.ended != rule.outcomes.requests).then_some(rule.ended);
        let (hedges, others) = rule.events.0.split_at(HEDGE_COUNTERS);
        message.hedges = without_last_zeros(hedges.to_vec());
        message.events = without_last_zeros(others.to_vec());
    },
    read = |(_, rule), message| {
        rule.ended = field::number(message.ended.unwrap_or(rule.outcomes.requests), "ended")?;
        let hedges = (0..HEDGE_COUNTERS).map(|at| message.hedges.get(at).copied().unwrap_or(0));
        rule.events = RuleCounts::from_counts(hedges.chain(message.events.iter().copied()));
        Ok(())
    }
);
message!(DelegatedTraffic { outcomes: counts, latencies });
message!((String, String) as proto::FailingCheck { 0: url = AsIs, 1: reason });
message!((String, TargetError) as proto::FailingCheck { 0: url = AsIs, 1: reason });
message!((RuleId, String) as proto::RuleAuthFailure { 0: rule, 1: reason });
message!((RuleId, String) as proto::ForbiddenTarget { 0: rule, 1: url = AsIs });
message!((RuleId, BalanceChange) as proto::BalanceChange {
    0: rule,
    1: BalanceChange { at: time_ms, text = Reason },
});
message!(OtherAttempts {
    url = AsIs,
    attempts: Attempts { succeeded, failed, unconnected, timed_out },
    latencies,
});
message!((String, String) as proto::CutOffRelay { 0: node, 1: region });
message!(RuleRole { rule, state, holders = AsIs, rivals = AsIs, down_holder = AsIs });
message!(Tunnels { rule, url = AsIs, open, received = AsIs, sent = AsIs });
message!((String, TenantUsage) as proto::TenantUsage {
    0: name,
    1: TenantUsage {
        requests, failed, refused, received = AsIs, sent = AsIs, target_time: target_time_us = Micros,
    },
});
message!((RuleId, Vec<FaultLocation>) as proto::RuleFaultLocations { 0: rule, 1: places = SkipInvalid });
message!(FaultLocation { symptom, dimension, value, is_mostly_bad: mostly_bad });
message!(ReplicaSet { url = AsIs, replicas = SkipInvalid });
message!((IpAddr, Option<ReplicaFault>) as proto::ReplicaState { 0: address, 1: fault });
parsed!(as_str: Symptom, Dimension, ReplicaFault, RoleState);
message!((RuleId, RuleCookies) as proto::RuleCookies {
    0: rule,
    1: RuleCookies { misses, dropped = SkipInvalid },
});
message!(Connections as proto::ConnectionOutcomes {
    usable,
    refused: turned_away,
    failed,
    fault = SkipInvalid,
    hosts = Fitting(HOST_BYTES),
    redirects,
});
message!(TlsHost { name = AsIs, rule, has_certificate, handshakes, failed });

parsed!(as_str: TargetError, ConnectionFault);

fields! {
    Box<DelegatedTraffic> as proto::DelegatedTraffic:
        |it| (**it).to_wire(),
        |wire, name| DelegatedTraffic::from_wire(wire, name).map(Box::new);
    TenantTable as Vec<proto::TenantUsage>: |it| {
        let rows = [("", &it.others)].into_iter().chain(it.tenants());
        let rows = rows.filter(|(_, usage)| usage.requests > 0);
        rows.map(|(name, usage)| (name.to_owned(), *usage).to_wire()).collect()
    }, |wire, name| {
        let mut table = TenantTable::default();
        for row in wire {
            match <(String, TenantUsage)>::from_wire(row, name)? {
                (tenant, usage) if tenant.is_empty() => table.others.add(&usage),
                (tenant, usage) => table.add(&tenant, &usage),
            }
        }
        Ok(table)
    };
    Outcomes as Vec<u64>:
        |it| without_last_zeros(it.counts().collect()),
        |wire, name| Ok(Outcomes::from_counts(&Vec::from_wire(wire, name)?));
    Vec<(u32, u64)> as BTreeMap<u32, u64>:
        |it| it.iter().copied().collect(),
        |wire, _| Ok(wire.clone().into_iter().collect());
    (RuleId, [Outcomes; 2]) as proto::RolloutOutcomes: |it| {
        let [counts, counts_before] = it.1.map(|outcomes| outcomes.to_wire());
        proto::RolloutOutcomes { rule: it.0.to_wire(), counts, counts_before }
    }, |wire, name| {
        let read = |counts| Outcomes::from_wire(counts, name);
        Ok((field::rule_id(&wire.rule)?, [read(&wire.counts)?, read(&wire.counts_before)?]))
    };
}
