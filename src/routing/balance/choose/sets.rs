//! Shares of the traffic: which set of a rule's targets a request goes to.
//!
//! A set has the share that the weights of its targets add up to; which of them takes a request is
//! the balance policy's decision. Requests are assigned by a counter that all traffic threads
//! share, not by chance or load, so the shares hold at any concurrency and for any latencies. A set
//! without an available target leaves its share to the others in proportion. Rules with one set,
//! and those that take the first target, do without this. Nothing is allocated per request.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU16;

use rand::{Rng, RngExt};
use tradewind_model::limits::TARGETS_PER_RULE;
use tradewind_model::moment::Moment;
use tradewind_model::rule::{Balance, Target};

use super::candidate::{Candidate, Criteria, NoneReady};
use super::eligible::Eligible;
use super::hash;
use crate::balance::state::cell::Standing;
use crate::balance::state::ejection::{KeptOut, is_panic};
use crate::balance::state::selector::Selector;
pub use crate::balance::state::selector::SetNumber;

/// What makes targets a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SetName<'a> {
    /// The rule names it.
    Group(&'a str),
    /// The rule does not: those of this weight.
    Weight(u32),
}

impl SetName<'_> {
    /// The set of a target.
    pub fn of(target: &Target) -> SetName<'_> {
        target.group.as_deref().map_or(SetName::Weight(target.weight), SetName::Group)
    }
}

impl fmt::Display for SetName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SetName::Group(name) => f.write_str(name),
            SetName::Weight(weight) => write!(f, "weight {weight}"),
        }
    }
}

/// The set of each target; none for all where those with a weight are one set.
pub fn number(targets: &[Target]) -> Vec<Option<SetNumber>> {
    let mut names = targets.iter().filter(|target| target.weight > 0).map(SetName::of);
    let first = names.next();
    if names.all(|name| Some(name) == first) {
        return vec![None; targets.len()];
    }
    let mut known = BTreeMap::new();
    let mut number = |target| {
        let next = u16::try_from(known.len() + 1).ok().and_then(NonZeroU16::new);
        *known.entry(SetName::of(target)).or_insert(SetNumber(next.unwrap_or(NonZeroU16::MAX)))
    };
    targets.iter().map(|target| Some(number(target))).collect()
}

/// What decides between targets in proportion to their weights.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Position {
    /// In the sequence of a rule's requests, as a fraction of 2^64.
    Turn(u64),
    /// The client's key: it stays where it is.
    Key(u64),
}

impl Position {
    /// The target at this position, and the position within that target's share: for those that
    /// take its place, so that they do so in proportion, too.
    pub(crate) fn find(
        self,
        candidates: &[Candidate<'_>],
        among: impl Iterator<Item = usize> + Clone,
    ) -> Option<Turn> {
        let fraction = match self {
            Position::Turn(fraction) => fraction,
            Position::Key(key) => {
                return hash::owner(candidates, among, key).map(|index| (index, self));
            }
        };
        let weight = |index: usize| u128::from(candidates[index].weight);
        let total: u128 = among.clone().map(weight).sum();
        let mut left = u128::from(fraction) * total;
        for index in among {
            let share = weight(index) << 64;
            if left < share {
                return Some((index, Position::Turn((left / weight(index)) as u64)));
            }
            left -= share;
        }
        None
    }
}

/// A choice between the sets of a rule.
#[derive(Clone, Copy)]
pub(crate) struct Sets<'a> {
    pub(crate) criteria: Criteria<'a>,
    pub(crate) candidates: &'a [Candidate<'a>],
    pub(crate) now: Moment,
    pub(crate) tried: &'a [usize],
    /// The request's turn, if it has taken one already.
    pub(crate) turn: Option<u64>,
}

/// The targets of the chosen set, and the target at the request's position.
pub(crate) type Found<'a> = (Eligible<'a>, Option<Turn>);

/// The target whose turn it is in a set, and the request's position there.
pub(crate) type Turn = (usize, Position);

/// Which targets make a set available; each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fallback {
    /// Those that are well, and those that are free for a trial.
    Healthy,
    /// Those that have as much as they may after an ejection.
    Busy,
    /// Those that are ejected.
    Ejected,
    /// Those that have had this request.
    Tried,
}

impl<'a> Sets<'a> {
    /// Whether there are any: not where a rule has one set, or takes the first target.
    pub(crate) fn exist(&self) -> bool {
        let has_set = self.candidates.first().is_some_and(|one| one.set.is_some());
        has_set && !matches!(self.criteria.balance, Balance::First)
    }

