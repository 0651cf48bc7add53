//! One probe of a health check: a GET, a request of grpc.health.v1, or a TCP connection.
//!
//! A probe always uses a new connection, and fails if it exceeds its timeout. The address policy
//! applies as for requests. A probe's connection measures the distance of the target, but its response
//! is not a latency sample.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, CONTENT_TYPE, HOST, TE, USER_AGENT};
use http::{HeaderMap, HeaderName, Method, Request, Response, StatusCode};
use memchr::memmem;
use tokio::time::{Instant, timeout, timeout_at};
use tradewind_model::rule::{ClientScheme, Probe, Scheme, TargetAddress};
use tradewind_telemetry::clock::Clock;

use crate::routes::checks::rounds::Probed;
use crate::routes::checks::{HostCheck, TargetCheck};
use crate::routes::probe_failure::ProbeFailure;
use crate::routes::{grpc_health, tcp_dialogue};
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::transport::failure::RequestFailure;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::http1::request;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::http2;
use crate::upstream::pool::{ConnectionPool, Lease};

/// Probes the target for one host. Returns `None` if this node lacks the resources for a probe, or
/// if the target is no longer a replica of its name.
pub(crate) async fn probe(check: &HostCheck, pool: &Rc<ConnectionPool>, clock: Clock) -> Probed {
    let endpoint = probed_endpoint(check);
    let longest = check.health.timeout;

    let resolved = timeout(longest, pool.addresses(&endpoint)).await;
    if endpoint.ip().is_some() && !endpoint.is_current() {
        return None;
    }
    if let Err(failure) = resolved.unwrap_or(Err(RequestFailure::NameUnknown)) {
        return Some(Err(failure.into()));
    }

    let deadline = Instant::now() + longest;
    let probing = probe_host(check, &endpoint, deadline, pool, clock);
    match timeout_at(deadline, probing).await.unwrap_or(Err(ProbeFailure::TimedOut(longest))) {
        Err(ProbeFailure::NoResponse(RequestFailure::Overloaded)) => None,
        result => Some(result),
    }
}

/// The endpoint that probes connect to. An HTTP probe at a separate port does not inherit h2c,
/// because such a port of a gRPC server usually speaks HTTP/1.1.
fn probed_endpoint(check: &TargetCheck) -> Endpoint {
    let mut endpoint = check.endpoint.clone();
    let options = &check.health.options;
    let own = &*endpoint.address;

    let has_tls =
        options.scheme.map_or(own.scheme == Scheme::Https, |it| it == ClientScheme::Https);
    let scheme = match (&check.health.probe, options.port) {
        _ if has_tls => Scheme::Https,
        (Probe::Grpc(_), _) => Scheme::H2c,
        (Probe::Tcp, _) => Scheme::Tcp,
        (_, None) if own.scheme == Scheme::H2c => Scheme::H2c,
        _ => Scheme::Http,
    };

    let port = options.port.unwrap_or(own.port);
    endpoint.address = Arc::new(TargetAddress { scheme, port, ..own.clone() });
    endpoint.announces = check.announces;
    endpoint
}

async fn probe_host(
    check: &HostCheck,
    endpoint: &Endpoint,
    deadline: Instant,
    pool: &Rc<ConnectionPool>,
    clock: Clock,
) -> Result<(), ProbeFailure> {
    // Use the endpoint that a real request for this host would use.
    let host = check.host.as_deref();
    let name = host.map(|host| host.split_once(':').map_or(host, |(name, _)| name));
    let special = endpoint.for_request(name, matches!(check.health.probe, Probe::Grpc(_)));
    let endpoint = special.as_deref().unwrap_or(endpoint);
    let progress = BodyProgress::new(clock, Instant::now());
    let connected = |round_trip| check.connected(round_trip, clock.now());

    match &check.health.probe {
        Probe::Tcp if check.health.options.has_dialogue() => {
            let (lease, round_trip) = pool.open_for_one_exchange(endpoint, true).await?;
            round_trip.into_iter().for_each(connected);
            let (stream, _) = lease.into_stream().ok_or(RequestFailure::Internal)?;
            tcp_dialogue::run(stream, &check.health.options, deadline).await
        }
        Probe::Tcp => Ok(pool.reach(endpoint).await.map(connected)?),
        Probe::Http(path) => {
            let request = request(endpoint, host, Method::GET, path).header(ACCEPT, "*/*");
            let request = with_headers(request, check).body(RequestBody::empty(&progress));
            let (head, lease) = send(endpoint, request, pool, connected).await?;
            if !check.health.options.passes(head.status().as_u16()) {
                return Err(ProbeFailure::Status(head.status()));
            }
            find_in_body(lease, &check.health.options.expect_body).await
        }
        Probe::Grpc(service) => {
            let body = grpc_health::encode_request(service);
            let request = request(endpoint, host, Method::POST, grpc_health::METHOD)
                .header(CONTENT_TYPE, "application/grpc")
                .header(TE, "trailers");
            let request = with_headers(request, check).body(RequestBody::own(body, &progress));

            let (head, lease) = send(endpoint, request, pool, connected).await?;
            let status = head.status();
            if status != StatusCode::OK {
                return Err(ProbeFailure::Status(status));
            }

            if is_serving(lease).await == Some(true) {
                Ok(())
            } else {
                Err(ProbeFailure::NotServing)
            }
        }
    }
}

