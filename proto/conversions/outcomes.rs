//! The field `outcomes` of a traffic summary.

use std::collections::BTreeMap;
use std::net::IpAddr;

use prost::Message;
use tradewind_model::ids::RuleId;
use tradewind_model::reports::cache_traffic::RuleCookies;
use tradewind_model::reports::connections::{ConnectionFault, Connections, TlsHost};
use tradewind_model::reports::fault_locations::{
    Dimension, FaultLocation, ReplicaFault, ReplicaSet, RuleFaultLocations,
};
use tradewind_model::reports::hedges::HedgeResult;
use tradewind_model::reports::outcome_counts::{
    MAX_LISTED, OtherAttempts, OutcomeSummary, Outcomes, RuleOutcomes, Symptom, TargetError,
};
use tradewind_model::reports::roles::{RoleState, RuleRole};
use tradewind_model::reports::rule_counts::RuleCounts;
use tradewind_model::reports::traffic::Attempts;
use tradewind_model::reports::tunnels::Tunnels;

use super::values::{parsed, without_last_zeros};
use crate::codecs::{AsIs, Fitting, OrDefault, SendFirst, SkipInvalid, WriteRead};
use crate::{field, fields, message, v1 as proto};

/// What a node counts that does not say so: release 0.3.0.
const FIRST_SYMPTOMS: u32 = 6;
/// The first rows of `RuleCounter`, which have a field of their own.
const HEDGE_COUNTERS: usize = HedgeResult::ALL.len();
const RULE_BYTES: usize = 48 << 10;
const REFUSAL_BYTES: usize = 16 << 10;
const ATTEMPT_BYTES: usize = 16 << 10;
const CHECK_BYTES: usize = 512;
const MAX_PLANNED: usize = 128;
const REPLICA_BYTES: usize = 8 << 10;
const TUNNEL_BYTES: usize = 8 << 10;
const ROLE_BYTES: usize = 16 << 10;
const HOST_BYTES: usize = 256;
const AUTH_FAILURE_BYTES: usize = 256;
const COOKIE_BYTES: usize = 256;
/// More than full lists with the longest ids need. The usual size is below 1 KiB.
const MAX_BYTES: usize = 256 << 10;

message!(
    OutcomeSummary {
        total,
        rules = Fitting(RULE_BYTES),
        has_waiting_rules,
        lacks_cpu,
        cut_off_relays = SendFirst(MAX_LISTED),
        roles = WriteRead(Fitting(ROLE_BYTES), SkipInvalid),
        rule_needing_zone,
        imminent_expiries: imminent_expiries_ms = SendFirst(MAX_LISTED),
        clients = SendFirst(MAX_LISTED),
        forbidden_targets = SendFirst(MAX_LISTED),
        accepted,
        more_rules = Fitting(RULE_BYTES),
        more_refusals = Fitting(REFUSAL_BYTES),
        other_attempts = Fitting(ATTEMPT_BYTES),
        rollouts = SendFirst(MAX_LISTED),
        failing_checks = WriteRead(Fitting(CHECK_BYTES), SkipInvalid),
        target_errors = WriteRead(Fitting(CHECK_BYTES), SkipInvalid),
        planned_downtimes = WriteRead(SendFirst(MAX_PLANNED), AsIs),
        fallbacks = WriteRead(SendFirst(MAX_LISTED), AsIs),
        tunnels = Fitting(TUNNEL_BYTES),
        lists_all_checks,
        places = SendFirst(MAX_LISTED),
        replicas = Fitting(REPLICA_BYTES),
        cookies = Fitting(COOKIE_BYTES),
        connections = OrDefault,
        auth_failures = Fitting(AUTH_FAILURE_BYTES),
        unknown_symptoms: known_symptoms,
    },
    written = |_, message| _ = message.connections.take_if(|it| it.encoded_len() == 0),
    read = |_, message| field::at_most(message.encoded_len(), MAX_BYTES, "outcomes")
);
message!(
    RuleOutcomes { rule, outcomes: counts, ended: _, rejected_with, rejected_at, events: _ },
    written = |rule, message| {
        message.ended = (rule.ended != rule.outcomes.requests).then_some(rule.ended);
        let (hedges, others) = rule.events.0.split_at(HEDGE_COUNTERS);
        message.hedges = without_last_zeros(hedges.to_vec());
        message.events = without_last_zeros(others.to_vec());
    },
    read = |rule, message| {
        rule.ended = field::number(message.ended.unwrap_or(rule.outcomes.requests), "ended")?;
        let hedges = (0..HEDGE_COUNTERS).map(|at| message.hedges.get(at).copied().unwrap_or(0));
        rule.events = RuleCounts::from_counts(hedges.chain(message.events.iter().copied()));
        Ok(())
    }
);
message!((String, String) as proto::FailingCheck { 0: url = AsIs, 1: reason });
message!((String, TargetError) as proto::FailingCheck { 0: url = AsIs, 1: reason });
message!((RuleId, String) as proto::RuleAuthFailure { 0: rule, 1: reason });
message!((RuleId, String) as proto::ForbiddenTarget { 0: rule, 1: url = AsIs });
message!(OtherAttempts {
    url = AsIs,
    attempts: Attempts { succeeded, failed, unconnected, timed_out },
    latencies,
});
message!((String, String) as proto::CutOffRelay { 0: node, 1: region });
message!(RuleRole { rule, state, holders = AsIs, rivals = AsIs, down_holder = AsIs });
message!(Tunnels { rule, url = AsIs, open, received = AsIs, sent = AsIs });
message!(RuleFaultLocations as proto::RulePlaces { rule, places = SkipInvalid });
message!(FaultLocation as proto::BadPlace { symptom, dimension, value, is_mostly_bad: mostly_bad });
message!(ReplicaSet { url = AsIs, replicas = SkipInvalid });
message!((IpAddr, Option<ReplicaFault>) as proto::ReplicaState { 0: address, 1: fault });
parsed!(as_str: Symptom, Dimension, ReplicaFault, RoleState);
message!(RuleCookies { rule, misses, dropped = SkipInvalid });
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
    Outcomes as Vec<u64>:
        |it| without_last_zeros(it.counts().collect()),
        |wire, name| Ok(Outcomes::from_counts(&Vec::from_wire(wire, name)?));
    Vec<(u32, u64)> as BTreeMap<u32, u64>:
        |it| it.iter().copied().collect(),
        |wire, _| Ok(wire.clone().into_iter().collect());
    // The symptoms that a node does not know, as the number of those that it knows.
    &'static [Symptom] as Option<u32>:
        |it| Some((Symptom::ALL.len() - it.len()).to_wire()),
        |wire, _| Ok(Symptom::beyond(wire.unwrap_or(FIRST_SYMPTOMS) as usize));
    (RuleId, [Outcomes; 2]) as proto::RolloutOutcomes: |it| {
        let [counts, counts_before] = it.1.map(|outcomes| outcomes.to_wire());
        proto::RolloutOutcomes { rule: it.0.to_wire(), counts, counts_before }
    }, |wire, name| {
        let read = |counts| Outcomes::from_wire(counts, name);
        Ok((field::rule_id(&wire.rule)?, [read(&wire.counts)?, read(&wire.counts_before)?]))
    };
}
