//! The load of a soak: each kind at a pace of its own, until the end.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tradewind_control::port::background;

use super::Site;
use crate::lab::bench::certificate::NAME;
use crate::lab::bench::changes::{changing, is_at};
use crate::lab::bench::origin;
use crate::lab::bench::process::Process;
use crate::lab::bench::push::Operator;
use crate::lab::bench::websockets::{Http2Connection, WebSocket};
use crate::lab::load::{
    AnyError, Arrivals, Client, Clients, Load, Requests, connect, read_head, request,
};

type Task = JoinHandle<Result<(), AnyError>>;
/// Starts everything; the target is ended now and then, and started again from `directory`.
pub(super) fn start(
    site: &Arc<Site>,
    target: Process,
    directory: &Path,
) -> Result<Vec<Task>, AnyError> {
    let mut tasks = Vec::new();
    let plain = Requests::get(HOST, "/", Some(SIZE));
    // Over TLS a request is for the name of the certificate.
    let tls = Some(site.identity.clients()?);
    let secure = Requests { tls, ..Requests::get(NAME, "/", Some(SIZE)) };
    let restarting = Requests::get(RESTARTING, "/", Some(SIZE));
    let fresh = |requests: &Requests| Requests { fresh: true, ..requests.clone() };
    for (kind, at, requests, rate) in [
        ("over kept connections", site.plain, plain.clone(), 250.0),
        ("over kept TLS connections", site.secure, secure.clone(), 250.0),
        ("a connection each", site.plain, fresh(&plain), 25.0),
        ("a TLS connection each", site.secure, fresh(&secure), 25.0),
        (RESTARTS_TARGET, site.plain, restarting, 50.0),
    ] {
        let clients = Clients::new(at, &requests);
        let ask = move |number| {
            let clients = clients.clone();
            async move { clients.ask(number, |_| ()).await }
        };
        tasks.push(repeat(site, kind, rate, KEPT, ask));
    }
    let at = site.plain;
    tasks.push(repeat(site, "clients that leave", 40.0, 400, move |n| leave(at, n)));
    tasks.push(repeat(site, "slow readers", 3.0, 30, move |_| read_slowly(at)));
    tasks.push(repeat(site, "WebSockets", 10.0, 100, move |n| talk(at, n)));
    let operator = (Operator::new(site.control), Client::new(at.to_string(), None));
    let (operator, steady) = (Arc::new(Mutex::new(operator)), site.steady);
    let change = move |number| change(operator.clone(), steady, number);
    // One after the other: two changes of one rule at once have no order.
    tasks.push(repeat(site, "rule changes", 20.0, 1, change));
    tasks.push(background::spawn(restart(site.clone(), target, directory.to_path_buf())));
    Ok(tasks)
}

/// Does something so often a second until the end, by so many at once that one which takes some
/// seconds does not hold up the rest.
fn repeat<F>(
    site: &Arc<Site>,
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
    let load = Load { arrivals, connections, lasting, ..Load::default() };
    let site = site.clone();
    background::spawn(async move {
        load.drive(move |number, _| {
            let (site, acting) = (site.clone(), act(number));
            async move {
                let result = acting.await;
                let mut tally = site.tally();
                let lost = tally.interrupted_until.is_some_and(|until| Instant::now() < until);
                let end = match result {
                    Ok(()) => 0,
                    Err(_) if lost && kind == RESTARTS_TARGET => 2,
                    Err(why) => {
                        if tally.wrong.len() < SHOWN {
                            tally.wrong.push(format!("{kind}: {why}"));
                        }
                        1
                    }
                };
                tally.counts.entry(kind).or_default()[end] += 1;
            }
        })
        .await;
        Ok(())
    })
}

/// A client that leaves: within its upload, before its answer begins, or within it.
async fn leave(at: SocketAddr, number: usize) -> Result<(), AnyError> {
    let mut stream = connect(&at.to_string(), None).await?;
    if number.is_multiple_of(2) {
        let upload = request("POST", "/", HOST, &"x".repeat(LARGE));
        return Ok(stream.write_all(&upload[..256 + number % 5 * 32_768]).await?);
    }
    stream.write_all(&request("GET", &format!("/?bytes={LARGE}"), HOST, "")).await?;
    let mut some = vec![0; number % 3 * 16_384];
    stream.read_exact(&mut some).await?;
    if some.is_empty() || some.starts_with(GOOD) { Ok(()) } else { Err("no good answer".into()) }
}

