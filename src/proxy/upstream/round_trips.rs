//! Stores the round-trip times to a target, which decide in which region its cache parents are
//! chosen.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tradewind_balancer::parents::Distances;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;

/// The round trips to one endpoint; shared by all traffic threads.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    over_regions: Mutex<Distances>,
    /// The cached round trip from this node, with its expiry time. The lock is held during a
    /// measurement.
    own: tokio::sync::Mutex<Option<(Moment, Option<Duration>)>>,
}

impl RoundTrips {
    /// The round trips over the parents of each region.
    pub(crate) fn over_regions(&self) -> MutexGuard<'_, Distances> {
        self.over_regions.locked()
    }

    /// Returns the round trip from this node, or `None` if the endpoint is unreachable.
    ///
    /// A recent result is reused, so that all nodes that ask a parent receive the same value and
    /// the target sees few connections.
    pub(crate) async fn own(
        &self,
        now: Moment,
        measure: impl Future<Output = Option<Duration>>,
    ) -> Option<Duration> {
        let mut own = self.own.lock().await;
        if let Some((expires, round_trip)) = *own
            && now < expires
        {
            return round_trip;
        }

        let round_trip = measure.await;
        let lifetime = if round_trip.is_some() { RESULT_LIFETIME } else { FAILURE_LIFETIME };
        *own = Some((now + lifetime, round_trip));
        round_trip
    }
}

/// How long a measured round trip is reused.
const RESULT_LIFETIME: Duration = Duration::from_secs(50);
/// How long a failed measurement is reused.
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
