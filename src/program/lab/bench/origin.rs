//! A fast origin server for benchmarks. It sends a fixed response, or a body of the requested size
//! (`/?bytes=N`). It also echoes WebSockets, and serves the files of `--work site`.
//!
//! The origin runs inside the benchmark's process. It runs as a separate process if it needs many
//! sockets, or has to be killed. It supports only HTTP/1.1, and request bodies need a
//! `Content-Length`.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use aws_lc_rs::digest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tradewind_client::runtime::{Signals, control_runtime};
use tradewind_control::port::background;
use tradewind_platform::os;

use super::process::Process;
use super::site::content::PAGE_VIEW;
use crate::lab::load::{AnyError, LoadClientPool, RequestSet, field, read_head};
use crate::lab::ports::accept;

/// Starts an origin in this process, which responds with `size` bytes.
pub(in crate::lab) async fn start(size: usize) -> Result<SocketAddr, AnyError> {
    let listener = listen(SocketAddr::from(([127, 0, 0, 1], 0)))?;
    let address = listener.local_addr()?;
    background::spawn(serve(listener, size, watch::Sender::new(false)));
    Ok(address)
}

/// Starts an origin as a separate process at the address `at`, and waits until it responds.
pub(super) async fn spawn(
    directory: &Path,
    at: SocketAddr,
    size: usize,
) -> Result<Process, AnyError> {
    std::fs::create_dir_all(directory)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["bench", "origin", "--listen", &at.to_string(), "--size", &size.to_string()]);
    let process = Process::start("the origin", command, directory)?;
    process.wait_until_up(&LoadClientPool::new(at, &RequestSet::get("origin", "/", None))).await?;
    Ok(process)
}

/// `tradewind bench origin`: runs until a signal arrives or the process that started it has ended,
/// and completes running requests.
pub(super) fn alone(at: SocketAddr, size: usize) -> Result<(), AnyError> {
    // Ask for a signal when the parent ends. Where the system cannot do that, the parent has to end
    // the origin itself.
    let _ = os::end_with_parent();

    control_runtime(2)?.block_on(async move {
        let mut signals = Signals::new()?;
        let leaving = watch::Sender::new(false);
        let serving = background::spawn(serve(listen(at)?, size, leaving.clone()));

        signals.ended().await;
        serving.abort();
        leaving.send_replace(true);
        // Each connection holds a receiver, so this waits until all connections have ended.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, leaving.closed()).await;
        Ok(())
    })
}

fn listen(at: SocketAddr) -> Result<TcpListener, AnyError> {
    let socket = TcpSocket::new_v4()?;
    // A restarted origin must be able to bind its port while old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(at)?;
    Ok(socket.listen(BACKLOG)?)
}

async fn serve(listener: TcpListener, size: usize, leaving: watch::Sender<bool>) {
    let usual: Arc<[u8]> = answer(size).into();
    loop {
        let stream = accept(&listener).await;
        let usual = usual.clone();
        let leaving = leaving.subscribe();
        // Connection errors are ignored, because the client may close at any time.
        background::spawn(async move { serve_connection(stream, usual, leaving).await });
    }
}

async fn serve_connection(
    mut stream: TcpStream,
    usual: Arc<[u8]>,
    mut leaving: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut received = Vec::new();
    loop {
        let end = tokio::select! {
            biased;
            end = read_head(&mut stream, &mut received) => end?,
            _ = leaving.wait_for(|leaving| *leaving) => return Ok(()),
        };
        let head = str::from_utf8(&received[..end]).map_err(io::Error::other)?;

        // Accept a WebSocket, and echo its bytes until it closes.
        if let Some(key) = field(head, "sec-websocket-key") {
            stream.write_all(websocket_accept(key).as_bytes()).await?;
            let (mut from, mut to) = stream.split();
            return tokio::io::copy(&mut from, &mut to).await.map(drop);
        }

        // Find out which response is requested, and how long the request body is.
        let path = head.split(' ').nth(1).unwrap_or_default();
        let named = path.split_once("?bytes=").and_then(|(_, bytes)| bytes.parse::<usize>().ok());
        let mut upload = match field(head, "content-length") {
            Some(length) => length.parse().map_err(io::Error::other)?,
            None if field(head, "transfer-encoding").is_some() => return Ok(()),
            None => 0,
        };
        let file = SITE.iter().find(|file| file.0 == path);

        // Read and discard the request body.
        received.drain(..end);
        while upload > received.len() {
            upload -= received.len();
            received.clear();
            received.reserve(upload.min(64 << 10));
            if stream.read_buf(&mut received).await? == 0 {
                return Ok(());
            }
        }
        received.drain(..upload);

        match (file, named) {
            (Some((_, response)), _) => stream.write_all(response).await?,
            (None, Some(bytes)) => stream.write_all(&answer(bytes.min(MAX_BODY_BYTES))).await?,
            (None, None) => stream.write_all(&usual).await?,
        }
    }
}

/// Builds a complete response with a body of `size` bytes.
fn answer(size: usize) -> Vec<u8> {
    let mut answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {size}\r\n\r\n").into_bytes();
    answer.resize(answer.len() + size, b'x');
    answer
}

/// Builds the response that accepts a WebSocket handshake (RFC 6455, section 4.2.2).
fn websocket_accept(key: &str) -> String {
    let salted = format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, salted.as_bytes());
    format!(
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-accept: {}\r\n\r\n",
        BASE64.encode(digest)
    )
}

/// The paths of the site, each with its whole response.
static SITE: LazyLock<Vec<(&str, Vec<u8>)>> =
    LazyLock::new(|| PAGE_VIEW.iter().map(|it| (it.path.as_str(), it.response())).collect());
/// The listen backlog. Thousands of WebSockets may connect at once.
const BACKLOG: u32 = 4_096;
/// The largest body that a request can ask for.
const MAX_BODY_BYTES: usize = 64 << 20;
/// How long running requests may take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
