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
            Cut::KeepAlive => "closed a connection that was idle for --keep-alive",
            Cut::Handshake => "closed a connection without a valid TLS handshake or PROXY header",
            Cut::HeadTimeout => "gave up on a request head that did not arrive in time",
            Cut::ProtocolError => {
                "closed a connection whose peer violates the protocol or its limits"
            }
            Cut::ResetFlood => "closing a connection whose client cancels requests too quickly",
            Cut::Unresponsive => "closed a connection whose peer acknowledges nothing",
            Cut::ClientStalled => {
                "ended a response whose client has read nothing for timeouts.idle"
            }
            Cut::IdleTimeout => "ended a body or tunnel whose sender was silent for timeouts.idle",
            Cut::TotalTimeout => "ended a body or tunnel at timeouts.total",
            Cut::Revoked => "ended a connection or stream whose certificate is no longer accepted",
            Cut::MaxConnections => {
                "refused a connection at --max-connections or the limit of open files"
            }
            Cut::HandshakeQueue => {
                "refused a connection, because the CPU cannot keep up with TLS handshakes"
            }
            Cut::Overloaded => "refused a request at --max-requests or --max-memory",
            Cut::Memory => "ended the longest-stalled transfer to stay within --max-memory",
            Cut::TargetGone => {
                "ended a connection whose target has failed its check or left its rule"
            }
            Cut::HalfClosed => "ended a silent, half-closed connection to make room for a new one",
            Cut::Displaced => {
                "ended a request that was waiting for an unreachable target, because the node is full"
            }
            Cut::Buffering => "stopped buffering a request body at an eighth of --max-memory",
            Cut::DrainTimeout => "ended a connection that was still in use at --drain-timeout",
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
        let samples = Cut::ALL.map(|cut| (format!("reason=\"{}\"", cut.as_str()), self.count(cut)));
        let help = "Connections and transfers that the node has ended on its own.";
        metric_text::samples("tradewind_terminations_total", "counter", help, samples, out);
    }
}

const LOG_INTERVAL: Duration = Duration::from_secs(60);
