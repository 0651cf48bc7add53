//! How well a target suits a request. A choice computes the fitness once for each target, and uses
//! it in all steps.

use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;

use super::candidate::{Candidate, Criteria};
use crate::state::cell::TargetCell;

/// How well a target suits a request. Better values sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    /// The target is in service and can take the request.
    Open,
    /// The target is at the request limit of its slow start.
    Full,
    /// The target is at its slow start limit just after an ejection. Other sets and levels take the
    /// excess requests.
    Returning,
    Hanging,
    /// The target may receive one request, as its trial after an ejection.
    DueForTrial,
    /// The replica is in service, but this request was already sent to another replica of its host
    /// name.
    SiblingTried,
    /// The target is marked as `leaving`, and would otherwise have a better fitness. This value is
    /// used only to choose a level (a priority and region step).
    Leaving,
    /// The target needs a trial, but one is already in progress or this request is a retry. Retries
    /// are not used as trials.
    OnTrial,
    Ejected,
    /// This request was already sent to the target.
    Tried,
    /// The target fails its health check.
    Down,
}

impl Fitness {
    /// Rates the candidate at `index`, for a request that was already sent to the targets in
    /// `tried`.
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

        match candidate.availability(now) {
            Availability::Down => Fitness::Down,
            _ if tried.contains(&index) => Fitness::Tried,
            Availability::Ejected if is_out() => Fitness::Ejected,
            Availability::HalfOpen if is_out() && tried.is_empty() && cell.is_free(now) => {
                Fitness::DueForTrial
            }
            Availability::HalfOpen if is_out() => Fitness::OnTrial,
            availability => match Fitness::in_service(cell, now) {
                Fitness::Open if availability == Availability::Unknown && !cell.is_free(now) => {
                    Fitness::Full
                }
                fitness => fitness,
            },
        }
    }

    /// Rates a target that is not ejected, or whose ejection is ignored.
    pub(crate) fn in_service(cell: &TargetCell, now: Moment) -> Fitness {
        let is_returning =
            || cell.healths().any(|it| it.ejection.has_ended_within(RETURN_PERIOD, now));
        let is_full = cell.is_full(now);

        if is_full && is_returning() {
            Fitness::Returning
        } else if cell.hangs(now) {
            Fitness::Hanging
        } else if is_full {
            Fitness::Full
        } else {
            Fitness::Open
        }
    }
}

/// How long after an ejection a target can be `Returning`, which lets its excess requests go to
/// other sets and levels. Without this limit, a later burst could send requests to a standby.
const RETURN_PERIOD: Duration = Duration::from_secs(3);
