//! The targets from which a policy chooses, and all policies except the latency policy.

use std::borrow::Cow;

use rand::Rng;
use smallvec::SmallVec;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Balance;
use tradewind_model::rule::scaling::gcd;

use super::candidate::{Candidate, Criteria};
use super::draw::draw;
use super::fitness::Fitness;
use super::hash::{self, HashClaim};
use super::names::is_one_name;
use super::sets::Turn;
use crate::state::selector::Selector;

/// Indexes of candidates.
pub(crate) type Targets = SmallVec<usize, FEW_TARGETS>;

/// Up to this many targets, a choice examines all of them and keeps its lists on the stack.
pub(crate) const FEW_TARGETS: usize = 32;

/// The limits of the time between two requests to a target that hangs.
const MIN_HANG_PAUSE_MS: f64 = 500.0;
const MAX_HANG_PAUSE_MS: f64 = 10_000.0;

/// The index of a candidate, and its fitness.
type Usable = (usize, Fitness);

/// The targets that may get a request.
#[derive(Default)]
pub(crate) struct Eligible<'a> {
    pub(crate) candidates: &'a [Candidate<'a>],
    pub(crate) now: Moment,
    /// The usable targets, all with the fitness `DueForTrial` or better. The replicas of a host
    /// name are adjacent.
    pub(crate) targets: SmallVec<Usable, FEW_TARGETS>,
    /// For each candidate, how many usable replicas share the weight of its host name. Empty if no
    /// weight is shared.
    pub(crate) replica_counts: Vec<u16>,
    /// An ejected target that must receive this request as its trial, whatever the policy would
    /// choose.
    pub(crate) trial: Option<usize>,
    /// The targets whose trial is under way.
    pub(crate) on_trial: Vec<usize>,
    /// The targets that would be usable if they were not at their capacity.
    pub(crate) at_capacity: Vec<usize>,
    /// Whether the node's zone is preferred, if `targets` is a sample and so cannot show that.
    pub(crate) prefers_zone: Option<bool>,
    pub(crate) is_retry: bool,
    /// Whether the choice pins a client to the target for a long time, and so must not explore far
    /// targets.
    pub(crate) stays_near: bool,
}

