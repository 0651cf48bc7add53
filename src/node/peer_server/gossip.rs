//! The requests that nodes send each other regularly: digests, neighbours, relays, latency.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};
use tokio::sync::oneshot;
use tradewind_control::port::problem;
use tradewind_control::wire::peer::json;
use tradewind_control::wire::peer::json::ListedNeighbour;
use tradewind_control::wire::stream::usage_proto;
use tradewind_engine::times::TIMES;
use tradewind_model::lock::Locked;
use tradewind_proxy::phases::explain::places;

use super::super::message::Message;
use super::state::PeerState;
use crate::peers::client::PROTOBUF;

/// POST configuration-update: a digest; the response says what each side lacks.
pub(super) async fn update(State(server): State<Arc<PeerState>>, body: Bytes) -> Response {
    let read = json::digest_from_json(&body)
        .and_then(|digest| Ok((digest, json::sightings_from_json(&body)?)));
    let (digest, sightings) = match read {
        Ok(read) => read,
        Err(error) => {
            let field = Some(error.field()).filter(|field| *field != "digest");
            let pointer = field.map_or_else(String::new, |field| format!("/{field}"));
            let document = problem::of(StatusCode::BAD_REQUEST, "bad_digest", EXPECTED_DIGEST);
            let document = document.error(pointer, error.reason(), error.to_string());
            return problem::answer(&document);
        }
    };
    if !server.policy.allows(digest.from.address) {
        let detail = "the address in `from` is not one that a peer of this node can have";
        return problem::response(StatusCode::BAD_REQUEST, "bad_digest", detail);
    }
    let (reply, waiting) = oneshot::channel();
    let message = Message::Digest { digest: Box::new(digest), sightings, reply };
    let sent = tokio::time::timeout(TIMES.answer_digest, server.notes.send(message)).await;
    let answered = match sent {
        Ok(Ok(())) => tokio::time::timeout(TIMES.answer_digest, waiting).await,
        _ => return busy(),
    };
    match answered {
        Ok(Ok((reply, sightings))) => {
            json_bytes(json::with_sightings(json::reply_to_json(&reply), &sightings))
        }
        _ => busy(),
    }
}

fn busy() -> Response {
    let detail = "the node has too many digests to process; try again";
    problem::response(StatusCode::SERVICE_UNAVAILABLE, "busy", detail)
}

/// POST usage: what clients have used of shared rate limits at nodes without an orchestrator.
pub(super) async fn usage(State(server): State<Arc<PeerState>>, body: Bytes) -> Response {
    match usage_proto::decode(&body) {
        Ok(reports) => {
            let own = usage_proto::encode(&server.shared_limits.heard(reports));
            ([(CONTENT_TYPE, PROTOBUF)], own).into_response()
        }
        Err(error) => {
            let detail = format!("the reports cannot be read: {error}");
            problem::response(StatusCode::BAD_REQUEST, "bad_usage", &detail)
        }
    }
}

/// GET usage: the levels of the buckets of shared rate limits, for a node that has missed reports.
pub(super) async fn levels(State(server): State<Arc<PeerState>>) -> Response {
    let encode = || {
        let mut levels = server.shared_limits.limiter.levels(server.clock.now());
        levels.retain(|level| level.is_shared);
        usage_proto::encode_levels(&levels, server.clock.wall())
    };
    ([(CONTENT_TYPE, PROTOBUF)], server.make(encode).await).into_response()
}

/// GET neighbours.
pub(super) async fn neighbours(State(server): State<Arc<PeerState>>) -> Response {
    let view = server.view.load();
    let list = view.neighbours.iter().map(|neighbour| ListedNeighbour {
        card: neighbour.card.clone(),
        kind: Some(neighbour.kind),
        rtt_ms: neighbour.rtt.map(|rtt| rtt.as_secs_f64() * 1e3),
        since: Some(server.clock.wall_at(neighbour.since)),
    });
    json_bytes(json::neighbour_list_to_json(&list.collect::<Vec<_>>()))
}

/// GET relays.
pub(super) async fn relays(State(server): State<Arc<PeerState>>) -> Response {
    json_bytes(json::relay_list_to_json(&server.relays.for_neighbours()))
}

/// GET parents.
pub(super) async fn parents(State(server): State<Arc<PeerState>>) -> Response {
    json_bytes(json::relay_list_to_json(&server.relays.parents.list().unwrap_or_default()))
}

/// GET latency-info, of all targets or of those in `?target=`. With `?places=true` it is for
/// people, and also has the places of the rules.
pub(super) async fn latency_info(
    State(server): State<Arc<PeerState>>,
    Query(query): Query<Vec<(String, String)>>,
) -> Response {
    let has_places = query.iter().any(|(name, value)| name == "places" && value == "true");
    let named: BTreeSet<_> = query.iter().filter(|it| it.0 == "target").map(|it| &it.1).collect();
    let rows = || {
        let routes = server.routes.locked();
        let now = server.clock.now();
        (routes.latency_rows(now), routes.address_rows(now), routes.handicaps(now))
    };
    let json = || {
        let (mut rows, addresses, handicaps) = rows();
        rows.retain(|row| named.is_empty() || named.contains(&row.target));
        let places =
            has_places.then(|| places::of_all_rules(&server.published.load(), server.clock.now()));
        json::latency_info_to_json(&rows, &addresses, &handicaps, places)
    };
    json_bytes(server.make(json).await)
}

fn json_bytes(bytes: Vec<u8>) -> Response {
    let mut response = bytes.into_response();
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

const EXPECTED_DIGEST: &str = "the digest cannot be read: it is a JSON object with `from`, the URL \
    of the sender's peer port, and `versions`, a version from 1 for each rule id, such as \
    {\"from\": \"http://10.0.0.2:7500\", \"versions\": {\"shop\": 3}}";
