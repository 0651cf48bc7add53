//! The cache's part of a traffic summary as a protobuf message of bounded size.

use prost::Message;
use tradewind_model::reports::cache_traffic::{
    CacheRequests, CacheSize, CacheSummary, RuleCacheTraffic,
};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

use super::fitting::{ENTRY_BYTES, fitting};

/// The room for rules. The first one is always sent.
const RULES_BYTES: usize = 320;

/// The message, if it fits. Subtracts its size from the bytes that are `left`.
pub(super) fn message(summary: &CacheSummary, left: &mut usize) -> Option<proto::CacheSummary> {
    let message = proto::CacheSummary {
        total: Some(requests_message(&summary.total)),
        rules: fitting(summary.rules.iter().map(rule_message), RULES_BYTES.min(*left / 4)),
        bytes: summary.size.bytes,
        limit_bytes: summary.size.limit_bytes,
        entries: summary.size.entries,
    };
    *left = left.checked_sub(message.encoded_len() + 2 * ENTRY_BYTES)?;
    Some(message)
}

/// Reads the message.
pub(super) fn read(message: &proto::CacheSummary) -> Result<CacheSummary, WireError> {
    let proto::CacheSummary { bytes, limit_bytes, entries, .. } = *message;
    Ok(CacheSummary {
        total: read_requests(message.total.as_ref())?,
        rules: message.rules.iter().map(read_rule).collect::<Result<_, _>>()?,
        size: CacheSize { bytes, limit_bytes, entries },
    })
}

fn rule_message(rule: &RuleCacheTraffic) -> proto::RuleCacheTraffic {
    let (unstored_reason, unstored) = rule.unstored.clone().unwrap_or_default();
    proto::RuleCacheTraffic {
        rule: rule.rule.to_string(),
        requests: Some(requests_message(&rule.requests)),
        unstored_reason,
        unstored,
    }
}

fn read_rule(message: &proto::RuleCacheTraffic) -> Result<RuleCacheTraffic, WireError> {
    let reason = field::word(message.unstored_reason.clone(), "unstored_reason")?;
    let count = field::number(message.unstored, "unstored")?;
    Ok(RuleCacheTraffic {
        rule: field::rule_id(&message.rule)?,
        requests: read_requests(message.requests.as_ref())?,
        unstored: (count > 0).then_some((reason, count)),
    })
}

fn requests_message(requests: &CacheRequests) -> proto::CacheRequests {
    let by_result = requests.by_result.to_vec();
    proto::CacheRequests { by_result, hidden_failures: requests.hidden_failures }
}

/// Results that only a later release knows are skipped.
fn read_requests(message: Option<&proto::CacheRequests>) -> Result<CacheRequests, WireError> {
    let mut requests = CacheRequests::default();
    let Some(message) = message else { return Ok(requests) };
    for (own, count) in requests.by_result.iter_mut().zip(&message.by_result) {
        *own = field::number(*count, "by_result")?;
    }
    requests.hidden_failures = field::number(message.hidden_failures, "hidden_failures")?;
    Ok(requests)
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::RuleId;

    use super::*;

    #[test]
    fn the_first_rules_and_all_totals_arrive_however_many_rules_there_are() {
        let requests = CacheRequests { by_result: [900, 5, 4, 3, 2, 80, 1], hidden_failures: 5 };
        let rule = |number| RuleCacheTraffic {
            rule: RuleId::parse(&format!("rule-{number}")).unwrap(),
            requests,
            unstored: (number % 2 == 0).then(|| ("set_cookie".to_owned(), 70)),
        };
        let size = CacheSize { bytes: 1 << 33, limit_bytes: 1 << 34, entries: 9 };
        let mut sent = CacheSummary { total: requests, rules: (0..64).map(rule).collect(), size };
        let mut left = 1_500;
        let message = message(&sent, &mut left).unwrap();
        assert!(left >= 1_100 && left + message.encoded_len() < 1_500, "{left}");
        let received = read(&message).unwrap();
        assert!(received.rules.len() >= 8);
        assert_eq!(super::message(&sent, &mut 20), None);
        sent.rules.truncate(received.rules.len());
        assert_eq!(received, sent);
    }
}
