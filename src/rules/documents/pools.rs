//! The pools and the `home` of one version of a rule, for the control plane.

use bytes::Bytes;
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_model::rule::pool::{Pool, PoolName};
use tradewind_model::rule::{Action, Rule, Target};
use tradewind_proto::v1 as proto;

use super::document::decode_rule_data;
use super::version::RuleVersion;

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

impl RuleVersion {
    /// The pool name and targets of a valid pool rule.
    pub fn pool(&self) -> Option<Pool> {
        if !self.is_pool {
            return None;
        }
        match decode_rule_data(self.bytes()).ok()?.action {
            Action::Pool(pool) => Some(pool),
            _ => None,
        }
    }

    /// The names of the pools that the rule adds to or uses, as they are written.
    pub fn named_pools(&self) -> Vec<String> {
        let message = if self.is_pool || self.uses_pools { self.message() } else { None };
        let Some(message) = message else { return Vec::new() };

        let used = message.targets.iter().map(|it| &it.pool).filter(|name| !name.is_empty());
        message.pool.iter().map(|pool| &pool.name).chain(used).cloned().collect()
    }

    /// Summarises the targets of a rule that uses pools, or that has the placeholder for a service
    /// without endpoints.
    pub fn pool_use(&self) -> Option<PoolUse> {
        if self.is_pool || !self.uses_pools && !self.has_placeholder {
            return None;
        }

        let message = self.message()?;
        let has_weight = |target: &proto::Target| target.weight != Some(0);
        let (own, entries): (Vec<_>, Vec<_>) =
            message.targets.iter().partition(|it| it.pool.is_empty());
        let entry = |it: &proto::Target| Some((PoolName::parse(&it.pool)?, has_weight(it)));
        let mut hosts = message.r#match.iter().flat_map(|it| &it.hosts);

        Some(PoolUse {
            pools: entries.into_iter().filter_map(entry).collect(),
            is_mirror: hosts.any(|host| host.ends_with(MIRROR_HOST_SUFFIX)),
            waits_for_target: !message.wait_for_target.is_empty(),
            own: own.len(),
            has_own_weight: own.into_iter().any(has_weight),
        })
    }

    /// Summarises the rule, if it has `home`.
    pub fn home_rule(&self) -> Option<HomeRule> {
        let message = if self.has_home { self.message()? } else { return None };
        let requests = proto::RuleData {
            r#match: message.r#match.clone(),
            nodes: message.nodes.clone(),
            site: message.site.as_ref().map(|_| Default::default()),
            maintenance: message.maintenance.as_ref().map(|_| Default::default()),
            ready: message.ready.as_ref().map(|_| Default::default()),
            ..proto::RuleData::default()
        };

        let digest = |data: &proto::RuleData| *blake3::hash(&data.encode_to_vec()).as_bytes();
        Some(HomeRule {
            region: message.home.clone(),
            requests: digest(&requests),
            settings: digest(&comparable(message)),
        })
    }
}

/// Whether the newest versions of two rules are copies of one route, which two sources have
/// written. That is so if they differ only in `home`, or if they are equal and use pools. Such
/// rules do not conflict.
pub fn is_same_route(one: &Bytes, other: &Bytes) -> bool {
    let one = RuleVersion::newest(one);
    let other = RuleVersion::newest(other);
    if one.bytes() == other.bytes() {
        return one.uses_pools;
    }
    if !one.has_home && !other.has_home && !one.uses_pools {
        return false;
    }

    let messages = one.message().zip(other.message());
    messages.is_some_and(|(one, other)| comparable(one) == comparable(other))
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
fn comparable(data: &proto::RuleData) -> proto::RuleData {
    let mut data = data.clone();
    data.home.clear();
    for auth in data.filters.iter_mut().filter_map(|filter| filter.forward_auth.as_mut()) {
        auth.rule.clear();
    }
    data
}
