//! The record of a finished request, which the access log and the metrics read.
//!
//! The record holds plain values, which `proxy/exchange/recorder.rs` fills in while the request
//! runs.

use std::time::Duration;

use http::Version;
use tradewind_model::ids;
use tradewind_model::moment::Moment;
use tradewind_model::reports::hedges::HedgeResult;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::responses::Responses;
use tradewind_platform::auth_failure::AuthFailure;

use super::counters::cache::CacheUse;
use super::refusals::LoggedRefusal;

/// The `protocol` value that marks a passthrough connection. HTTP/0.9 is free for this purpose,
/// because it is never served.
pub const PASSED_TLS: Version = Version::HTTP_09;

/// One request, from the end of its head to the last byte of its response.
#[derive(Clone, Copy, Debug)]
pub struct RequestRecord {
    /// When the request's head was complete.
    pub begun: Moment,
    pub protocol: Version,
    /// Whether the record describes a connection of a TCP rule.
    pub is_tcp: bool,
    /// The named port at which the request arrived.
    pub port: Option<&'static str>,
    /// The version of the matched rule; `None` if no rule matched or the rule has no version.
    pub rule_version: Option<ids::Version>,
    /// The number of attempts to send the request to a target.
    pub attempts: u32,
    /// The response's status, or 0 if the request ended without a response.
    pub status: u16,
    /// Bytes of the request body that were passed on, or that a tunnel carried to the target.
    pub received: u64,
    /// Bytes of the response body that were passed on, or that a tunnel carried to the client.
    pub sent: u64,
    /// The time until the last byte of the response, or of the upload if that took longer.
    pub duration: Duration,
    /// The time until a target's response head, minus the time spent waiting for targets.
    pub overhead: Option<Duration>,
    /// The time spent waiting for new connections to targets, relays and parents.
    pub connecting: Option<Duration>,
    /// The time spent waiting in `limits.queue`.
    pub queued: Option<Duration>,
    /// The time until a target's response head.
    pub responded: Option<Duration>,
    pub outcome: RecordedOutcome,
    /// A failure that `status` does not show: a gRPC error, a broken body, or a cancelled upload.
    pub hidden: Option<Symptom>,
    /// The RFC 9209 error type that explains why this node answered with an error, or why the body
    /// broke off.
    pub error: Option<&'static str>,
    /// Why no further attempt followed the last failed one.
    pub no_retry: Option<&'static str>,
    pub is_grpc: bool,
    /// The gRPC status that the client received.
    pub grpc_status: Option<u16>,
    /// The trace id, in network byte order.
    pub trace_id: Option<[u8; 16]>,
    /// Why authentication has refused the request.
    pub auth_failure: Option<AuthFailure>,
    /// Why this node refused the request, if it did.
    pub refusal: Option<LoggedRefusal>,
    /// What the cache did, if the request reached its rule's cache.
    pub cache: Option<CacheUse>,
    /// Whether the sticky cookie was followed. Set if the rule has a sticky cookie and a target has
    /// responded.
    pub sticky: Option<StickyResult>,
    /// The result of hedging, if the request was slow enough to trigger its rule's `retry.hedge`.
    pub hedge: Option<HedgeResult>,
    /// Whether the request went to a later level, because earlier targets were at their capacity.
    pub is_overflow: bool,
    /// Whether `dispatch` or `replay` has delegated the request to an internal rule.
    pub is_delegated: bool,
    /// How often the request was resent because a target asked for that.
    pub replays: u8,
    /// The address of the last target, if its URL has a host name.
    pub replica: Option<std::net::IpAddr>,
    /// Whether the request is written to the access log. Live watchers see the request either way.
    pub is_logged: bool,
    /// Whether a tunnel has ended before it had delivered all its bytes.
    pub is_cut_off: bool,
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordedOutcome {
    /// The whole response of a target was passed on.
    Forwarded,
    /// The rule or the proxy itself responded: fixed response, redirect, OPTIONS.
    Local,
    /// The request was refused, or no target responded: the response names the error.
    Failed,
    /// The connection or stream became a tunnel, which is closed now.
    Tunnelled,
    /// The response of the target broke off or took too long.
    Truncated,
    /// The client closed its connection or stopped reading, or this node shut down.
    Cancelled,
}

/// Whether the target that responded is the one that the sticky cookie named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StickyResult {
    /// The target that the cookie named has responded.
    Kept,
    /// The request had no cookie that could be read.
    New,
    /// The cookie named another target, or one that the rule no longer has.
    Moved,
}

impl StickyResult {
    pub(crate) const ALL: [StickyResult; 3] =
        [StickyResult::Kept, StickyResult::New, StickyResult::Moved];

    /// The value used in the access log and in metrics.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            StickyResult::Kept => "kept",
            StickyResult::New => "new",
            StickyResult::Moved => "moved",
        }
    }
}

impl RequestRecord {
    /// Creates the record of a request whose head is complete. The outcome starts as `Cancelled`.
    pub fn new(begun: Moment, protocol: Version) -> RequestRecord {
        RequestRecord {
            begun,
            protocol,
            is_tcp: false,
            port: None,
            rule_version: None,
            attempts: 0,
            status: 0,
            received: 0,
            sent: 0,
            duration: Duration::ZERO,
            overhead: None,
            connecting: None,
            queued: None,
            responded: None,
            outcome: RecordedOutcome::Cancelled,
            hidden: None,
            error: None,
            no_retry: None,
            is_grpc: false,
            grpc_status: None,
            trace_id: None,
            auth_failure: None,
            refusal: None,
            cache: None,
            sticky: None,
            hedge: None,
            is_overflow: false,
            is_delegated: false,
            replays: 0,
            replica: None,
            is_logged: true,
            is_cut_off: false,
        }
    }

    /// The index of the response's class in `Responses`. Returns `None` if the client left before
    /// the response ended.
    pub fn response_class(&self) -> Option<usize> {
        if self.is_tcp && self.outcome == RecordedOutcome::Tunnelled {
            // Classify a TCP connection only by whether it was answered, not by its size. In a
            // rollout, the new version's short connections end first, so its sizes would look too
            // small.
            let is_answered = self.hidden != Some(Symptom::Empty);
            return Some(Responses::place(200, u64::from(is_answered), true));
        }

        if self.outcome == RecordedOutcome::Cancelled {
            return None;
        }

        let is_complete = self.outcome != RecordedOutcome::Truncated;
        let status = if self.hidden == Some(Symptom::Rejected) { 400 } else { self.status };
        Some(Responses::place(status, self.sent, is_complete))
    }
}

impl RecordedOutcome {
    /// Whether there was a response and all of it was passed on.
    pub fn is_complete(self) -> bool {
        !matches!(self, RecordedOutcome::Truncated | RecordedOutcome::Cancelled)
    }
}
