//! The peer port: the HTTP API of a node, for other nodes, people and programs.
//!
//! Begin with `router`, which lists the endpoints. Their middleware, `guard`, authenticates a
//! request before its body is read, and limits the body's size and the time to respond.
//!
//! Handlers share a `PeerState`, and never call the engine directly. Reads use the snapshot (the
//! *view*) that the driver publishes. Writes and digests go to the driver's mailbox.
//!
//! - `configuration` reads rules.
//! - `write` changes rules, with the help of `preconditions` (ETags), `idempotency` (retried
//!   writes), `protection` (checks without an orchestrator) and `refusals` (error responses).
//! - `gossip` and `sealing_keys` serve other nodes, and `seed` serves provisional nodes.
//! - `purges` issues and lists cache purges.
//! - `status` serves status, health checks, metrics and draining.
//! - `explain` and `tap` help operators to debug requests.

mod configuration;
mod event_stream;
mod explain;
mod gossip;
mod idempotency;
mod preconditions;
mod protection;
mod purges;
mod refusals;
mod sealing_keys;
mod seed;
mod state;
mod status;
mod tap;
mod write;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{get, post};
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, HeaderValue};
use http::{Method, StatusCode, Uri};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tradewind_control::messages::problem_document::ProblemDocument;
use tradewind_control::port::access::{PortAccess, head_of, refused};
use tradewind_control::port::bodies::{BodyReadError, HeldBody};
use tradewind_control::port::caller::{Caller, ControlPort};
use tradewind_control::port::connections::PortBounds;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::signature::{ContentDigest, NODE_HEADER};
use tradewind_control::port::{connections, openapi, page, problem};
use tradewind_identity::stream::ControlPortTls;
use tradewind_platform::tls::store::Certificates;

pub(crate) use self::purges::issue_client_purges;
use self::state::{CONFIGURATION_BYTES, DIGEST_BYTES};
pub(crate) use self::state::{PeerState, RequestResources};
pub(crate) use self::status::{event_json, not_ready_cause};
use super::peers::bytes::TransferDirection;
use super::peers::client::REGION_HEADER;

fn router(server: ErasedArc<PeerState>) -> Router {
    let shown = server.clone();
    let page = page::router(
        server.access.clone(),
        Arc::new(move |selection| shown.page.text(selection, &shown.orchestrators)),
    );

    Router::new()
        .route("/v1/configuration", get(configuration::list_rules).post(write::write_rules))
        .route(
            "/v1/configuration/{rule}",
            get(configuration::show_rule).post(write::write_rule).delete(write::delete),
        )
        .route("/v1/configuration-update", post(gossip::update))
        .route("/v1/usage", get(gossip::levels).post(gossip::usage))
        .route("/v1/neighbours", get(gossip::neighbours))
        .route("/v1/relays", get(gossip::relays))
        .route("/v1/purge", post(purges::purge))
        .route("/v1/purges", get(purges::list))
        .route("/v1/parents", get(gossip::parents))
        .route("/v1/latency-info", get(gossip::latency_info))
        .route("/v1/status", get(status::status))
        .route("/v1/explain", get(explain::explain))
        .route("/v1/events", get(status::events))
        .route("/v1/requests", get(tap::requests).with_state(server.access_log.clone()))
        .route("/v1/traffic", get(status::traffic))
        .route("/v1/sealing-keys", get(sealing_keys::all))
        .route("/v1/seed/status", get(seed::status))
        .route("/v1/seed/ledger", get(seed::ledger))
        .route("/v1/seed/overrides", get(seed::overrides))
        .route("/v1/seed/sealing-keys", get(seed::sealing_keys))
        .route("/v1/drain", post(|server, query| status::set_draining(server, query, true)))
        .route("/v1/undrain", post(|server, query| status::set_draining(server, query, false)))
        // Also accept OPTIONS, which is the default method of HAProxy's health checks.
        .route("/livez", get(status::livez).options(status::livez))
        .route("/readyz", get(status::readyz).options(status::readyz))
        .route("/healthz", get(status::readyz).options(status::readyz))
        .route("/metrics", get(status::metrics))
        .route("/version", get(status::version))
        .route("/openapi.json", get(async || openapi::response(ControlPort::Peer)))
        .fallback(not_found)
        .method_not_allowed_fallback(problem::method_not_allowed)
        // Turn off axum's limit on body size, because `read_body` applies this port's own limits.
        .layer(DefaultBodyLimit::disable())
        .layer(middleware::from_fn_with_state(server.clone(), guard))
        .with_state(server)
        .merge(page)
}

async fn not_found(uri: Uri) -> Response {
    let detail = format!("endpoint {} not found", uri.path());
    problem::no_endpoint(ControlPort::Peer, "no_such_path", &detail)
}

/// Serves the peer port until `ended` becomes true. `files` holds the operator's certificates for
/// browsers and other clients.
pub(crate) async fn serve(
    listener: TcpListener,
    server: ErasedArc<PeerState>,
    files: Option<Arc<Certificates>>,
    ended: watch::Receiver<bool>,
) {
    let cluster = server.joined.as_ref().map(|joined| joined.port_tls.clone());
    let tls = ControlPortTls { cluster, files };
    connections::serve(listener, router(server), PortBounds::default(), tls, ended).await;
}

