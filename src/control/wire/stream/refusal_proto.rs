//! The refusals in a traffic summary as a protobuf message of bounded size.
//!
//! Each list has its own share of the room, and what does not fit is left out from its end. The
//! first entry of a list is always sent. Causes of later releases are skipped.

use tradewind_model::ids::RuleId;
use tradewind_model::reports::clients::{ClientSample, ClientSet, EMPTY_SLOT, SAMPLE_SLOTS};
use tradewind_model::reports::refusal::{
    RefusalCause, RefusalReason, RefusalSummary, Refusals, RuleRefusals, SiteRequests,
    StatusClasses,
};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};

use super::fitting::fitting;

/// The room for the refusals of all rules together, for those of each rule, and for sites.
const CAUSES_BYTES: usize = 200;
const RULES_BYTES: usize = 440;
const SITES_BYTES: usize = 200;
/// The room for the causes of one rule.
const RULE_CAUSES_BYTES: usize = 160;

/// The message, of less than 1 KiB.
pub(super) fn message(summary: &RefusalSummary) -> proto::RefusalSummary {
    let sites = fitting(summary.sites.iter().map(site_message), SITES_BYTES);
    proto::RefusalSummary {
        refused: summary.refused,
        by_status: summary.by_status.0.to_vec(),
        causes: fitting(summary.causes.iter().map(refusals_message), CAUSES_BYTES),
        rules: fitting(summary.rules.iter().map(rule_message), RULES_BYTES),
        more_sites: summary.has_more_sites || sites.len() < summary.sites.len(),
        sites,
    }
}

/// Reads the message.
pub(super) fn read(message: &proto::RefusalSummary) -> Result<RefusalSummary, WireError> {
    let mut by_status = StatusClasses::default();
    for (class, count) in by_status.0.iter_mut().zip(&message.by_status) {
        *class = field::number(*count, "by_status")?;
    }
    Ok(RefusalSummary {
        refused: field::number(message.refused, "refused")?,
        by_status,
        causes: read_causes(&message.causes)?,
        rules: message.rules.iter().map(read_rule).collect::<Result<_, _>>()?,
        sites: message.sites.iter().map(read_site).collect::<Result<_, _>>()?,
        has_more_sites: message.more_sites,
    })
}

fn refusals_message(refusals: &Refusals) -> proto::Refusals {
    proto::Refusals {
        cause: refusals.reason.cause.as_str().to_owned(),
        by: refusals.reason.by.as_ref().map(RuleId::to_string).unwrap_or_default(),
        requests: refusals.requests,
        clients: refusals.clients.0,
    }
}

fn read_causes(messages: &[proto::Refusals]) -> Result<Vec<Refusals>, WireError> {
    let mut causes = Vec::new();
    for message in messages {
        let Some(cause) = RefusalCause::parse(&message.cause) else { continue };
        let by = if message.by.is_empty() { None } else { Some(field::rule_id(&message.by)?) };
        causes.push(Refusals {
            reason: RefusalReason { cause, by },
            requests: field::number(message.requests, "requests")?,
            clients: ClientSet(message.clients),
        });
    }
    Ok(causes)
}

fn rule_message(rule: &RuleRefusals) -> proto::RuleRefusals {
    let slots = (0..).zip(rule.limited.0).filter(|(_, value)| *value != EMPTY_SLOT);
    proto::RuleRefusals {
        rule: rule.rule.to_string(),
        answered: rule.answered,
        causes: fitting(rule.causes.iter().map(refusals_message), RULE_CAUSES_BYTES),
        limited: slots.map(|(slot, value): (u32, u16)| slot << 16 | u32::from(value)).collect(),
    }
}

fn read_rule(message: &proto::RuleRefusals) -> Result<RuleRefusals, WireError> {
    let mut limited = ClientSample::default();
    for entry in &message.limited {
        let slot = (entry >> 16) as usize;
        field::at_most(slot + 1, SAMPLE_SLOTS, "limited")?;
        limited.0[slot] = (entry & 0xffff) as u16;
    }
    Ok(RuleRefusals {
        rule: field::rule_id(&message.rule)?,
        answered: field::number(message.answered, "answered")?,
        causes: read_causes(&message.causes)?,
        limited,
    })
}

fn site_message((site, requests): &(RuleId, SiteRequests)) -> proto::SiteTraffic {
    let SiteRequests { answered, failed, refused } = *requests;
    proto::SiteTraffic { site: site.to_string(), answered, failed, refused }
}

fn read_site(message: &proto::SiteTraffic) -> Result<(RuleId, SiteRequests), WireError> {
    let requests = SiteRequests {
        answered: field::number(message.answered, "answered")?,
        failed: field::number(message.failed, "failed")?,
        refused: field::number(message.refused, "refused")?,
    };
    Ok((field::rule_id(&message.site)?, requests))
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tradewind_model::samples;

    use super::*;

    fn summary(entries: usize, id_bytes: usize) -> RefusalSummary {
        let id = |number: usize| samples::id(&format!("{number:0id_bytes$}"));
        let refusals = |number| Refusals {
            reason: RefusalReason { cause: RefusalCause::ConcurrencyLimit, by: Some(id(number)) },
            requests: 1 << 30,
            clients: ClientSet(u64::MAX),
        };
        let causes: Vec<Refusals> = (0..entries).map(refusals).collect();
        let rule = |number| RuleRefusals {
            rule: id(number),
            answered: 1 << 31,
            causes: causes.clone(),
            limited: ClientSample([0xfffc; SAMPLE_SLOTS]),
        };
        let requests = SiteRequests { answered: 1 << 31, failed: 1 << 20, refused: 1 << 30 };
        RefusalSummary {
            refused: 1 << 30,
            by_status: StatusClasses([1 << 30, 2, 1 << 30, 4]),
            rules: (0..entries).map(rule).collect(),
            sites: (0..entries).map(|number| (id(number), requests)).collect(),
            causes,
            has_more_sites: false,
        }
    }

    #[test]
    fn refusals_are_read_as_they_were_written() {
        for summary in [summary(2, 8), RefusalSummary::default()] {
            assert_eq!(read(&message(&summary)).unwrap(), summary);
        }
    }

    #[test]
    fn the_first_entries_of_long_lists_take_less_than_1_kib() {
        for id_bytes in [2, 20, 60, 128] {
            let all = summary(64, id_bytes);
            let sent = message(&all);
            assert!(sent.encoded_len() < 1_024, "{id_bytes}: {}", sent.encoded_len());
            let received = read(&sent).unwrap();
            assert_eq!(received.rules[0].causes[0], all.rules[0].causes[0]);
            assert_eq!((received.refused, received.has_more_sites), (all.refused, true));
        }
    }

    #[test]
    fn a_later_cause_is_skipped_and_a_slot_beyond_the_sample_is_refused() {
        let mut sent = message(&summary(2, 8));
        sent.causes[0].cause = "later".to_owned();
        assert_eq!(read(&sent).unwrap().causes.len(), 1);
        sent.rules[0].limited.push(32 << 16);
        assert!(read(&sent).is_err());
    }
}
