//! The levels of a rule's targets at one node: priorities, and the steps of `balance.regions`.
//!
//! Levels are compiled once for each rule and node. They define which targets are left out, and in
//! which order the others are used. `narrow` combines that order with the targets' current health.

use std::collections::BTreeMap;
use std::fmt;

use tradewind_model::limits::MAX_PRIORITY;
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;
use tradewind_model::rule::balance::RegionPreference;
use tradewind_model::rule::scaling::{MAX_WEIGHT, common_factor, gcd};
use tradewind_model::rule::{Outlier, Rule, Target};

use super::candidate::Candidate;

const PRIORITIES: usize = MAX_PRIORITY as usize + 1;

/// Where a target stands in the order of use at one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level {
    /// Whether the target is used only after all others, except by clients that already have
    /// affinity to it.
    pub leaving: bool,
    /// The target's priority in the rule.
    pub priority: u8,
    /// The target's rank by region: the index of the first step in `balance.regions[].use` that
    /// includes its region.
    pub step: u8,
}

/// Why a node never uses a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeftOut {
    /// No entry of `balance.regions` is for the node's region.
    NoEntry,
    /// The entry of `balance.regions` for this node does not list the target's region.
    NoStep,
    /// The target has no region, and the entry of `balance.regions` for this node does not list
    /// `any`.
    NoRegion,
}

/// The levels of a rule's targets. A rule has this only if its targets differ in level.
#[derive(Clone, Debug, PartialEq)]
pub struct Levels {
    /// The level of each target, in the rule's order. A target that is left out has the default
    /// level, and its candidate has weight 0.
    pub(crate) of_target: Box<[Level]>,
    /// The next level is also used when less than this share of a level's weight is available. With
    /// 0.0, it is used only when no target is left.
    pub(crate) spill_below: f64,
    /// The first level that has a target with a weight.
    pub first: Level,
}

impl Level {
    /// The level of each target of a rule at the nodes of a region.
    pub fn of_rule(rule: &Rule, node_region: &str) -> Vec<Result<Level, LeftOut>> {
        let entries = rule.region_preferences();
        let entry = RegionPreference::of_node(entries, node_region);

        let level = |target: &Target| {
            let step = match entry {
                None if entries.is_empty() => 0,
                None => return Err(LeftOut::NoEntry),
                Some(entry) => step_of(target, entry, node_region)?,
            };
            Ok(Level { leaving: target.leaving, priority: target.priority.min(MAX_PRIORITY), step })
        };

        rule.targets().iter().map(level).collect()
    }

    /// A sort key that orders levels by priority, with leaving targets after all others.
    pub(crate) fn rank(self) -> usize {
        usize::from(self.priority) + if self.leaving { PRIORITIES } else { 0 }
    }
}

fn step_of(target: &Target, entry: &RegionPreference, node_region: &str) -> Result<u8, LeftOut> {
    match entry.step(node_region, &target.region) {
        Some(step) => Ok(u8::try_from(step).unwrap_or(u8::MAX)),
        None if target.region.is_empty() => Err(LeftOut::NoRegion),
        None => Err(LeftOut::NoStep),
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
            LeftOut::NoEntry => "balance.regions has no entry for this node's region",
            LeftOut::NoStep => {
                "balance.regions does not allow this node to use the target's region"
            }
            LeftOut::NoRegion => {
                "the target has no region, and the balance.regions entry for this node does not \
                 include `any`"
            }
        })
    }
}

impl Levels {
    /// Compiles the result of `Level::of_rule`. Returns `None` if all targets in use have the
    /// same level.
    pub fn new(rule: &Rule, levels: &[Result<Level, LeftOut>]) -> Option<Levels> {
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

    /// Expands the levels to a list of replicas. `targets` holds the index of each replica's
    /// target.
    pub fn of_replicas(self, targets: &[usize]) -> Levels {
        Levels { of_target: targets.iter().map(|index| self.of_target[*index]).collect(), ..self }
    }

    /// Whether a target is a standby: its priority comes after the rule's first priority.
    pub fn is_standby(&self, index: usize) -> bool {
        self.of_target[index].priority > self.first.priority
    }

    /// Whether a target comes after the rule's first level.
    pub fn is_later(&self, index: usize) -> bool {
        self.of_target[index] > self.first
    }

    /// Whether the priority of a target is in use, because every earlier priority has too few
    /// available targets.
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

        // A host name adds its weight once, and is available if any of its replicas is.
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

/// Computes the weight of each target at a node, from the result of `Level::of_rule`.
///
/// A target that is left out has weight 0. A pool keeps its share: its remaining members take over
/// the weight of members that are left out or leaving. To avoid rounding, all weights may be
/// multiplied by a common factor.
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

    // Each new weight is first computed exactly, as a numerator and a denominator.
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

/// Whether a client stays at the target to which a cookie or an authenticated connection binds it.
///
/// The binding takes precedence over sets, steps and the policy, but it does not put a standby into
/// use.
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

    let is_in_service = match own.availability(now) {
        Availability::Down => false,
        Availability::Ejected if !own.fails_for_everybody(now) => true,
        // Stay if no other target is available, because moving would only lose the session.
        Availability::Ejected => outlier.max_ejected <= 0.0 || !has_alternative(),
        // Leave a target that hangs during its trial. The trial may never end, and all of the
        // target's clients would wait too.
        Availability::HalfOpen if own.cell.hangs(now) => {
            outlier.max_ejected <= 0.0 || !has_alternative()
        }
        Availability::Ready | Availability::Unknown | Availability::HalfOpen => true,
    };

    own.weight > 0
        && is_in_service
        && levels.is_none_or(|levels| levels.is_priority_in_use(index, &candidate, outlier, now))
}

/// Whether a target has a weight, passes its check and is not ejected. Its load does not matter.
pub(crate) fn is_available(candidate: &Candidate<'_>, outlier: &Outlier, now: Moment) -> bool {
    candidate.weight > 0
        && match candidate.availability(now) {
            Availability::Ready | Availability::Unknown => true,
            Availability::HalfOpen | Availability::Ejected => outlier.max_ejected <= 0.0,
            Availability::Down => false,
        }
}

/// The total and the available weight of a level's targets.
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

    /// Whether the available share of the weight is less than `below`.
    pub(crate) fn spills(self, below: f64) -> bool {
        // Subtract a tolerance for rounding errors. It is far below the hundredths of a percent in
        // which shares are configured.
        (self.available as f64 / self.all as f64) < below - 1e-6
    }
}
