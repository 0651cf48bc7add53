//! Limits for the clients of one traffic thread: connections, bytes and time.

use std::os::fd::RawFd;
use std::time::Duration;

use crate::upstream::idle_budget::MaxIdle;

/// Limits for the clients of one traffic thread.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Connections at once; further ones are closed immediately.
    pub connections: usize,
    /// Concurrent requests of one connection in HTTP/2 or HTTP/3; at most `MAX_STREAMS`.
    pub streams: u32,
    /// File descriptors of the process for clients and targets.
    pub descriptors: RawFd,
    /// Idle connections to targets.
    pub idle_connections: MaxIdle,
    /// Pipes for splicing large bodies; further bodies are copied.
    pub pipes: usize,
    /// Bytes of a request body, where its rule does not allow less.
    pub body: u64,
    /// Bytes by which the flow control windows of HTTP/2 streams may grow together.
    pub windows: u32,
    /// Whether HTTP/3 takes every lost packet for congestion.
    pub uses_plain_cubic: bool,
    /// From the first moment of a connection, or the end of a request, to the next head's first
    /// byte.
    pub head: Duration,
    /// From a head's first byte to its last.
    pub head_transfer: Duration,
    /// How long a connection is idle before its buffers are freed.
    pub rest: Duration,
    /// How long a client may read nothing of what is sent to it, unless its rule allows more.
    pub stalled: Duration,
    /// How long a half-closed tunnel may be silent before a new client can take its place. Its target may
    /// be working on the answer.
    pub half_closed: Duration,
    /// From the first moment of a connection to the end of its TLS handshake.
    pub handshake: Duration,
    /// How long a client may go on sending after its response, so that it reads that before the
    /// connection is reset.
    pub lingering: Duration,
    /// Interval and timeout of the pings to a silent client of HTTP/2.
    pub asked: (Duration, Duration),
    /// While a `ready` rule reports a drain, each connection ends at a random moment within this time,
    /// so that its clients do not all arrive at the next region together.
    pub drain_spread: Duration,
    /// How long an idle HTTP/1.1 connection stays open for one more request after a hand-over. Only a
    /// response can announce the close, and a request that crosses an unannounced one is lost. It is
    /// short because the old process no longer receives rule changes.
    pub hand_over_grace: Duration,
    /// For how long after a failure a stale entry of the cache answers without a new fetch. Otherwise
    /// every request would wait for the failing target, and add to its load.
    pub stale_after_failure: Duration,
}

/// Longer than the minute for which many load balancers keep a connection: the side that sends
/// requests has to close first, or a request may arrive at a closed connection.
pub const KEEP_ALIVE: Duration = Duration::from_secs(75);

/// The default for the streams of a connection, as in nginx.
pub const DEFAULT_STREAMS: u32 = 128;
/// The base windows of so many streams still fit twice into the window of an HTTP/2 connection.
pub const MAX_STREAMS: u32 = 2_048;

/// The default for the idle connections of a node to targets, unless it has very many threads.
pub const IDLE_CONNECTIONS: usize = 4_096;

impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            connections: 50_000,
            streams: DEFAULT_STREAMS,
            descriptors: RawFd::MAX,
            idle_connections: MaxIdle::AbovePeak(IDLE_CONNECTIONS),
            pipes: 16,
            body: u64::MAX,
            windows: u32::MAX,
            uses_plain_cubic: false,
            head: KEEP_ALIVE,
            head_transfer: Duration::from_secs(15),
            rest: Duration::from_millis(250),
            half_closed: Duration::from_secs(60),
            stalled: Duration::from_secs(60),
            handshake: Duration::from_secs(10),
            lingering: Duration::from_secs(30),
            asked: (Duration::from_secs(30), Duration::from_secs(20)),
            drain_spread: Duration::from_secs(60),
            hand_over_grace: Duration::from_secs(5),
            stale_after_failure: Duration::from_secs(2),
        }
    }
}
