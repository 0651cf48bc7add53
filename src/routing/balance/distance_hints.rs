//! The distance that a node assumes for targets in other regions, until it has measured them.

use std::time::Duration;

use tradewind_model::rule::Target;

/// The expected round trip to another region. It is longer than most, so that a near target which is
/// slow to answer at first is not left for a far one.
const REMOTE_ROUND_TRIP: Duration = Duration::from_millis(250);

/// If a target is in the node's region, gives those in other regions a long `latency_hint`, so that
/// the first requests do not have to find out that they are far away.
pub fn expect_distances(targets: &mut [Target], region: &str) {
    let is_here = |target: &Target| target.region.eq_ignore_ascii_case(region);
    if region.is_empty() || !targets.iter().any(is_here) {
        return;
    }
    for target in targets.iter_mut().filter(|it| !it.region.is_empty() && !is_here(it)) {
        target.latency_hint.get_or_insert(REMOTE_ROUND_TRIP);
    }
}
