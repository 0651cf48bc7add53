//! Pools: names for targets, which any number of rules add to and any rule uses.
//!
//! These are the types. `routing/pools` joins a rule with the targets of its pools.

use std::sync::Arc;

use super::ids::RuleId;
use super::rule::Target;

/// The longest name of a pool, in bytes. It has room for the names of a Kubernetes service.
pub const POOL_NAME_BYTES: usize = 253;

/// The pools that one rule can use.
pub const POOLS_PER_RULE: usize = 64;

/// The name of a pool. Invariant: lower-case letters, digits and, inside, any of `-_./`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PoolName(Arc<str>);

/// What one rule adds to a pool.
#[derive(Clone, Debug, PartialEq)]
pub struct Pool {
    /// The pool.
    pub name: PoolName,
    /// May be empty. Invariant: no address twice, and no target has a group.
    pub targets: Vec<Target>,
}

/// The pools that a rule uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsedPools {
    /// The entries of `targets` that name a pool, in their order. Invariant: never empty, and no
    /// name twice.
    pub entries: Vec<PoolEntry>,
    /// Where each of the rule's targets comes from. It is empty until the pools are joined.
    pub origins: Vec<TargetOrigin>,
    /// How many targets of the pools were left out, because the rule would have too many.
    pub omitted: usize,
}

/// An entry of `targets` that stands for all targets of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolEntry {
    /// The pool.
    pub name: PoolName,
    /// The share of all of its targets together; 0 means none.
    pub weight: u32,
    /// Added to the priority of each of its targets.
    pub priority: u8,
    /// How many targets with a `url` the rule has before this entry.
    pub position: usize,
}

/// Where a target of a joined rule comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetOrigin {
    /// The pool and the rule that added the target to it; none for a target of the rule itself.
    pub added_by: Option<(PoolName, RuleId)>,
    /// The number by which traffic summaries name the target. It depends on the address alone,
    /// because the positions of targets change while the version of the rule stays the same.
    pub place: u32,
}

/// The region whose nodes prefer a rule to others that match equally.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    /// The name of the region. Invariant: lower case.
    pub region: Arc<str>,
    /// Whether the node that has activated the rule is in this region.
    pub is_here: bool,
}

impl PoolName {
    /// The name, if the text is one.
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
}

impl std::fmt::Display for PoolName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}
