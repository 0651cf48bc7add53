//! What a choice between targets is made from: the candidates, and what the rule and the request say.
//!
//! Types only; `pick` chooses.

use tradewind_model::moment::Moment;
use tradewind_model::rule::{Balance, Outlier};

use crate::balance::state::cell::{Standing, TargetCell};
use crate::balance::state::selector::SetNumber;

/// One target of a rule.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// Its numbers.
    pub cell: &'a TargetCell,
    /// Its share; 0 means no traffic.
    pub weight: u32,
    /// The set that it shares its traffic in; none where its rule has one.
    pub set: Option<SetNumber>,
    /// The same at every node, for its address.
    pub identity: u64,
    /// Whether the rule's own check says that it is down.
    pub down: bool,
    /// Whether it is used only if no other target of its priority is available, as before its first check.
    pub is_last_resort: bool,
}

impl Candidate<'_> {
    /// Whether it has part in the traffic of this set; none means the rule's.
    pub(crate) fn counts_in(&self, set: Option<SetNumber>) -> bool {
        self.weight > 0 && (set.is_none() || self.set == set)
    }

    pub(crate) fn standing(&self, now: Moment) -> Standing {
        if self.down { Standing::Down } else { self.cell.standing(now) }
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
