//! Reads load balancing settings from an encoded rule, without compiling the rule.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use tradewind_model::rule::balance::{RegionName, RegionPreference};
use tradewind_proto::v1 as proto;

use super::protection::newest;
use crate::schema::descriptor::rule_data;
use crate::schema::message::has_text;

/// The sticky cookie of a rule.
#[derive(Debug)]
pub struct StickyUse {
    /// The cookie's name and path. A browser keeps one cookie for each such pair and host.
    pub cookie: (String, String),
    /// The targets and pools that the cookie can refer to.
    pub targets: BTreeSet<String>,
}

/// Returns the sticky cookie of the newest version of a rule. For most rules without one, this
/// allocates nothing.
pub fn sticky_use(data: &Bytes) -> Option<StickyUse> {
    let data = newest(data);
    if !has_text(rule_data(), &data, &|name| name == "cookie") {
        return None;
    }

    let data = proto::RuleData::decode(data).ok()?;
    let proto::Sticky { cookie, path, .. } = data.balance?.sticky?;
    let path = if path.is_empty() { "/".to_owned() } else { path };

    let identity = |target: proto::Target| {
        let via = if target.via == "region" { &target.region } else { "" };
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
