//! The fields of digests that JSON holds in standard types. Lists are cut to what readers accept.

use std::collections::BTreeMap;

use tradewind_model::ids::{PeerAddr, RuleId, Version};
use tradewind_model::limits;

use crate::convert::Field;
use crate::error::WireError;
use crate::{field, fields};

fields! {
    // A hash, which a JSON number would not hold exactly.
    u64 as String: |it| format!("{it:016x}"), |wire, name| {
        u64::from_str_radix(wire, 16).map_err(|_| WireError::Invalid(name))
    };
    PeerAddr as String: |it| it.to_string(), |wire, name| {
        PeerAddr::parse(wire).ok_or(WireError::Invalid(name))
    };
    Vec<RuleId> as Vec<String>: |ids| {
        ids.iter().take(limits::DIGEST_VERSIONS).map(RuleId::to_string).collect()
    }, |wire, name| {
        field::at_most(wire.len(), limits::DIGEST_VERSIONS, name)?;
        wire.iter().map(|id| field::rule_id(id)).collect()
    };
    Vec<(RuleId, Version)> as BTreeMap<String, u64>: |versions| {
        let versions = versions.iter().take(limits::DIGEST_VERSIONS);
        versions.map(|(id, version)| (id.to_string(), version.get())).collect()
    }, |wire, name| {
        field::at_most(wire.len(), limits::DIGEST_VERSIONS, name)?;
        wire.iter().map(|(id, number)| Ok((field::rule_id(id)?, field::version(*number)?))).collect()
    };
}
