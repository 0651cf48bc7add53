//! Why the proxy itself responds to a request with an error: status, error type and text.

use http::StatusCode;
use tradewind_model::reports::outcome_counts::TargetError;

use crate::transport::rule_shares::NodeBudget;

/// Why there is no response from a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFailure {
    /// The request is malformed or not acceptable.
    BadRequest(&'static str),
    /// The request target alone exceeds the size limit for heads.
    TargetTooLong,
    /// An HTTP/2 target has closed its connection or stream in response to a large request head.
    HeadRejected,
    /// The connection's certificate does not cover the request's host.
    Misdirected,
    /// TLS for the request's host is passed through, so it needs a connection of its own.
    PassedThrough,
    /// The rule needs a client certificate, and the handshake has not asked for one.
    CertificateNotRequested,
    /// The client certificate is missing, or the rule does not accept it.
    CertificateRefused,
    /// The proxy does not serve this method.
    MethodRefused,
    /// No rule matches the request.
    NoRoute,
    /// The request has passed this node before.
    Loop,
    /// No target is available.
    NoTarget,
    /// No target is available among those that `balance.regions` allows at this node.
    NoAllowedTarget,
    /// Only another region can reach the target, and that region has no available relay.
    NoRelay,
    /// The target's name has no address.
    NameUnknown,
    /// The address policy forbids the target's address.
    AddressRefused,
    /// The connection to the target failed.
    ConnectRefused,
    /// The target did not accept a connection in time.
    ConnectTimeout,
    /// The TLS handshake with the target failed.
    TlsFailed,
    /// The target's certificate is not valid.
    TlsCertificate,
    /// The target speaks only HTTP/2, which has no upgrades.
    NoUpgrade,
    /// The target closed the connection before a response head.
    ConnectionEnded,
    /// The target did not process the request, and too much of its body was sent to send it again.
    Refused,
    /// The target's response is malformed.
    BadResponse,
    /// The response head is larger than the limit.
    HeadTooLarge,
    /// The target sent no response head in time.
    ResponseTimeout,
    /// The client did not send its request in time.
    SlowRequest,
    /// The request's body is larger than the limit.
    TooLarge,
    /// This node is overloaded.
    Overloaded,
    /// The rule's limit of concurrent requests is reached.
    RuleFull,
    /// The rule's targets have had no room for the request, and neither has its queue.
    QueueFull,
    /// The same, but the request's tenant has other requests open at those targets.
    FairShare,
    /// The rule that the request would wait for has used up its share of this budget.
    ShareUsed(NodeBudget),
    /// The client cannot be authenticated, because the users, the keys or the auth service are
    /// unavailable.
    AuthUnavailable,
    /// The client of a `PURGE` is not in `cache.purgeFrom`.
    PurgeDenied,
    /// This node cannot issue the purge that a `PURGE` request asks for.
    PurgeUnavailable,
    /// This node has rejected a rule or site that would protect the request.
    ProtectionRejected,
    /// The client has reached a rate limit of the rule.
    Limited(Quota),
    /// The client has as many open requests as a limit with `inFlight` allows.
    ClientFull,
    /// A filter of the rule denies the request with this status.
    Denied(StatusCode),
    /// A filter of the rule denies the request by closing the connection without a response.
    Closed,
    /// The `abort` filter has selected the request to fail.
    Aborted,
    /// A `dispatch` or `replay` filter cannot delegate the request, for this reason.
    NotDelegated(DelegationFault, &'static str),
    /// A bug in this proxy.
    Internal,
}

/// What keeps a request from being dispatched or replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DelegationFault {
    /// The client's identity does not name one cell.
    Forbidden,
    /// The client's header names an unlisted cell, or none although the rule has no targets.
    NotFound,
    /// The rule or the target that should get the request does not exist, or the body is lost.
    Unavailable,
    /// The target's instruction is invalid.
    Invalid,
    /// The body was too large to be kept.
    TooLarge,
    /// The request has been replayed too often.
    Loop,
}

/// A rate limit that a client has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// The number of requests allowed per window.
    pub(crate) count: u32,
    /// The length of the window in seconds.
    pub(crate) window: u32,
    /// Seconds until the next request may come.
    pub(crate) wait: u32,
}

impl DelegationFault {
    /// The failure of a request, with the reason that its client sees.
    pub(crate) fn because(self, why: &'static str) -> RequestFailure {
        RequestFailure::NotDelegated(self, why)
    }

    /// The failure that has the same status and error type.
    pub(crate) fn like(self) -> RequestFailure {
        match self {
            DelegationFault::Forbidden => RequestFailure::Denied(StatusCode::FORBIDDEN),
            DelegationFault::NotFound => RequestFailure::NoRoute,
            DelegationFault::Unavailable => RequestFailure::NoTarget,
            DelegationFault::Invalid => RequestFailure::BadResponse,
            DelegationFault::TooLarge => RequestFailure::TooLarge,
            DelegationFault::Loop => RequestFailure::Loop,
        }
    }
}

