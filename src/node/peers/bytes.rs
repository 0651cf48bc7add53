//! Counts the bytes of bodies that this node and its peers exchange, by kind of request. Requests of
//! people and programs to the peer port count as well.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use tradewind_platform::telemetry::metric_text;

/// The counters, shared by the client for peers and the peer port.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerBytes(Arc<[[AtomicU64; 2]; KINDS.len()]>);

/// From this node's point of view.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    In,
    Out,
}

impl PeerBytes {
    /// Wraps a body, so that each frame is counted when it is read.
    pub(crate) fn watch<B>(&self, path: &str, direction: Direction, body: B) -> Body
    where
        B: http_body::Body<Data = Bytes, Error: Into<axum::BoxError>> + Send + 'static,
    {
        let (kind, bytes) = (kind(path), self.clone());
        Body::new(body.inspect_frame(move |frame| {
            bytes.add(kind, direction, frame.data_ref().map_or(0, Bytes::len));
        }))
    }

    /// Counts a whole body.
    pub(crate) fn count(&self, path: &str, direction: Direction, body: &Bytes) {
        self.add(kind(path), direction, body.len());
    }

    fn add(&self, kind: Option<usize>, direction: Direction, length: usize) {
        if let Some(kind) = kind {
            self.0[kind][direction as usize].fetch_add(length as u64, Relaxed);
        }
    }

    /// In Prometheus text.
    pub(crate) fn write(&self, out: &mut String) {
        let help = "Bytes of bodies exchanged with peers.";
        let counts = KINDS.iter().zip(&*self.0).flat_map(|((_, kind), [received, sent])| {
            [("in", received), ("out", sent)].map(|(direction, count)| {
                (format!("kind=\"{kind}\",direction=\"{direction}\""), count.load(Relaxed))
            })
        });
        metric_text::samples("tradewind_peer_bytes_total", "counter", help, counts, out);
    }
}

fn kind(path: &str) -> Option<usize> {
    KINDS.iter().position(|(prefix, _)| path.starts_with(prefix))
}

/// The first prefix that matches the path decides.
const KINDS: [(&str, &str); 5] = [
    ("/v1/configuration-update", "digest"),
    ("/v1/configuration", "configuration"),
    ("/v1/neighbours", "neighbours"),
    ("/v1/latency-info", "latency"),
    ("/v1/usage", "usage"),
];
