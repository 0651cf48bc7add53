//! What the replicas of a host name have in common. The name has a cell of its own, which counts the
//! failures of all of them, so it is ejected like a single address, and stays so when they are replaced.
//!
//! Failures in a row may all be those of one replica. The ejection therefore spares those that were there
//! when the failures began and have not failed themselves, until many others have.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::moment::Moment;

use super::address::Address;
use super::{Health, Standing, TargetCell};
use crate::balance::state::ejection::{Ejected, Ejection, Failure, State};

/// After so many replicas have failed without any success, the others are not tried. If half of them
/// work, that happens by chance once in 65,000 times.
const MAX_FAILED_REPLICAS: u32 = 16;

impl TargetCell {
    /// A new replica of the name that this cell stands for.
    pub fn new_replica(&self) -> TargetCell {
        let mut address = Address::default();
        address.name = Some(self.share());
        TargetCell { address: Arc::new(address), own: None }
    }

    /// The cell of its name as all rules see it, if it is a replica.
    #[inline]
    pub fn name(&self) -> Option<&TargetCell> {
        self.address.name.as_ref()
    }

    /// The next turn among the replicas of this name.
    pub(crate) fn next_turn(&self) -> usize {
        self.address.turn.fetch_add(1, Relaxed) as usize
    }

    /// Whether it may be sent to, as a replica of this name.
    #[inline]
    pub(crate) fn standing_in(&self, name: Option<&TargetCell>, now: Moment) -> Standing {
        let has_failed = |name: &TargetCell| name.healths().any(|it| it.ejection.has_failures());
        if !name.is_some_and(has_failed) {
            return self.standing(now);
        }
        match self.ejections_in(name, now).map(|ejection| ejection.state(now)).max() {
            Some(State::Ejected) => Standing::Ejected,
            Some(State::HalfOpen) => Standing::HalfOpen,
            _ => self.standing(now),
        }
    }

    /// Its own ejections, and those of its name that apply to it.
    pub(crate) fn ejections_in<'a>(
        &'a self,
        name: Option<&'a TargetCell>,
        now: Moment,
    ) -> impl Iterator<Item = &'a Ejection> {
        let applies = move |name: &&Health| {
            matches!(name.ejection.state(now), State::Ejected | State::HalfOpen)
                && !self.is_spared_by(name)
        };
        let of_name = name.into_iter().flat_map(TargetCell::healths).filter(applies);
        self.healths().chain(of_name).map(|health| &health.ejection)
    }

    fn is_spared_by(&self, name: &Health) -> bool {
        let joined = self.address.joined.load();
        let was_there = joined != Moment::START && joined <= name.failing_since.load();
        let has_answered = self.address.health.answered.load() != Moment::START;
        (was_there || has_answered)
            && !self.healths().any(|health| health.ejection.has_failures())
            && name.failed_replicas.load(Relaxed) < MAX_FAILED_REPLICAS
    }
}

impl Health {
    /// A request to this name has failed at a replica, which `had_worked` until now or had failed before.
    pub(crate) fn replica_failed(
        &self,
        had_worked: bool,
        failure: &Failure<'_>,
        now: Moment,
    ) -> Option<Ejected> {
        if !self.ejection.has_failures() {
            self.failing_since.store(now);
            self.failed_replicas.store(0, Relaxed);
        }
        self.failed_replicas.fetch_add(had_worked.into(), Relaxed);
        self.troubled.store(now);
        let ejected = self.ejection.failed(failure, now)?;
        Some(Ejected { is_of_name: true, ..ejected })
    }
}
