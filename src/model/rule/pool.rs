//! Pools: names for targets, which any number of rules add to and any rule uses.
//!
//! These are the types. `routing/pools` joins a rule with the targets of its pools.

use std::sync::Arc;

use crate::ids::RuleId;
use crate::reports::traffic::Figures;
use crate::rule::{Action, Rule, Target};

/// The longest name of a pool, in bytes. It has room for the names of a Kubernetes service.
pub const POOL_NAME_BYTES: usize = 253;

/// The pools that one rule can use.
pub const POOLS_PER_RULE: usize = 64;

/// The first rule format with pools and `home`.
pub const POOLS_FORMAT: u32 = 6;

/// The host of the only target of a service without endpoints. With weight 0 it is never contacted, and
/// nodes of all releases count the 503 of its rule as a failure.
pub const NO_ENDPOINTS_HOST: &str = "no-endpoints.invalid";

/// Begins the group of a pool's targets. The groups that rules name have no spaces.
const GROUP_PREFIX: &str = "pool ";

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
    /// The entries of `targets` that name a pool, in their order. Invariant: no name twice, and
    /// never empty in a rule that was read.
    pub entries: Vec<PoolEntry>,
    /// Where each of the rule's targets comes from. It is empty until the pools are joined.
    pub origins: Vec<TargetOrigin>,
    /// How many targets of the pools were left out, because the rule would have too many.
    pub omitted: usize,
    /// The latencies and responses of targets that have left the pools since a node activated this
    /// version of the rule. A rollout judges the version by them, too.
    pub departed: Option<Box<Figures>>,
}

/// An entry of `targets` that stands for all targets of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolEntry {
    /// The pool.
    pub name: PoolName,
    /// The share of all of its targets together; 0 means none.
    pub weight: u32,
    /// The priority of its targets, unless they have a higher number themselves.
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

/// The region whose nodes prefer a rule to those with another `home`.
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

    /// The group that its targets have in a joined rule.
    pub fn group(&self) -> Arc<str> {
        format!("{GROUP_PREFIX}{self}").into()
    }
}

impl Target {
    /// Whether it has come into its rule through a pool.
    pub fn is_from_pool(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.starts_with(GROUP_PREFIX))
    }
}

impl Rule {
    /// The targets that are written in it: its own, or those that it adds to a pool.
    pub fn written_targets(&self) -> &[Target] {
        match &self.action {
            Action::Pool(pool) => &pool.targets,
            _ => self.targets(),
        }
    }

    /// The pools that it uses.
    pub fn pool_names(&self) -> impl Iterator<Item = &PoolName> {
        self.pools.iter().flat_map(|pools| &pools.entries).map(|entry| &entry.name)
    }

    /// The pool of the target at this index and the rule that added it, if it is from a pool.
    pub fn added_by(&self, index: usize) -> Option<&(PoolName, RuleId)> {
        self.pools.as_ref()?.origins.get(index)?.added_by.as_ref()
    }

    /// The number by which traffic summaries name the target at this index.
    pub fn place_of(&self, index: usize) -> u32 {
        let origin = self.pools.as_ref().and_then(|pools| pools.origins.get(index));
        origin.map_or_else(|| u32::try_from(index).unwrap_or(u32::MAX), |origin| origin.place)
    }

    /// The target that a traffic summary means by this number.
    pub fn target_at(&self, place: u32) -> Option<&Target> {
        let index = match &self.pools {
            Some(pools) => pools.origins.iter().position(|origin| origin.place == place)?,
            None => usize::try_from(place).ok()?,
        };
        self.targets().get(index)
    }

    /// Notes whether its `home` is the region of the node that activates it.
    pub fn locate_home(&mut self, region: &str) {
        if let Some(home) = &mut self.home {
            home.is_here = home.region.eq_ignore_ascii_case(region);
        }
    }

    /// Whether the node that has activated it is in its `home`.
    pub fn is_at_home(&self) -> bool {
        self.home.as_ref().is_some_and(|home| home.is_here)
    }

    /// Whether it has a `home`, and the node that has activated it is somewhere else.
    pub fn is_away(&self) -> bool {
        self.home.as_ref().is_some_and(|home| !home.is_here)
    }
}

impl std::fmt::Display for PoolName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}
