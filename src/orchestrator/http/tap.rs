//! `GET /v1/nodes/{node}/requests`, which proxies a node's `GET /v1/requests`. A browser cannot ask
//! the node itself, because it has neither a route to the peer port nor credentials for it.
//!
//! Invariant: no header is forwarded in either direction. A node therefore cannot learn the
//! caller's credential, or make the browser render its response as a page.

use std::net::SocketAddr;
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::response::Response;
use http::header::{AUTHORIZATION, HOST};
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::{background, event_stream, problem};
use tradewind_model::ids::NodeId;

use crate::connecting::to_control_port;
use crate::shared::OrchestratorContext;

/// The total time for connecting to the node and receiving its response head.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn requests(
    State(shared): State<ErasedArc<OrchestratorContext>>,
    Path(node): Path<String>,
    RawQuery(query): RawQuery,
) -> Response {
    let Some(address) = peer_port(&shared, &node) else {
        let detail = format!("node {node} is not connected; see `tradewind status`");
        return problem::response(StatusCode::NOT_FOUND, "no_such_node", &detail);
    };

    let asked = request_tap(&shared, address, query.as_deref().unwrap_or_default());
    let why = match tokio::time::timeout(TIMEOUT, asked).await {
        Ok(Ok(answer)) if answer.status() == StatusCode::OK => {
            return event_stream::response(Body::new(answer.into_body()));
        }
        Ok(Ok(answer)) if answer.status() == StatusCode::BAD_REQUEST => {
            return problem::bad_query(
                "invalid query: supported parameters are rule, host, tenant, client, status and rate",
            );
        }
        Ok(Ok(answer)) => format!("it returned {}", answer.status()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no response".to_owned(),
    };

    let detail = format!(
        "the orchestrator failed to read from the peer port of {node} at {address}: {why}; allow \
         the orchestrator to reach that port, or run `tradewind tap` on a machine that can reach \
         the node"
    );
    problem::response(StatusCode::BAD_GATEWAY, "node_unreachable", &detail)
}

/// Returns the peer address of a node, but only while the node is connected. The address of a node
/// that has left may have been reassigned.
fn peer_port(shared: &OrchestratorContext, node: &str) -> Option<SocketAddr> {
    let followers = shared.fleet.followers();
    let follower = followers.get(&NodeId::parse(node)?).filter(|it| it.stream.is_some())?;
    Some(follower.hello.peer_address?.0)
}

async fn request_tap(
    shared: &OrchestratorContext,
    address: SocketAddr,
    query: &str,
) -> Result<Response<Incoming>, BoxError> {
    let uri = format!("http://{address}").parse()?;
    let stream = to_control_port(shared.cluster.tls.clone(), uri, TIMEOUT).await?;
    let (mut sender, connection) = http1::handshake(stream).await?;
    background::spawn(connection);

    let mut request =
        Request::get(format!("/v1/requests?{query}")).header(HOST, address.to_string());
    if let Some(bearer) = shared.others.bearer(&shared.cluster) {
        request = request.header(AUTHORIZATION, bearer);
    }
    Ok(sender.send_request(request.body(Body::empty())?).await?)
}
