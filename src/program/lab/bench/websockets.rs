//! WebSockets through a proxy: over a connection each, or as streams of a shared one over HTTP/2;
//! and many that are held open.
//!
//! Messages are whole frames (RFC 6455) with a mask of zeros, so that the origin can return the
//! same bytes. No proxy looks into them.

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
use tradewind_platform::http_client::stream::Stream;

use crate::lab::load::{AnyError, PATIENCE, connect, read_head};

/// A client's side of a WebSocket.
pub(super) struct WebSocket(Box<dyn Stream>);

/// A connection of HTTP/2 over which WebSockets are streams (RFC 8441).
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
        // What a server makes of this key (RFC 6455, section 1.3).
        let accept = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
        let head = String::from_utf8_lossy(&head);
        if !head.starts_with("HTTP/1.1 101 ") || !head.contains(accept) {
            return Err(format!("no agreement: {}", head.lines().next().unwrap_or_default()).into());
        }
        Ok(WebSocket(stream))
    }

    /// Says something, and has to hear the same; whether it did.
    pub(super) async fn echo(&mut self, text: &str) -> bool {
        self.exchange(0x81, text.as_bytes()).await
    }

    /// Takes leave as one should; whether the other side did, too.
    pub(super) async fn close(mut self) -> bool {
        self.exchange(0x88, &1000_u16.to_be_bytes()).await
    }

    async fn exchange(&mut self, kind: u8, payload: &[u8]) -> bool {
        // Clients set the first bit of the length, and the mask follows it.
        let frame = [&[kind, 0x80 | payload.len() as u8, 0, 0, 0, 0], payload].concat();
        let exchange = async {
            self.0.write_all(&frame).await?;
            self.0.flush().await?;
            let mut heard = vec![0; frame.len()];
            self.0.read_exact(&mut heard).await?;
            Ok::<_, std::io::Error>(heard == frame)
        };
        matches!(tokio::time::timeout(PATIENCE, exchange).await, Ok(Ok(true)))
    }
}

impl Http2Connection {
    /// Has had a response of any kind: before that it is unknown whether the server accepts
    /// WebSockets.
    pub(super) async fn connect(at: SocketAddr, host: &str) -> Result<Http2Connection, AnyError> {
        let stream = TokioIo::new(connect(&at.to_string(), None).await?);
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        // Ends with its sender and its streams.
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
            status => Err(format!("no agreement over HTTP/2: {status}").into()),
        }
    }
}

/// Open WebSockets, which are closed when this is dropped.
pub(super) struct HeldWebSockets {
    silent: Vec<WebSocket>,
    /// A task for each that talks all the time; it ends when its WebSocket does.
    talking: JoinSet<()>,
    /// Milliseconds of their echoes.
    times: Arc<Mutex<Vec<f64>>>,
}

impl HeldWebSockets {
    /// Opens so many with a connection each, and so many as streams of shared ones; the first few
    /// talk all the time.
    pub(super) async fn open(
        at: SocketAddr,
        host: &str,
        (single, shared): (usize, usize),
        talking: usize,
    ) -> Result<HeldWebSockets, AnyError> {
        let (mut silent, mut tasks, mut connection) = (Vec::new(), JoinSet::new(), None);
        let times = Arc::<Mutex<Vec<f64>>>::default();
        for number in 0..single + shared {
            let opened = async {
                if number < single {
                    return WebSocket::open(at, host).await;
                }
                if (number - single).is_multiple_of(STREAMS) {
                    connection = Some(Http2Connection::connect(at, host).await?);
                }
                connection.as_ref().ok_or("no connection")?.open().await
            };
            let fail = |why| format!("WebSocket {number} does not open: {why}");
            let mut socket = opened.await.map_err(fail)?;
            if number >= talking {
                silent.push(socket);
                continue;
            }
            let times = times.clone();
            tasks.spawn(async move {
                loop {
                    let begun = Instant::now();
                    if !socket.echo("a message").await {
                        return;
                    }
                    let ms = begun.elapsed().as_secs_f64() * 1e3;
                    times.locked().push(ms);
                    tokio::time::sleep(EVERY).await;
                }
            });
        }
        Ok(HeldWebSockets { silent, talking: tasks, times })
    }

    /// Lets each send a message; how many got its echo. The others are dropped.
    pub(super) async fn echo_all(&mut self) -> usize {
        let mut groups = JoinSet::new();
        for _ in 0..self.silent.len().div_ceil(GROUP) {
            let group = self.silent.split_off(self.silent.len().saturating_sub(GROUP));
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

    /// Milliseconds, sorted, of those that talk all the time, since this was asked last.
    pub(super) fn times(&self) -> Vec<f64> {
        let mut times = self.times.locked();
        let mut times = std::mem::take(&mut *times);
        times.sort_by(f64::total_cmp);
        times
    }
}

/// How often those that talk do.
const EVERY: Duration = Duration::from_millis(100);
/// WebSockets that send their message one after the other.
const GROUP: usize = 500;
/// Streams over one connection; fewer than a node takes.
const STREAMS: usize = 100;
