//! Generates the load of a soak test. Each kind of load runs at its own rate until the test ends.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tradewind_control::port::background;

use super::SoakSetup;
use crate::lab::bench::certificate::NAME;
use crate::lab::bench::changes::{changing, serves_value};
use crate::lab::bench::origin;
use crate::lab::bench::process::Process;
use crate::lab::bench::push::Operator;
use crate::lab::bench::websockets::{Http2Connection, WebSocket};
use crate::lab::load::{
    AnyError, Arrivals, LoadClient, LoadClientPool, LoadProfile, RequestSet, connect, read_head,
    request,
};

type Task = JoinHandle<Result<(), AnyError>>;

/// Starts all kinds of load. The `target` process is stopped periodically, and restarted in
/// `directory`.
pub(super) fn start(
    site: &Arc<SoakSetup>,
    target: Process,
    directory: &Path,
) -> Result<Vec<Task>, AnyError> {
    let mut tasks = Vec::new();
    let plain = RequestSet::get(HOST, "/", Some(RESPONSE_BYTES));
    // A request over TLS must use the host name in the certificate.
    let tls = Some(site.identity.clients()?);
    let secure = RequestSet { tls, ..RequestSet::get(NAME, "/", Some(RESPONSE_BYTES)) };
    let restarting = RequestSet::get(RESTARTING_HOST, "/", Some(RESPONSE_BYTES));
    let fresh = |requests: &RequestSet| RequestSet { fresh: true, ..requests.clone() };

    // Start the ordinary requests.
    for (kind, at, requests, rate) in [
        ("over keep-alive connections", site.plain, plain.clone(), 250.0),
        ("over keep-alive TLS connections", site.secure, secure.clone(), 250.0),
        ("a connection each", site.plain, fresh(&plain), 25.0),
        ("a TLS connection each", site.secure, fresh(&secure), 25.0),
        (RESTARTS_TARGET, site.plain, restarting, 50.0),
    ] {
        let clients = LoadClientPool::new(at, &requests);
        let ask = move |number| {
            let clients = clients.clone();
            async move { clients.ask(number, |_| ()).await }
        };
        tasks.push(repeat(site, kind, rate, CLIENTS_PER_KIND, ask));
    }

    // Start the difficult clients and the WebSockets.
    let at = site.plain;
    tasks.push(repeat(site, "clients that leave", 40.0, 400, move |n| leave(at, n)));
    tasks.push(repeat(site, "slow readers", 3.0, 30, move |_| read_slowly(at)));
    tasks.push(repeat(site, "WebSockets", 10.0, 100, move |n| talk(at, n)));

    // Start the rule changes.
    let operator = (Operator::new(site.control), LoadClient::new(at.to_string(), None));
    let operator = Arc::new(Mutex::new(operator));
    let steady = site.steady;
    let change = move |number| change(operator.clone(), steady, number);
    // Changes run one at a time, because concurrent changes of one rule have no defined order.
    tasks.push(repeat(site, "rule changes", 20.0, 1, change));

    tasks.push(background::spawn(restart(site.clone(), target, directory.to_path_buf())));
    Ok(tasks)
}

/// Runs `act` at `rate` times per second until the test ends.
///
/// Up to `at_once` calls run concurrently, so that a slow call does not delay the others. `rate`
/// and `at_once` are multiplied by `--intensity`, but an `at_once` of 1 stays 1.
fn repeat<F>(
    site: &Arc<SoakSetup>,
    kind: &'static str,
    rate: f64,
    at_once: usize,
    act: impl Fn(usize) -> F + Send + Sync + 'static,
) -> Task
where
    F: Future<Output = Result<(), AnyError>> + Send + 'static,
{
    let lasting = site.until.saturating_duration_since(Instant::now());
    let arrivals = Arrivals::Even(rate * site.intensity);
    let connections = match at_once {
        1 => 1,
        more => (more as f64 * site.intensity).ceil() as usize,
    };
    let load = LoadProfile { arrivals, connections, lasting, ..LoadProfile::default() };

    let site = site.clone();
    background::spawn(async move {
        load.drive(move |number, _| {
            let site = site.clone();
            let acting = act(number);
            async move {
                let result = acting.await;
                count_result(&site, kind, result);
            }
        })
        .await;
        Ok(())
    })
}

/// Counts one operation as done, as failed, or as interrupted by a restart of the target.
fn count_result(site: &SoakSetup, kind: &'static str, result: Result<(), AnyError>) {
    let mut tally = site.tally();
    let is_interrupted = tally.interrupted_until.is_some_and(|until| Instant::now() < until);
    let column = match result {
        Ok(()) => 0,
        Err(_) if is_interrupted && kind == RESTARTS_TARGET => 2,
        Err(why) => {
            if tally.wrong.len() < MAX_SHOWN_FAILURES {
                tally.wrong.push(format!("{kind}: {why}"));
            }
            1
        }
    };
    tally.counts.entry(kind).or_default()[column] += 1;
}

/// Simulates a client that disconnects during its upload, before the response or during the
/// response.
async fn leave(at: SocketAddr, number: usize) -> Result<(), AnyError> {
    let mut stream = connect(&at.to_string(), None).await?;
    if number.is_multiple_of(2) {
        let upload = request("POST", "/", HOST, &"x".repeat(LARGE_BODY_BYTES));
        return Ok(stream.write_all(&upload[..256 + number % 5 * 32_768]).await?);
    }

    stream.write_all(&request("GET", &format!("/?bytes={LARGE_BODY_BYTES}"), HOST, "")).await?;
    let mut some = vec![0; number % 3 * 16_384];
    stream.read_exact(&mut some).await?;
    if some.is_empty() || some.starts_with(OK_STATUS_LINE) {
        Ok(())
    } else {
        Err("no successful response".into())
    }
}

