//! The keys `drained` and `notReady` of the regions in the fleet document.

use tradewind_model::moment::Moment;
use tradewind_monitor::problems::readiness::{DrainedRegion, not_ready_regions};
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;

use super::document::FleetDocument;
use super::document::nodes::{Drained, NotReady};

/// Adds `drained` and `notReady` to the regions of a document from `fleet_document`.
pub fn add_readiness(
    document: &mut FleetDocument,
    drains: &[DrainedRegion],
    traffic: &FleetTraffic,
    now: Moment,
) {
    let not_ready = not_ready_regions(traffic, now);
    for region in &mut document.regions {
        let name = region.name.as_str();
        if let Some(DrainedRegion { drain, since, author }) = drains.iter().find(|it| it.is(name)) {
            region.drained = Some(Drained {
                since: since.0,
                author: author.clone(),
                message: drain.message.clone(),
                ..Drained::default()
            });
        }

        // Report the first cause, which is the most important.
        if let Some(causes) = not_ready.get(name)
            && let Some(cause) = causes.keys().next()
        {
            let nodes: usize = causes.values().map(Vec::len).sum();
            region.not_ready = Some(NotReady { nodes, cause: cause.as_str().to_owned() });
        }
    }
}
