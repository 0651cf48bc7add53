//! The demo's control port, for its subcommands.

use std::net::SocketAddr;

use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use serde_json::json;
use tokio::net::TcpListener;
use tradewind_client::failure::CommandFailure;
use tradewind_control::port::access::{PortAccess, refused};
use tradewind_control::port::token::PortAuthenticator;

use super::arguments::DemoCommand;
use super::fleet::DemoFleet;

pub(super) async fn serve(at: SocketAddr, fleet: DemoFleet) -> Result<(), CommandFailure> {
    let listener = TcpListener::bind(at)
        .await
        .map_err(|error| CommandFailure::failed(format!("failed to listen on {at}: {error}")))?;

    let access = PortAccess::new(PortAuthenticator::new(None), at.ip(), Vec::new());
    let router = Router::new()
        .route("/status", get(async |State(fleet): State<DemoFleet>| Json(fleet.status().await)))
        .route("/change", post(change))
        .layer(middleware::from_fn_with_state(access, check))
        .with_state(fleet);

    let served = axum::serve(listener, router).await;
    served
        .map_err(|error| CommandFailure::failed(format!("the demo's control port failed: {error}")))
}

/// Refuses cross-site requests, so that a web page cannot stop the nodes of a demo.
async fn check(State(access): State<PortAccess>, request: Request, next: Next) -> Response {
    match access.check_host(&request).and_then(|()| PortAccess::check_post(&request)) {
        Ok(()) => next.run(request).await,
        Err(problem) => refused(&problem),
    }
}

async fn change(State(fleet): State<DemoFleet>, Json(command): Json<DemoCommand>) -> Response {
    match fleet.change(command).await {
        Ok(done) => Json(json!({ "done": done })).into_response(),
        Err(why) => (StatusCode::BAD_REQUEST, Json(json!({ "detail": why }))).into_response(),
    }
}
