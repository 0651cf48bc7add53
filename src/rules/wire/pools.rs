//! Extracts pools and `home` from encoded rules, for the control plane.
//!
//! Nothing here compiles an expression. Most rules have none of these fields, and are recognised
//! without being decoded.

use bytes::Bytes;
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::rule::pool::{NO_ENDPOINTS_HOST, Pool, PoolName};
use tradewind_model::rule::{Action, Rule, Target};
use tradewind_proto::v1 as proto;

use super::document::decode_rule_data;
use super::protection::newest;
use super::rollout_proto::{shown, versions};
use crate::schema::descriptor::{WireValue, rule_data};

/// A summary of the targets of a rule that uses pools, or that represents a service without
/// endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolUse {
    /// The rule's pools, each with whether its weight is above 0.
    pub pools: Vec<(PoolName, bool)>,
    /// The number of targets with a `url`.
    pub own: usize,
    /// Whether any target with a `url` has a weight above 0.
    pub has_own_weight: bool,
    /// Whether this is an imported rule that receives only mirrored requests.
    pub is_mirror: bool,
    /// Whether the rule has `waitForTarget`, so that its pools may be scaled to zero.
    pub waits_for_target: bool,
}

/// The host suffix of imported rules that receive only mirrored requests. Every token for
/// `tradewind sync` may write rules for these hosts.
pub const MIRROR_HOST_SUFFIX: &str = ".mirror.owner.invalid";

/// A rule with `home`, reduced to what is compared with the rules of other regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomeRule {
    pub region: String,
    /// A digest that is equal for rules which match the same requests on the same nodes.
    pub requests: [u8; 32],
    /// A digest that is equal for rules which differ only in `home`.
    pub settings: [u8; 32],
}

/// A target of a pool, and the rule that added it.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PoolTarget {
    pub url: String,
    pub region: String,
    pub pool: String,
    pub added_by: String,
}

/// Whether a rule adds targets to a pool.
pub fn is_pool(data: &[u8]) -> bool {
    has_field(&shown(data), "pool")
}

/// The pool name and targets of a valid pool rule.
pub fn pool(data: &[u8]) -> Option<Pool> {
    if !is_pool(data) {
        return None;
    }
    match decode_rule_data(data).ok()?.action {
        Action::Pool(pool) => Some(pool),
        _ => None,
    }
}

/// The names of the pools that one version of a rule adds to or uses, as they are written.
pub fn named_pools(version: &[u8]) -> Vec<String> {
    if !has_field(version, "pool") && !uses_pools(version) {
        return Vec::new();
    }

    let data = proto::RuleData::decode(version).unwrap_or_default();
    let used = data.targets.into_iter().map(|target| target.pool).filter(|name| !name.is_empty());
    data.pool.map(|pool| pool.name).into_iter().chain(used).collect()
}

/// The name of the first pool-related field in any version of the rule. Releases from before pools
/// reject all of these fields.
pub fn pool_field(data: &Bytes) -> Option<&'static str> {
    versions(data).iter().find_map(|version| {
        let outer = ["pool", "home"].into_iter().find(|name| has_field(version, name));
        outer.or_else(|| uses_pools(version).then_some("targets[].pool"))
    })
}

/// Returns a `PoolUse` for each version of a rule that uses pools, or that has the placeholder for
/// a service without endpoints. A rule has two versions during a rollout.
pub fn pool_uses(data: &Bytes) -> Vec<PoolUse> {
    versions(data).iter().filter_map(|version| pool_use(version)).collect()
}

