//! Reports the state of a node that waits to join: to health checks, to the log and to systemd.
//!
//! The node has no rules and no certificate yet, so its traffic ports are closed and its peer port
//! answers nothing but health checks.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use tokio::sync::watch;
use tokio::time::Instant;
use tradewind_control::port::access::PortAccess;
use tradewind_control::port::connections::PortBounds;
use tradewind_control::port::token::PortAuthenticator;
use tradewind_control::port::{background, connections, problem};
use tradewind_identity::stream::ControlPortTls;
use tradewind_platform::net::sockets::InheritedSockets;
use tradewind_platform::os::service;

use super::candidate::JoinCandidate;
use super::error::JoinError;
use super::progress::JoinProgress;
use crate::disk;
use crate::options::NodeOptions;

/// The delay before the peer port answers health checks. Joining usually takes less time, so
/// scripts can still treat the first response from `/livez` as a sign that the node has joined.
const HEALTH_DELAY: Duration = Duration::from_secs(1);
/// The time between two notifications to systemd, and before the first warning.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two warnings in the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// By how much each notification extends the start timeout of systemd.
const START_EXTENSION: Duration = Duration::from_secs(30);
/// How long a new process tries to join during a hot restart, so that a reload cannot hang.
const HOT_RESTART_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the candidate has joined, however long that takes.
///
/// The peer port is taken from `sockets` or opened. It is then left in `sockets` for the node, so
/// that no connection is refused before the node starts.
pub async fn join(
    candidate: &JoinCandidate,
    options: &NodeOptions,
    sockets: &mut InheritedSockets,
) -> Result<(), JoinError> {
    candidate.joined.set_peer_port(options.own_address(options.peer_listen, false));
    let progress = JoinProgress::default();

    if disk::is_in_use(&options.data) {
        // This is a hot restart, so leave health checks to the running process. Ask no seeds,
        // because a node that only a seed has admitted could do less than that process.
        let joined =
            tokio::time::timeout(HOT_RESTART_TIMEOUT, candidate.join(&[], &progress)).await;
        return joined.unwrap_or_else(|_| Err(JoinError::Failed(progress.text())));
    }

    // Return early if joining is quick, as it usually is.
    let mut joining = std::pin::pin!(candidate.join(&options.seeds, &progress));
    if let Ok(joined) = tokio::time::timeout(HEALTH_DELAY, &mut joining).await {
        return joined;
    }

    // Answer health checks on the peer port until this function returns.
    let (_waiting, ended) = watch::channel(false);
    // If the port cannot be opened, the error is reported later, when the node starts.
    if let Ok(listener) = open_peer_port(options, sockets) {
        let names = vec![options.id.to_string()];
        let access = PortAccess::new(PortAuthenticator::new(None), options.peer_listen.ip(), names);
        let router =
            Router::new().fallback(answer).with_state(Arc::new((access, progress.clone())));
        background::spawn(connections::serve(
            listener,
            router,
            PortBounds::default(),
            ControlPortTls::default(),
            ended,
        ));
    }

    // Keep trying to join, and report the progress to the log and to systemd.
    let began = Instant::now();
    let joined = tokio::select! {
        joined = joining => joined,
        never = report(&progress) => match never {},
    };
    if began.elapsed() >= REPORT_INTERVAL {
        service::notify("STATUS=");
    }
    joined
}

fn open_peer_port(
    options: &NodeOptions,
    sockets: &mut InheritedSockets,
) -> std::io::Result<tokio::net::TcpListener> {
    let address = options.peer_listen;
    if address.port() == 0 {
        // Do not open a random port, because no health check could find it.
        return Err(std::io::ErrorKind::AddrNotAvailable.into());
    }

    let socket = match sockets.take(address)?.pop() {
        Some(socket) => socket,
        None => TcpListener::bind(address)?,
    };

    let second = socket.try_clone();
    sockets.extend(InheritedSockets::new(vec![socket]));
    let second = second?;
    second.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(second)
}

async fn answer(
    State(state): State<Arc<(PortAccess, JoinProgress)>>,
    request: Request,
) -> Response {
    let (access, progress) = &*state;
    if let Err(refusal) = access.check_host(&request) {
        return problem::answer(&refusal);
    }

    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    match request.uri().path() {
        "/livez" => "ok\n".into_response(),
        "/readyz" | "/healthz" => {
            (unavailable, format!("[-] membership: {}\nnot ready\n", progress.text()))
                .into_response()
        }
        _ => problem::response(unavailable, "joining", "this node has not joined its fleet yet"),
    }
}

async fn report(progress: &JoinProgress) -> ! {
    let mut warned: Option<Instant> = None;
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let why = progress.text();
        // Remove line breaks, so that a server's message cannot add a line to the systemd
        // notification.
        let status = why.replace('\n', " ");
        let extension = START_EXTENSION.as_micros();
        service::notify(&format!("STATUS={status}\nEXTEND_TIMEOUT_USEC={extension}"));

        if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            warned = Some(Instant::now());
            tracing::warn!(%why, "failed to join the fleet; retrying");
        }
    }
}
