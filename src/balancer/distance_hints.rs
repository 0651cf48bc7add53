//! The distance that a node assumes for targets in other regions, until it has measured them.

use std::time::Duration;

use tradewind_model::rule::Target;

/// The assumed round trip to another region. It is longer than most real round trips, so that a
/// near target which answers slowly at first is not abandoned for a far target.
const REMOTE_ROUND_TRIP: Duration = Duration::from_millis(250);

/// Gives the targets in other regions a long default `latency_hint`, so that the first requests
/// need not discover that they are far away. Does nothing unless a target is in the node's
/// `region`.
pub fn expect_distances(targets: &mut [Target], region: &str) {
    let is_here = |target: &Target| target.region.eq_ignore_ascii_case(region);
    if region.is_empty() || !targets.iter().any(is_here) {
        return;
    }

    for target in targets.iter_mut().filter(|it| !it.region.is_empty() && !is_here(it)) {
        target.latency_hint.get_or_insert(REMOTE_ROUND_TRIP);
    }
}
