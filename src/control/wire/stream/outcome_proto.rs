//! The field `outcomes` of a traffic summary, as protobuf.

use prost::Message;
use tradewind_model::reports::cache_traffic::RuleCookies;
use tradewind_model::reports::connections::{ConnectionFault, Connections, TlsHost};
use tradewind_model::reports::hedges::HedgeCounts;
use tradewind_model::reports::outcome_counts::{
    MAX_LISTED, OutcomeSummary, Outcomes, RuleOutcomes, Symptom, TargetError,
};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

pub(super) fn message(summary: &OutcomeSummary) -> proto::OutcomeSummary {
    let rules = summary.rules.iter().map(|rule| proto::RuleOutcomes {
        rule: rule.rule.to_string(),
        counts: counts(&rule.outcomes),
        ended: Some(rule.ended).filter(|ended| *ended != rule.outcomes.requests),
        rejected_with: rule.rejected_with.into(),
        rejected_at: rule.rejected_at.iter().copied().collect(),
        hedges: without_last_zeros(rule.hedges.0.to_vec()),
    });
    let rollouts = summary.rollouts.iter().map(|(rule, [now, before])| proto::RolloutOutcomes {
        rule: rule.to_string(),
        counts: counts(now),
        counts_before: counts(before),
    });
    let checks = summary
        .failing_checks
        .iter()
        .cloned()
        .map(|(url, reason)| proto::FailingCheck { url, reason });
    let cookies = summary.cookies.iter().map(|one| proto::RuleCookies {
        rule: one.rule.to_string(),
        misses: one.misses,
        dropped: one.dropped.clone(),
    });
    let errors = summary.target_errors.iter().map(|(url, error)| proto::FailingCheck {
        url: url.clone(),
        reason: error.as_str().to_owned(),
    });
    let auth_failures = summary.auth_failures.iter().map(|(rule, reason)| proto::RuleAuthFailure {
        rule: rule.to_string(),
        reason: reason.clone(),
    });
    proto::OutcomeSummary {
        known_symptoms: u32::try_from(Symptom::ALL.len() - summary.unknown_symptoms.len()).ok(),
        auth_failures: super::fitting::fitting(auth_failures, AUTH_FAILURE_BYTES),
        target_errors: super::fitting::fitting(errors, CHECK_BYTES),
        connections: (summary.connections != Connections::default())
            .then(|| connections_message(&summary.connections)),
        total: counts(&summary.total),
        rules: rules.take(MAX_LISTED).collect(),
        rollouts: rollouts.take(MAX_LISTED).collect(),
        failing_checks: super::fitting::fitting(checks, CHECK_BYTES),
        cookies: super::fitting::fitting(cookies, COOKIE_BYTES),
    }
}

pub(super) fn read(message: &proto::OutcomeSummary) -> Result<OutcomeSummary, WireError> {
    field::at_most(message.encoded_len(), MAX_BYTES, "outcomes")?;
    let rules = message.rules.iter().map(|rule| {
        let outcomes = read_counts(&rule.counts)?;
        Ok(RuleOutcomes {
            rule: field::rule_id(&rule.rule)?,
            outcomes,
            ended: field::number(rule.ended.unwrap_or(outcomes.requests), "ended")?,
            rejected_with: u16::try_from(rule.rejected_with).unwrap_or(0),
            rejected_at: rule.rejected_at.clone().into_iter().collect(),
            hedges: HedgeCounts(std::array::from_fn(|at| {
                rule.hedges.get(at).copied().unwrap_or(0)
            })),
        })
    });
    let rollouts = message.rollouts.iter().map(|one| {
        Ok((
            field::rule_id(&one.rule)?,
            [read_counts(&one.counts)?, read_counts(&one.counts_before)?],
        ))
    });
    let checks = message.failing_checks.iter().filter_map(|check| {
        Some((check.url.clone(), field::word(check.reason.clone(), "reason").ok()?))
    });
    let cookies = message.cookies.iter().map(|one| {
        Ok(RuleCookies {
            rule: field::rule_id(&one.rule)?,
            misses: field::number(one.misses, "misses")?,
            dropped: one.dropped.clone().and_then(|name| field::word(name, "dropped").ok()),
        })
    });
    let errors = message.target_errors.iter();
    let errors = errors.filter_map(|it| Some((it.url.clone(), TargetError::parse(&it.reason)?)));
    let connections = message.connections.as_ref().map(read_connections).transpose()?;
    let auth_failures = message.auth_failures.iter().map(|one| {
        Ok((field::rule_id(&one.rule)?, field::word(one.reason.clone(), "auth_failures")?))
    });
    let known_symptoms = message.known_symptoms.unwrap_or(FIRST_SYMPTOMS);
    Ok(OutcomeSummary {
        unknown_symptoms: Symptom::beyond(known_symptoms as usize),
        auth_failures: auth_failures.collect::<Result<_, WireError>>()?,
        target_errors: errors.collect(),
        connections: connections.unwrap_or_default(),
        total: read_counts(&message.total)?,
        rules: rules.collect::<Result<_, WireError>>()?,
        rollouts: rollouts.collect::<Result<_, WireError>>()?,
        failing_checks: checks.collect(),
        cookies: cookies.collect::<Result<_, WireError>>()?,
    })
}

fn connections_message(connections: &Connections) -> proto::ConnectionOutcomes {
    let Connections { usable, turned_away, failed, fault, redirects, .. } = *connections;
    let hosts = connections.hosts.iter().map(|host| proto::TlsHost {
        name: host.name.clone(),
        rule: host.rule.to_string(),
        has_certificate: host.has_certificate,
        handshakes: host.handshakes,
        failed: host.failed,
    });
    let (fault, hosts) = (
        fault.map_or("", ConnectionFault::as_str).to_owned(),
        super::fitting::fitting(hosts, HOST_BYTES),
    );
    proto::ConnectionOutcomes { usable, turned_away, failed, fault, hosts, redirects }
}

fn read_connections(message: &proto::ConnectionOutcomes) -> Result<Connections, WireError> {
    let number = |count| field::number(count, "connections");
    let hosts = message.hosts.iter().map(|host| {
        Ok(TlsHost {
            name: host.name.clone(),
            rule: field::rule_id(&host.rule)?,
            has_certificate: host.has_certificate,
            handshakes: number(host.handshakes)?,
            failed: number(host.failed)?,
        })
    });
    Ok(Connections {
        usable: number(message.usable)?,
        turned_away: number(message.turned_away)?,
        failed: number(message.failed)?,
        fault: ConnectionFault::parse(&message.fault),
        hosts: hosts.collect::<Result<_, WireError>>()?,
        redirects: message.redirects,
    })
}

fn counts(outcomes: &Outcomes) -> Vec<u64> {
    without_last_zeros(outcomes.counts().collect())
}

fn without_last_zeros(mut counts: Vec<u64>) -> Vec<u64> {
    while counts.pop_if(|count| *count == 0).is_some() {}
    counts
}

fn read_counts(counts: &[u64]) -> Result<Outcomes, WireError> {
    counts.iter().try_for_each(|count| field::number(*count, "outcomes").map(drop))?;
    Ok(Outcomes::from_counts(counts))
}

/// What a node counts that does not say so: release 0.3.0.
const FIRST_SYMPTOMS: u32 = 6;
const CHECK_BYTES: usize = 512;
const HOST_BYTES: usize = 256;
const AUTH_FAILURE_BYTES: usize = 256;
const COOKIE_BYTES: usize = 256;
/// More than full lists with the longest ids need. The usual size is below 1 KiB.
const MAX_BYTES: usize = 128 << 10;
