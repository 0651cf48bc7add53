//! Answers the requests that nodes regularly send each other: digests, rate limit usage, and the
//! lists of neighbours, relays, cache parents and latencies.

use std::collections::BTreeSet;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONTENT_TYPE, HeaderValue};
use tokio::sync::oneshot;
use tradewind_control::messages::peer::json;
use tradewind_control::messages::peer::json::ListedNeighbour;
use tradewind_control::messages::stream::usage_proto;
use tradewind_control::port::caller::{Caller, Right};
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;
use tradewind_model::ledger::rule_set::RuleSet;
use tradewind_model::lock::Locked;
use tradewind_model::protocol::digest::{Digest, DigestReply};
use tradewind_model::protocol::peer::PeerCard;
use tradewind_proxy::phases::explain::localities;
use tradewind_replication::times::TIMES;

use super::super::message::DriverMessage;
use super::state::PeerState;
use crate::peers::client::PROTOBUF;

/// `POST /v1/configuration-update`: compares a peer's digest with this node's rules, and reports
/// what each side lacks.
pub(super) async fn update(
    State(server): State<ErasedArc<PeerState>>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Response {
    let digest = match json::digest_from_json(&body) {
        Ok(digest) => digest,
        Err(error) => {
            let field = Some(error.field()).filter(|field| *field != "digest");
            let pointer = field.map_or_else(String::new, |field| format!("/{field}"));
            let document = problem::of(StatusCode::BAD_REQUEST, "bad_digest", EXPECTED_DIGEST);
            let document = document.error(pointer, error.reason(), error.to_string());
            return problem::answer(&document);
        }
    };

    // Only a node with a plausible address may make this node pull.
    if !caller.has(Right::Node) {
        tracing::debug!("not pulling changes: the gossip digest was not sent by a node");
        let reply = comparison(&server.view.load().status.rule_set, &digest);
        return json_bytes(json::reply_to_json(reply, &digest));
    }
    if let Some(detail) = false_name(&caller, &digest.from) {
        return problem::response(StatusCode::FORBIDDEN, "forbidden", &detail);
    }
    if !server.policy.allows(digest.from.address) {
        let detail = "the address in `from` is not an allowed peer address for this node";
        return problem::response(StatusCode::BAD_REQUEST, "bad_digest", detail);
    }

    // Pass the digest to the driver, and wait a limited time for the engine's reply.
    let (reply, waiting) = oneshot::channel();
    let message = DriverMessage::Digest { digest: Box::new(digest.clone()), reply };
    let sent = tokio::time::timeout(TIMES.answer_digest, server.notes.send(message)).await;
    let answered = match sent {
        Ok(Ok(())) => tokio::time::timeout(TIMES.answer_digest, waiting).await,
        _ => return busy(),
    };

    match answered {
        Ok(Ok(reply)) => json_bytes(json::reply_to_json(reply, &digest)),
        _ => busy(),
    }
}

/// Returns the reason for a refusal if a node with a certificate introduces itself under another
/// name.
fn false_name(caller: &Caller, sender: &PeerCard) -> Option<String> {
    let Caller::Known(identity) = caller else { return None };
    let stated = sender.node.as_ref().filter(|stated| stated.as_str() != identity.name)?;
    Some(format!("the digest is from node {stated}, but the certificate is for {caller}"))
}

/// Answers a digest from a caller that is not a node. The engine never receives this digest, so it
/// causes no pull.
fn comparison(set: &RuleSet, digest: &Digest) -> DigestReply {
    let mut reply = DigestReply {
        head: set.ledger.as_ref().map(|ledger| *ledger.signed()),
        overrides: Some(set.overrides.summary()),
        ..DigestReply::default()
    };

    for (id, theirs) in &digest.versions {
        match set.effective(id).map(|rule| rule.version) {
            Some(own) if own > *theirs => reply.newer.push((id.clone(), own)),
            Some(own) if own == *theirs => {}
            _ => reply.want.push(id.clone()),
        }
    }
    reply
}

fn busy() -> Response {
    let detail = "too many pending gossip digests; try again later";
    problem::response(StatusCode::SERVICE_UNAVAILABLE, "busy", detail)
}

/// `POST /v1/usage`: exchanges usage reports of shared rate limits with a node that has no
/// orchestrator.
pub(super) async fn usage(State(server): State<ErasedArc<PeerState>>, body: Bytes) -> Response {
    match usage_proto::decode(&body) {
        Ok(reports) => {
            let own = usage_proto::encode(&server.shared_limits.receive_reports(reports));
            ([(CONTENT_TYPE, PROTOBUF)], own).into_response()
        }
        Err(error) => {
            let detail = format!("failed to decode the reports: {error}");
            problem::response(StatusCode::BAD_REQUEST, "bad_usage", &detail)
        }
    }
}

/// `GET /v1/usage`: returns how full the buckets of shared rate limits are, for a node that has
/// missed usage reports.
pub(super) async fn levels(State(server): State<ErasedArc<PeerState>>) -> Response {
    let encode = || {
        let mut levels = server.shared_limits.limiter.levels(server.clock.now());
        levels.retain(|level| level.is_shared);
        usage_proto::encode_levels(&levels, server.clock.wall())
    };
    ([(CONTENT_TYPE, PROTOBUF)], server.run_expensive(encode).await).into_response()
}

/// `GET /v1/neighbours`: lists this node's neighbours. `?short=true` omits the fields that other
/// nodes do not need.
pub(super) async fn neighbours(
    State(server): State<ErasedArc<PeerState>>,
    Query(query): Query<Vec<(String, String)>>,
) -> Response {
    let view = server.view.load();
    let is_whole = !is_set(&query, "short");

    let list = view.neighbours.iter().map(|neighbour| ListedNeighbour {
        card: neighbour.card.clone(),
        url: is_whole.then(|| neighbour.card.address.url(server.joined.is_some())),
        kind: is_whole.then_some(neighbour.kind),
        rtt_ms: if is_whole { neighbour.rtt.map(|rtt| rtt.as_secs_f64() * 1e3) } else { None },
        since: is_whole.then(|| server.clock.wall_at(neighbour.since)),
    });
    json_bytes(json::neighbour_list_to_json(&list.collect::<Vec<_>>()))
}

/// `GET /v1/relays`: lists the relays that this node shares with its neighbours.
pub(super) async fn relays(State(server): State<ErasedArc<PeerState>>) -> Response {
    let relays = server.relays.for_neighbours();
    json_bytes(json::relays_with_detours_to_json(&relays, |it| server.relays.reached_through(it)))
}

/// `GET /v1/parents`: lists the cache parents that this node knows.
pub(super) async fn parents(State(server): State<ErasedArc<PeerState>>) -> Response {
    json_bytes(json::relay_list_to_json(&server.relays.parents.list().unwrap_or_default()))
}

/// `GET /v1/latency-info`: returns the latencies of all targets, or of the targets in `?target=`.
/// For operators, `?places=true` adds the groups of targets that each rule compares by latency.
pub(super) async fn latency_info(
    State(server): State<ErasedArc<PeerState>>,
    Query(query): Query<Vec<(String, String)>>,
) -> Response {
    let has_places = is_set(&query, "places");
    let named: BTreeSet<_> =
        query.iter().filter(|(name, _)| name == "target").map(|(_, target)| target).collect();

    let rows = || {
        let routes = server.routes.locked();
        let now = server.clock.now();
        (routes.latency_rows(now), routes.address_rows(now), routes.penalty_reasons(now))
    };

    let json = || {
        let (mut rows, addresses, penalty_reasons) = rows();
        rows.retain(|row| named.is_empty() || named.contains(&row.target));
        let places = has_places
            .then(|| localities::of_all_rules(&server.published.load(), server.clock.now()));
        json::latency_info_to_json(&rows, &addresses, &penalty_reasons, places)
    };
    json_bytes(server.run_expensive(json).await)
}

fn is_set(query: &[(String, String)], flag: &str) -> bool {
    query.iter().any(|(name, value)| name == flag && value == "true")
}

fn json_bytes(bytes: Vec<u8>) -> Response {
    let mut response = bytes.into_response();
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

const EXPECTED_DIGEST: &str = "invalid digest: expected a JSON object with `from` (the URL of the \
    sender's peer port) and `versions` (a map from rule ids to versions of 1 or higher), such as \
    {\"from\": \"http://10.0.0.2:7500\", \"versions\": {\"shop\": 3}}";