impl Eligible<'_> {
    pub(crate) fn usable(&self) -> impl Iterator<Item = usize> + Clone {
        self.targets.iter().map(|(index, _)| *index)
    }

    /// The fraction of its host name's requests that a replica receives.
    pub(crate) fn part_of_name(&self, index: usize) -> f64 {
        self.replica_counts.get(index).map_or(1.0, |count| 1.0 / f64::from(*count))
    }

    pub(crate) fn weight(&self, index: usize) -> f64 {
        f64::from(self.candidates[index].weight) * self.part_of_name(index)
    }

    /// The usable replicas of the target that the rule lists first.
    pub(crate) fn first_name(&self) -> &[Usable] {
        self.names(&self.targets).min_by_key(|name| name[0].0).unwrap_or_default()
    }

    /// Chooses a target with the rule's policy. `turn` is the request's round-robin position, if
    /// the choice of a set has already taken one.
    #[inline]
    pub(super) fn by_policy(
        &self,
        criteria: Criteria<'_>,
        turn: Option<Turn>,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let among = match (criteria.balance, criteria.hash_key()) {
            _ if self.trial.is_some() => return self.trial,
            (Balance::Latency, _) => return self.by_latency(selector, rng),
            (_, Some(key)) => return self.by_hash(key),
            (Balance::First, _) => self.first_name(),
            _ => &self.targets,
        };

        // Avoid hanging targets, apart from an occasional request that tests one of them.
        let answering = answering(among);
        if !self.is_retry && answering.len() < among.len() {
            selector.earn(self.now);
            let hanging = among.iter().filter(|(_, fitness)| *fitness == Fitness::Hanging);
            if let Some(explored) = self.explore_hang(hanging.map(|(index, _)| *index), selector) {
                return Some(explored);
            }
        }

        let among = &*answering;
        let chosen = match criteria.balance {
            // Draw at random for a retry. If it advanced the rotation, the next request would skip
            // a target.
            Balance::RoundRobin if self.is_retry => self.draw(among, |_| true, rng)?,
            Balance::RoundRobin => self.in_turn(among, turn, selector)?,
            // Take the less loaded of two random targets (Mitzenmacher, The Power of Two Choices).
            _ => {
                let one = self.draw(among, |_| true, rng)?;
                self.draw(among, |at| at != one, rng)
                    .map_or(one, |other| self.less_loaded(one, other))
            }
        };

        // Another target takes over while the chosen target is at its slow start limit.
        let is_full = |index: usize| self.candidates[index].cell.is_full(self.now);
        if is_full(chosen) {
            return self.draw(among, |at| !is_full(at), rng).or(Some(chosen));
        }
        Some(chosen)
    }

    /// Chooses a hanging target for this request, to find out whether it has recovered. The pause
    /// between such requests grows with the duration of the hang.
    pub(super) fn explore_hang(
        &self,
        hanging: impl Iterator<Item = usize>,
        rule: &Selector,
    ) -> Option<usize> {
        let now = self.now;
        let index = hanging.min_by_key(|at| self.candidates[*at].cell.health().asked.load())?;

        let cell = self.candidates[index].cell;
        let estimate = cell.own_estimate(now);
        let pause_ms = (estimate.hang? / 2.0).clamp(MIN_HANG_PAUSE_MS, MAX_HANG_PAUSE_MS);
        if cell.health().asked.age_ms(now) < pause_ms {
            return None;
        }

        let is_paid = rule.spend(0.0);
        if !is_paid {
            return None;
        }

        cell.explore(&estimate, now);
        Some(index)
    }

    fn names<'u>(&self, among: &'u [Usable]) -> impl Iterator<Item = &'u [Usable]> + Clone {
        among.chunk_by(|a, b| self.candidates[a.0].is_sibling_of(&self.candidates[b.0]))
    }

    fn draw(
        &self,
        among: &[Usable],
        is_wanted: impl Fn(usize) -> bool,
        rng: &mut impl Rng,
    ) -> Option<usize> {
        let wanted = among.iter().map(|(index, _)| *index).filter(|index| is_wanted(*index));
        draw(wanted, |index| self.weight(index), rng)
    }

    /// Chooses a host name by the request's key, and then one of its replicas.
    fn by_hash(&self, key: u64) -> Option<usize> {
        let open = |(index, _): &Usable| {
            let candidate = &self.candidates[*index];
            if candidate.has_load_bound { candidate.cell.open() } else { 0 }
        };

        let of_name = |name: &[Usable]| HashClaim::of(&self.candidates[name[0].0]);
        let name =
            hash::choose(self.names(&self.targets), of_name, |it| it.iter().map(open).sum(), key)?;

        if let [(only, _)] = name {
            return Some(*only);
        }

        let of_replica = |(index, _): &Usable| HashClaim {
            identity: self.candidates[*index].replica_identity,
            weight: 1.0,
        };
        hash::choose(name.iter(), of_replica, open, key).map(|(index, _)| *index)
    }

    /// Chooses by weighted round robin: first among the host names, then among the replicas of the
    /// chosen name.
    fn in_turn(&self, among: &[Usable], turn: Option<Turn>, rule: &Selector) -> Option<usize> {
        let firsts = self.names(among).map(|name| name[0].0);
        let name_of = |index: usize| {
            let is_same = |at: usize| {
                at == index || self.candidates[at].is_sibling_of(&self.candidates[index])
            };
            self.names(among).find(|name| is_same(name[0].0))
        };

        let name = if is_one_name(self.candidates) {
            self.names(among).next()?
        } else if let Some((index, rest)) = turn {
            name_of(index).or_else(|| name_of(rest.find(self.candidates, firsts)?.0))?
        } else {
            let weight = |index: usize| u64::from(self.candidates[index].weight);
            let total: u64 = firsts.map(weight).sum();

            // A step that is coprime to the total visits every slot once per round, and interleaves
            // the targets.
            let slot = rule.turn().wrapping_mul(spread_step(total)).checked_rem(total)?;
            let mut passed = 0;
            self.names(among).find(|name| {
                passed += weight(name[0].0);
                slot < passed
            })?
        };

        let turn = self.candidates[name[0].0].name.map_or(0, |name| name.next_turn());
        Some(name[turn % name.len()].0)
    }
}

/// Returns the targets that do not hang, or all targets if they all hang.
pub(crate) fn answering(among: &[Usable]) -> Cow<'_, [Usable]> {
    let hangs = |(_, fitness): &Usable| *fitness == Fitness::Hanging;
    if among.iter().all(hangs) || !among.iter().any(hangs) {
        return Cow::Borrowed(among);
    }
    among.iter().copied().filter(|target| !hangs(target)).collect()
}

/// The stride of weighted round robin: a number near 0.618 times `total` that shares no factor with
/// it.
fn spread_step(total: u64) -> u64 {
    let begin = (total.saturating_mul(618) / 1000).max(1);
    (begin..).find(|step| gcd(*step, total) == 1).unwrap_or(1)
}