/// Adds the headers of the check, which replace those with the same names.
fn with_headers(
    mut request: http::request::Builder,
    check: &TargetCheck,
) -> http::request::Builder {
    for (name, value) in &check.health.options.headers {
        // Parsing cannot fail, because the name and the value were validated with the rule.
        if let (Some(headers), Ok(name), Ok(value)) = (
            request.headers_mut(),
            name.parse::<HeaderName>(),
            http::HeaderValue::from_bytes(value.as_bytes()),
        ) {
            headers.insert(name, value);
        }
    }
    request
}

/// A request with the user agent of health checks.
pub(crate) fn request(
    to: &Endpoint,
    host: Option<&str>,
    method: Method,
    path: &str,
) -> http::request::Builder {
    let agent = concat!("tradewind/", env!("CARGO_PKG_VERSION"), " (health check)");
    let authority = host.map_or_else(|| to.authority(), str::to_owned);
    Request::builder().method(method).uri(path).header(HOST, authority).header(USER_AGENT, agent)
}

/// Sends a request on a new connection. Returns the response head, and the connection from which to
/// read the body. `connected` receives the round trip of the connection.
///
/// An invalid `request` is an internal error, because it is built from a validated rule.
pub(crate) async fn send(
    endpoint: &Endpoint,
    request: http::Result<Request<RequestBody>>,
    pool: &Rc<ConnectionPool>,
    connected: impl FnOnce(Duration),
) -> Result<(Response<HeaderPresence>, Lease), RequestFailure> {
    let mut request = request.map_err(|_| RequestFailure::Internal)?;
    let (mut lease, round_trip) = pool.open_apart(endpoint).await?;
    connected(round_trip);

    if lease.is_http2() {
        // No client headers are passed, because the request already has `TE` if it needs it.
        http2::rewrite(&mut request, &HeaderMap::new(), endpoint.address.scheme);
        lease.begin_http2(request);
    } else {
        let (parts, body) = request.into_parts();
        let announced = BodyFraming::of(&body, &parts.headers, HeaderPresence::of(&parts.headers));
        let head = |out: &mut Vec<u8>| {
            request::line(&parts.method, &parts.uri, out);
            request::fields(&parts.headers, out);
        };
        lease.begin_http1(head, false, announced, body);
    }

    let response = poll_fn(|cx| lease.poll_head(cx)).await;
    let response = response.map_err(|_| RequestFailure::ConnectionEnded)?;
    Ok((response, lease))
}

/// Reads the response body until it contains `text`. An empty text needs no body.
async fn find_in_body(mut lease: Lease, text: &str) -> Result<(), ProbeFailure> {
    let mut body = Vec::new();
    while memmem::find(&body, text.as_bytes()).is_none() {
        let room = tcp_dialogue::MAX_ANSWER_BYTES - body.len();
        let frame = if room > 0 { poll_fn(|cx| lease.poll_frame(cx)).await } else { None };
        let frame = frame.ok_or(ProbeFailure::UnexpectedAnswer)?;

        let data = frame.or(Err(RequestFailure::ConnectionEnded))?.into_data().unwrap_or_default();
        body.extend_from_slice(&data[..data.len().min(room)]);
    }
    Ok(())
}

/// Whether a gRPC response is successful and reports SERVING; `None` where it is incomplete.
async fn is_serving(mut lease: Lease) -> Option<bool> {
    let mut message = Vec::new();
    let mut trailers = HeaderMap::new();
    while let Some(frame) = poll_fn(|cx| lease.poll_frame(cx)).await {
        match frame.ok()?.into_data() {
            Ok(data) if message.len() + data.len() > grpc_health::MAX_RESPONSE_BYTES => {
                return None;
            }
            Ok(data) => message.extend_from_slice(&data),
            Err(frame) => trailers = frame.into_trailers().unwrap_or_default(),
        }
    }

    let ok = trailers.get("grpc-status").is_some_and(|status| status == "0");
    Some(ok && grpc_health::is_serving(&message))
}
