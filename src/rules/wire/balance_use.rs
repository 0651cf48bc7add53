//! Reads from the bytes of a rule what it says about choosing and reaching its targets, without compiling it.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use tradewind_model::rule::NAME_OF_HOST;
use tradewind_model::rule::balance::{RegionName, RegionPreference};
use tradewind_model::rule::extensions::VIA_FALLBACK;
use tradewind_proto::v1 as proto;

use super::format::{GROUPS_OF_WHEN, uses_groups_of_when};
use super::protection::newest;
use crate::schema::descriptor::rule_data;
use crate::schema::message::has_text;

/// The rule format that introduced priorities, regions and sticky cookies.
const BALANCE_FORMAT: u32 = 6;
/// The one that introduced `targetTls`.
const TARGET_TLS_FORMAT: u32 = 8;
/// The one that introduced `retry.hedge`.
const HEDGE_FORMAT: u32 = 9;
/// The one that introduced further retries, and options of health checks.
const RETRY_FORMAT: u32 = 10;
/// The one that introduced `clientHeaders`.
const CLIENT_HEADERS_FORMAT: u32 = 11;
/// The one that introduced `passthrough`.
const PASSTHROUGH_FORMAT: u32 = 13;
/// The one that introduced `accessLog`.
const ACCESS_LOG_FORMAT: u32 = 14;
/// The one that introduced `via: fallback`.
const FALLBACK_FORMAT: u32 = 15;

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
    let has_groups = uses_groups_of_when(&newest(data));
    let data = proto::RuleData::decode(newest(data)).ok()?;
    let (retry, balance) = (data.retry.unwrap_or_default(), data.balance.unwrap_or_default());
    let check = data.health.and_then(|health| health.active).unwrap_or_default();
    let any_target = |has: fn(&proto::Target) -> bool| data.targets.iter().any(has);
    let fields = [
        ("via: fallback", FALLBACK_FORMAT, any_target(|it| it.via == VIA_FALLBACK)),
        ("accessLog", ACCESS_LOG_FORMAT, data.filters.iter().any(|it| it.access_log.is_some())),
        ("passthrough", PASSTHROUGH_FORMAT, data.filters.iter().any(|it| it.passthrough.is_some())),
        (
            "clientHeaders",
            CLIENT_HEADERS_FORMAT,
            data.filters.iter().any(|it| it.client_headers.is_some()),
        ),
        ("a template with a group of when", GROUPS_OF_WHEN, has_groups),
        ("retry.methods", RETRY_FORMAT, !retry.methods.is_empty()),
        ("retry.grpcStatuses", RETRY_FORMAT, !retry.grpc_statuses.is_empty()),
        ("health.active.port", RETRY_FORMAT, check.port.is_some()),
        ("health.active.scheme", RETRY_FORMAT, !check.scheme.is_empty()),
        ("health.active.statuses", RETRY_FORMAT, !check.statuses.is_empty()),
        ("serverName: {host}", RETRY_FORMAT, any_target(|it| it.server_name == NAME_OF_HOST)),
        ("retry.hedge", HEDGE_FORMAT, retry.hedge.is_some()),
        ("targetTls", TARGET_TLS_FORMAT, data.filters.iter().any(|it| it.target_tls.is_some())),
        ("balance.regions", BALANCE_FORMAT, !balance.regions.is_empty()),
        ("balance.spillBelow", BALANCE_FORMAT, !balance.spill_below.is_empty()),
        ("balance.sticky", BALANCE_FORMAT, balance.sticky.is_some()),
        ("targets[].priority", BALANCE_FORMAT, any_target(|it| it.priority.is_some())),
        ("targets[].leaving", BALANCE_FORMAT, any_target(|it| it.leaving)),
    ];
    fields.into_iter().find_map(|(name, format, is_given)| is_given.then_some((name, format)))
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
