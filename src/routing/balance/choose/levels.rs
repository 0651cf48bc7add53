//! The levels of a rule's targets at one node: priorities, and the steps of `balance.regions`.
//!
//! Compiled once for each rule and node. Knows which targets are left out and in which order the
//! others are used; `narrow` applies that order to the health of the moment.

use std::collections::BTreeMap;
use std::fmt;

use tradewind_model::limits::MAX_PRIORITY;
use tradewind_model::moment::Moment;
use tradewind_model::rule::balance::RegionPreference;
use tradewind_model::rule::{Outlier, Rule, Target};

use super::candidate::Candidate;
use crate::balance::scaling::{MAX_WEIGHT, common_factor, gcd};
use crate::balance::state::cell::Standing;

const PRIORITIES: usize = MAX_PRIORITY as usize + 1;

/// Where a target stands in the order of use at one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level {
    /// Whether it is used only after all others, except by the visitors that it has.
    pub leaving: bool,
    /// As the rule says.
    pub priority: u8,
    /// The first step of `use` that has its region, from 0.
    pub step: u8,
}

/// Why a node never uses a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeftOut {
    /// No entry of `balance.regions` is for the node's region.
    NoEntry,
    /// No step of the node's entry has the target's region.
    NoStep,
    /// The target has no region, and the node's entry has no step with `any`.
    NoRegion,
}

/// The levels of the targets of one rule, where they differ.
#[derive(Clone, Debug, PartialEq)]
pub struct Levels {
    /// In the rule's order. A target that is left out has the default; its candidate has weight 0.
    pub(crate) of_target: Box<[Level]>,
    /// 0.0 where the next level is used only when no target is left.
    pub(crate) spill_below: f64,
    /// The first level that has a target with a weight.
    pub(crate) first: Level,
}

impl Level {
    /// The level of each target of a rule at the nodes of a region.
    pub fn of_targets(rule: &Rule, node_region: &str) -> Vec<Result<Level, LeftOut>> {
        let entries = rule.region_preferences();
        let entry = RegionPreference::of_node(entries, node_region);
        let level = |target: &Target| {
            let step = match entry {
                None if entries.is_empty() => 0,
                None => return Err(LeftOut::NoEntry),
                Some(entry) => match entry.step(node_region, &target.region) {
                    Some(step) => u8::try_from(step).unwrap_or(u8::MAX),
                    None if target.region.is_empty() => return Err(LeftOut::NoRegion),
                    None => return Err(LeftOut::NoStep),
                },
            };
            Ok(Level { leaving: target.leaving, priority: target.priority.min(MAX_PRIORITY), step })
        };
        rule.targets().iter().map(level).collect()
    }

    /// The priorities of ordinary targets come first, and then those of leaving ones.
    pub(crate) fn rank(self) -> usize {
        usize::from(self.priority) + if self.leaving { PRIORITIES } else { 0 }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "priority {}, step {}", self.priority, self.step + 1)?;
        if self.leaving { f.write_str(", leaving") } else { Ok(()) }
    }
}

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LeftOut::NoEntry => "no entry of balance.regions is for the region of this node",
            LeftOut::NoStep => "balance.regions does not allow its region for this node",
            LeftOut::NoRegion => "it has no region, and balance.regions has no `any` for this node",
        })
    }
}

impl Levels {
    /// From the result of `Level::of_targets`. None where all targets in use have the same level.
    pub fn compile(rule: &Rule, levels: &[Result<Level, LeftOut>]) -> Option<Levels> {
        let weighted = rule.targets().iter().zip(levels).filter(|(target, _)| target.weight > 0);
        let mut used = weighted.filter_map(|(_, level)| level.ok());
        let first = used.clone().min()?;
        if used.all(|level| level == first) {
            return None;
        }
        let spill_below = rule.balance_options.as_ref().and_then(|options| options.spill_below);
        Some(Levels {
            of_target: levels.iter().map(|level| level.unwrap_or_default()).collect(),
            spill_below: spill_below.unwrap_or(0.0),
            first,
        })
    }

    /// The same for a list of replicas, which belong to the targets with these indexes.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn of_replicas(self, targets: &[usize]) -> Levels {
        Levels { of_target: targets.iter().map(|index| self.of_target[*index]).collect(), ..self }
    }

    /// Whether a target has a later priority than the first one.
    pub fn is_standby(&self, index: usize) -> bool {
        self.of_target[index].priority > self.first.priority
    }

    /// Whether the priority of a target is in use: each lower one has too few available targets.
    fn is_priority_in_use<'c>(
        &self,
        index: usize,
        candidate: impl Fn(usize) -> Candidate<'c>,
        outlier: &Outlier,
        now: Moment,
    ) -> bool {
        if !self.is_standby(index) {
            return true;
        }
        let priority = self.of_target[index].priority;
        let mut weights = [Weights::default(); PRIORITIES];
        let is_lower = |(_, level): &(usize, &Level)| !level.leaving && level.priority < priority;
        let lower = self.of_target.iter().enumerate().filter(is_lower);
        let mut lower = lower.map(|(at, level)| (candidate(at), level.priority)).peekable();
        while let Some((first, priority)) = lower.next() {
            let mut has_replica = is_available(&first, outlier, now);
            while let Some((sibling, _)) = lower.next_if(|(next, _)| next.is_sibling_of(&first)) {
                has_replica |= is_available(&sibling, outlier, now);
            }
            weights[usize::from(priority)].add(first.weight, has_replica);
        }
        weights.iter().all(|it| it.available == 0 || it.spills(self.spill_below))
    }
}

