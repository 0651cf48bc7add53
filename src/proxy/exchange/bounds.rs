//! Limits for the clients of one traffic thread: connections, bytes and time.

use std::os::fd::RawFd;
use std::time::Duration;

use crate::upstream::idle_budget::MaxIdle;

/// Limits for the clients of one traffic thread.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The most simultaneous connections. Further connections are closed immediately.
    pub connections: usize,
    /// Concurrent requests of one connection in HTTP/2 or HTTP/3; at most `MAX_STREAMS`.
    pub streams: u32,
    /// How many file descriptors the process may use for clients and targets.
    pub descriptors: RawFd,
    /// The limit for idle connections to targets.
    pub idle_connections: MaxIdle,
    /// The most spare connections of all threads together.
    pub node_spares: usize,
    /// Pipes for splicing large bodies; further bodies are copied.
    pub pipes: usize,
    /// The largest request body, in bytes. A rule may set a lower limit.
    pub body: u64,
    /// The total bytes by which the flow control windows of all HTTP/2 streams may grow.
    pub windows: u32,
    /// Whether HTTP/3 treats every lost packet as congestion.
    pub uses_plain_cubic: bool,
    /// How long to wait for the first byte of a request head, after the connection has opened or
    /// the previous request has ended.
    pub head: Duration,
    /// How long a request head may take from its first byte to its last.
    pub head_transfer: Duration,
    /// How long a connection is idle before its buffers are freed.
    pub rest: Duration,
    /// How long a client may stop reading its response, unless the rule allows more.
    pub stalled: Duration,
    /// How long a half-closed tunnel may be silent before it can be closed to make room for a new
    /// client. Until then, its target is assumed to be working on a response.
    pub half_closed: Duration,
    /// How long a new connection may take to complete its TLS handshake.
    pub handshake: Duration,
    /// How long a client may keep sending after its response. This gives the client time to read
    /// the response before the connection is reset.
    pub lingering: Duration,
    /// The interval and the timeout of pings to a silent HTTP/2 client.
    pub asked: (Duration, Duration),
    /// The period over which connections are closed while a `ready` rule reports a drain. Each ends
    /// at a random moment, so that the clients do not all arrive at the next region together.
    pub drain_spread: Duration,
    /// How long an idle HTTP/1.1 connection stays open for one more request after a hot restart.
    ///
    /// Only a response can announce the close, and a request that races with an unannounced close
    /// is lost. The time is short because the old process no longer receives rule changes.
    pub hot_restart_grace: Duration,
    /// How long a stale cache entry is served without a new fetch after a fetch has failed.
    /// Otherwise every request would wait for the failing target, and add to its load.
    pub stale_after_failure: Duration,
}

/// The default timeout for idle client connections. It exceeds the 60 s of many load balancers,
/// because the side that sends requests has to close first. Otherwise a request may arrive at a
/// closed connection.
pub const KEEP_ALIVE: Duration = Duration::from_secs(75);

/// The default limit for concurrent streams per connection, as in nginx.
pub const DEFAULT_STREAMS: u32 = 128;
/// The highest allowed limit for concurrent streams. With `BASE_WINDOW` for each, this many streams
/// fill at most half the flow control window of an HTTP/2 connection.
pub const MAX_STREAMS: u32 = 2_048;

/// The default limit for a node's idle connections to targets, unless the node has very many
/// threads.
pub const IDLE_CONNECTIONS: usize = 4_096;

/// The default limit for a node's spare connections. They need at most about 80 handshakes a second.
pub const SPARE_CONNECTIONS: usize = 256;

impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            connections: 50_000,
            streams: DEFAULT_STREAMS,
            descriptors: RawFd::MAX,
            idle_connections: MaxIdle::AbovePeak(IDLE_CONNECTIONS),
            node_spares: SPARE_CONNECTIONS,
            pipes: 16,
            body: u64::MAX,
            windows: u32::MAX,
            uses_plain_cubic: false,
            head: KEEP_ALIVE,
            head_transfer: Duration::from_secs(15),
            rest: Duration::from_millis(250),
            half_closed: Duration::from_mins(1),
            stalled: Duration::from_mins(1),
            handshake: Duration::from_secs(10),
            lingering: Duration::from_secs(30),
            asked: (Duration::from_secs(30), Duration::from_secs(20)),
            drain_spread: Duration::from_mins(1),
            hot_restart_grace: Duration::from_secs(5),
            stale_after_failure: Duration::from_secs(2),
        }
    }
}
