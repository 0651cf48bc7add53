//! Counts and logs the connections and transfers that a node ends on its own.

use std::fmt::Display;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tradewind_model::words;

use super::metric_text;

words! {
    /// Why a node has ended a connection or a transfer.
    pub enum Cut {
        KeepAlive = "keep_alive",
        Handshake = "handshake",
        HeadTimeout = "head_timeout",
        ProtocolError = "protocol_error",
        ResetFlood = "reset_flood",
        Unresponsive = "unresponsive",
        ClientStalled = "client_stalled",
        IdleTimeout = "idle_timeout",
        TotalTimeout = "total_timeout",
        Revoked = "revoked",
        TargetGone = "target_gone",
        MaxConnections = "max_connections",
        HandshakeQueue = "handshake_queue",
        Overloaded = "overloaded",
        FairShare = "fair_share",
        Memory = "memory",
        HalfClosed = "half_closed",
        Displaced = "displaced",
        Buffering = "buffering",
        DrainTimeout = "drain_timeout",
    }
}

/// The count of each `Cut` reason, and when the reason was last logged.
#[derive(Debug, Default)]
pub struct Cuts([(AtomicU64, Mutex<Option<Instant>>); Cut::ALL.len()]);

impl Cut {
    fn text(self) -> &'static str {
        match self {
            Cut::KeepAlive => "closed an idle connection after the --keep-alive timeout",
            Cut::Handshake => {
                "closed a connection that did not send a valid TLS handshake or PROXY header"
            }
            Cut::HeadTimeout => "timed out waiting for the request headers",
            Cut::ProtocolError => {
                "closed a connection because the peer violated the protocol or exceeded a protocol \
                 limit"
            }
            Cut::ResetFlood => {
                "closing a connection because the client is cancelling requests too quickly"
            }
            Cut::Unresponsive => {
                "closed a connection because the peer stopped acknowledging packets"
            }
            Cut::ClientStalled => {
                "aborted a response because the client stopped reading for longer than \
                 timeouts.idle"
            }
            Cut::IdleTimeout => {
                "aborted a body or tunnel because no data arrived within timeouts.idle"
            }
            Cut::TotalTimeout => "aborted a body or tunnel that exceeded timeouts.total",
            Cut::Revoked => {
                "closed a connection or stream because the peer's certificate is no longer accepted"
            }
            Cut::MaxConnections => {
                "refused a connection because --max-connections or the open file limit was reached"
            }
            Cut::HandshakeQueue => {
                "refused a connection because the CPU cannot keep up with TLS handshakes"
            }
            Cut::Overloaded => {
                "refused a request because --max-requests or --max-memory was reached"
            }
            Cut::FairShare => "refused a request to leave room for other rules",
            Cut::Memory => "aborted the longest-stalled transfer to stay within --max-memory",
            Cut::TargetGone => {
                "closed a connection because its target failed a health check or was removed from \
                 the rule"
            }
            Cut::HalfClosed => "closed an idle, half-closed connection to make room for a new one",
            Cut::Displaced => {
                "aborted a request waiting for an unreachable target because the node is at \
                 capacity"
            }
            Cut::Buffering => {
                "stopped buffering a request body because buffered bodies reached 1/8 of --max-memory"
            }
            Cut::DrainTimeout => {
                "closed a connection that was still in use when --drain-timeout expired"
            }
        }
    }
}

impl Cuts {
    /// Counts `count` terminations, and logs each reason at most once per `LOG_INTERVAL`.
    pub fn add(&self, cut: Cut, count: u64, detail: Option<&dyn Display>) {
        let (sum, logged) = &self.0[cut as usize];
        let total = sum.fetch_add(count, Relaxed) + count;

        let Ok(mut logged) = logged.try_lock() else { return };
        if count == 0 || logged.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        *logged = Some(Instant::now());

        let reason = cut.as_str();
        let text = cut.text();
        let detail = detail.map(tracing::field::display);
        match cut {
            Cut::KeepAlive => tracing::debug!(reason, total, detail, "{text}"),
            Cut::MaxConnections
            | Cut::HandshakeQueue
            | Cut::Overloaded
            | Cut::FairShare
            | Cut::Memory
            | Cut::Buffering
            | Cut::DrainTimeout => tracing::warn!(reason, total, detail, "{text}"),
            _ => tracing::info!(reason, total, detail, "{text}"),
        }
    }

    pub fn count(&self, cut: Cut) -> u64 {
        self.0[cut as usize].0.load(Relaxed)
    }

    pub(super) fn write(&self, out: &mut String) {
        let samples = Cut::ALL.map(|cut| ([("reason", cut.as_str())], self.count(cut)));
        let help = "Connections and transfers terminated by the node, by reason.";
        metric_text::samples("tradewind_terminations_total", "counter", help, samples, out);
    }
}

const LOG_INTERVAL: Duration = Duration::from_mins(1);
