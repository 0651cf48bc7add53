//! A target and a client for WebSockets, TCP and server-sent events, for `benches/breadth/`.
//!
//! * `streams target websocket|tcp|events PORT` echoes all bytes, or sends an event every 100 ms.
//! * `streams load websocket|tcp|events PORT CONNECTIONS SECONDS` prints `ready` once all
//!   connections are open. At the end, it prints the number of round trips or events, and the
//!   median round trip in microseconds, which is 0 for events. The connections then stay open until
//!   standard input ends, so that the caller can exclude the cost of closing them.
//!
//! Both use only loopback. Neither parses WebSocket frames.

use std::error::Error;
use std::io;
use std::net::Ipv4Addr;
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;

const USAGE: &str = "usage: streams target KIND PORT | streams load KIND PORT CONNECTIONS SECONDS";

/// The key and its digest are those of the example in RFC 6455, section 1.3.
const UPGRADE_REQUEST: &str = "GET / HTTP/1.1\r\nHost: localhost\r\n\
    Connection: Upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
const UPGRADE_RESPONSE: &str = "HTTP/1.1 101 Switching Protocols\r\n\
    Connection: Upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n";
const EVENTS_REQUEST: &str = "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n";
const EVENTS_RESPONSE: &str = "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\
    X-Accel-Buffering: no\r\nTransfer-Encoding: chunked\r\n\r\n";

/// The size of an event, and of a message's payload.
const MESSAGE_BYTES: usize = 100;
/// A final, binary, masked frame whose mask is zero (RFC 6455, section 5.2).
const FRAME_HEADER: [u8; 6] = [0x82, 0x80 | MESSAGE_BYTES as u8, 0, 0, 0, 0];
const EVENT_INTERVAL: Duration = Duration::from_millis(100);
/// Occurs once in each event, so that the client can count events without parsing chunks.
const EVENT_MARK: u8 = b'!';
/// Has room for a proxy that opens all its connections together.
const BACKLOG: u32 = 4096;

#[derive(Clone, Copy)]
enum Kind {
    WebSocket,
    Tcp,
    Events,
}

impl FromStr for Kind {
    type Err = io::Error;

    fn from_str(name: &str) -> io::Result<Self> {
        match name {
            "websocket" => Ok(Self::WebSocket),
            "tcp" => Ok(Self::Tcp),
            "events" => Ok(Self::Events),
            _ => Err(io::Error::other(format!("{name:?} must be websocket, tcp or events"))),
        }
    }
}

#[derive(Default)]
struct Received {
    events: usize,
    round_trips: Vec<Duration>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [role, kind, port] if role == "target" => serve(kind.parse()?, port.parse()?).await?,
        [role, kind, port, connections, seconds] if role == "load" => {
            let duration = Duration::try_from_secs_f64(seconds.parse()?)?;
            load(kind.parse()?, port.parse()?, connections.parse()?, duration).await?;
        }
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

async fn serve(kind: Kind, port: u16) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    let listener = socket.listen(BACKLOG)?;

    // A step that is coprime to 100 spreads the connections' events evenly over the interval.
    let mut offset_percent = 0;
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(respond(kind, stream, EVENT_INTERVAL * offset_percent / 100));
        offset_percent = (offset_percent + 37) % 100;
    }
}

async fn respond(kind: Kind, mut stream: TcpStream, first_event: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    match kind {
        Kind::Tcp => echo(stream).await,
        Kind::WebSocket => {
            read_head(&mut stream).await?;
            stream.write_all(UPGRADE_RESPONSE.as_bytes()).await?;
            echo(stream).await
        }
        Kind::Events => {
            read_head(&mut stream).await?;
            stream.write_all(EVENTS_RESPONSE.as_bytes()).await?;
            send_events(stream, first_event).await
        }
    }
}

