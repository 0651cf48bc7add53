//! Joins a rule with the targets of its pools, so that selection sees only ordinary targets.
//!
//! A set of targets gets traffic in proportion to the sum of its weights. A pool must get the share
//! of its entry in the rule, however many targets it has. The entry's weight is therefore divided
//! among the pool's targets, after all weights of the rule are scaled up by a common factor.
//! Joining costs O(n log n) in the number of targets.
//!
//! Each address becomes one target of the joined rule. If it is in several pools, its weights from
//! these pools are added.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::hash;
use tradewind_model::ids::RuleId;
use tradewind_model::limits::TARGETS_PER_RULE;
use tradewind_model::rule::pool::{PoolEntry, TargetOrigin, UsedPools};
use tradewind_model::rule::scaling::{MAX_WEIGHT, common_factor};
use tradewind_model::rule::sets::SetName;
use tradewind_model::rule::{Action, Rule, Target, TargetAddress};

use super::members::Pools;

/// A bit that is set in every `TargetOrigin::number`, so that the value cannot be mistaken for a
/// list index.
const JOINED_INDEX: u32 = 1 << 31;

/// A target of a pool, as one rule uses it.
struct PoolMember<'p> {
    /// The index of the pool's entry in the rule.
    entry: usize,
    added_by: &'p RuleId,
    /// The target's index in the rule that added it.
    index: usize,
    target: &'p Target,
    priority: u8,
    /// Whether both the entry and the target have a weight above 0.
    is_used: bool,
}

/// The sums of the members' unscaled weights, keyed by entry index and priority.
type Totals = BTreeMap<(usize, u8), u64>;

impl Pools {
    /// Returns a copy of the rule with the targets of its pools, for a node in `region`. Returns
    /// `None` if the rule uses no pool.
    pub fn join(&self, rule: &Rule, region: &str) -> Option<Rule> {
        let entries = &rule.pools.as_ref()?.entries;
        let own_targets = rule.targets();
        let (mut members, mut repeated) = self.members(entries, own_targets, region);

        // Drop the members that exceed the limit: first the unused ones, then those in other
        // regions.
        let room = TARGETS_PER_RULE.saturating_sub(own_targets.len());
        let omitted = members.len().saturating_sub(room);
        if omitted > 0 {
            // Sorting by index keeps about the same number of targets from each contributing rule.
            members.sort_by_key(|it| (!it.is_used, it.is_remote(region), it.index));
            members.truncate(room);
        }
        members.sort_by_key(|it| (it.entry, it.added_by, it.index));

        // Scale the weights, and add up the extra weight of each address that occurs in several
        // pools.
        retain_weighted_repeats(&mut repeated, &members, own_targets);
        let totals = totals(members.iter().chain(&repeated));
        let factor = scale_factor(entries, own_targets, &totals);
        let mut further_weights: BTreeMap<&TargetAddress, u32> = BTreeMap::new();
        for member in &repeated {
            let sum = further_weights.entry(&member.target.address).or_default();
            *sum = sum.saturating_add(member.weight(&entries[member.entry], &totals, factor));
        }

        // Put each pool's targets at the position of its entry, because the policy `first` depends
        // on the order.
        let mut joined = Vec::with_capacity(own_targets.len() + members.len());
        let groups: Vec<_> = entries.iter().map(|entry| entry.name.group()).collect();
        for member in &members {
            let entry = &entries[member.entry];
            let weight = member.weight(entry, &totals, factor);
            let group = Some(groups[member.entry].clone());
            let capacity = member.target.capacity.or(entry.capacity);
            let priority = member.priority;
            let target = Target { weight, group, priority, capacity, ..member.target.clone() };
            let added_by = Some((entry.name.clone(), member.added_by.clone()));
            joined.push((entry.position, target, added_by));
        }

        // Merge in the rule's own targets.
        let scaled = own_targets.iter().map(|target| scaled(target, factor));
        joined.extend(scaled.enumerate().map(|(position, target)| (position, target, None)));
        joined.sort_by_key(|(position, ..)| *position);

        // Add the extra weights, and record where each target came from.
        let mut targets = Vec::new();
        let mut origins = Vec::new();
        for (_, mut target, added_by) in joined {
            let further = further_weights.get(&target.address).copied().unwrap_or(0);
            target.weight = target.weight.saturating_add(further);
            let number =
                hash::identity(target.address.to_string().as_bytes()) as u32 | JOINED_INDEX;
            origins.push(TargetOrigin { added_by, number });
            targets.push(target);
        }

        let pools = Some(Box::new(UsedPools {
            entries: entries.clone(),
            origins,
            omitted,
            departed: None,
        }));
        Some(Rule { action: Action::Forward(targets), pools, ..rule.clone() })
    }

