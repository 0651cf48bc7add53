//! The nodes in the format of Prometheus's `http_sd_configs`.

use axum::Json;
use axum::extract::State;
use http::header::HOST;
use http::uri::Authority;
use http::{HeaderMap, Uri};
use serde_json::{Value, json};
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_monitor::fleet::followers::Follower;
use tradewind_monitor::fleet::node_state::node_state;

use crate::shared::OrchestratorContext;

/// Serves `GET /v1/scrape-targets`. Nodes that have shut down and lost members of node groups are
/// left out.
pub(super) async fn scrape_targets(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    uri: Uri,
    headers: HeaderMap,
) -> Json<Value> {
    let asked = uri
        .authority()
        .cloned()
        .or_else(|| Authority::try_from(headers.get(HOST)?.as_bytes()).ok());

    let head = shared.records.view().ledger.position();
    let followers = shared.fleet.followers();
    let seen = shared.fleet.observe(&followers, head);
    let expected = followers
        .iter()
        .filter(|node| !node.shut_down && !seen.has_lost(node, node_state(node, &seen).state));

    let groups = expected.filter_map(|node| target_group(node, asked.as_ref()));
    Json(groups.collect())
}

/// Describes a node as a scrape target. `requested` is the authority at which the client reached this
/// orchestrator.
fn target_group(node: &Follower, requested: Option<&Authority>) -> Option<Value> {
    let hello = &node.hello;
    let address = hello.peer_address?.0;

    // A node on this machine may report only its loopback address. Replace it with the host at
    // which the scraper has reached this orchestrator.
    let is_here = hello.beside_orchestrator && node.via.is_none();
    let target = match requested {
        Some(requested) if is_here && address.ip().is_loopback() => {
            format!("{}:{}", requested.host(), address.port())
        }
        _ => address.to_string(),
    };

    let labels = json!({
        "__meta_tradewind_node": hello.node.as_str(),
        "__meta_tradewind_region": hello.region,
    });
    Some(json!({ "targets": [target], "labels": labels }))
}