fn pool_use(data: &[u8]) -> Option<PoolUse> {
    let is_placeholder = |url: &str| url.contains(NO_ENDPOINTS_HOST);
    if !uses_pools(data) && !has_target_with(data, "url", is_placeholder) {
        return None;
    }

    let data = proto::RuleData::decode(data).ok().filter(|data| data.pool.is_none())?;
    let has_weight = |target: &proto::Target| target.weight != Some(0);
    let (own, entries): (Vec<_>, Vec<_>) = data.targets.iter().partition(|it| it.pool.is_empty());
    let entry = |target: &proto::Target| Some((PoolName::parse(&target.pool)?, has_weight(target)));

    Some(PoolUse {
        pools: entries.into_iter().filter_map(entry).collect(),
        is_mirror: data
            .r#match
            .iter()
            .flat_map(|it| &it.hosts)
            .any(|host| host.ends_with(MIRROR_HOST_SUFFIX)),
        waits_for_target: !data.wait_for_target.is_empty(),
        own: own.len(),
        has_own_weight: own.into_iter().any(has_weight),
    })
}

/// Summarises the newest version of a rule, if it has `home`.
pub fn home_rule(data: &Bytes) -> Option<HomeRule> {
    let data = newest(data);
    if !has_field(&data, "home") {
        return None;
    }

    let mut data = proto::RuleData::decode(data).ok()?;
    let region = std::mem::take(&mut data.home);
    let requests = proto::RuleData {
        r#match: data.r#match.clone(),
        nodes: data.nodes.clone(),
        site: data.site.as_ref().map(|_| Default::default()),
        maintenance: data.maintenance.as_ref().map(|_| Default::default()),
        ready: data.ready.as_ref().map(|_| Default::default()),
        ..proto::RuleData::default()
    };

    let digest = |data: &proto::RuleData| *blake3::hash(&data.encode_to_vec()).as_bytes();
    Some(HomeRule { region, requests: digest(&requests), settings: digest(&comparable(data)) })
}

/// Whether two rules are copies of one route, which two sources have written. That is so if they
/// differ only in `home`, or if they are equal and use pools. Such rules do not conflict.
pub fn is_same_route(one: &Bytes, other: &Bytes) -> bool {
    let one = newest(one);
    let other = newest(other);
    if one == other {
        return uses_pools(&one);
    }
    if !has_field(&one, "home") && !has_field(&other, "home") && !uses_pools(&one) {
        return false;
    }

    let read = |data: Bytes| proto::RuleData::decode(data).ok().map(comparable);
    read(one).is_some_and(|one| Some(one) == read(other))
}

/// The targets that a rule gained by being joined with its pools, each with the rule that added it.
pub fn pool_targets(joined: &Rule) -> Vec<PoolTarget> {
    let row = |(index, target): (usize, &Target)| {
        let (pool, added_by) = joined.added_by(index)?;
        Some(PoolTarget {
            url: target.address.to_string(),
            region: target.region.clone(),
            pool: pool.as_str().to_owned(),
            added_by: added_by.to_string(),
        })
    };
    joined.targets().iter().enumerate().filter_map(row).collect()
}

/// Clears the fields that differ between copies of one route: `home` and `forwardAuth.rule`. The
/// latter differs because each source writes its own rule for an auth service.
fn comparable(mut data: proto::RuleData) -> proto::RuleData {
    data.home.clear();
    for auth in data.filters.iter_mut().filter_map(|filter| filter.forward_auth.as_mut()) {
        auth.rule.clear();
    }
    data
}

fn uses_pools(version: &[u8]) -> bool {
    has_target_with(version, "pool", |_| true)
}

fn has_field(version: &[u8], name: &str) -> bool {
    rule_data().fields(version).any(|(field, _)| field.is_ok_and(|field| field.name == name))
}

/// Whether a target has a text field with this name and a value that is `wanted`.
fn has_target_with(version: &[u8], name: &str, wanted: impl Fn(&str) -> bool) -> bool {
    rule_data().fields(version).any(|(field, content)| {
        let target = field.ok().filter(|field| field.name == "targets").and_then(|it| it.message());
        let (Some(target), WireValue::Bytes(bytes)) = (target, content) else { return false };
        target.fields(bytes).any(|(field, content)| {
            let WireValue::Bytes(text) = content else { return false };
            field.is_ok_and(|field| field.name == name) && str::from_utf8(text).is_ok_and(&wanted)
        })
    })
}
