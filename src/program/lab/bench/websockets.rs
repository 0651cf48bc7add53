//! WebSocket clients for benchmarks. A WebSocket has its own connection, or is a stream of a shared
//! HTTP/2 connection.
//!
//! Messages are whole frames (RFC 6455) with a mask of zeros, so that the origin can echo the bytes
//! unchanged. No proxy inspects the frames.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use http::{Request, StatusCode};
use http_body_util::Empty;
use hyper::body::Bytes;
use hyper::client::conn::http2;
use hyper::ext::Protocol;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tradewind_control::port::background;
use tradewind_model::lock::Locked;
use tradewind_platform::http_client::stream::IoStream;

use crate::lab::load::{AnyError, RESPONSE_TIMEOUT, connect, read_head};

/// A client's side of a WebSocket.
pub(super) struct WebSocket(Box<dyn IoStream>);

/// An HTTP/2 connection that carries WebSockets as streams (RFC 8441).
pub(super) struct Http2Connection {
    url: String,
    sender: http2::SendRequest<Empty<Bytes>>,
}

impl WebSocket {
    pub(super) async fn open(at: SocketAddr, host: &str) -> Result<WebSocket, AnyError> {
        let mut stream = connect(&at.to_string(), None).await?;
        let request = format!(
            "GET / HTTP/1.1\r\nHost: {host}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;

        // The server sends nothing before the first message, so these bytes are the response head.
        let mut head = Vec::new();
        read_head(&mut stream, &mut head).await?;

        // This is the accept value for the sample key in RFC 6455, section 1.3.
        let accept = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
        let head = String::from_utf8_lossy(&head);
        if !head.starts_with("HTTP/1.1 101 ") || !head.contains(accept) {
            return Err(format!(
                "WebSocket handshake failed: {}",
                head.lines().next().unwrap_or_default()
            )
            .into());
        }
        Ok(WebSocket(stream))
    }

    /// Sends a text message, and returns whether it was echoed.
    pub(super) async fn echo(&mut self, text: &str) -> bool {
        self.exchange(0x81, text.as_bytes()).await
    }

    /// Sends a close frame, and returns whether the server answered with one.
    pub(super) async fn close(mut self) -> bool {
        self.exchange(0x88, &1000_u16.to_be_bytes()).await
    }

    async fn exchange(&mut self, kind: u8, payload: &[u8]) -> bool {
        // The frame has the opcode, the length with the mask bit set, a mask of zeros, and the
        // payload.
        let frame = [&[kind, 0x80 | payload.len() as u8, 0, 0, 0, 0], payload].concat();
        let exchange = async {
            self.0.write_all(&frame).await?;
            self.0.flush().await?;
            let mut heard = vec![0; frame.len()];
            self.0.read_exact(&mut heard).await?;
            Ok::<_, std::io::Error>(heard == frame)
        };

        matches!(tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await, Ok(Ok(true)))
    }
}

impl Http2Connection {
    /// Connects and completes one ordinary request, so that the server's settings have arrived.
    /// Only they say whether it accepts WebSockets.
    pub(super) async fn connect(at: SocketAddr, host: &str) -> Result<Http2Connection, AnyError> {
        let stream = TokioIo::new(connect(&at.to_string(), None).await?);
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        // The task ends once the sender and all streams are dropped.
        background::spawn(connection);

        let url = format!("http://{host}/");
        sender.send_request(Request::builder().uri(&url).body(Empty::new())?).await?;
        Ok(Http2Connection { url, sender })
    }

