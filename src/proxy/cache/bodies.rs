//! The bodies that the cache sends to clients. They have the same metrics and timeouts as bodies
//! from targets.

use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tradewind_telemetry::request_record::RecordedOutcome;

use crate::exchange::Exchange;
use crate::exchange::body::response::{CacheSource, ProxyBody, ResponseBody};
use crate::transport::bodies::body::{BodyError, BodyProgress, BodyTimeouts};
use crate::transport::exchange_error::ExchangeError;

/// The most bytes that are handed to a connection at once.
///
/// A longer body is sent in pieces, so that no connection copies all of it. The request then also
/// stays active until the client has read the body.
const PIECE_BYTES: usize = 128 << 10;

/// A stored body that is sent in pieces. Holds the bytes that have not been sent yet.
struct Pieces(Bytes);

/// The body of a fetch that is sent to a single client.
struct Unshared(ProxyBody);

/// A byte range of a streamed body. `wanted` is relative to the next byte of `source`.
struct RangeBody {
    source: CacheSource,
    wanted: Range<usize>,
}

/// Builds a client's response body from stored bytes.
pub(crate) fn stored(exchange: &Exchange, bytes: Bytes) -> ProxyBody {
    if bytes.len() > PIECE_BYTES {
        return streamed(exchange, pieces(bytes));
    }

    exchange.recorder.ends(RecordedOutcome::Forwarded);
    ProxyBody::full(bytes)
}

/// Wraps the body of a fetch for the client that began the fetch.
pub(super) fn unshared(exchange: &Exchange, body: ProxyBody) -> ProxyBody {
    streamed(exchange, source(body))
}

pub(super) fn pieces(bytes: Bytes) -> CacheSource {
    Box::pin(Pieces(bytes))
}

pub(super) fn source(body: ProxyBody) -> CacheSource {
    Box::pin(Unshared(body))
}

/// Restricts a source to the byte range `wanted`.
pub(super) fn part(source: CacheSource, wanted: Range<usize>) -> CacheSource {
    Box::pin(RangeBody { source, wanted })
}

/// Builds a body that streams from `source`, with the timeouts of the request's rule.
pub(super) fn streamed(exchange: &Exchange, source: CacheSource) -> ProxyBody {
    let idle = exchange.route.as_ref().map_or(Duration::ZERO, |it| it.payload.policy.timeouts.idle);
    let timeouts = BodyTimeouts { idle, until: exchange.deadline };

    let progress = BodyProgress::new(exchange.worker.clock, exchange.begun());
    // The request has no body, so there is no upload to track.
    progress.set_discarded();

    let body = ResponseBody::of_cache(timeouts, source, exchange.recorder.clone(), progress);
    ProxyBody::Streamed(Box::new(body))
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        let rest = &mut self.get_mut().0;
        let piece = rest.split_to(rest.len().min(PIECE_BYTES));
        Poll::Ready((!piece.is_empty()).then(|| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.len() as u64)
    }
}

impl Body for Unshared {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        Pin::new(&mut self.get_mut().0).poll_frame(cx).map_err(|error| match error {
            BodyError::Exchange(error) => error,
            _ => ExchangeError::Ended,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Body for RangeBody {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        let RangeBody { source, wanted } = self.get_mut();
        while wanted.end > 0 {
            let frame = ready!(source.as_mut().poll_frame(cx)).ok_or(ExchangeError::Ended)??;
            let data = frame.into_data().unwrap_or_default();
            let inside = wanted.start.min(data.len())..wanted.end.min(data.len());
            *wanted = wanted.start - inside.start..wanted.end - inside.end;
            if !inside.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(data.slice(inside)))));
            }
        }

        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.wanted.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.wanted.len() as u64)
    }
}
