//! Who has each spare port, or had it last.
//!
//! The leases are one annotation of the nodes' Service, which is changed only in the version that was read.
//! The anchor has a copy, from which they are restored when that Service is replaced.
//! Invariant: no Service gets a port before its lease is stored, so two replicas never give away the same one.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tradewind_import::kubernetes::api::object::Service;
use tradewind_model::moment::WallTime;

use super::assignment::{Holder, Ports};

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
    /// The leases that one of the owners stores.
    pub(super) fn of(owner: &Service) -> Leases {
        serde_json::from_str(owner.annotation(ANNOTATION).unwrap_or_default()).unwrap_or_default()
    }

    pub(super) fn to_annotation(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Adds what only the copy knows. If the two name different holders, the one whose Service `claims` the
    /// port has it, or else the one that had it last.
    pub(super) fn restore(&mut self, copy: Leases, claims: &[(usize, Holder)]) {
        for (index, copied) in copy.0 {
            let rank = |lease: &Lease| {
                let is_claimed = claims.iter().any(|(at, it)| *at == index && *it == lease.holder);
                (is_claimed, lease.freed.unwrap_or(u64::MAX))
            };
            match self.0.get(&index) {
                Some(held) if held.holder == copied.holder || rank(held) >= rank(&copied) => {}
                _ => drop(self.0.insert(index, copied)),
            }
        }
    }

    /// Whether a Service may lead to this port. An edit of a Service takes no port from another Gateway,
    /// but if all leases are lost, the Services say who has which.
    pub(super) fn allows(&self, index: usize, holder: &Holder) -> bool {
        match self.0.get(&index) {
            Some(lease) => lease.holder == *holder,
            None => self.0.values().all(|it| it.holder != *holder),
        }
    }

    /// The ports that the Gateway with this uid has, or had last.
    pub(super) fn of_gateway(&self, uid: &str) -> Ports {
        let own = self.0.iter().filter(|(_, lease)| lease.holder.0 == uid);
        own.map(|(index, lease)| (lease.holder.1, *index)).collect()
    }

    /// Gives the `wanted` holders ports in this order, while some of `count` are left. Those that are
    /// `in_use` stay with their holders.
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
