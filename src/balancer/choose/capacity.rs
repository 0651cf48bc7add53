//! Sends requests elsewhere while their targets are at their `capacity`.
//!
//! A request first gets its priority and its set as if no target had a capacity. If that set is
//! full and is not a named group, the request may go to any target outside the named groups, so a
//! named canary receives no overflow. If those are full too, the same steps are repeated for each
//! later priority.
//!
//! The limit is soft. If none of these targets has room, the request goes to the one with the
//! fewest open requests for its capacity.
//!
//! A hanging target has no room. A few of the requests that pass it over test it, because a standby
//! gets no other requests that could end its hang.

use rand::{Rng, RngExt};
use tradewind_model::rule::Balance;
use tradewind_model::rule::sets::SetNumber;

use super::candidate::LastResortScope;
use super::eligible::Targets;
use super::fitness::Fitness;
use super::narrow::BalanceChoice;
use super::sets::Turn;
use crate::state::selector::Selector;

/// Where a request goes whose set is full.
pub(super) struct Overflow<'a> {
    best: PriorityOffer<'a>,
    /// The targets that were passed over only because they hang.
    hanging: Targets,
}

/// The targets of one priority that may take a request whose set is full.
struct PriorityOffer<'a> {
    choice: BalanceChoice<'a>,
    set: Option<SetNumber>,
    turn: Option<Turn>,
    members: Targets,
}

impl Overflow<'_> {
    /// Chooses the target: by the rule's policy, or a hanging one that is due for a test.
    pub(super) fn choose(
        self,
        stays_near: bool,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let PriorityOffer { choice, set, turn, members } = self.best;
        let eligible = choice.narrow_among(members, set, stays_near);

        if !eligible.is_retry && !self.hanging.is_empty() {
            // The latency policy fills the exploration budget by itself.
            if *choice.criteria.balance != Balance::Latency {
                selector.earn(choice.now);
            }
            if let Some(explored) = eligible.explore_hang(self.hanging.into_iter(), selector) {
                return Some(explored);
            }
        }

        eligible.by_policy(choice.criteria, turn, selector, rng)
    }
}

impl PriorityOffer<'_> {
    /// The members that hang but are not full, unless another member has room. The policy then
    /// tests them.
    fn passed_over(&self) -> Targets {
        let PriorityOffer { choice, members, .. } = self;
        if choice.any_has_room(members) {
            return Targets::new();
        }
        members.iter().copied().filter(|at| choice.would_have_room(*at)).collect()
    }
}

impl<'a> BalanceChoice<'a> {
    /// Removes the full targets from `members` and returns them. If no member has room, the least
    /// overloaded ones stay.
    pub(super) fn skip_full(&self, members: &mut Targets) -> Vec<usize> {
        if !members.iter().any(|at| self.is_full(*at)) {
            return Vec::new();
        }

        let least = self.least_overload(members);
        let skipped = members.iter().copied().filter(|at| self.overload(*at) > least).collect();
        members.retain(|at| self.overload(*at) <= least);
        skipped
    }

    /// Finds other targets for a request whose `set` is full. Returns `None` if it is not full.
    pub(super) fn overflow(
        &self,
        (set, turn): (Option<SetNumber>, Option<Turn>),
        may_use_standby: bool,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Option<Overflow<'a>> {
        if !self.in_use.iter().any(|at| self.is_full(*at)) {
            return None;
        }
        let members = self.members_in_use(set);
        if self.any_has_room(&members) || !members.iter().any(|at| self.is_full(*at)) {
            return None;
        }

        // Go through the priorities until one has room. The earlier one wins a tie.
        let mut best = self.clone().into_offer(set, turn);
        let mut hanging = best.passed_over();
        let mut last = self.clone();
        while may_use_standby
            && !self.any_has_room(&best.members)
            && let Some(later) = last.next_priority()
        {
            // Draw the turn at random. If it advanced the rotation, it would distort the shares of
            // the first priority.
            let (set, turn) = later.select_set(Some(rng.random()), selector, rng);
            let next = later.clone().into_offer(set, turn);
            hanging.extend(next.passed_over());
            if self.least_overload(&next.members) < self.least_overload(&best.members) {
                best = next;
            }
            last = later;
        }
        Some(Overflow { best, hanging })
    }

    /// Offers the targets of `set`. If they have no room and no group name, it offers all targets
    /// without a group name.
    fn into_offer(self, set: Option<SetNumber>, turn: Option<Turn>) -> PriorityOffer<'a> {
        let is_ungrouped = |at: &usize| !self.candidates[*at].is_in_named_group;

        let mut members = self.members_in_use(set);
        if set.is_some() && !self.any_has_room(&members) && members.iter().all(is_ungrouped) {
            members = self.in_use.iter().copied().filter(is_ungrouped).collect();
            let best = self.best(&members).unwrap_or(Fitness::Down);
            self.skip_last_resorts(&mut members, best, LastResortScope::Set);
        }
        PriorityOffer { choice: self, set, turn, members }
    }

    /// The same choice among the targets of the next priority that has a target to use or to test.
    fn next_priority(&self) -> Option<BalanceChoice<'a>> {
        let rank = |at: usize| self.level(at).rank();
        let last = self.in_use.iter().copied().map(rank).max()?;
        let usable =
            self.members(None).filter(|at| self.takes_overflow(*at) || self.would_have_room(*at));
        let next = usable.map(rank).filter(|next| *next > last).min()?;

        let mut in_use: Targets = self.members(None).filter(|at| rank(*at) == next).collect();
        self.skip_last_resorts(&mut in_use, Fitness::Open, LastResortScope::Priority);
        Some(BalanceChoice { in_use, ..self.clone() })
    }

    /// Whether the request should avoid a target because of its capacity. A request with a hash key
    /// stays, unless the rule bounds the load.
    fn is_full(&self, index: usize) -> bool {
        let candidate = &self.candidates[index];
        candidate.is_at_capacity()
            && (candidate.has_load_bound || self.criteria.hash_key().is_none())
    }

    /// The usage of a full target, or 0 if it is not full.
    fn overload(&self, index: usize) -> f32 {
        if self.is_full(index) { self.candidates[index].usage } else { 0.0 }
    }

    /// The least overload of the `targets` that take overflow, or infinity if none does.
    fn least_overload(&self, targets: &[usize]) -> f32 {
        let usable = targets.iter().filter(|at| self.takes_overflow(**at));
        usable.map(|at| self.overload(*at)).fold(f32::INFINITY, f32::min)
    }

    fn any_has_room(&self, targets: &[usize]) -> bool {
        targets.iter().any(|at| self.has_room(*at))
    }

    pub(super) fn has_room(&self, index: usize) -> bool {
        self.takes_overflow(index) && !self.is_full(index)
    }

    /// Whether a target lacks room only because it hangs.
    fn would_have_room(&self, index: usize) -> bool {
        self.fitness[index] == Fitness::Hanging
            && !self.level(index).leaving
            && !self.is_full(index)
    }

    /// Whether a target is fit for a request that others have no room for. That includes the trial
    /// after an ejection, because a standby gets no other requests that could end it.
    fn takes_overflow(&self, index: usize) -> bool {
        matches!(self.fitness[index], Fitness::Open | Fitness::Full | Fitness::DueForTrial)
            && !self.level(index).leaving
    }
}
