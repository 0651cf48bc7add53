//! Pools: named sets of targets. Any number of rules can add targets to a pool, or forward to it.
//!
//! This module has only the types. `matching/pools` *joins* a rule with its pools, which replaces
//! each reference to a pool by the pool's targets.

use std::num::NonZeroU32;
use std::sync::Arc;

use crate::ids::RuleId;
use crate::reports::traffic::RequestStats;
use crate::rule::{Action, Rule, Target};

/// Maximum bytes of a pool name: enough to name a Kubernetes service.
pub const POOL_NAME_BYTES: usize = 253;

/// Maximum pools that one rule can use.
pub const POOLS_PER_RULE: usize = 64;

/// The host of the placeholder target for a service without endpoints. The target has weight 0, so
/// it is never contacted. Nodes count the resulting 503 as a failure.
pub const NO_ENDPOINTS_HOST: &str = "no-endpoints.invalid";

/// The prefix of the group name that a pool's targets get. The space prevents collisions, because
/// the group names in rules cannot contain one.
const GROUP_PREFIX: &str = "pool ";

/// The name of a pool. Invariant: it consists of lower-case letters, digits and `-_./`, and starts
/// and ends with a letter or digit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PoolName(Arc<str>);

/// The targets that one rule adds to a pool.
#[derive(Clone, Debug, PartialEq)]
pub struct Pool {
    /// The name of the pool.
    pub name: PoolName,
    /// The targets to add, possibly none. Invariant: addresses are unique, and no target has a
    /// group.
    pub targets: Vec<Target>,
}

/// The pools that a rule uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsedPools {
    /// The entries of the rule's `targets` that name a pool, in order. Invariant: names are unique,
    /// and a parsed rule has at least one entry.
    pub entries: Vec<PoolEntry>,
    /// Where each of the rule's targets comes from. It is empty until the references to pools are
    /// replaced by their targets.
    pub origins: Vec<TargetOrigin>,
    /// How many targets of the pools were left out, because the rule would have too many.
    pub omitted: usize,
    /// The latencies and responses of targets that have left the pools since a node activated this
    /// version of the rule. A rollout judges the version by them, too.
    pub departed: Option<Box<RequestStats>>,
}

/// An entry of a rule's `targets` that refers to all targets of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolEntry {
    /// The name of the pool.
    pub name: PoolName,
    /// The combined weight of the pool's targets. With 0, they receive no traffic.
    pub weight: u32,
    /// The priority of the pool's targets. A target with a higher number of its own keeps that
    /// number.
    pub priority: u8,
    /// The capacity of each of the pool's targets that has none of its own.
    pub capacity: Option<NonZeroU32>,
    /// How many targets with a `url` the rule has before this entry.
    pub position: usize,
}

/// Where a target comes from, in a rule whose pools were replaced by their targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetOrigin {
    /// The target's pool, and the rule that added it to the pool. `None` for the rule's own
    /// targets.
    pub added_by: Option<(PoolName, RuleId)>,
    /// The number that identifies the target in traffic summaries. It is derived from the address,
    /// because pools can change a target's index without a new rule version.
    pub number: u32,
}

/// The region whose nodes prefer a rule to those with another `home`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    /// The name of the region. Invariant: lower case.
    pub region: Arc<str>,
    /// Whether the node that has activated the rule is in this region.
    pub is_here: bool,
}

impl PoolName {
    /// Parses a pool name. Returns `None` if the text is invalid.
    pub fn parse(text: &str) -> Option<PoolName> {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let is_valid = text.len() <= POOL_NAME_BYTES
            && text.bytes().next().is_some_and(is_plain)
            && text.bytes().last().is_some_and(is_plain)
            && text.bytes().all(|byte| is_plain(byte) || b"-_./".contains(&byte));
        is_valid.then(|| PoolName(text.into()))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The group name that the pool's targets get when they are inserted into a rule.
    pub fn group(&self) -> Arc<str> {
        format!("{GROUP_PREFIX}{self}").into()
    }
}

impl TargetOrigin {
    /// The number that identifies the target at `index`. `origins` is `None` for a rule without pools.
    pub(crate) fn number_of(origins: Option<&[TargetOrigin]>, index: usize) -> u32 {
        let origin = origins.and_then(|origins| origins.get(index));
        origin.map_or_else(|| u32::try_from(index).unwrap_or(u32::MAX), |origin| origin.number)
    }

    /// The inverse of `number_of`.
    pub(crate) fn index_of(origins: Option<&[TargetOrigin]>, number: u32) -> Option<usize> {
        match origins {
            Some(origins) => origins.iter().position(|origin| origin.number == number),
            None => usize::try_from(number).ok(),
        }
    }
}

impl Target {
    /// Whether the target comes from a pool.
    pub fn is_from_pool(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.starts_with(GROUP_PREFIX))
    }
}

impl Rule {
    /// The targets that the rule lists, either for forwarding or to add them to a pool.
    pub fn written_targets(&self) -> &[Target] {
        match &self.action {
            Action::Pool(pool) => &pool.targets,
            _ => self.targets(),
        }
    }

    /// The names of the pools that the rule uses.
    pub fn pool_names(&self) -> impl Iterator<Item = &PoolName> {
        self.pools.iter().flat_map(|pools| &pools.entries).map(|entry| &entry.name)
    }

    /// The pool of the target at `index`, and the rule that added it. Returns `None` if the target
    /// is not from a pool.
    pub fn added_by(&self, index: usize) -> Option<&(PoolName, RuleId)> {
        self.pools.as_ref()?.origins.get(index)?.added_by.as_ref()
    }

    /// The number that identifies the target at `index` in traffic summaries.
    pub fn number_of(&self, index: usize) -> u32 {
        TargetOrigin::number_of(self.pools.as_ref().map(|pools| &*pools.origins), index)
    }

    /// Looks up a target by its number in a traffic summary. This is the inverse of `number_of`.
    pub fn target_at(&self, index: u32) -> Option<&Target> {
        let origins = self.pools.as_ref().map(|pools| &*pools.origins);
        self.targets().get(TargetOrigin::index_of(origins, index)?)
    }

    /// Records whether the rule's `home` is `region`, the region of the activating node.
    pub fn locate_home(&mut self, region: &str) {
        if let Some(home) = &mut self.home {
            home.is_here = home.region.eq_ignore_ascii_case(region);
        }
    }

    /// Whether this node is in the rule's `home` region.
    pub fn is_at_home(&self) -> bool {
        self.home.as_ref().is_some_and(|home| home.is_here)
    }

    /// Whether the rule has a `home` other than this node's region.
    pub fn is_away(&self) -> bool {
        self.home.as_ref().is_some_and(|home| !home.is_here)
    }
}

impl std::fmt::Display for PoolName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}