/// A client that takes its answer in small parts, with little room for more.
async fn read_slowly(at: SocketAddr) -> Result<(), AnyError> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(SLOW_PART as u32)?;
    let mut stream = socket.connect(at).await?;
    stream.write_all(&request("GET", &format!("/?bytes={LARGE}"), HOST, "")).await?;
    let mut answer = Vec::new();
    let head = read_head(&mut stream, &mut answer).await?;
    let mut part = vec![0; SLOW_PART];
    while answer.len() < head + LARGE {
        let read = stream.read(&mut part).await?;
        if read == 0 {
            return Err(format!("{} bytes of {LARGE}", answer.len() - head).into());
        }
        answer.extend(&part[..read]);
        tokio::time::sleep(SLOW_PAUSE).await;
    }
    if answer.starts_with(GOOD) { Ok(()) } else { Err("no good answer".into()) }
}

/// A WebSocket, sometimes over HTTP/2, that exchanges messages and ends, sometimes without a close
/// frame.
async fn talk(at: SocketAddr, number: usize) -> Result<(), AnyError> {
    let mut socket = match number % 4 {
        0 => Http2Connection::connect(at, HOST).await?.open().await?,
        _ => WebSocket::open(at, HOST).await?,
    };
    for word in 0..1 + number % 10 {
        if !socket.echo(&format!("{number} {word}")).await {
            return Err(format!("no echo of word {word}").into());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    if number.is_multiple_of(2) || socket.close().await {
        Ok(())
    } else {
        Err("no close frame".into())
    }
}

/// Changes a rule, or brings one for a while; its next request has to be served by it.
async fn change(
    operator: Arc<Mutex<(Operator, Client)>>,
    target: SocketAddr,
    number: usize,
) -> Result<(), AnyError> {
    let (id, host, ttl) = if number.is_multiple_of(2) {
        let which = number / 2 % CHANGING;
        (format!("changing-{which}"), format!("c{which}.example"), "1h")
    } else {
        (format!("passing-{number}"), format!("p{number}.example"), "10s")
    };
    let (operator, client) = &mut *operator.lock().await;
    let rule = format!("{{{}}}", changing(&id, &host, number, target));
    operator.push(&rule, ttl).await.map_err(|failure| failure.to_string())?;
    let is_in_force = is_at(client, &host, number).await;
    if is_in_force { Ok(()) } else { Err(format!("change {number} is not in force").into()) }
}

/// Restarts the target from time to time, alternately with SIGTERM and SIGKILL.
async fn restart(site: Arc<Site>, mut target: Process, directory: PathBuf) -> Result<(), AnyError> {
    let length = site.until.saturating_duration_since(Instant::now());
    let every = RESTARTS.min(length / 5);
    loop {
        tokio::time::sleep_until((Instant::now() + every).min(site.until).into()).await;
        if Instant::now() >= site.until {
            return Ok(());
        }
        let number = site.tally().endings;
        site.tally().endings += 1;
        // After SIGTERM a process runs on for a moment.
        site.tally().interrupted_until = Some(Instant::now() + PATIENCE);
        tokio::task::block_in_place(|| {
            if number.is_multiple_of(2) { target.end() } else { target.kill() }
        });
        site.tally().interrupted_until = Some(Instant::now() + INTERRUPTION);
        tokio::time::sleep(AWAY.min(every / 4)).await;
        target = origin::spawn(&directory, site.restarting, SIZE).await?;
    }
}

/// The host of the rule that all but a few kinds ask under, and of that with the unstable target.
pub(super) const HOST: &str = "soak.example";
pub(super) const RESTARTING: &str = "restarting.example";
const RESTARTS_TARGET: &str = "to a target that restarts";
/// Bytes of a usual answer.
pub(super) const SIZE: usize = 1024;
/// Rules that change by turns.
pub(super) const CHANGING: usize = 100;
/// Clients of each kind that keeps its connections.
const KEPT: usize = 8;
/// Bytes of an answer, or an upload, that takes a while.
const LARGE: usize = 1 << 20;
/// How a good answer begins.
const GOOD: &[u8] = b"HTTP/1.1 200 ";
/// A slow reader takes 1 MiB in about three seconds.
const SLOW_PART: usize = 16 << 10;
const SLOW_PAUSE: Duration = Duration::from_millis(50);
/// How often the target is ended, and for how long it is away.
const RESTARTS: Duration = Duration::from_secs(30);
const AWAY: Duration = Duration::from_secs(2);
/// How long after a target has ended an answer that it had begun may be lost.
const INTERRUPTION: Duration = Duration::from_millis(1_500);
/// More than an end takes.
const PATIENCE: Duration = Duration::from_secs(10);
/// How many failures are shown.
const SHOWN: usize = 10;
