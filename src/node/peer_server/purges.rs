//! Issues and lists cache purges: `POST /v1/purge`, clients' `PURGE` requests, and `GET
//! /v1/purges`.
//!
//! A purge goes through an orchestrator if one accepts and stores it. Otherwise this node issues
//! the purge in its own log. That is safe even if the orchestrator has issued it too, because a
//! duplicate purge does no harm.

use std::time::Duration;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tradewind_control::messages::purges::batch_proto::{encode_update, parse_positions};
use tradewind_control::messages::purges::request::PurgeRequest;
use tradewind_control::messages::purges::response::{
    LISTED_PURGES, PurgeError, Purged, limit_warnings, list_json,
};
use tradewind_control::port::caller::{Caller, Right};
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::problem;
use tradewind_control::port::purge_endpoint::{read_request, respond};
use tradewind_model::protocol::purge::Purge;
use tradewind_model::protocol::purge_batch::{MAX_PURGES, PurgeUpdate};
use tradewind_monitor::purge_progress::Progress;
use tradewind_proxy::client_purges::ClientPurge;
use tradewind_proxy::transport::failure::RequestFailure;
use tradewind_replication::purges::effects::PurgeRefused;
use tradewind_replication::purges::issuer::Receipt;

use super::state::PeerState;
use crate::message::DriverMessage;
use crate::peers::client::PROTOBUF;
use crate::peers::purge_progress::Search;

/// How long a response waits for this node to apply a purge that went through an orchestrator.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// `POST /v1/purge`: purges cached responses across the fleet.
pub(super) async fn purge(
    State(server): State<ErasedArc<PeerState>>,
    Extension(caller): Extension<Caller>,
    body: Bytes,
) -> Response {
    let request = match read_request(&caller, &body) {
        Ok(request) => request,
        Err(response) => return *response,
    };

    respond(issue(&server, request).await)
}

/// Issues the purges of `PURGE` requests until the traffic threads have ended.
pub(crate) async fn issue_client_purges(
    server: ErasedArc<PeerState>,
    mut queue: mpsc::Receiver<ClientPurge>,
) {
    while let Some(ClientPurge { purges, reply }) = queue.recv().await {
        let server = server.clone();
        tokio::spawn(async move {
            // The client may have left.
            let _ = reply.send(issue_for_client(&server, &purges).await);
        });
    }
}

async fn issue_for_client(server: &PeerState, purges: &[Purge]) -> Result<(), RequestFailure> {
    for some in purges.chunks(MAX_PURGES) {
        let request = PurgeRequest { purges: some.to_vec(), wait: None };
        // Check that other nodes can decode these purges. They would refuse a whole batch for one
        // that they cannot read.
        if PurgeRequest::from_message(request.forwarded()).is_err() {
            return Err(RequestFailure::BadRequest(
                "the purge URL or one of the tags is invalid or too long",
            ));
        }

        // A failing disk must not fail traffic. The response only says that the purge is issued.
        if let Err(PurgeError::Refused(error)) = issue(server, request).await {
            tracing::warn!(%error, "failed to process a PURGE request");
            return Err(RequestFailure::PurgeUnavailable);
        }
    }
    Ok(())
}

/// Issues purges through an orchestrator, or else at this node.
async fn issue(server: &PeerState, mut request: PurgeRequest) -> Result<Purged, PurgeError> {
    let began = server.clock.now();
    match server.orchestrators.purge(&request).await {
        Some(purged) => {
            wait_until_applied(server, purged.receipt).await;
            Ok(purged)
        }
        None => {
            let spent = server.clock.now().since(began);
            request.wait = request.wait.map(|wait| wait.saturating_sub(spent).max(wait / 10));
            issue_here(server, request).await
        }
    }
}

async fn wait_until_applied(server: &PeerState, receipt: Receipt) {
    let mut applied = server.purge_progress.subscribe();
    let waiting = applied.wait_for(|applied| applied.positions.get(receipt.log) >= receipt.number);
    // A timeout is not an error: the orchestrator has accepted the purge, so it will arrive later.
    drop(timeout(APPLY_TIMEOUT, waiting).await);
}

/// Issues purges in this node's own log. If the request asks to wait, also tracks their progress at
/// other nodes.
async fn issue_here(server: &PeerState, request: PurgeRequest) -> Result<Purged, PurgeError> {
    let (reply, issued) = oneshot::channel();
    let PurgeRequest { purges, wait } = request;
    let warnings = limit_warnings(&purges);
    let message = DriverMessage::Purge { purges, is_awaited: wait.is_some(), reply };
    server.notes.send(message).await.map_err(|_| PurgeRefused::TooMany)?;
    let (receipt, stored) = issued.await.map_err(|_| PurgeRefused::TooMany)??;

    let progress = match wait {
        Some(wait) => Some(wait_for_nodes(server, receipt, wait).await),
        None => None,
    };

    stored?;
    Ok(Purged { receipt, progress, warnings })
}

async fn wait_for_nodes(server: &PeerState, receipt: Receipt, wait: Duration) -> Progress {
    let view = server.view.load_full();
    let search = Search {
        peers: &server.peers,
        policy: &server.policy,
        node: &server.node,
        positions: view.purges.positions(),
        receipt,
    };
    let neighbours = view.neighbours.iter().map(|neighbour| neighbour.card.clone()).collect();
    search.run(neighbours, wait).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ListQuery {
    since: Option<String>,
}

/// `GET /v1/purges`: lists recent purges as JSON. With `?since=`, a node instead receives the
/// batches after its positions in the purge logs.
pub(super) async fn list(
    State(server): State<ErasedArc<PeerState>>,
    Extension(caller): Extension<Caller>,
    query: Result<Query<ListQuery>, QueryRejection>,
) -> Response {
    let view = server.view.load();
    let since = match query.map(|Query(query)| query.since) {
        Ok(None) => {
            let purges = list_json(&view.purges, LISTED_PURGES);
            return problem::json(StatusCode::OK, &json!({ "purges": purges }));
        }
        Ok(Some(since)) => parse_positions(&since),
        Err(_) => None,
    };

    // Only nodes may read batches, because they contain the query strings that the list hides.
    if !caller.has(Right::Node) {
        let detail = format!("{caller} may not list purges with query parameters");
        return problem::response(StatusCode::FORBIDDEN, "forbidden", &detail);
    }
    let Some(since) = since else {
        return problem::bad_query("invalid query: expected since=LOG:NUMBER,LOG:NUMBER");
    };

    // Report the positions that the cache has applied, because callers that wait for a purge rely
    // on them. The positions in `view` can briefly be ahead.
    let positions = Some(server.purge_progress.current().positions.clone());
    let update = PurgeUpdate { batches: view.purges.page_after(&since), positions };
    ([(CONTENT_TYPE, PROTOBUF)], encode_update(&update)).into_response()
}