    /// Returns the pools' targets in two lists: the preferred occurrence of each address, and its
    /// repeated occurrences.
    ///
    /// The rule's own targets take precedence. Next come occurrences in the node's region, then
    /// those that get requests soonest, and then those in the pool with the largest weight.
    fn members(
        &self,
        entries: &[PoolEntry],
        own: &[Target],
        region: &str,
    ) -> (Vec<PoolMember<'_>>, Vec<PoolMember<'_>>) {
        let mut members = Vec::new();
        for (at, entry) in entries.iter().enumerate() {
            for (added_by, targets) in self.sources(&entry.name) {
                members.extend(targets.iter().enumerate().map(|(index, target)| PoolMember {
                    entry: at,
                    added_by,
                    index,
                    target,
                    priority: entry.priority.max(target.priority),
                    is_used: entry.weight > 0 && target.weight > 0,
                }));
            }
        }

        // Sort the preferred occurrence of each address first.
        members.sort_by_key(|it| {
            let share = Reverse(entries[it.entry].weight);
            (!it.is_used, it.is_remote(region), it.target.leaving, it.priority, share)
        });

        // Duplicates within one pool are dropped, and duplicates across pools go into the second
        // list.
        let mut in_pool = BTreeSet::new();
        members.retain(|it| in_pool.insert((it.entry, &it.target.address)));
        let mut seen: BTreeSet<_> = own.iter().map(|target| &target.address).collect();
        members.into_iter().partition(|it| seen.insert(&it.target.address))
    }
}

/// Keeps a repeated occurrence only if both it and the preferred occurrence of its address get
/// requests, at the same priority.
fn retain_weighted_repeats(
    repeated: &mut Vec<PoolMember<'_>>,
    members: &[PoolMember<'_>],
    own: &[Target],
) {
    if repeated.is_empty() {
        return;
    }

    let own = own.iter().filter(|it| it.weight > 0).map(|it| (&it.address, it.priority));
    let members = members.iter().filter(|it| it.is_used);
    let used: BTreeSet<_> =
        members.map(|it| (&it.target.address, it.priority)).chain(own).collect();
    repeated.retain(|it| it.is_used && used.contains(&(&it.target.address, it.priority)));
}

impl PoolMember<'_> {
    fn is_remote(&self, region: &str) -> bool {
        !self.target.region.eq_ignore_ascii_case(region)
    }

    fn weight(&self, entry: &PoolEntry, totals: &Totals, factor: Option<u64>) -> u32 {
        if !self.is_used {
            return 0;
        }
        let Some(total) = totals.get(&(self.entry, self.priority)) else { return 0 };
        let Some(factor) = factor else { return self.target.weight };

        let part = u64::from(entry.weight) * factor * u64::from(self.target.weight);
        u32::try_from((part + total / 2) / total).unwrap_or(u32::MAX).max(1)
    }
}

fn totals<'m>(members: impl Iterator<Item = &'m PoolMember<'m>>) -> Totals {
    let mut totals = Totals::new();
    for member in members.filter(|member| member.is_used) {
        *totals.entry((member.entry, member.priority)).or_default() +=
            u64::from(member.target.weight);
    }
    totals
}

/// The factor by which all weights of the rule are scaled: the smallest that avoids rounding, or
/// else the largest that fits.
///
/// Returns `None` if no scaling is needed, because one pool gets all requests or no pool gets any.
fn scale_factor(entries: &[PoolEntry], own: &[Target], totals: &Totals) -> Option<u64> {
    let used: BTreeSet<usize> = totals.keys().map(|(entry, _)| *entry).collect();
    let heaviest_own = own.iter().map(|target| target.weight).max().unwrap_or(0);
    if used.is_empty() || used.len() == 1 && heaviest_own == 0 {
        return None;
    }

    // Limit the factor so that no weight exceeds `MAX_WEIGHT`, even if one address receives the
    // whole weight of every pool.
    let of_pools: u64 = used.iter().map(|entry| u64::from(entries[*entry].weight)).sum();
    Some(common_factor(totals.values().copied(), MAX_WEIGHT / (of_pools + u64::from(heaviest_own))))
}

/// Scales the weight of one of the rule's own targets. The target keeps the set name that it had
/// before scaling.
fn scaled(target: &Target, factor: Option<u64>) -> Target {
    let Some(factor) = factor else { return target.clone() };
    let weight = u32::try_from(u64::from(target.weight) * factor).unwrap_or(u32::MAX);
    Target { weight, group: Some(SetName::of_target(target).to_string().into()), ..target.clone() }
}
