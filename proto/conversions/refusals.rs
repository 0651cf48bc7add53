//! The refusals in a traffic summary as a protobuf message.
//!
//! Causes that do not fit are left out from the end of their list, but the first is always sent.
//! Causes of later releases are skipped.

use tradewind_model::ids::RuleId;
use tradewind_model::reports::clients::{ClientSample, ClientSet, EMPTY_SLOT, SAMPLE_SLOTS};
use tradewind_model::reports::refusal::{
    RefusalCause, RefusalReason, RefusalSummary, Refusals, RuleRefusals, SiteRequests,
    StatusClasses,
};

use super::values::parsed;
use crate::codecs::{AsIs, EmptyIsNone, Fitting};
use crate::convert::Field;
use crate::{codecs, field, fields, message, v1 as proto};

/// The room for the refusals of all rules together.
const CAUSES_BYTES: usize = 200;
/// The room for the causes of one rule.
const RULE_CAUSES_BYTES: usize = 160;

message!(RefusalSummary {
    refused,
    by_status: StatusClasses { 0: by_status },
    causes = KnownCauses(CAUSES_BYTES),
    has_more_sites: more_sites,
});
message!((RuleId, RuleRefusals) as proto::RuleRefusals {
    0: rule,
    1: RuleRefusals { answered, causes = KnownCauses(RULE_CAUSES_BYTES), limited },
});
message!(Refusals {
    reason: RefusalReason { cause, by = EmptyIsNone },
    requests,
    clients: ClientSet { 0: clients = AsIs },
});
message!((RuleId, SiteRequests) as proto::SiteTraffic {
    0: site,
    1: SiteRequests { answered, failed, refused },
});

parsed!(as_str: RefusalCause);

fields! {
    // Each used slot, with its index in the upper half.
    ClientSample as Vec<u32>: |it| {
        let slots = (0..).zip(it.0).filter(|(_, value)| *value != EMPTY_SLOT);
        slots.map(|(slot, value): (u32, u16)| slot << 16 | u32::from(value)).collect()
    }, |wire, name| {
        let mut sample = ClientSample::default();
        for entry in wire {
            let slot = (entry >> 16) as usize;
            field::at_most(slot + 1, SAMPLE_SLOTS, name)?;
            sample.0[slot] = (entry & 0xffff) as u16;
        }
        Ok(sample)
    };
}

/// Like `Fitting`, and readers skip the causes that they do not know.
struct KnownCauses(usize);

codecs! {
    KnownCauses(bytes), Vec<Refusals> as Vec<proto::Refusals>:
        |all| Fitting(*bytes).write(all),
        |wire, name| {
            let known = wire.iter().filter(|one| RefusalCause::parse(&one.cause).is_some());
            known.map(|one| Refusals::from_wire(one, name)).collect()
        };
}
