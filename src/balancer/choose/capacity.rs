//! Sends requests elsewhere while their targets are at their `capacity`.
//!
//! A request first gets its priority and its set as if no target had a capacity, so a canary
//! receives no overflow. It then goes to a target of that set that has room. If there is none, the
//! same steps are repeated for each later priority. The limit is soft: if no target has room, the
//! request stays with its first set.

use rand::{Rng, RngExt};
use tradewind_model::rule::sets::SetNumber;

use super::candidate::LastResortScope;
use super::eligible::Targets;
use super::fitness::Fitness;
use super::narrow::BalanceChoice;
use super::sets::Turn;
use crate::state::selector::Selector;

/// The choice at a later priority, with the request's set and turn there.
pub(super) type Overflow<'a> = (BalanceChoice<'a>, Option<SetNumber>, Option<Turn>);

impl<'a> BalanceChoice<'a> {
    /// Removes the full targets from `members` and returns them, unless no other member has room.
    pub(super) fn skip_full(&self, members: &mut Targets) -> Vec<usize> {
        let full: Vec<usize> = members.iter().copied().filter(|at| self.is_full(*at)).collect();
        if full.is_empty() || !members.iter().any(|at| self.has_room(*at)) {
            return Vec::new();
        }

        members.retain(|at| !self.is_full(*at));
        full
    }

    /// Finds a later priority that has room, if the request's `set` is full.
    pub(super) fn overflow(
        &self,
        set: Option<SetNumber>,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Option<Overflow<'a>> {
        if !self.in_use.iter().any(|at| self.is_full(*at)) {
            return None;
        }
        let members = self.members_in_use(set);
        if members.iter().any(|at| self.has_room(*at))
            || !members.iter().any(|at| self.is_full(*at))
        {
            return None;
        }

        let mut later = self.next_priority()?;
        loop {
            // Draw the turn at random. If it advanced the rotation, it would distort the shares of
            // the first priority.
            let (set, turn) = later.select_set(Some(rng.random()), selector, rng);
            if later.members_in_use(set).iter().any(|at| later.has_room(*at)) {
                return Some((later, set, turn));
            }
            later = later.next_priority()?;
        }
    }

    /// The same choice among the targets of the next priority that has any room.
    fn next_priority(&self) -> Option<BalanceChoice<'a>> {
        let rank = |at: usize| self.level(at).rank();
        let last = self.in_use.iter().copied().map(rank).max()?;
        let with_room = self.members(None).filter(|at| self.has_room(*at));
        let next = with_room.map(rank).filter(|next| *next > last).min()?;

        let mut in_use: Targets = self.members(None).filter(|at| rank(*at) == next).collect();
        self.skip_last_resorts(&mut in_use, Fitness::Open, LastResortScope::Priority);
        Some(BalanceChoice { in_use, ..self.clone() })
    }

    /// Whether the request should avoid a target because of its capacity. A request with a hash key
    /// stays, unless the rule bounds the load.
    fn is_full(&self, index: usize) -> bool {
        let candidate = &self.candidates[index];
        candidate.is_at_capacity && (candidate.has_load_bound || self.criteria.hash_key().is_none())
    }

    /// Whether a target can take a request that others have no room for. That includes the trial
    /// after an ejection, because a standby gets no other requests that could end it.
    fn has_room(&self, index: usize) -> bool {
        matches!(self.fitness[index], Fitness::Open | Fitness::Full | Fitness::DueForTrial)
            && !self.level(index).leaving
            && !self.is_full(index)
    }
}
