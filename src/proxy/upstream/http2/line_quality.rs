//! Detects a clear line: a network path without loss or queueing, where a large transfer delays no
//! other request.
//!
//! On a clear line, sharing the transfer's connection is faster than the slow start of a new
//! connection.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use tradewind_platform::net::tcp::{self, Counters};

/// How many bytes must be delivered without loss for a network path to count as free of loss. A
/// path with 0.2 % loss reaches this only once in twenty times.
const CLEAR_BYTES: u64 = 2 << 20;
/// The number of unsent bytes at which an upload is considered to saturate the line.
const QUEUED_BYTES: u32 = 16 << 10;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct LineQuality {
    /// The local and the remote address. Without them, the line never counts as clear.
    addresses: Option<(SocketAddr, SocketAddr)>,
    next_sample: Option<Instant>,
    latest: Counters,
    bytes_at_last_loss: u64,
}

impl LineQuality {
    pub(super) fn between(addresses: Option<(SocketAddr, SocketAddr)>) -> LineQuality {
        LineQuality { addresses, ..LineQuality::default() }
    }

    pub(super) fn is_clear(&self) -> bool {
        self.latest.delivered_bytes >= self.bytes_at_last_loss + CLEAR_BYTES
            && self.latest.unsent_bytes < QUEUED_BYTES
    }

    /// Reads the kernel's TCP counters, at most once per `SAMPLE_INTERVAL`.
    pub(super) fn sample(&mut self, now: Instant) {
        if Some(now) < self.next_sample {
            return;
        }

        self.next_sample = Some(now + SAMPLE_INTERVAL);
        if let Some(counters) = self.addresses.and_then(|(local, peer)| tcp::counters(local, peer))
        {
            self.record(counters);
        }
    }

    fn record(&mut self, counters: Counters) {
        if counters.disturbed_packets != self.latest.disturbed_packets {
            self.bytes_at_last_loss = counters.delivered_bytes;
        }
        self.latest = counters;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_is_clear_without_loss_or_queueing() {
        let mut line = LineQuality::default();
        for (mebibytes, disturbed_packets, unsent_bytes, is_clear) in [
            (1, 0, 0, false),
            (2, 0, 0, true),
            (9, 1, 0, false),
            (10, 1, 0, false),
            (11, 1, 0, true),
            (12, 1, 100_000, false),
            (13, 1, 500, true),
        ] {
            line.record(Counters {
                delivered_bytes: mebibytes << 20,
                disturbed_packets,
                unsent_bytes,
            });
            assert_eq!(line.is_clear(), is_clear, "after {mebibytes} MiB");
        }
    }
}
