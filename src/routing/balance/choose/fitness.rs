//! How well a target suits a request. A choice computes this once for each target, and all of its steps
//! go by it.

use std::time::Duration;

use tradewind_model::moment::Moment;

use super::candidate::{Candidate, Criteria};
use crate::balance::state::cell::{Standing, TargetCell};

/// The best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    Open,
    /// It has as many requests as its slow start allows.
    Full,
    /// The same just after an ejection, when other sets and levels take what it cannot.
    Returning,
    Hanging,
    /// It may get one request, as its trial after an ejection.
    DueForTrial,
    /// It is in service, but another replica of its name has had this request.
    SiblingTried,
    /// One of the above, but it is leaving. Only the choice of a level tells this apart.
    Leaving,
    /// Its trial is under way, or the request is a retry, which is not used for trials.
    OnTrial,
    Ejected,
    /// It has had this request.
    Tried,
    /// It fails its health check.
    Down,
}

impl Fitness {
    /// Of the target with this index, for a request that has `tried` some before.
    pub(super) fn of(
        candidate: &Candidate<'_>,
        criteria: &Criteria<'_>,
        (index, tried): (usize, &[usize]),
        now: Moment,
    ) -> Fitness {
        let cell = candidate.cell;
        let is_out = || {
            criteria.outlier.max_ejected > 0.0
                && (!criteria.is_binding() || candidate.fails_for_everybody(now))
        };

        match candidate.standing(now) {
            Standing::Down => Fitness::Down,
            _ if tried.contains(&index) => Fitness::Tried,
            Standing::Ejected if is_out() => Fitness::Ejected,
            Standing::HalfOpen if is_out() && tried.is_empty() && cell.is_free() => {
                Fitness::DueForTrial
            }
            Standing::HalfOpen if is_out() => Fitness::OnTrial,
            standing => match Fitness::in_service(cell, now) {
                Fitness::Open if standing == Standing::Unknown && !cell.is_free() => Fitness::Full,
                fitness => fitness,
            },
        }
    }

    /// Of a target that is not ejected, or whose ejection is ignored.
    pub(crate) fn in_service(cell: &TargetCell, now: Moment) -> Fitness {
        let is_returning = || cell.healths().any(|it| it.ejection.has_ended_within(RETURN, now));
        match cell.is_full() {
            true if is_returning() => Fitness::Returning,
            _ if cell.hangs(now) => Fitness::Hanging,
            true => Fitness::Full,
            false => Fitness::Open,
        }
    }
}

/// For how long after an ejection a target is returning. Later on, a standby must not get requests
/// because of a burst.
const RETURN: Duration = Duration::from_secs(3);
