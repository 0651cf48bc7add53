//! Reads load balancing settings from an encoded rule, without compiling the rule.

use std::collections::BTreeSet;

use tradewind_model::rule::balance::{RegionName, RegionPreference};
use tradewind_proto::v1 as proto;

use super::version::RuleVersion;

/// The sticky cookie of a rule.
#[derive(Debug)]
pub struct StickyUse {
    /// The cookie's name and path. A browser keeps one cookie for each such pair and host.
    pub cookie: (String, String),
    /// The targets and pools that the cookie can refer to.
    pub targets: BTreeSet<String>,
}

impl RuleVersion {
    /// The rule's sticky cookie, if it has one.
    pub fn sticky_use(&self) -> Option<StickyUse> {
        let message = if self.is_sticky { self.message()? } else { return None };
        let proto::Sticky { cookie, path, .. } = message.balance.as_ref()?.sticky.clone()?;
        let path = if path.is_empty() { "/".to_owned() } else { path };

        let identity = |target: &proto::Target| {
            let via = if target.via == "region" { &target.region } else { "" };
            format!("{} {via} {}", target.url, target.pool)
        };
        Some(StickyUse {
            cookie: (cookie, path),
            targets: message.targets.iter().map(identity).collect(),
        })
    }

    /// The entries of `balance.regions`.
    pub fn region_preferences(&self) -> Vec<RegionPreference> {
        let step =
            |step: &proto::RegionStep| step.regions.iter().map(|it| RegionName::of(it)).collect();
        let entry = |entry: &proto::RegionPreference| RegionPreference {
            steps: entry.r#use.iter().map(step).collect(),
            from: entry.from.clone(),
        };

        let balance = self.message().and_then(|message| message.balance.as_ref());
        balance.iter().flat_map(|balance| &balance.regions).map(entry).collect()
    }
}
