//! The round trips that decide which region has the parents of a target.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_routing::cache::parents::Distances;

/// The round trips to one endpoint; shared by all traffic threads.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips {
    over_regions: Mutex<Distances>,
    /// When the round trip from this node expires, and its value. Locked while it is measured.
    own: tokio::sync::Mutex<Option<(Moment, Option<Duration>)>>,
}

impl RoundTrips {
    /// The round trips over the parents of each region.
    pub(crate) fn over_regions(&self) -> MutexGuard<'_, Distances> {
        self.over_regions.locked()
    }

    /// The round trip from this node; `None` if the endpoint is unreachable. A recent result is reused,
    /// so all nodes that ask a parent receive the same number, and the target sees few connections.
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
/// How long an endpoint counts as unreachable.
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