    /// Which set has this request.
    pub(crate) fn choose(
        &self,
        selector: &Selector,
        rng: &mut impl Rng,
    ) -> Result<Found<'a>, NoneReady> {
        if let Some(last) = self.tried.last().and_then(|last| self.candidates.get(*last))
            && self.takes(last.set, Fallback::Healthy)
        {
            return Ok((self.eligible(last.set, Fallback::Healthy)?, None));
        }
        let position = match self.key() {
            Some(key) => Position::Key(key),
            None if self.tried.is_empty() => {
                let turn = self.turn.unwrap_or_else(|| selector.turn());
                Position::Turn(turn.wrapping_mul(GOLDEN_RATIO))
            }
            // The turn of a repeat would be missed by the request after it.
            None => Position::Turn(rng.random()),
        };
        let (index, rest) =
            position.find(self.candidates, self.weighted()).ok_or(NoneReady::NoWeight)?;
        let set = self.candidates[index].set;
        if self.takes(set, Fallback::Healthy) {
            return Ok((self.eligible(set, Fallback::Healthy)?, Some((index, rest))));
        }
        // Only the requests of this set move. The others keep theirs, and divide these by weight.
        let (fallback, open) = self.open().ok_or(NoneReady::AllDown)?;
        let (index, rest) = if open.has(set) {
            (index, rest)
        } else {
            let among = self.weighted().filter(|index| open.has(self.candidates[*index].set));
            rest.find(self.candidates, among).ok_or(NoneReady::AllDown)?
        };
        Ok((self.eligible(self.candidates[index].set, fallback)?, Some((index, rest))))
    }

    /// The available sets, each with its share of the requests as things stand.
    pub(crate) fn shares(&self) -> Vec<(Eligible<'a>, f64)> {
        let Some((fallback, open)) = self.open() else { return Vec::new() };
        let mut weights: BTreeMap<Option<SetNumber>, f64> = BTreeMap::new();
        let among = self.weighted().map(|index| &self.candidates[index]);
        for one in among.filter(|one| open.has(one.set)) {
            *weights.entry(one.set).or_default() += f64::from(one.weight);
        }
        let total: f64 = weights.values().sum();
        let share = |(set, weight)| Some((self.eligible(set, fallback).ok()?, weight / total));
        weights.into_iter().filter_map(share).collect()
    }

    fn key(&self) -> Option<u64> {
        self.criteria.key.filter(|_| matches!(self.criteria.balance, Balance::Hash(_)))
    }

    fn weighted(&self) -> impl Iterator<Item = usize> + Clone + use<'a> {
        let candidates = self.candidates;
        (0..candidates.len()).filter(move |index| candidates[*index].weight > 0)
    }

    fn takes(&self, set: Option<SetNumber>, fallback: Fallback) -> bool {
        self.weighted()
            .any(|index| self.candidates[index].set == set && self.allows(index, fallback))
    }

    fn allows(&self, index: usize, fallback: Fallback) -> bool {
        let candidate = &self.candidates[index];
        if fallback < Fallback::Tried && self.tried.contains(&index) {
            return false;
        }
        let kept_out = self.criteria.outlier.max_ejected > 0.0;
        match candidate.standing(self.now) {
            Standing::Down => false,
            Standing::Ejected => fallback >= Fallback::Ejected || !kept_out,
            Standing::HalfOpen => {
                fallback >= Fallback::Busy || !kept_out || candidate.cell.is_free()
            }
            // A client that has a target of its own goes there in any case.
            Standing::Ready | Standing::Unknown => {
                fallback >= Fallback::Busy
                    || self.key().is_some()
                    || !candidate.cell.is_full()
                    || !candidate.cell.healths().any(|health| health.ejection.is_recent(self.now))
            }
        }
    }

    /// The sets that are available, and as which fallback; none if every target is down.
    fn open(&self) -> Option<(Fallback, SetFlags)> {
        let first = if self.in_panic() { Fallback::Ejected } else { Fallback::Healthy };
        let all = [Fallback::Healthy, Fallback::Busy, Fallback::Ejected, Fallback::Tried];
        all.into_iter().filter(|fallback| *fallback >= first).find_map(|fallback| {
            let open = self.flag(|index| self.allows(index, fallback));
            (!open.is_empty()).then_some((fallback, open))
        })
    }

    /// Whether so much is ejected or down that the rest could not bear its share. Sets count by
    /// weight, and one of them may always be out: a release that fails is no reason to use it.
    pub(crate) fn in_panic(&self) -> bool {
        let out = |index: usize| {
            matches!(self.candidates[index].standing(self.now), Standing::Ejected | Standing::Down)
        };
        let standing = self.flag(|index| !out(index));
        let (mut all, mut lost) = (0.0, 0.0);
        let (mut first, mut more) = (None, false);
        for index in self.weighted() {
            let Candidate { set, weight, .. } = self.candidates[index];
            all += f64::from(weight);
            if !standing.has(set) {
                lost += f64::from(weight);
                more |= first.is_some_and(|first| first != set);
                first = Some(set);
            }
        }
        more && is_panic(lost / all, self.criteria.outlier)
    }

    fn flag(&self, those: impl Fn(usize) -> bool) -> SetFlags {
        let mut flags = SetFlags([0; FLAG_WORDS]);
        for index in self.weighted().filter(|index| those(*index)) {
            let (word, bit) = SetFlags::place(self.candidates[index].set);
            flags.0[word] |= bit;
        }
        flags
    }

    fn eligible(
        &self,
        set: Option<SetNumber>,
        fallback: Fallback,
    ) -> Result<Eligible<'a>, NoneReady> {
        let Sets { criteria, candidates, now, tried, .. } = *self;
        if fallback <= Fallback::Busy || self.takes(set, Fallback::Healthy) {
            return Eligible::look(criteria.outlier, candidates, set, now, tried);
        }
        // All that are not down.
        let (kept_out, again) = (KeptOut::None, fallback == Fallback::Tried);
        Ok(Eligible { candidates, tried, now, set, kept_out, again, stays_near: false })
    }
}

/// Some of a rule's sets.
struct SetFlags([u64; FLAG_WORDS]);

impl SetFlags {
    fn has(&self, set: Option<SetNumber>) -> bool {
        let (word, bit) = SetFlags::place(set);
        self.0[word] & bit != 0
    }

    fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    fn place(set: Option<SetNumber>) -> (usize, u64) {
        let number = set.map_or(0, |SetNumber(number)| usize::from(number.get()));
        (number / 64 % FLAG_WORDS, 1 << (number % 64))
    }
}

/// 2^64 over the golden ratio: its multiples fill any part of the range in proportion, after few of
/// them as after many (Knuth, The Art of Computer Programming, section 6.4). They never repeat, so
/// a client that always asks for the same things in the same order meets every set with each.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
/// Words with a bit for each set, and for none.
const FLAG_WORDS: usize = TARGETS_PER_RULE / 64 + 1;