    pub(super) async fn open(&self) -> Result<WebSocket, AnyError> {
        let request = Request::connect(&self.url)
            .header("sec-websocket-version", "13")
            .extension(Protocol::from_static("websocket"))
            .body(Empty::new())?;
        let response = self.sender.clone().send_request(request).await?;
        match response.status() {
            StatusCode::OK => {
                Ok(WebSocket(Box::new(TokioIo::new(hyper::upgrade::on(response).await?))))
            }
            status => Err(format!("WebSocket handshake over HTTP/2 failed: {status}").into()),
        }
    }
}

/// Open WebSockets, which are closed when this is dropped.
pub(super) struct HeldWebSockets {
    silent: Vec<WebSocket>,
    /// A task for each WebSocket that sends messages continuously. A task ends with its WebSocket.
    talking: JoinSet<()>,
    /// The echo latencies of the `talking` WebSockets, in milliseconds.
    times: Arc<Mutex<Vec<f64>>>,
}

impl HeldWebSockets {
    /// Opens `single` WebSockets with a connection each, and `shared` WebSockets as HTTP/2 streams.
    /// The first `talking` WebSockets send messages continuously.
    pub(super) async fn open(
        at: SocketAddr,
        host: &str,
        (single, shared): (usize, usize),
        talking: usize,
    ) -> Result<HeldWebSockets, AnyError> {
        let mut silent = Vec::new();
        let mut tasks = JoinSet::new();
        let mut connection = None;
        let times = Arc::<Mutex<Vec<f64>>>::default();

        for number in 0..single + shared {
            // Open a connection of its own, or a stream on the latest HTTP/2 connection.
            let opened = async {
                if number < single {
                    return WebSocket::open(at, host).await;
                }
                if (number - single).is_multiple_of(STREAMS_PER_CONNECTION) {
                    connection = Some(Http2Connection::connect(at, host).await?);
                }
                connection.as_ref().ok_or("no connection")?.open().await
            };
            let fail = |why| format!("failed to open WebSocket {number}: {why}");
            let socket = opened.await.map_err(fail)?;

            if number >= talking {
                silent.push(socket);
                continue;
            }

            tasks.spawn(keep_talking(socket, times.clone()));
        }

        Ok(HeldWebSockets { silent, talking: tasks, times })
    }

    /// Sends a message on each silent WebSocket, and drops those without an echo. Returns the total
    /// number of WebSockets that still work.
    pub(super) async fn echo_all(&mut self) -> usize {
        let mut groups = JoinSet::new();
        for _ in 0..self.silent.len().div_ceil(ECHO_GROUP_SIZE) {
            let group = self.silent.split_off(self.silent.len().saturating_sub(ECHO_GROUP_SIZE));
            groups.spawn(async move {
                let mut well = Vec::new();
                for mut socket in group {
                    if socket.echo("a message").await {
                        well.push(socket);
                    }
                }
                well
            });
        }

        while let Some(Ok(well)) = groups.join_next().await {
            self.silent.extend(well);
        }

        while self.talking.try_join_next().is_some() {}
        self.silent.len() + self.talking.len()
    }

    /// Takes the echo latencies since the last call, in milliseconds and sorted.
    pub(super) fn times(&self) -> Vec<f64> {
        let mut times = self.times.locked();
        let mut times = std::mem::take(&mut *times);
        times.sort_by(f64::total_cmp);
        times
    }
}

/// Sends messages until one is not echoed, and records the latency of each echo in `times`.
async fn keep_talking(mut socket: WebSocket, times: Arc<Mutex<Vec<f64>>>) {
    loop {
        let begun = Instant::now();
        if !socket.echo("a message").await {
            return;
        }
        let ms = begun.elapsed().as_secs_f64() * 1e3;
        times.locked().push(ms);
        tokio::time::sleep(MESSAGE_INTERVAL).await;
    }
}

/// The pause between the messages of a talking WebSocket.
const MESSAGE_INTERVAL: Duration = Duration::from_millis(100);
/// The number of WebSockets that one task of `echo_all` checks in sequence.
const ECHO_GROUP_SIZE: usize = 500;
/// The number of streams per HTTP/2 connection, which is below a node's limit.
const STREAMS_PER_CONNECTION: usize = 100;
