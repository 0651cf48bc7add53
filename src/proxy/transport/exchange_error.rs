//! Why an exchange with a target failed, over HTTP/1.1 or HTTP/2.

use std::io::ErrorKind;

use h2::Reason;

#[derive(Debug)]
pub(crate) enum ExchangeError {
    /// The request's body ended before it was complete.
    Request,
    /// The connection ended.
    Ended,
    /// The peer reset the stream in the middle of a body, without stating an error.
    Reset,
    /// The target's response is not valid HTTP/1.1.
    Malformed,
    /// The head of the target's response is too large.
    HeadTooLarge,
    /// A message over HTTP/2 is malformed (RFC 9113, section 8.1.1); the connection can still be
    /// used.
    Message,
    /// The target has closed its HTTP/2 connection with ENHANCE_YOUR_CALM, for example because
    /// clients cancelled too many requests. That does not make the target unhealthy.
    Overused,
    /// An error of an HTTP/2 connection to a target, or of one of its streams.
    Http2(Box<h2::Error>),
}

impl ExchangeError {
    /// Whether the request's body failed. Over HTTP/2, such a failure is recorded in `BodyProgress`
    /// instead.
    pub(crate) fn is_request_error(&self) -> bool {
        matches!(self, ExchangeError::Request)
    }

    /// Whether the peer violated the protocol.
    pub(crate) fn is_malformed(&self) -> bool {
        match self {
            ExchangeError::Http2(error) => is_violation(error),
            _ => matches!(self, ExchangeError::Malformed | ExchangeError::Message),
        }
    }

    /// Whether the peer has reset the stream.
    pub(crate) fn is_reset(&self) -> bool {
        match self {
            ExchangeError::Reset => true,
            ExchangeError::Http2(error) => error.is_reset() && error.is_remote(),
            _ => false,
        }
    }

    /// Whether the stream was reset with CANCEL, as gRPC servers do at the deadline of the caller.
    pub(crate) fn is_cancellation(&self) -> bool {
        matches!(self, ExchangeError::Http2(error) if error.reason() == Some(Reason::CANCEL))
    }

    /// Whether the target reported that it has not processed the request, and never will (RFC 9113,
    /// section 8.7).
    ///
    /// This includes a GOAWAY with any reason, because h2 returns that error only for streams above
    /// the last processed stream.
    pub(crate) fn is_refusal(&self) -> bool {
        let ExchangeError::Http2(error) = self else { return false };
        error.is_remote() && (error.reason() == Some(Reason::REFUSED_STREAM) || error.is_go_away())
    }

    /// Whether the stream is above the last stream id of the target's GOAWAY.
    pub(crate) fn is_above_goaway(&self) -> bool {
        matches!(self, ExchangeError::Http2(error) if error.is_remote() && error.is_go_away())
    }

    /// Whether an HTTP/2 target may have reacted to something in the request. That excludes a
    /// graceful shutdown, a refused or cancelled stream, and errors that this node has found.
    pub(crate) fn may_be_rejection(&self) -> bool {
        let harmless = [Reason::NO_ERROR, Reason::REFUSED_STREAM, Reason::CANCEL];
        match self {
            ExchangeError::Http2(error) => match error.reason() {
                Some(reason) => error.is_remote() && !harmless.contains(&reason),
                None => error.is_io() && !is_violation(error),
            },
            _ => matches!(self, ExchangeError::Overused),
        }
    }

    /// Whether the connection cannot, or must not, be used any more.
    pub(crate) fn ends_connection(&self) -> bool {
        match self {
            ExchangeError::Http2(error) => !error.is_reset(),
            ExchangeError::Reset | ExchangeError::Message => false,
            _ => true,
        }
    }
}

impl From<h2::Error> for ExchangeError {
    fn from(error: h2::Error) -> ExchangeError {
        ExchangeError::Http2(Box::new(error))
    }
}

/// Whether h2 or `http2_frames` has found a violation of HTTP/2.
fn is_violation(error: &h2::Error) -> bool {
    if let Some(error) = error.get_io() {
        return error.kind() == ErrorKind::InvalidData;
    }

    let violations = [Reason::PROTOCOL_ERROR, Reason::FRAME_SIZE_ERROR, Reason::COMPRESSION_ERROR];
    !error.is_remote() && error.reason().is_some_and(|reason| violations.contains(&reason))
}