/// The weight of each target at a node, from the result of `Level::of_targets`: 0 for one that is left
/// out. A pool keeps its share, so its other members take over the weight of those that are left out
/// or leaving. Where that would need rounding, all weights are multiplied by the same factor.
pub fn weights(rule: &Rule, levels: &[Result<Level, LeftOut>]) -> Vec<u32> {
    let targets = rule.targets();
    let has_sets = targets.iter().any(|target| target.group != targets[0].group);
    let mut pools: BTreeMap<_, Weights> = BTreeMap::new();
    for (target, level) in targets.iter().zip(levels) {
        if has_sets && target.is_from_pool() {
            let pool = pools.entry((&target.group, target.priority)).or_default();
            pool.add(target.weight, level.is_ok_and(|level| !level.leaving));
        }
    }
    let fraction = |(target, level): (&Target, &Result<Level, LeftOut>)| {
        let weight = u64::from(target.weight);
        match (level, pools.get(&(&target.group, target.priority))) {
            (Err(_), _) => (0, 1),
            (Ok(level), Some(pool)) if !level.leaving && pool.available > 0 => {
                (weight.saturating_mul(pool.all), pool.available)
            }
            (Ok(_), _) => (weight, 1),
        }
    };
    let fractions = targets.iter().zip(levels).map(fraction);
    let heaviest = fractions.clone().map(|(whole, parts)| whole.div_ceil(parts)).fold(1, u64::max);
    let divisors = fractions.clone().map(|(whole, parts)| parts / gcd(whole, parts));
    let factor = common_factor(divisors, MAX_WEIGHT / heaviest);
    let scaled = fractions.map(|(whole, parts)| whole.saturating_mul(factor) / parts);
    scaled.map(|weight| u32::try_from(weight).unwrap_or(u32::MAX)).collect()
}

/// Whether a client that is bound to a target, by a cookie or by an authenticated connection, stays
/// there. That takes precedence over sets, steps and the policy, but it opens no standby.
pub fn keeps_client<'c>(
    levels: Option<&Levels>,
    index: usize,
    count: usize,
    candidate: impl Fn(usize) -> Candidate<'c>,
    outlier: &Outlier,
    now: Moment,
) -> bool {
    let own = candidate(index);
    let is_better =
        |other: Candidate<'_>| is_available(&other, outlier, now) && !other.cell.hangs(now);
    let has_alternative = || (0..count).map(&candidate).any(is_better);
    let is_in_service = match own.standing(now) {
        Standing::Down => false,
        Standing::Ejected if !own.fails_for_everybody(now) => true,
        // Moving from one ejected target to another would only lose the session.
        Standing::Ejected => outlier.max_ejected <= 0.0 || !has_alternative(),
        // Its trial may never end, and all of its visitors would wait with it.
        Standing::HalfOpen if own.cell.hangs(now) => {
            outlier.max_ejected <= 0.0 || !has_alternative()
        }
        Standing::Ready | Standing::Unknown | Standing::HalfOpen => true,
    };
    own.weight > 0
        && is_in_service
        && levels.is_none_or(|levels| levels.is_priority_in_use(index, &candidate, outlier, now))
}

/// Whether a target has a weight, passes its check and is not ejected. Its load does not matter.
pub(crate) fn is_available(candidate: &Candidate<'_>, outlier: &Outlier, now: Moment) -> bool {
    candidate.weight > 0
        && match candidate.standing(now) {
            Standing::Ready | Standing::Unknown => true,
            Standing::HalfOpen | Standing::Ejected => outlier.max_ejected <= 0.0,
            Standing::Down => false,
        }
}

/// The weight of the targets of a level.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Weights {
    all: u64,
    available: u64,
}

impl Weights {
    pub(crate) fn add(&mut self, weight: u32, is_available: bool) {
        self.all += u64::from(weight);
        if is_available {
            self.available += u64::from(weight);
        }
    }

    /// Whether less than this share is available.
    pub(crate) fn spills(self, below: f64) -> bool {
        // Shares are hundredths of a percent: a quotient just below one is meant as equal.
        (self.available as f64 / self.all as f64) < below - 1e-6
    }
}
