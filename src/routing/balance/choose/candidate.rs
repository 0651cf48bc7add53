//! What a choice between targets is made from: the candidates, and what the rule and the request say.
//!
//! Types only; `pick` chooses.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::rule::{Balance, Outlier};

use crate::balance::state::cell::{Standing, TargetCell};
use crate::balance::state::rule_cells::RuleCells;
use crate::balance::state::selector::SetNumber;

/// One target of a rule, or one replica of a target. The replicas of a name stand next to each other, and
/// each has the weight, the set and the identity of the name.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// Its numbers.
    pub cell: &'a TargetCell,
    /// Those of its name, if it is a replica.
    pub name: Option<&'a TargetCell>,
    /// Its share; 0 means no traffic.
    pub weight: u32,
    /// The set that it shares its traffic in; none where its rule has one.
    pub set: Option<SetNumber>,
    /// A hash of its URL, which is the same at every node.
    pub identity: u64,
    /// A hash that tells it from the other replicas of its name.
    pub replica_identity: u64,
    /// A hash of the name of its pool, if its set is a pool.
    pub pool_identity: Option<u64>,
    /// Whether the rule's own check says that it is down.
    pub down: bool,
    /// It is used only if no other target in this scope is available, as before its first check.
    pub last_resort: Option<Scope>,
    /// Whether a hash passes it over while it has far more than its share (`balance.boundedLoad`).
    pub has_load_bound: bool,
}

/// The targets that are preferred to a last resort, the fewest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The other replicas of its name.
    Name,
    /// The other targets of its set.
    Set,
    /// All other targets of its priority.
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
        }
    }

    /// The same as a rule with these cells sees it.
    #[inline]
    pub fn seen_by(rule: &'a RuleCells, shared: &'a TargetCell) -> Candidate<'a> {
        let name = shared.name().map(|name| rule.of(name));
        Candidate { name, ..Candidate::new(rule.of(shared)) }
    }

    /// Whether it may be sent to, by its check, its own ejection and that of its name.
    #[inline]
    pub fn standing(&self, now: Moment) -> Standing {
        if self.down { Standing::Down } else { self.cell.standing_in(self.name, now) }
    }

    /// Whether it is down, or has had no success since it or its name was ejected.
    pub fn is_out_of_service(&self) -> bool {
        let after_every_pause = Moment::from_nanos(u64::MAX / 2);
        matches!(self.standing(after_every_pause), Standing::Down | Standing::HalfOpen)
    }

    /// Whether it has part in the traffic of this set; none means the rule's.
    pub(crate) fn counts_in(&self, set: Option<SetNumber>) -> bool {
        self.weight > 0 && (set.is_none() || self.set == set)
    }

    /// Whether both are replicas of one name.
    pub(crate) fn is_sibling_of(&self, other: &Candidate<'_>) -> bool {
        self.name.zip(other.name).is_some_and(|(own, other)| own.key() == other.key())
    }

    /// Whether it is ejected for a fault that all of its visitors would meet.
    pub fn fails_for_everybody(&self, now: Moment) -> bool {
        self.cell.ejections_in(self.name, now).any(|it| it.concerns_everybody(now))
    }

    /// What is left of its ejection.
    pub(crate) fn pause(&self, now: Moment) -> Duration {
        self.cell.ejections_in(self.name, now).map(|it| it.pause(now)).max().unwrap_or_default()
    }
}

/// What a choice goes by.
#[derive(Clone, Copy, Debug)]
pub struct Criteria<'a> {
    /// The rule's policy.
    pub balance: &'a Balance,
    /// The rule's idea of failing.
    pub outlier: &'a Outlier,
    /// Of the request, for the hash policy; a request without one goes where least is under way.
    pub key: Option<u64>,
}

impl Criteria<'_> {
    /// Whether the policy binds the request to one target.
    pub(super) fn is_binding(&self) -> bool {
        self.hash_key().is_some() || matches!(self.balance, Balance::First)
    }

    /// The client's key, if that decides where it goes.
    pub(super) fn hash_key(&self) -> Option<u64> {
        self.key.filter(|_| matches!(self.balance, Balance::Hash(_)))
    }
}

/// Why no target may be sent to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoneReady {
    /// Every one has weight 0, or there is none.
    NoWeight,
    /// Every one fails its health check.
    AllDown,
    /// Every one that is left was tried for this request already.
    AllTried,
}