/// Simulates a client that reads its response slowly, with a small receive buffer.
async fn read_slowly(at: SocketAddr) -> Result<(), AnyError> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(SLOW_PART as u32)?;
    let mut stream = socket.connect(at).await?;
    stream.write_all(&request("GET", &format!("/?bytes={LARGE_BODY_BYTES}"), HOST, "")).await?;

    let mut answer = Vec::new();
    let head = read_head(&mut stream, &mut answer).await?;
    let mut part = vec![0; SLOW_PART];
    while answer.len() < head + LARGE_BODY_BYTES {
        let read = stream.read(&mut part).await?;
        if read == 0 {
            return Err(format!(
                "received only {} of {LARGE_BODY_BYTES} bytes",
                answer.len() - head
            )
            .into());
        }
        answer.extend(&part[..read]);
        tokio::time::sleep(SLOW_PAUSE).await;
    }

    if answer.starts_with(OK_STATUS_LINE) { Ok(()) } else { Err("no successful response".into()) }
}

/// Simulates a WebSocket client that exchanges a few messages. Every fourth uses HTTP/2, and every
/// second leaves without a close frame.
async fn talk(at: SocketAddr, number: usize) -> Result<(), AnyError> {
    let mut socket = match number % 4 {
        0 => Http2Connection::connect(at, HOST).await?.open().await?,
        _ => WebSocket::open(at, HOST).await?,
    };

    for word in 0..1 + number % 10 {
        if !socket.echo(&format!("{number} {word}")).await {
            return Err(format!("WebSocket message {word} was not echoed").into());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    if number.is_multiple_of(2) || socket.close().await {
        Ok(())
    } else {
        Err("no close frame".into())
    }
}

/// Changes a rule or adds a temporary one, and checks that the change applies to the next request.
async fn change(
    operator: Arc<Mutex<(Operator, LoadClient)>>,
    target: SocketAddr,
    number: usize,
) -> Result<(), AnyError> {
    let (id, host, ttl) = if number.is_multiple_of(2) {
        let which = number / 2 % CHANGING_RULES;
        (format!("changing-{which}"), format!("c{which}.example"), "1h")
    } else {
        (format!("passing-{number}"), format!("p{number}.example"), "10s")
    };

    let (operator, client) = &mut *operator.lock().await;
    let rule = format!("{{{}}}", changing(&id, &host, number, target));
    operator.push(&rule, ttl).await.map_err(|failure| failure.to_string())?;

    let is_active = serves_value(client, &host, number).await;
    if is_active { Ok(()) } else { Err(format!("rule change {number} did not take effect").into()) }
}

/// Restarts the target from time to time, alternately with SIGTERM and SIGKILL.
async fn restart(
    site: Arc<SoakSetup>,
    mut target: Process,
    directory: PathBuf,
) -> Result<(), AnyError> {
    let length = site.until.saturating_duration_since(Instant::now());
    let every = RESTART_INTERVAL.min(length / 5);

    loop {
        tokio::time::sleep_until((Instant::now() + every).min(site.until).into()).await;
        if Instant::now() >= site.until {
            return Ok(());
        }

        let number = site.tally().endings;
        site.tally().endings += 1;
        // Excuse failures while the target stops, which takes a moment after SIGTERM, and for a
        // short time afterwards.
        site.tally().interrupted_until = Some(Instant::now() + MAX_STOP_TIME);
        tokio::task::block_in_place(|| {
            if number.is_multiple_of(2) { target.end() } else { target.kill() }
        });
        site.tally().interrupted_until = Some(Instant::now() + INTERRUPTION);

        tokio::time::sleep(RESTART_DOWNTIME.min(every / 4)).await;
        target = origin::spawn(&directory, site.restarting, RESPONSE_BYTES).await?;
    }
}

/// The host that most kinds of load request.
pub(super) const HOST: &str = "soak.example";
/// The host of the rule whose target restarts.
pub(super) const RESTARTING_HOST: &str = "restarting.example";
const RESTARTS_TARGET: &str = "to a restarting target";
pub(super) const RESPONSE_BYTES: usize = 1024;
/// The number of rules that are changed in turn.
pub(super) const CHANGING_RULES: usize = 100;
/// The number of concurrent clients for each kind of ordinary request.
const CLIENTS_PER_KIND: usize = 8;
/// The size of a large response or upload.
const LARGE_BODY_BYTES: usize = 1 << 20;
const OK_STATUS_LINE: &[u8] = b"HTTP/1.1 200 ";
/// The bytes that a slow reader takes at a time. It needs about three seconds for 1 MiB.
const SLOW_PART: usize = 16 << 10;
const SLOW_PAUSE: Duration = Duration::from_millis(50);
const RESTART_INTERVAL: Duration = Duration::from_secs(30);
const RESTART_DOWNTIME: Duration = Duration::from_secs(2);
/// For how long after the target has stopped a failed response is attributed to the stop.
const INTERRUPTION: Duration = Duration::from_millis(1_500);
/// An upper bound on the time that stopping the target takes.
const MAX_STOP_TIME: Duration = Duration::from_secs(10);
const MAX_SHOWN_FAILURES: usize = 10;
