//! Reads from the bytes of a rule what it says about levels, hedging and sticky cookies, without compiling it.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use tradewind_model::rule::balance::{RegionName, RegionPreference};
use tradewind_proto::v1 as proto;

use super::protection::newest;
use crate::schema::descriptor::rule_data;
use crate::schema::message::has_text;

/// The rule format that introduced priorities, regions and sticky cookies.
const BALANCE_FORMAT: u32 = 6;
/// The one that introduced `targetTls`.
const TARGET_TLS_FORMAT: u32 = 8;
/// The one that introduced `retry.hedge`.
const HEDGE_FORMAT: u32 = 9;

/// The sticky cookie of a rule.
#[derive(Debug)]
pub struct StickyUse {
    /// Its name and its path. A browser keeps one cookie for each such pair and host.
    pub cookie: (String, String),
    /// The targets and pools that it can name.
    pub targets: BTreeSet<String>,
}

/// The newest field that a rule has for choosing and reaching its targets, with its format.
pub fn balance_field(data: &Bytes) -> Option<(&'static str, u32)> {
    let data = proto::RuleData::decode(newest(data)).ok()?;
    if data.retry.is_some_and(|retry| retry.hedge.is_some()) {
        return Some(("retry.hedge", HEDGE_FORMAT));
    }
    if data.filters.iter().any(|filter| filter.target_tls.is_some()) {
        return Some(("targetTls", TARGET_TLS_FORMAT));
    }
    let balance = data.balance.unwrap_or_default();
    let fields = [
        ("balance.regions", !balance.regions.is_empty()),
        ("balance.spillBelow", !balance.spill_below.is_empty()),
        ("balance.sticky", balance.sticky.is_some()),
        ("targets[].priority", data.targets.iter().any(|target| target.priority.is_some())),
        ("targets[].leaving", data.targets.iter().any(|target| target.leaving)),
    ];
    fields.into_iter().find_map(|(name, is_given)| is_given.then_some((name, BALANCE_FORMAT)))
}

/// The sticky cookie of the newest version of a rule. It allocates nothing for most rules without one.
pub fn sticky_use(data: &Bytes) -> Option<StickyUse> {
    let data = newest(data);
    if !has_text(rule_data(), &data, &|name| name == "cookie") {
        return None;
    }
    let data = proto::RuleData::decode(data).ok()?;
    let proto::Sticky { cookie, path, .. } = data.balance?.sticky?;
    let path = if path.is_empty() { "/".to_owned() } else { path };
    let identity = |target: proto::Target| {
        let via = if target.via.is_empty() { "" } else { &target.region };
        format!("{} {via} {}", target.url, target.pool)
    };
    Some(StickyUse {
        cookie: (cookie, path),
        targets: data.targets.into_iter().map(identity).collect(),
    })
}

/// The entries of `balance.regions`.
pub fn region_preferences(balance: proto::Balance) -> Vec<RegionPreference> {
    let step =
        |step: &proto::RegionStep| step.regions.iter().map(|it| RegionName::of(it)).collect();
    let entry = |entry: proto::RegionPreference| RegionPreference {
        steps: entry.r#use.iter().map(step).collect(),
        from: entry.from,
    };
    balance.regions.into_iter().map(entry).collect()
}
