//! The endpoints under `/v1/seed/`. They give rules and keys to a node that has its group's token,
//! but no certificate yet.
//!
//! The token is valid only for these endpoints, and is checked with every request. A seed keeps no
//! state about its readers, so they do not become its neighbours. Refusing a group token costs one
//! signature check, like any other token.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{RawQuery, Request, State};
use axum::response::Response;
use http::StatusCode;
use http::header::AUTHORIZATION;
use tradewind_control::messages::problem_document::ProblemDocument;
use tradewind_control::port::connections::ConnectionDetails;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;
use tradewind_identity::grant::BadToken;
use tradewind_identity::group_token::{GroupRefusal, GroupToken};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::overrides::OverrideSet;
use tradewind_model::limits;
use tradewind_model::lock::Locked;
use tradewind_model::protocol::exchange::PullFrame;

use super::configuration::{frames, parse_position, since_frames};
use super::sealing_keys;
use super::state::PeerState;
use crate::peers::seed_client::{NO_SEED, SeedStatus, TOKEN_REFUSED, TOKEN_REVOKED, TOKEN_UNKNOWN};

/// The path prefix of the seed endpoints.
pub(super) const PREFIX: &str = "/v1/seed/";
/// The shortest time between two log messages about refused tokens.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Checks that a request has a valid group token. Also refuses the request if this node could have
/// missed the token's revocation.
pub(super) fn check(server: &PeerState, request: &Request) -> Result<(), Box<ProblemDocument>> {
    let refuse = |status, code, detail: &str| Box::new(problem::of(status, code, detail));
    let unknown = |detail| refuse(StatusCode::UNAUTHORIZED, TOKEN_UNKNOWN, detail);

    // Require TLS and a group token.
    let ends = request.extensions().get::<ConnectionDetails>().filter(|ends| ends.is_tls);
    let (Some(joined), Some(ends)) = (&server.joined, ends) else {
        return Err(unknown("this endpoint requires TLS and a group token"));
    };

    let authorization = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    let token = authorization.and_then(|value| GroupToken::parse(value.strip_prefix("Bearer ")?));
    let token = token.ok_or_else(|| unknown("this endpoint requires a group token"))?;

    // Check the token's signature, expiry, revocation and allowed addresses.
    let view = server.view.load();
    let ledger = view.status.rule_set.ledger.as_ref();
    let written = |id: &RuleId| Some(ledger?.record(id)?.created);
    let cluster = (joined.identity.cluster, &joined.valid_cluster_keys(&view)[..]);
    if let Err(refusal) = token.check(cluster, written, ends.remote.ip(), server.clock.wall()) {
        log_refusal(server, ends.remote.ip(), &refusal);
        let detail = refusal.to_string();
        return Err(match refusal {
            GroupRefusal::Token(BadToken::Revoked) => {
                refuse(StatusCode::FORBIDDEN, TOKEN_REVOKED, &detail)
            }
            GroupRefusal::Token(BadToken::Expired) | GroupRefusal::Address(_) => {
                refuse(StatusCode::FORBIDDEN, TOKEN_REFUSED, &detail)
            }
            GroupRefusal::Token(_) => refuse(StatusCode::UNAUTHORIZED, TOKEN_UNKNOWN, &detail),
        });
    }

    // Refuse to act as a seed if this node could have missed a revocation of the token.
    let why = if view.revocation.or(joined.revocation()).is_some() {
        "this seed node's certificate was revoked, so it no longer receives revocation updates"
    } else if view.is_provisional {
        "this node cannot act as a seed while it is provisional"
    } else if ledger.is_none() {
        "this node has no rules yet"
    } else {
        return Ok(());
    };
    Err(refuse(StatusCode::SERVICE_UNAVAILABLE, NO_SEED, why))
}

/// `GET /v1/seed/status`: returns the ledger position and hashes of the overrides and sealing keys.
/// A provisional node polls this endpoint to detect changes.
pub(super) async fn status(State(server): State<ErasedArc<PeerState>>) -> Response {
    let view = server.view.load();
    let position = view.status.accepted;

    let mut keys = blake3::Hasher::new();
    for key in server.sealing_keys.all() {
        keys.update(&key.id().0);
    }
    let overrides = blake3::Hash::from(view.status.rule_set.overrides.summary().hash);

    let status = SeedStatus {
        epoch: position.map_or(0, |at| at.epoch.0),
        revision: position.map_or(0, |at| at.revision.0),
        overrides: overrides.to_string(),
        sealing_keys: keys.finalize().to_string(),
    };
    problem::json(StatusCode::OK, &serde_json::json!(status))
}

/// `GET /v1/seed/ledger?since=EPOCH:REVISION`: returns the ledger's changes as pull frames.
pub(super) async fn ledger(
    State(server): State<ErasedArc<PeerState>>,
    RawQuery(query): RawQuery,
) -> Response {
    let since = query.as_deref().and_then(|query| parse_position(query.strip_prefix("since=")?));
    let Some(since) = since else { return problem::bad_query("expected ?since=EPOCH:REVISION") };

    let since = if since.epoch.0 == 0 { None } else { Some(since) };
    frames(since_frames(&server.view.load(), since))
}

/// `GET /v1/seed/overrides?after=ID`: returns one page of the overrides, ordered by id.
pub(super) async fn overrides(
    State(server): State<ErasedArc<PeerState>>,
    RawQuery(query): RawQuery,
) -> Response {
    let after = query.map(|query| RuleId::parse(query.strip_prefix("after=")?));
    if after == Some(None) {
        return problem::bad_query("expected ?after=ID, or no query");
    }
    frames(page(&server.view.load().status.rule_set.overrides, after.flatten().as_ref()))
}

/// `GET /v1/seed/sealing-keys`: returns the sealing keys. Each request is logged, because nothing
/// else records who received the keys.
pub(super) async fn sealing_keys(
    State(server): State<ErasedArc<PeerState>>,
    Extension(ends): Extension<ConnectionDetails>,
) -> Response {
    let to = ends.remote.ip().to_canonical();
    tracing::info!(%to, "sent the fleet's TLS private keys to a provisional node");
    sealing_keys::response(&server)
}

fn page(all: &OverrideSet, after: Option<&RuleId>) -> Vec<PullFrame> {
    let held = all.iter().skip_while(|held| Some(&held.id) <= after).take(limits::PULL_RULES);
    held.map(|held| PullFrame::Override((**held).clone())).collect()
}

fn log_refusal(server: &PeerState, from: IpAddr, why: &GroupRefusal) {
    let mut logged = server.seed_refusal_logged.locked();
    if logged.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
        *logged = Some(Instant::now());
        let from = from.to_canonical();
        tracing::warn!(%from, %why, "refused a provisional join request");
    }
}
