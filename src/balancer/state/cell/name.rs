//! The state that the replicas of a host name share.
//!
//! The name has its own cell, which records the failures of all replicas. A name is therefore
//! ejected like a single address, and stays ejected when its replicas are replaced.
//!
//! Consecutive failures may all come from one replica. The ejection of a name therefore spares
//! replicas that existed when the failures began and have not failed themselves, until many other
//! replicas have failed.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;

use super::address::AddressState;
use super::{Availability, PassiveHealth, TargetCell};
use crate::state::ejection::{Ejected, Ejection, EjectionState, FailedRequest};

/// Once this many replicas have failed without any success, the remaining replicas are not tried.
/// If half of all replicas work, this happens by chance once in 65,000 times.
const MAX_FAILED_REPLICAS: u32 = 16;

impl TargetCell {
    /// Creates the cell for a new replica of this host name.
    pub fn new_replica(&self) -> TargetCell {
        let mut address = AddressState::default();
        address.name = Some(self.share());
        TargetCell { address: Arc::new(address), own: None }
    }

    /// The shared cell of the host name, if this target is a replica.
    #[inline]
    pub fn name(&self) -> Option<&TargetCell> {
        self.address.name.as_ref()
    }

    /// Advances the round-robin counter for the replicas of this host name, and returns its
    /// previous value.
    pub(crate) fn next_turn(&self) -> usize {
        self.address.turn.fetch_add(1, Relaxed) as usize
    }

    /// Whether the target may receive requests, taking an ejection of its host `name` into account.
    #[inline]
    pub(crate) fn availability_in(&self, name: Option<&TargetCell>, now: Moment) -> Availability {
        let has_failed = |name: &TargetCell| name.healths().any(|it| it.ejection.has_failures());
        if !name.is_some_and(has_failed) {
            return self.availability(now);
        }

        match self.ejections_in(name, now).map(|ejection| ejection.state(now)).max() {
            Some(EjectionState::Ejected) => Availability::Ejected,
            Some(EjectionState::HalfOpen) => Availability::HalfOpen,
            _ => self.availability(now),
        }
    }

    /// The target's own ejections, and the ejections of its host name that apply to it.
    pub(crate) fn ejections_in<'a>(
        &'a self,
        name: Option<&'a TargetCell>,
        now: Moment,
    ) -> impl Iterator<Item = &'a Ejection> {
        let applies = move |name: &&PassiveHealth| {
            matches!(name.ejection.state(now), EjectionState::Ejected | EjectionState::HalfOpen)
                && !self.is_spared_by(name)
        };

        let of_name = name.into_iter().flat_map(TargetCell::healths).filter(applies);
        self.healths().chain(of_name).map(|health| &health.ejection)
    }

    fn is_spared_by(&self, name: &PassiveHealth) -> bool {
        let joined = self.address.joined.load();
        let was_there = joined != Moment::START && joined <= name.failing_since.load();
        let has_answered = self.address.health.answered.load() != Moment::START;
        (was_there || has_answered)
            && !self.healths().any(|health| health.ejection.has_failures())
            && name.failed_replicas.load(Relaxed) < MAX_FAILED_REPLICAS
    }
}

impl PassiveHealth {
    /// Records the failure of a replica in the health of its host name. `had_worked` is `false` if
    /// the replica was already failing.
    pub(crate) fn replica_failed(
        &self,
        had_worked: bool,
        failure: &FailedRequest<'_>,
        now: Moment,
    ) -> Option<Ejected> {
        if !self.ejection.has_failures() {
            self.failing_since.store(now);
            self.failed_replicas.store(0, Relaxed);
        }

        self.failed_replicas.fetch_add(had_worked.into(), Relaxed);
        self.last_error.store(now);

        let ejected = self.ejection.failed(failure, now)?;
        Some(Ejected { is_of_name: true, ..ejected })
    }
}
