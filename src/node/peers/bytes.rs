//! Counts the body bytes that this node exchanges with its peers, for `tradewind_peer_bytes_total`.
//!
//! The peer client and the peer port share one atomic counter for each direction and kind of
//! request. The kind follows from the path, so requests of operators and other programs to the peer
//! port are included.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use tradewind_telemetry::metric_text;

/// Path prefixes with their `kind` labels. The first matching prefix applies.
const KINDS: [(&str, &str); 5] = [
    ("/v1/configuration-update", "digest"),
    ("/v1/configuration", "configuration"),
    ("/v1/neighbours", "neighbours"),
    ("/v1/latency-info", "latency"),
    ("/v1/usage", "usage"),
];

/// The byte counters that the peer client and the peer port share.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerBytes(Arc<[[AtomicU64; 2]; KINDS.len()]>);

/// The direction of a transfer, from this node's point of view.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TransferDirection {
    In,
    Out,
}

impl PeerBytes {
    /// Wraps a body, so that each frame is counted when it is read.
    pub(crate) fn watch<B>(&self, path: &str, direction: TransferDirection, body: B) -> Body
    where
        B: http_body::Body<Data = Bytes, Error: Into<axum::BoxError>> + Send + 'static,
    {
        let kind = kind(path);
        let bytes = self.clone();
        Body::new(body.inspect_frame(move |frame| {
            bytes.add(kind, direction, frame.data_ref().map_or(0, Bytes::len));
        }))
    }

    /// Counts a whole body.
    pub(crate) fn count(&self, path: &str, direction: TransferDirection, body: &Bytes) {
        self.add(kind(path), direction, body.len());
    }

    fn add(&self, kind: Option<usize>, direction: TransferDirection, length: usize) {
        if let Some(kind) = kind {
            self.0[kind][direction as usize].fetch_add(length as u64, Relaxed);
        }
    }

    /// Appends the counters to `out` in the Prometheus text format.
    pub(crate) fn write(&self, out: &mut String) {
        let help = "Body bytes exchanged with peers.";
        let counts = KINDS.iter().zip(&*self.0).flat_map(|((_, kind), [received, sent])| {
            [("in", received), ("out", sent)].map(|(direction, count)| {
                ([("kind", *kind), ("direction", direction)], count.load(Relaxed))
            })
        });
        metric_text::samples("tradewind_peer_bytes_total", "counter", help, counts, out);
    }
}

fn kind(path: &str) -> Option<usize> {
    KINDS.iter().position(|(prefix, _)| path.starts_with(prefix))
}
