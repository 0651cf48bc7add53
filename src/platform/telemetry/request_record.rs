//! What is known of a request when it has ended: read by the access log and the metrics.
//!
//! Plain values. `proxy/exchange/recorder.rs` fills them in while the request runs.

use std::time::Duration;

use http::Version;
use tradewind_model::ids;
use tradewind_model::moment::Moment;
use tradewind_model::reports::hedges::HedgeResult;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::reports::responses::Responses;

use super::cache_counters::CacheUse;
use super::refusals::Refusal;
use crate::auth_failure::AuthFailure;

/// The `protocol` of a connection that is passed through. No client is served in this version.
pub const PASSED_TLS: Version = Version::HTTP_09;

/// One request, from the end of its head to the last byte of its response.
#[derive(Clone, Copy, Debug)]
pub struct RequestRecord {
    /// When its head was complete.
    pub begun: Moment,
    pub protocol: Version,
    /// Whether it is a connection of a TCP rule.
    pub is_tcp: bool,
    /// The named port at which it has arrived.
    pub port: Option<&'static str>,
    /// None: no rule matched, or the rule has no version.
    pub rule_version: Option<ids::Version>,
    /// Attempts at targets.
    pub attempts: u32,
    /// 0: the request ended without a response.
    pub status: u16,
    /// Bytes of the request body that were passed on, or that a tunnel carried to the target.
    pub received: u64,
    /// Bytes of the response body that were passed on, or that a tunnel carried to the client.
    pub sent: u64,
    /// To the last byte of the response, or of an upload that took longer.
    pub duration: Duration,
    /// To the head of a target's response, without the time spent waiting for targets.
    pub overhead: Option<Duration>,
    /// To the head of a target's response.
    pub responded: Option<Duration>,
    pub outcome: Outcome,
    /// What `status` does not show: a gRPC error, a broken body, or a cancelled upload.
    pub hidden: Option<Symptom>,
    /// Why this node has answered with an error, or why the body broke off: an error type of RFC 9209.
    pub error: Option<&'static str>,
    /// Why no further attempt followed the last failed one.
    pub no_retry: Option<&'static str>,
    /// Whether it is a gRPC call, and the status that its client got.
    pub is_grpc: bool,
    pub grpc_status: Option<u16>,
    /// In network byte order.
    pub trace_id: Option<[u8; 16]>,
    /// Why authentication has refused the request.
    pub auth_failure: Option<AuthFailure>,
    /// Present if this node has refused the request.
    pub refusal: Option<Refusal>,
    /// Present if the request came to the cache of its rule.
    pub cache: Option<CacheUse>,
    /// Present if a target of a rule with a sticky cookie has responded.
    pub sticky: Option<StickyResult>,
    /// Present if the request was late under a rule with `retry.hedge`.
    pub hedge: Option<HedgeResult>,
    /// The address of the last target, if its URL has a host name.
    pub replica: Option<std::net::IpAddr>,
    /// Whether its line is written. People who watch the requests see it in any case.
    pub is_logged: bool,
    /// Whether a tunnel has ended before it had delivered all its bytes.
    pub is_cut_off: bool,
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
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
    /// It is.
    Kept,
    /// The request had no cookie that could be read.
    New,
    /// The cookie named another target, or one that the rule no longer has.
    Moved,
}

impl StickyResult {
    pub(crate) const ALL: [StickyResult; 3] =
        [StickyResult::Kept, StickyResult::New, StickyResult::Moved];

    /// Its word in the access log and in metrics.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            StickyResult::Kept => "kept",
            StickyResult::New => "new",
            StickyResult::Moved => "moved",
        }
    }
}

impl RequestRecord {
    /// A request whose head is complete; without a response it counts as cancelled.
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
            responded: None,
            outcome: Outcome::Cancelled,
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
            replica: None,
            is_logged: true,
            is_cut_off: false,
        }
    }

    /// The place of a target's response in `Responses`; none where the client left before its end.
    pub fn response_class(&self) -> Option<usize> {
        if self.is_tcp && self.outcome == Outcome::Tunnelled {
            // Sizes would mislead, because the short connections of a new version end first.
            let is_answered = self.hidden != Some(Symptom::Empty);
            return Some(Responses::place(200, u64::from(is_answered), true));
        }
        let is_complete = self.outcome != Outcome::Truncated;
        let status = if self.hidden == Some(Symptom::Rejected) { 400 } else { self.status };
        let response_class = || Responses::place(status, self.sent, is_complete);
        (self.outcome != Outcome::Cancelled).then(response_class)
    }
}

impl Outcome {
    /// Whether there was a response and all of it was passed on.
    pub fn is_complete(self) -> bool {
        !matches!(self, Outcome::Truncated | Outcome::Cancelled)
    }
}
