//! The field `outcomes` of a traffic summary, as protobuf.

use prost::Message;
use tradewind_model::reports::cache_traffic::RuleCookies;
use tradewind_model::reports::hedges::HedgeCounts;
use tradewind_model::reports::outcome_counts::{
    MAX_LISTED, OutcomeSummary, Outcomes, RuleOutcomes,
};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

pub(super) fn message(summary: &OutcomeSummary) -> proto::OutcomeSummary {
    let rules = summary.rules.iter().map(|rule| proto::RuleOutcomes {
        rule: rule.rule.to_string(),
        counts: counts(&rule.outcomes),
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
    proto::OutcomeSummary {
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
        Ok(RuleOutcomes {
            rule: field::rule_id(&rule.rule)?,
            outcomes: read_counts(&rule.counts)?,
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
    Ok(OutcomeSummary {
        total: read_counts(&message.total)?,
        rules: rules.collect::<Result<_, WireError>>()?,
        rollouts: rollouts.collect::<Result<_, WireError>>()?,
        failing_checks: checks.collect(),
        cookies: cookies.collect::<Result<_, WireError>>()?,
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

const CHECK_BYTES: usize = 512;
const COOKIE_BYTES: usize = 256;
/// More than full lists with the longest ids need. The usual size is below 1 KiB.
const MAX_BYTES: usize = 128 << 10;