/// The middleware around the API's handlers. Checks a request before its body is read, and adds the
/// node's name and region to the response.
async fn guard(
    State(server): State<ErasedArc<PeerState>>,
    mut request: Request,
    next: Next,
) -> Response {
    // Digests and usage reports come from other nodes, and have tighter size and time limits.
    let is_digest = matches!(request.uri().path(), "/v1/configuration-update" | "/v1/usage");
    let accept_signature = server.access.accept_signature(&request);

    // Run the handler if the request passes the checks.
    let mut response = match check_request(&server, is_digest, &request) {
        Ok((caller, signed)) => {
            let head = request.method().is_safe().then(|| head_of(&request));
            request.extensions_mut().insert(caller);
            let response = run_handler(&server, is_digest, signed, request, next).await;

            // A streaming response must end when the reader's credential is no longer valid.
            match head {
                Some(head) => server.access.end_with_credential(head, response),
                None => response,
            }
        }
        Err(problem) => refused(&problem),
    };

    // Add the headers that refusals get too.
    accept_signature.apply(&mut response);
    let out = response.headers_mut();
    if let Ok(node) = HeaderValue::from_bytes(server.node.as_str().as_bytes()) {
        out.insert(NODE_HEADER, node);
    }
    if let Ok(region) = HeaderValue::from_bytes(server.region.as_bytes()) {
        out.insert(REGION_HEADER, region);
    }
    response
}

/// Authenticates a request and validates its head. Returns the caller and, for a signed request,
/// the content digest that the body must match.
fn check_request(
    server: &PeerState,
    is_digest: bool,
    request: &Request,
) -> Result<(Caller, Option<ContentDigest>), Box<ProblemDocument>> {
    let headers = request.headers();
    let path = request.uri().path();
    server.access.check_host(request)?;

    // Authenticate the caller, unless the endpoint is public.
    let is_open = matches!(path, "/livez" | "/readyz" | "/healthz" | "/version" | "/openapi.json");
    let proved = if is_open {
        (Caller::Trusted, None)
    } else if path.starts_with(seed::PREFIX) {
        seed::check(server, request)?;
        (Caller::Nobody, None)
    } else {
        server.access.check_signature_or_token(request, is_digest)?
    };

    // Refuse a body that the headers already show to be unacceptable.
    PortAccess::check_post(request)?;
    if headers.get(CONTENT_ENCODING).is_some_and(|coding| coding != "identity") {
        let status = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        let detail = "the body must not be compressed";
        return Err(Box::new(problem::of(status, "encoded", detail)));
    }

    let declared =
        headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    if declared.is_some_and(|declared: usize| declared > max_body_bytes(is_digest)) {
        return Err(Box::new(too_large(max_body_bytes(is_digest))));
    }

    Ok(proved)
}

fn max_body_bytes(is_digest: bool) -> usize {
    if is_digest { DIGEST_BYTES } else { CONFIGURATION_BYTES }
}

fn too_large(most: usize) -> ProblemDocument {
    let detail = format!("the request body exceeds this endpoint's limit of {most} bytes");
    problem::of(StatusCode::PAYLOAD_TOO_LARGE, "too_large", &detail)
}

/// Reads the body and calls the handler, within the limits on memory and time.
async fn run_handler(
    server: &PeerState,
    is_digest: bool,
    signed: Option<ContentDigest>,
    request: Request,
    next: Next,
) -> Response {
    let bytes = &server.metrics.peer_bytes;
    let path = request.uri().path().to_owned();
    let request = request.map(|body| bytes.watch(&path, TransferDirection::In, body));

    let answering = async {
        match read_body(server, is_digest, signed, request).await {
            Ok((request, _held)) => next.run(request).await,
            Err(problem) => problem::answer(&problem),
        }
    };
    let deadline = if is_digest { DIGEST_TIMEOUT } else { HANDLER_TIMEOUT };
    let answered = tokio::time::timeout(deadline, answering).await;

    match answered {
        Ok(response) => response.map(|body| bytes.watch(&path, TransferDirection::Out, body)),
        Err(_) => {
            let detail = "timed out receiving or processing the request";
            problem::response(StatusCode::REQUEST_TIMEOUT, "too_slow", detail)
        }
    }
}

/// Buffers the body of a POST or of a signed request, and verifies a signed content digest. The
/// body is charged to the port's memory budget until the `HeldBody` is dropped.
async fn read_body(
    server: &PeerState,
    is_digest: bool,
    signed: Option<ContentDigest>,
    request: Request,
) -> Result<(Request, Option<HeldBody>), Box<ProblemDocument>> {
    if request.method() != Method::POST && signed.is_none() {
        return Ok((request, None));
    }

    let RequestResources { digests, configurations, .. } = &server.bodies;
    let memory = if is_digest { digests } else { configurations };
    let (head, body) = request.into_parts();
    let (body, held) = memory.read(body, max_body_bytes(is_digest)).await.map_err(|error| {
        let (status, code) = match error {
            BodyReadError::TooLarge(most) => return Box::new(too_large(most)),
            BodyReadError::Incomplete => (StatusCode::BAD_REQUEST, "incomplete"),
            BodyReadError::Full | BodyReadError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
        };
        Box::new(problem::of(status, code, &error.to_string()))
    })?;

    if signed.is_some_and(|signed| !signed.matches(&body)) {
        let detail = "the request body does not match its signature";
        return Err(Box::new(problem::of(StatusCode::BAD_REQUEST, "altered", detail)));
    }
    Ok((Request::from_parts(head, Body::from(body)), Some(held)))
}

/// The longest time from a request's head to the head of its response, including reading the body.
const HANDLER_TIMEOUT: Duration = Duration::from_mins(1);
/// The longest time from the head of a digest or usage request to the head of its response.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(5);