async fn echo(mut stream: TcpStream) -> io::Result<()> {
    let mut bytes = [0; 1024];
    while let length @ 1.. = stream.read(&mut bytes).await? {
        stream.write_all(&bytes[..length]).await?;
    }
    Ok(())
}

async fn send_events(mut stream: TcpStream, first_event: Duration) -> io::Result<()> {
    let width = MESSAGE_BYTES - "data: \n\n".len();
    let chunk = format!("{MESSAGE_BYTES:x}\r\ndata: {:x>width$}\n\n\r\n", char::from(EVENT_MARK));

    let mut ticks = tokio::time::interval_at(Instant::now() + first_event, EVENT_INTERVAL);
    loop {
        ticks.tick().await;
        stream.write_all(chunk.as_bytes()).await?;
    }
}

async fn load(kind: Kind, port: u16, connections: usize, duration: Duration) -> io::Result<()> {
    let received = Arc::new(Mutex::new(Received::default()));
    let mut tasks = JoinSet::new();
    let mut idle = Vec::new();

    // Events are read from the start, or they would pile up. Messages would delay the setup.
    for _ in 0..connections {
        let stream = connect(kind, port).await?;
        match kind {
            Kind::Events => drop(tasks.spawn(count_events(stream, received.clone()))),
            Kind::WebSocket | Kind::Tcp => idle.push(stream),
        }
    }
    for stream in idle {
        tasks.spawn(ping(stream, received.clone()));
    }

    lock(&received).events = 0;
    println!("ready");
    tokio::time::sleep(duration).await;
    if let Some(ended) = tasks.try_join_next() {
        return ended?;
    }

    let Received { events, mut round_trips } = std::mem::take(&mut *lock(&received));
    round_trips.sort_unstable();
    let median = round_trips.get(round_trips.len() / 2).copied().unwrap_or_default();
    println!("{} {:.1}", events + round_trips.len(), median.as_secs_f64() * 1e6);

    // This blocks the only thread, which stops the load.
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}

async fn connect(kind: Kind, port: u16) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.set_nodelay(true)?;

    let (request, status_line) = match kind {
        Kind::Tcp => return Ok(stream),
        Kind::WebSocket => (UPGRADE_REQUEST, "HTTP/1.1 101"),
        Kind::Events => (EVENTS_REQUEST, "HTTP/1.1 200"),
    };
    stream.write_all(request.as_bytes()).await?;
    let head = read_head(&mut stream).await?;
    if !head.starts_with(status_line) {
        return Err(io::Error::other(format!("unexpected response: {head}")));
    }
    Ok(stream)
}

/// Counts events until the connection fails.
async fn count_events(mut stream: TcpStream, received: Arc<Mutex<Received>>) -> io::Result<()> {
    let mut bytes = [0; 2048];
    while let length @ 1.. = stream.read(&mut bytes).await? {
        let marks = bytes[..length].iter().filter(|byte| **byte == EVENT_MARK);
        lock(&received).events += marks.count();
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// Times round trips until the connection fails. No proxy here inspects or changes the frame.
async fn ping(mut stream: TcpStream, received: Arc<Mutex<Received>>) -> io::Result<()> {
    let mut frame = [0; FRAME_HEADER.len() + MESSAGE_BYTES];
    frame[..FRAME_HEADER.len()].copy_from_slice(&FRAME_HEADER);
    loop {
        let sent_at = Instant::now();
        stream.write_all(&frame).await?;
        stream.read_exact(&mut frame).await?;
        lock(&received).round_trips.push(sent_at.elapsed());
    }
}

/// Reads an HTTP head, and any bytes that arrive together with it.
async fn read_head(stream: &mut TcpStream) -> io::Result<String> {
    let mut bytes = Vec::with_capacity(1024);
    while !bytes.windows(4).any(|window| window == b"\r\n\r\n") {
        if stream.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn lock(received: &Mutex<Received>) -> MutexGuard<'_, Received> {
    received.lock().expect("no task panics while it holds the lock")
}
