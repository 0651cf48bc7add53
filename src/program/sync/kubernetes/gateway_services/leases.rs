//! Who has each spare port, or had it last.
//!
//! The leases are one annotation of the nodes' Service, which is changed only in the version that was read.
//! Invariant: no Service gets a port before its lease is stored, so two replicas never give away the same one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tradewind_model::moment::WallTime;

use super::assignment::Holder;

pub(super) const ANNOTATION: &str = "tradewind.dev/gateway-ports";
/// How long a freed port is given to nobody else, because its former clients may still be connected.
const REST_MS: u64 = 5 * 60_000;

/// By the indexes of the ports.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
pub(super) struct Leases(BTreeMap<usize, Lease>);

#[derive(Clone, PartialEq, Deserialize, Serialize)]
struct Lease {
    holder: Holder,
    /// Since when nobody has needed it, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    freed: Option<u64>,
}

impl Leases {
    /// Gives the `wanted` holders ports in this order, while some of `count` are left. Those that Services
    /// lead to are `in_use`, whatever the leases say.
    pub(super) fn assign(
        &mut self,
        wanted: &[Holder],
        in_use: &BTreeMap<usize, Holder>,
        count: usize,
        now: WallTime,
    ) -> BTreeMap<Holder, usize> {
        self.0.retain(|index, _| *index < count && !in_use.contains_key(index));
        let mut assigned = BTreeMap::from_iter(in_use.iter().map(|(at, it)| (it.clone(), *at)));
        let needed = BTreeSet::from_iter(wanted);
        for (index, lease) in &mut self.0 {
            let is_needed = needed.contains(&lease.holder)
                && *assigned.entry(lease.holder.clone()).or_insert(*index) == *index;
            lease.freed = if is_needed { None } else { lease.freed.or(Some(now.0)) };
        }
        in_use.iter().for_each(|(index, holder)| self.grant(*index, holder));
        for holder in wanted {
            if !assigned.contains_key(holder)
                && let Some(index) = self.longest_unused(count, now)
            {
                self.grant(index, holder);
                assigned.insert(holder.clone(), index);
            }
        }
        assigned
    }

    fn grant(&mut self, index: usize, holder: &Holder) {
        self.0.insert(index, Lease { holder: holder.clone(), freed: None });
    }

    fn longest_unused(&self, count: usize, now: WallTime) -> Option<usize> {
        let free_from = |index| match self.0.get(&index) {
            None => Some((0, index)),
            Some(lease) => Some((lease.freed?.saturating_add(REST_MS), index)),
        };
        let (from, index) = (0..count).filter_map(free_from).min()?;
        (from <= now.0).then_some(index)
    }
}
