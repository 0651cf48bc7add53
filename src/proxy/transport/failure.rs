//! Why the proxy itself responds to a request with an error: status, error type and text.

use http::StatusCode;
use tradewind_model::reports::outcome_counts::TargetError;

/// Why there is no response from a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request is malformed or not acceptable.
    BadRequest(&'static str),
    /// The request target alone exceeds the size limit for heads.
    TargetTooLong,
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
    /// A filter of the rule denies the request with this status.
    Denied(StatusCode),
    /// A filter of the rule denies the request by closing the connection without a response.
    Closed,
    /// The `abort` filter has selected the request to fail.
    Aborted,
    /// A bug in this proxy.
    Internal,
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

impl Failure {
    /// The status that the client sees.
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Failure::BadRequest(_) => StatusCode::BAD_REQUEST,
            Failure::TargetTooLong => StatusCode::URI_TOO_LONG,
            Failure::Misdirected | Failure::PassedThrough | Failure::CertificateNotRequested => {
                StatusCode::MISDIRECTED_REQUEST
            }
            Failure::MethodRefused => StatusCode::METHOD_NOT_ALLOWED,
            Failure::NoRoute => StatusCode::NOT_FOUND,
            Failure::Loop => StatusCode::LOOP_DETECTED,
            Failure::NoTarget
            | Failure::NoAllowedTarget
            | Failure::AuthUnavailable
            | Failure::ProtectionRejected
            | Failure::PurgeUnavailable
            | Failure::RuleFull
            | Failure::Overloaded
            | Failure::Refused => StatusCode::SERVICE_UNAVAILABLE,
            Failure::NoRelay
            | Failure::NameUnknown
            | Failure::AddressRefused
            | Failure::ConnectRefused
            | Failure::TlsFailed
            | Failure::TlsCertificate
            | Failure::NoUpgrade
            | Failure::ConnectionEnded
            | Failure::BadResponse
            | Failure::HeadTooLarge => StatusCode::BAD_GATEWAY,
            Failure::ConnectTimeout | Failure::ResponseTimeout => StatusCode::GATEWAY_TIMEOUT,
            Failure::SlowRequest => StatusCode::REQUEST_TIMEOUT,
            Failure::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Failure::Limited(_) => StatusCode::TOO_MANY_REQUESTS,
            Failure::Denied(status) => status,
            Failure::PurgeDenied | Failure::CertificateRefused | Failure::Closed => {
                StatusCode::FORBIDDEN
            }
            Failure::Aborted | Failure::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns the target error that this failure indicates, if any. A response timeout is not such
    /// an error.
    pub(crate) fn of_target(self) -> Option<TargetError> {
        Some(match self {
            Failure::NameUnknown => TargetError::NameUnknown,
            Failure::AddressRefused => TargetError::AddressRefused,
            Failure::ConnectRefused => TargetError::Refused,
            Failure::ConnectTimeout => TargetError::ConnectTimeout,
            Failure::TlsFailed => TargetError::Handshake,
            Failure::TlsCertificate => TargetError::Certificate,
            Failure::ConnectionEnded => TargetError::Closed,
            Failure::BadResponse | Failure::HeadTooLarge => TargetError::Malformed,
            _ => return None,
        })
    }

    /// Whether the client has to open a new TLS connection over TCP, with the request's host as
    /// server name.
    pub(crate) fn needs_own_handshake(self) -> bool {
        matches!(self, Failure::CertificateNotRequested | Failure::PassedThrough)
    }

    /// The error type of RFC 9209, section 2.3.
    pub fn cause(self) -> &'static str {
        match self {
            Failure::BadRequest(_)
            | Failure::TargetTooLong
            | Failure::Misdirected
            | Failure::PassedThrough
            | Failure::CertificateNotRequested
            | Failure::MethodRefused
            | Failure::SlowRequest
            | Failure::TooLarge => "http_request_error",
            Failure::RuleFull
            | Failure::Overloaded
            | Failure::Limited(_)
            | Failure::Denied(_)
            | Failure::CertificateRefused
            | Failure::PurgeDenied
            | Failure::Closed => "http_request_denied",
            Failure::NoRoute => "destination_not_found",
            Failure::Loop => "proxy_loop_detected",
            Failure::NoTarget
            | Failure::NoAllowedTarget
            | Failure::AuthUnavailable
            | Failure::NoRelay => "destination_unavailable",
            Failure::ProtectionRejected | Failure::Aborted => "proxy_configuration_error",
            Failure::NameUnknown => "dns_error",
            Failure::AddressRefused => "destination_ip_prohibited",
            Failure::ConnectRefused => "connection_refused",
            Failure::ConnectTimeout => "connection_timeout",
            Failure::TlsFailed => "tls_protocol_error",
            Failure::TlsCertificate => "tls_certificate_error",
            Failure::NoUpgrade => "tls_alert_received",
            Failure::ConnectionEnded | Failure::Refused => "connection_terminated",
            Failure::BadResponse => "http_protocol_error",
            Failure::HeadTooLarge => "http_response_header_section_size",
            Failure::ResponseTimeout => "http_response_timeout",
            Failure::PurgeUnavailable | Failure::Internal => "proxy_internal_error",
        }
    }

    /// The text in the error document and in `Proxy-Status`.
    pub(crate) fn detail(self) -> &'static str {
        match self {
            Failure::BadRequest(why) => why,
            Failure::TargetTooLong => "the request target is too long",
            Failure::Misdirected => "the certificate of this connection does not cover the host",
            Failure::MethodRefused => "this method is not supported",
            Failure::NoRoute => "no rule matches the request",
            Failure::Loop => "the request has passed this proxy, or other proxies, too often",
            Failure::NoTarget => "no target is available",
            Failure::NoAllowedTarget => {
                "no target is available in the regions that this node may use"
            }
            Failure::NoRelay => "no relay of the target's region is available",
            Failure::NameUnknown => "the target's host name has no address",
            Failure::AddressRefused => "the target's address is not allowed",
            Failure::ConnectRefused => "the connection to the target failed",
            Failure::ConnectTimeout => "the target did not accept a connection in time",
            Failure::TlsFailed => "the TLS handshake with the target failed",
            Failure::TlsCertificate => "the target's certificate is not valid for it",
            Failure::NoUpgrade => "the target speaks only HTTP/2, which has no upgrades",
            Failure::ConnectionEnded => "the target closed the connection",
            Failure::Refused => "the target did not process the request; send it again",
            Failure::BadResponse => "the target's response is malformed",
            Failure::HeadTooLarge => "the target's response head is too large",
            Failure::ResponseTimeout => "the target did not respond in time",
            Failure::SlowRequest => "the request did not arrive in time",
            Failure::TooLarge => "the request body is larger than allowed",
            Failure::Overloaded => "the proxy is overloaded",
            Failure::RuleFull => "the rule's limit of concurrent requests is reached",
            Failure::AuthUnavailable => "authentication is unavailable",
            Failure::ProtectionRejected => "a rule that protects this request cannot be used here",
            Failure::CertificateNotRequested => {
                "the request needs a client certificate; connect over TCP with this host as server name (SNI)"
            }
            Failure::PassedThrough => {
                "this host takes whole connections; connect over TCP with it as server name (SNI)"
            }
            Failure::CertificateRefused => "the request needs a valid client certificate",
            Failure::PurgeDenied => "this client may not purge",
            Failure::PurgeUnavailable => "this node cannot issue the purge; send it again",
            Failure::Limited(_) => "too many requests; come again later",
            Failure::Denied(StatusCode::UNAUTHORIZED) => "the request needs valid credentials",
            Failure::Denied(_) | Failure::Closed => "the request is not allowed",
            Failure::Aborted => "the rule fails a share of its requests",
            Failure::Internal => "the proxy has an internal error",
        }
    }
}
