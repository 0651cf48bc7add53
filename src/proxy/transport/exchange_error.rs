//! Why an exchange with a target failed, over HTTP/1.1 or HTTP/2.

use std::error::Error;
use std::io::{self, ErrorKind};

use h2::Reason;

/// Why an exchange failed.
#[derive(Debug)]
pub(crate) enum ExchangeError {
    /// The request's body ended before it was complete.
    Request,
    /// The connection ended.
    Ended,
    /// The stream was reset within a body, without an error.
    Reset,
    /// The target's response is not valid HTTP/1.1.
    Malformed,
    /// The head of the target's response is too large.
    HeadTooLarge,
    /// A message over HTTP/2 is malformed (RFC 9113, section 8.1.1); the connection can still be
    /// used.
    Message,
    /// An error of hyper: over HTTP/2 to a target, or with a client.
    Hyper(hyper::Error),
}

impl ExchangeError {
    /// Whether the request's body failed. Over HTTP/2 the body records that itself: a "user error"
    /// of hyper means there that the connection ended before the request was sent.
    pub(crate) fn is_requests(&self) -> bool {
        matches!(self, ExchangeError::Request)
    }

    /// Whether the target violated the protocol.
    pub(crate) fn is_malformed(&self) -> bool {
        match self {
            ExchangeError::Hyper(error) => error.is_parse() || is_malformed(error),
            _ => matches!(self, ExchangeError::Malformed | ExchangeError::Message),
        }
    }

    /// Whether the target has reset the stream.
    pub(crate) fn is_reset(&self) -> bool {
        match self {
            ExchangeError::Reset => true,
            ExchangeError::Hyper(error) => is_reset(error),
            _ => false,
        }
    }

    /// Whether the stream was reset with CANCEL, as gRPC servers do at the deadline of the caller.
    pub(crate) fn is_cancellation(&self) -> bool {
        let ExchangeError::Hyper(error) = self else { return false };
        cause(error).is_some_and(|error| error.reason() == Some(Reason::CANCEL))
    }

    /// Whether the target reported that it has not processed the request.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, ExchangeError::Hyper(error) if is_refusal(error))
    }

    /// Whether the connection cannot be used any more.
    pub(crate) fn ends_connection(&self) -> bool {
        match self {
            ExchangeError::Hyper(error) => ends_connection(error),
            ExchangeError::Reset | ExchangeError::Message => false,
            _ => true,
        }
    }
}

/// Whether the target reported that it has not processed the request, and never will (RFC 9113,
/// section 8.7). h2 returns a GOAWAY as the error of only those streams that are above the last
/// processed one, whatever its reason.
fn is_refusal(error: &hyper::Error) -> bool {
    cause(error).is_some_and(|error| {
        let refused = error.reason() == Some(Reason::REFUSED_STREAM);
        error.is_remote() && (refused || error.is_go_away())
    })
}

/// Whether the target has reset the stream.
fn is_reset(error: &hyper::Error) -> bool {
    cause(error).is_some_and(|error| error.is_reset() && error.is_remote())
}

/// Whether the connection cannot, or must not, be used any more: any error but the reset of a
/// stream.
fn ends_connection(error: &hyper::Error) -> bool {
    cause(error).is_none_or(|error| !error.is_reset())
}

/// Whether the target violated HTTP/2.
fn is_malformed(error: &hyper::Error) -> bool {
    // An error of `http2_frames`, as hyper returns it for heads and for bodies.
    let io = error.source().and_then(|error| error.downcast_ref::<io::Error>());
    let io = io.or_else(|| cause(error)?.get_io());
    if io.is_some_and(|error| error.kind() == ErrorKind::InvalidData) {
        return true;
    }
    cause(error).is_some_and(|error| {
        let violations =
            [Reason::PROTOCOL_ERROR, Reason::FRAME_SIZE_ERROR, Reason::COMPRESSION_ERROR];
        !error.is_remote() && error.reason().is_some_and(|reason| violations.contains(&reason))
    })
}

fn cause(error: &hyper::Error) -> Option<&h2::Error> {
    error.source()?.downcast_ref()
}
