//! Describes a failed send: its cause, the component at fault, and how far the request got.

use std::time::Duration;

use http::StatusCode;

/// A send that ended without a response, or with a response that the rule may retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendFailure {
    /// The event that ended the send.
    pub cause: FailureCause,
    /// The component at fault. At first, this is the smallest component that explains the cause. If
    /// that has no alternative, the plan blames the next larger one: connection, path, replica,
    /// then target.
    pub blame: Blame,
    /// How far the request got.
    pub delivery: RequestDelivery,
    /// Whether the node can send the request body again.
    pub body: BodyState,
    /// The status that the client would get, which `retry.on` may name.
    pub status: StatusCode,
    /// The status that a gRPC caller would get, which `retry.grpcStatuses` may name.
    pub grpc_status: Option<u16>,
    /// Whether the send timed out before the rule's timeout, because the request had no time left.
    pub is_cut_short: bool,
}

/// The component that is at fault for a failed send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blame {
    /// The client.
    Client,
    /// This node.
    Node,
    /// One connection; a new one may work.
    Connection,
    /// The direct path, a relay, a detour or a parent; another path may reach the same address.
    Path,
    /// One address of the target.
    Replica,
    /// The target as a whole.
    Target,
    /// The network. Neither the target nor any alternative has worked, so no target is blamed.
    Network,
}

/// How far a request got in one send. An earlier send of a retryable request may have got further.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestDelivery {
    /// The target has certainly not processed the request.
    Unsent,
    /// The target may have processed the request.
    PossiblyDelivered,
    /// The request is a write that is still queued in a shared connection, so it could arrive after
    /// its retry.
    InTransit,
    /// There is a response.
    Answered,
}

/// Whether the node can still send the whole request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyState {
    /// The body is empty, unread or copied.
    Kept,
    /// Part of the body was sent, and no copy was kept.
    Lost,
}

/// What has ended a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// The request body broke off, or was too slow or too large.
    BadUpload,
    /// The target has ended the connection or the stream because the request head is too large.
    HeadRejected,
    /// This node lacks memory or file descriptors.
    Overloaded,

    /// A pooled connection has broken. The peer may have closed it just before the request.
    StaleConnection,
    /// The other side has refused the HTTP/2 stream, as it does while it closes a connection.
    RefusedStream,

    /// The connection to a relay or a parent has failed, or that node fails its probe.
    RelayBroken,
    /// A relay or a parent has accepted no connection, or has acknowledged nothing, until a timeout.
    RelaySilent,
    /// A relay or a parent lacks the rule, or is overloaded.
    RelayRefused,
    /// The transit relay of a detour has no room for another tunnel.
    DetourFull,
    /// A parent cannot serve the request, and another parent is not worth asking.
    ParentUnusable,
    /// The target fails its health check at the relay.
    CheckFails,
    /// The target has refused the connection of this node or of the relay.
    ConnectRefused,
    /// The target has not accepted the connection of this node or of the relay in time.
    ConnectTimeout,
    /// The target's host name has no address at this node or at the relay.
    NameUnknown,

    /// Another replica or target accepted a connection first. The field is its index.
    LostRace(usize),
    /// The address is forbidden, or the TLS handshake with it has failed.
    AddressUnusable,

    /// No target is available, so nothing was sent.
    NoTarget,
    /// Only relays reach the target, and none is left.
    NoPath,
    /// The target has closed the connection or the stream without a response.
    Closed,
    /// The response is malformed.
    BadResponse,
    /// No response has come in time.
    ResponseTimeout,
    /// The response has a status 5xx, or one that the rule retries.
    Status(Pushback),
    /// Another target may respond better: a parent has sent a stale response because this target
    /// fails, or this target has turned away another target's client.
    InferiorResponse,
}

/// A gRPC server's instruction about retries (gRFC A6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pushback {
    /// The server gave no instruction.
    None,
    /// The retry has to wait this long.
    Pause(Duration),
    /// There must be no retry.
    Forbidden,
}

impl SendFailure {
    /// A failure after which the node still has the request body.
    pub fn new(cause: FailureCause, delivery: RequestDelivery, status: StatusCode) -> SendFailure {
        SendFailure {
            cause,
            blame: cause.first_blame(),
            delivery,
            body: BodyState::Kept,
            status,
            grpc_status: None,
            is_cut_short: false,
        }
    }

    /// The failure of an attempt that has no path to its target.
    pub fn no_path() -> SendFailure {
        const UNAVAILABLE: u16 = 14;
        let failure = SendFailure::new(
            FailureCause::NoPath,
            RequestDelivery::Unsent,
            StatusCode::BAD_GATEWAY,
        );
        SendFailure { grpc_status: Some(UNAVAILABLE), ..failure }
    }

    /// The failure of a request for which no target could be chosen.
    pub(super) fn no_target() -> SendFailure {
        let status = StatusCode::SERVICE_UNAVAILABLE;
        SendFailure::new(FailureCause::NoTarget, RequestDelivery::Unsent, status)
    }

    /// Whether the request is unsent and complete, so that it can go elsewhere whatever its method.
    pub fn is_intact(&self) -> bool {
        self.delivery == RequestDelivery::Unsent && self.body == BodyState::Kept
    }

    /// Whether connecting to the target failed. Another node might still be able to connect.
    pub fn is_unreached(&self) -> bool {
        matches!(
            self.cause,
            FailureCause::ConnectRefused | FailureCause::ConnectTimeout | FailureCause::NameUnknown
        )
    }

    /// Whether the target may still work on the request, so that a retry adds to its load.
    pub(super) fn is_timeout_under_load(&self) -> bool {
        self.status == StatusCode::GATEWAY_TIMEOUT && self.delivery != RequestDelivery::Unsent
    }

    pub(super) fn blaming(self, blame: Blame) -> SendFailure {
        SendFailure { blame, ..self }
    }
}

impl FailureCause {
    fn first_blame(self) -> Blame {
        match self {
            FailureCause::BadUpload | FailureCause::HeadRejected => Blame::Client,
            FailureCause::Overloaded => Blame::Node,
            FailureCause::StaleConnection | FailureCause::RefusedStream => Blame::Connection,
            FailureCause::RelayBroken
            | FailureCause::RelaySilent
            | FailureCause::RelayRefused
            | FailureCause::DetourFull
            | FailureCause::ParentUnusable
            | FailureCause::CheckFails
            | FailureCause::ConnectRefused
            | FailureCause::ConnectTimeout
            | FailureCause::NameUnknown => Blame::Path,
            FailureCause::LostRace(_) | FailureCause::AddressUnusable => Blame::Replica,
            FailureCause::NoTarget
            | FailureCause::NoPath
            | FailureCause::Closed
            | FailureCause::BadResponse
            | FailureCause::ResponseTimeout
            | FailureCause::Status(_)
            | FailureCause::InferiorResponse => Blame::Target,
        }
    }
}
