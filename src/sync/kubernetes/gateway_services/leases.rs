//! Leases record which Gateway holds each spare port of the nodes, or held it last.
//!
//! The leases are stored in one annotation of the nodes' Service, and are updated only if its
//! `resourceVersion` is unchanged. A second Service, the anchor (see `owners`), has a copy. The
//! leases are restored from it when the nodes' Service is replaced.
//!
//! Invariant: no Service gets a port before its lease is stored, so two replicas never assign the
//! same port.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tradewind_import::kubernetes::api::object::Service;
use tradewind_model::moment::WallTime;

use super::assignment::{Holder, Ports};

pub(super) const ANNOTATION: &str = "tradewind.dev/gateway-ports";
/// How long a freed port is not reassigned, because its previous clients may still be connected.
const REUSE_DELAY_MS: u64 = 5 * 60_000;

/// The lease of each spare port, keyed by the port's index.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
pub(super) struct Leases(BTreeMap<usize, PortLease>);

#[derive(Clone, PartialEq, Deserialize, Serialize)]
struct PortLease {
    holder: Holder,
    /// When the port was freed, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    freed: Option<u64>,
}

impl Leases {
    /// Reads the leases from the annotation of the nodes' Service or of the anchor.
    pub(super) fn of(owner: &Service) -> Leases {
        serde_json::from_str(owner.annotation(ANNOTATION).unwrap_or_default()).unwrap_or_default()
    }

    pub(super) fn to_annotation(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Merges a backup copy into these leases. If the two disagree about a port, the holder whose
    /// Service `claims` the port wins, or else the most recent holder.
    pub(super) fn restore(&mut self, copy: Leases, claims: &[(usize, Holder)]) {
        for (index, copied) in copy.0 {
            let rank = |lease: &PortLease| {
                let is_claimed = claims.iter().any(|(at, it)| *at == index && *it == lease.holder);
                (is_claimed, lease.freed.unwrap_or(u64::MAX))
            };
            match self.0.get(&index) {
                Some(held) if held.holder == copied.holder || rank(held) >= rank(&copied) => {}
                _ => drop(self.0.insert(index, copied)),
            }
        }
    }

    /// Whether the Service of `holder` may target the spare port `index`.
    ///
    /// The lease decides, so editing a Service cannot take a port from another Gateway. If neither
    /// the port nor the holder has a lease, as after the leases were lost, the Service is trusted.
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

    /// Assigns spare ports to the `wanted` holders in order, until all `count` ports are taken.
    /// Ports that are `in_use` keep their holders.
    pub(super) fn assign(
        &mut self,
        wanted: &[Holder],
        in_use: &BTreeMap<usize, Holder>,
        count: usize,
        now: WallTime,
    ) -> BTreeMap<Holder, usize> {
        self.0.retain(|index, _| *index < count && !in_use.contains_key(index));
        let mut assigned = BTreeMap::from_iter(in_use.iter().map(|(at, it)| (it.clone(), *at)));

        // A holder that is still wanted keeps one lease. All other leases are freed.
        let needed = BTreeSet::from_iter(wanted);
        for (index, lease) in &mut self.0 {
            let is_needed = needed.contains(&lease.holder)
                && *assigned.entry(lease.holder.clone()).or_insert(*index) == *index;
            lease.freed = if is_needed { None } else { lease.freed.or(Some(now.0)) };
        }

        for (index, holder) in in_use {
            self.grant(*index, holder);
        }

        // Give each remaining holder the port that has been free for longest.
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
        self.0.insert(index, PortLease { holder: holder.clone(), freed: None });
    }

    fn longest_unused(&self, count: usize, now: WallTime) -> Option<usize> {
        let free_from = |index| match self.0.get(&index) {
            None => Some((0, index)),
            Some(lease) => Some((lease.freed?.saturating_add(REUSE_DELAY_MS), index)),
        };
        let (from, index) = (0..count).filter_map(free_from).min()?;
        (from <= now.0).then_some(index)
    }
}