impl RequestFailure {
    /// The status that the client sees.
    pub(crate) fn status(self) -> StatusCode {
        match self {
            RequestFailure::BadRequest(_) => StatusCode::BAD_REQUEST,
            RequestFailure::TargetTooLong => StatusCode::URI_TOO_LONG,
            RequestFailure::HeadRejected => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            RequestFailure::Misdirected
            | RequestFailure::PassedThrough
            | RequestFailure::CertificateNotRequested => StatusCode::MISDIRECTED_REQUEST,
            RequestFailure::MethodRefused => StatusCode::METHOD_NOT_ALLOWED,
            RequestFailure::NoRoute => StatusCode::NOT_FOUND,
            RequestFailure::Loop => StatusCode::LOOP_DETECTED,
            RequestFailure::NoTarget
            | RequestFailure::NoAllowedTarget
            | RequestFailure::AuthUnavailable
            | RequestFailure::ProtectionRejected
            | RequestFailure::PurgeUnavailable
            | RequestFailure::RuleFull
            | RequestFailure::QueueFull
            | RequestFailure::FairShare
            | RequestFailure::ShareUsed(_)
            | RequestFailure::Overloaded
            | RequestFailure::Refused => StatusCode::SERVICE_UNAVAILABLE,
            RequestFailure::NoRelay
            | RequestFailure::NameUnknown
            | RequestFailure::AddressRefused
            | RequestFailure::ConnectRefused
            | RequestFailure::TlsFailed
            | RequestFailure::TlsCertificate
            | RequestFailure::NoUpgrade
            | RequestFailure::ConnectionEnded
            | RequestFailure::BadResponse
            | RequestFailure::HeadTooLarge => StatusCode::BAD_GATEWAY,
            RequestFailure::ConnectTimeout | RequestFailure::ResponseTimeout => {
                StatusCode::GATEWAY_TIMEOUT
            }
            RequestFailure::SlowRequest => StatusCode::REQUEST_TIMEOUT,
            RequestFailure::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            RequestFailure::Limited(_) | RequestFailure::ClientFull => {
                StatusCode::TOO_MANY_REQUESTS
            }
            RequestFailure::Denied(status) => status,
            RequestFailure::NotDelegated(fault, _) => fault.like().status(),
            RequestFailure::PurgeDenied
            | RequestFailure::CertificateRefused
            | RequestFailure::Closed => StatusCode::FORBIDDEN,
            RequestFailure::Aborted | RequestFailure::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns the target error that this failure indicates, if any. A response timeout is not such
    /// an error.
    pub(crate) fn of_target(self) -> Option<TargetError> {
        Some(match self {
            RequestFailure::NameUnknown => TargetError::NameUnknown,
            RequestFailure::AddressRefused => TargetError::AddressRefused,
            RequestFailure::ConnectRefused => TargetError::Refused,
            RequestFailure::ConnectTimeout => TargetError::ConnectTimeout,
            RequestFailure::TlsFailed => TargetError::Handshake,
            RequestFailure::TlsCertificate => TargetError::Certificate,
            RequestFailure::ConnectionEnded => TargetError::Closed,
            RequestFailure::BadResponse | RequestFailure::HeadTooLarge => TargetError::Malformed,
            _ => return None,
        })
    }

    /// Whether the client has to open a new TLS connection over TCP, with the request's host as
    /// server name.
    pub(crate) fn needs_own_handshake(self) -> bool {
        matches!(self, RequestFailure::CertificateNotRequested | RequestFailure::PassedThrough)
    }

    /// Whether the client's connection is closed to make room for other clients.
    pub(crate) fn frees_connection(self) -> bool {
        matches!(
            self,
            RequestFailure::Overloaded | RequestFailure::ShareUsed(NodeBudget::ClientConnections)
        )
    }

    /// The error type of RFC 9209, section 2.3.
    pub fn cause(self) -> &'static str {
        match self {
            RequestFailure::BadRequest(_)
            | RequestFailure::TargetTooLong
            | RequestFailure::HeadRejected
            | RequestFailure::Misdirected
            | RequestFailure::PassedThrough
            | RequestFailure::CertificateNotRequested
            | RequestFailure::MethodRefused
            | RequestFailure::SlowRequest
            | RequestFailure::TooLarge => "http_request_error",
            RequestFailure::RuleFull
            | RequestFailure::ShareUsed(_)
            | RequestFailure::Overloaded
            | RequestFailure::QueueFull
            | RequestFailure::FairShare
            | RequestFailure::Limited(_)
            | RequestFailure::ClientFull
            | RequestFailure::Denied(_)
            | RequestFailure::CertificateRefused
            | RequestFailure::PurgeDenied
            | RequestFailure::Closed => "http_request_denied",
            RequestFailure::NotDelegated(fault, _) => fault.like().cause(),
            RequestFailure::NoRoute => "destination_not_found",
            RequestFailure::Loop => "proxy_loop_detected",
            RequestFailure::NoTarget
            | RequestFailure::NoAllowedTarget
            | RequestFailure::AuthUnavailable
            | RequestFailure::NoRelay => "destination_unavailable",
            RequestFailure::ProtectionRejected | RequestFailure::Aborted => {
                "proxy_configuration_error"
            }
            RequestFailure::NameUnknown => "dns_error",
            RequestFailure::AddressRefused => "destination_ip_prohibited",
            RequestFailure::ConnectRefused => "connection_refused",
            RequestFailure::ConnectTimeout => "connection_timeout",
            RequestFailure::TlsFailed => "tls_protocol_error",
            RequestFailure::TlsCertificate => "tls_certificate_error",
            RequestFailure::NoUpgrade => "tls_alert_received",
            RequestFailure::ConnectionEnded | RequestFailure::Refused => "connection_terminated",
            RequestFailure::BadResponse => "http_protocol_error",
            RequestFailure::HeadTooLarge => "http_response_header_section_size",
            RequestFailure::ResponseTimeout => "http_response_timeout",
            RequestFailure::PurgeUnavailable | RequestFailure::Internal => "proxy_internal_error",
        }
    }

    /// The text in the error document and in `Proxy-Status`.
    pub(crate) fn detail(self) -> &'static str {
        match self {
            RequestFailure::BadRequest(why) | RequestFailure::NotDelegated(_, why) => why,
            RequestFailure::TargetTooLong => "the request target is too long",
            RequestFailure::HeadRejected => "the URL or the headers are too large for the target",
            RequestFailure::Misdirected => "this connection's certificate does not cover the host",
            RequestFailure::MethodRefused => "this method is not supported",
            RequestFailure::NoRoute => "no rule matches the request",
            RequestFailure::Loop => {
                "forwarding loop detected: the request has passed through this proxy or other \
                 proxies too many times"
            }
            RequestFailure::NoTarget => "no target is available",
            RequestFailure::NoAllowedTarget => {
                "no target is available in the regions that this node may use"
            }
            RequestFailure::NoRelay => "no relay is available in the target's region",
            RequestFailure::NameUnknown => "failed to resolve the target's host name",
            RequestFailure::AddressRefused => "the target's address is not allowed",
            RequestFailure::ConnectRefused => "the connection to the target failed",
            RequestFailure::ConnectTimeout => "the target did not accept a connection in time",
            RequestFailure::TlsFailed => "the TLS handshake with the target failed",
            RequestFailure::TlsCertificate => "failed to verify the target's certificate",
            RequestFailure::NoUpgrade => {
                "the target only supports HTTP/2, which does not allow protocol upgrades"
            }
            RequestFailure::ConnectionEnded => "the target closed the connection",
            RequestFailure::Refused => "the target did not process the request; try again",
            RequestFailure::BadResponse => "the target's response is malformed",
            RequestFailure::HeadTooLarge => "the target's response headers are too large",
            RequestFailure::ResponseTimeout => "the target did not respond in time",
            RequestFailure::SlowRequest => "the request did not arrive in time",
            RequestFailure::TooLarge => "the request body exceeds the size limit",
            RequestFailure::Overloaded => "the proxy is overloaded",
            RequestFailure::RuleFull => "the rule's concurrent request limit has been reached",
            RequestFailure::ShareUsed(NodeBudget::ClientConnections) => {
                "the rule has used up its share of the node's client connections"
            }
            RequestFailure::ShareUsed(NodeBudget::TargetConnections) => {
                "the rule has used up its share of the node's connections to targets"
            }
            RequestFailure::ShareUsed(NodeBudget::Requests) => {
                "the rule has used up its share of the node's concurrent requests"
            }
            RequestFailure::AuthUnavailable => "authentication is unavailable",
            RequestFailure::ProtectionRejected => {
                "a rule that protects this request could not be activated on this node"
            }
            RequestFailure::CertificateNotRequested => {
                "a client certificate is required; connect over TCP with this host as the server \
                 name (SNI)"
            }
            RequestFailure::PassedThrough => {
                "this host is proxied at the connection level; connect over TCP with this host as \
                 the server name (SNI)"
            }
            RequestFailure::CertificateRefused => "a valid client certificate is required",
            RequestFailure::PurgeDenied => "this client is not allowed to purge the cache",
            RequestFailure::PurgeUnavailable => "failed to issue the purge; try again",
            RequestFailure::Limited(_) => "too many requests; try again later",
            RequestFailure::ClientFull => "too many concurrent requests; try again later",
            RequestFailure::QueueFull => "all targets are busy; try again later",
            RequestFailure::FairShare => "the tenant has used up its share of the busy targets",
            RequestFailure::Denied(StatusCode::UNAUTHORIZED) => "valid credentials are required",
            RequestFailure::Denied(_) | RequestFailure::Closed => "the request is not allowed",
            RequestFailure::Aborted => "the request was aborted by fault injection",
            RequestFailure::Internal => "internal proxy error",
        }
    }
}
