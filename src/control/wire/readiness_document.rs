//! The keys `drained` and `notReady` of the regions in the fleet document.

use serde_json::{Value, json};
use tradewind_engine::problems::readiness::{DrainedRegion, not_ready_regions};
use tradewind_engine::traffic::fleet_traffic::FleetTraffic;
use tradewind_model::moment::Moment;

/// Adds these keys to a document that `fleet_document` has made.
pub fn add_readiness(
    document: &mut Value,
    drains: &[DrainedRegion],
    traffic: &FleetTraffic,
    now: Moment,
) {
    let not_ready = not_ready_regions(traffic, now);
    for region in document["regions"].as_array_mut().into_iter().flatten() {
        let name = region["name"].as_str().unwrap_or_default().to_owned();
        if let Some(DrainedRegion { drain, since, author }) = drains.iter().find(|it| it.is(&name))
        {
            region["drained"] =
                json!({ "since": since.0, "author": author, "message": drain.message });
        }
        // The causes of a region are in the order of their importance.
        if let Some(causes) = not_ready.get(name.as_str())
            && let Some(cause) = causes.keys().next()
        {
            let nodes: usize = causes.values().map(Vec::len).sum();
            region["notReady"] = json!({ "nodes": nodes, "cause": cause.as_str() });
        }
    }
}
