//! The targets that are left for the policy, and the policies that need no estimates.

use rand::Rng;
use smallvec::SmallVec;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Balance;

use super::candidate::{Candidate, Criteria};
use super::draw::draw;
use super::fitness::Fitness;
use super::hash;
use super::sets::Turn;
use crate::balance::state::selector::Selector;

/// Indexes of candidates.
pub(crate) type Targets = SmallVec<[usize; FEW]>;

/// A choice among so many targets keeps its lists on the stack, and looks at all of them.
pub(crate) const FEW: usize = 32;

/// The targets that may get a request.
#[derive(Default)]
pub(crate) struct Eligible<'a> {
    pub(crate) candidates: &'a [Candidate<'a>],
    pub(crate) now: Moment,
    /// None is worse than `DueForTrial`.
    pub(crate) targets: SmallVec<[(usize, Fitness); FEW]>,
    /// The target that gets the request as its trial, whatever the policy would choose.
    pub(crate) trial: Option<usize>,
    /// The targets whose trial is under way.
    pub(crate) on_trial: Vec<usize>,
    pub(crate) is_retry: bool,
    /// The choice binds a visitor for long, so it is not used to find out about far targets.
    pub(crate) stays_near: bool,
}

impl Eligible<'_> {
    pub(crate) fn usable(&self) -> impl Iterator<Item = usize> + Clone {
        self.targets.iter().map(|(index, _)| *index)
    }

    pub(crate) fn weight(&self, index: usize) -> f64 {
        f64::from(self.candidates[index].weight)
    }

    /// `turn` is where the request's turn fell if that was for the choice of a set.
    #[inline]
    pub(super) fn by_policy(
        &self,
        criteria: Criteria<'_>,
        turn: Option<Turn>,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let chosen = match (criteria.balance, criteria.key) {
            _ if self.trial.is_some() => return self.trial,
            (Balance::Latency, _) => return self.by_latency(selector, rng),
            (Balance::First, _) => return self.usable().min(),
            (Balance::Hash(_), Some(key)) => {
                return hash::choose(self.candidates, self.usable(), key);
            }
            (Balance::RoundRobin, _) => self.in_turn(turn, selector, rng)?,
            // Mitzenmacher, The Power of Two Choices.
            (Balance::LeastRequests | Balance::Hash(_), _) => {
                let load = |at: usize| f64::from(self.candidates[at].cell.open()) / self.weight(at);
                let one = self.draw(|_| true, rng)?;
                self.draw(|at| at != one, rng).filter(|at| load(*at) < load(one)).unwrap_or(one)
            }
        };
        // Another target takes over while this one has as many requests as its slow start allows.
        let is_full = |index: usize| self.candidates[index].cell.is_full();
        is_full(chosen).then(|| self.draw(|at| !is_full(at), rng)).flatten().or(Some(chosen))
    }

    fn draw(&self, among: impl Fn(usize) -> bool, rng: &mut impl Rng) -> Option<usize> {
        draw(self.usable().filter(|index| among(*index)), |index| self.weight(index), rng)
    }

    fn in_turn(&self, turn: Option<Turn>, rule: &Selector, rng: &mut impl Rng) -> Option<usize> {
        if self.is_retry {
            // The turn of a repeat would be missed by the request after it.
            return self.draw(|_| true, rng);
        }
        if let Some((index, rest)) = turn {
            let itself = self.usable().find(|usable| *usable == index);
            let other = || rest.find(self.candidates, self.usable()).map(|(index, _)| index);
            return itself.or_else(other);
        }
        let total: u64 = self.usable().map(|index| u64::from(self.candidates[index].weight)).sum();
        // A step that shares no factor with the total visits every slot once a round, spread out.
        let slot = rule.turn().wrapping_mul(spread_step(total)).checked_rem(total)?;
        let mut passed = 0;
        self.usable().find(|index| {
            passed += u64::from(self.candidates[*index].weight);
            slot < passed
        })
    }
}

/// A number near 0.618 of the total that shares no factor with it.
fn spread_step(total: u64) -> u64 {
    let begin = (total.saturating_mul(618) / 1000).max(1);
    (begin..).find(|step| gcd(*step, total) == 1).unwrap_or(1)
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}
