//! The inputs of a choice between targets: the candidates, and the criteria of the rule and the
//! request.
//!
//! This file only defines types. `pick` makes the choice.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;
use tradewind_model::rule::sets::SetNumber;
use tradewind_model::rule::{Balance, Outlier};

use crate::state::cell::TargetCell;
use crate::state::rule_cells::RuleCells;

/// One target of a rule, or one replica of a target.
///
/// The replicas of a host name are adjacent in a list of candidates. Each has the weight, the set
/// and the identity of the name.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The target's latency, load and health.
    pub cell: &'a TargetCell,
    /// The cell of the host name, if the candidate is a replica.
    pub name: Option<&'a TargetCell>,
    /// The target's relative share of the traffic; 0 means no traffic.
    pub weight: u32,
    /// The set that the target belongs to, or `None` if the rule has only one set.
    pub set: Option<SetNumber>,
    /// A hash of the target's URL, which is the same at every node.
    pub identity: u64,
    /// A hash that distinguishes this replica from the other replicas of its host name.
    pub replica_identity: u64,
    /// A hash of the pool's name, if the target's set is a pool.
    pub pool_identity: Option<u64>,
    /// Whether the target fails the rule's health check.
    pub down: bool,
    /// If set, the target is used only when no other target in this scope is available. This
    /// applies before its first health check, for example.
    pub last_resort: Option<LastResortScope>,
    /// Whether the hash policy skips the target while it has far more than its share of the
    /// requests (`balance.boundedLoad`).
    pub has_load_bound: bool,
    /// The target's open requests divided by its `capacity`, or 0 if it has none. The replicas of a
    /// host name all have the same value.
    pub usage: f32,
    /// Whether the target's set is a named group, which keeps its share while targets are full.
    pub is_in_named_group: bool,
}

/// Which targets are preferred to a target of last resort. The narrowest scope sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LastResortScope {
    /// The other replicas of the same host name.
    Name,
    /// The other targets of the same set.
    Set,
    /// All other targets of the same priority.
    Priority,
}

impl<'a> Candidate<'a> {
    /// A target with the weight 1, in a rule that has neither sets nor checks.
    #[inline]
    pub fn new(cell: &'a TargetCell) -> Candidate<'a> {
        Candidate {
            cell,
            name: cell.name(),
            weight: 1,
            set: None,
            identity: 0,
            replica_identity: 0,
            pool_identity: None,
            down: false,
            last_resort: None,
            has_load_bound: false,
            usage: 0.0,
            is_in_named_group: false,
        }
    }

    /// Like `new`, but uses the rule's own cell for a target at which the rule has had errors.
    #[inline]
    pub fn seen_by(rule: &'a RuleCells, shared: &'a TargetCell) -> Candidate<'a> {
        let name = shared.name().map(|name| rule.of(name));
        Candidate { name, ..Candidate::new(rule.of(shared)) }
    }

    /// Whether the target may receive requests, given its health check, its own ejection and the
    /// ejection of its host name.
    #[inline]
    pub fn availability(&self, now: Moment) -> Availability {
        if self.down { Availability::Down } else { self.cell.availability_in(self.name, now) }
    }

    /// Whether the target is down, or has had no success since it or its host name was ejected.
    pub fn is_out_of_service(&self) -> bool {
        let after_every_pause = Moment::from_nanos(u64::MAX / 2);
        matches!(self.availability(after_every_pause), Availability::Down | Availability::HalfOpen)
    }

    /// Whether the target's open requests have reached its `capacity`.
    pub(crate) fn is_at_capacity(&self) -> bool {
        self.usage >= 1.0
    }

    /// Whether the target has a weight and belongs to `set`. `None` matches every set.
    pub(crate) fn counts_in(&self, set: Option<SetNumber>) -> bool {
        self.weight > 0 && (set.is_none() || self.set == set)
    }

    /// Whether both candidates are replicas of the same host name.
    pub(crate) fn is_sibling_of(&self, other: &Candidate<'_>) -> bool {
        self.name.zip(other.name).is_some_and(|(own, other)| own.key() == other.key())
    }

    /// Whether the target is ejected for a fault that affects all clients.
    pub fn fails_for_everybody(&self, now: Moment) -> bool {
        self.cell.ejections_in(self.name, now).any(|it| it.concerns_everybody(now))
    }

    /// The remaining time of the target's ejection.
    pub(crate) fn pause(&self, now: Moment) -> Duration {
        self.cell.ejections_in(self.name, now).map(|it| it.pause(now)).max().unwrap_or_default()
    }
}

/// The settings of the rule and the key of the request that determine a choice.
#[derive(Clone, Copy, Debug)]
pub struct Criteria<'a> {
    /// The rule's policy.
    pub balance: &'a Balance,
    /// The rule's settings for ejecting targets.
    pub outlier: &'a Outlier,
    /// The request's key for the hash policy. Requests without a key are balanced by open requests.
    pub key: Option<u64>,
}

impl Criteria<'_> {
    /// Whether the policy binds the request to one target.
    pub(super) fn is_binding(&self) -> bool {
        self.hash_key().is_some() || matches!(self.balance, Balance::First)
    }

    /// The request's key, if the rule uses the hash policy.
    pub(super) fn hash_key(&self) -> Option<u64> {
        if matches!(self.balance, Balance::Hash(_)) { self.key } else { None }
    }
}

/// Why no target can receive a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoneReady {
    /// The rule has no target with a weight above 0.
    NoWeight,
    /// Every target fails its health check.
    AllDown,
    /// Every remaining target was already tried for this request.
    AllTried,
}
