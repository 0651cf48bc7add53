//! Joins the slices of a large response for one client.

use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Sleep, sleep};

use super::bodies;
use super::request::KeyedRequest;
use super::serve::{self, MAX_STALL_TIMEOUT};
use super::served::CacheResponse;
use super::slice_source::{Missed, SliceSource};
use super::state::Cache;
use crate::exchange::Exchange;
use crate::exchange::body::response::CacheSource;
use crate::transport::exchange_error::ExchangeError;

struct SlicedBody {
    source: Rc<SliceSource>,
    /// The byte range that has not been sent yet.
    left: Range<usize>,
    part: SliceState,
    /// The timer that runs while a slice makes no progress.
    stall: Option<Pin<Box<Sleep>>>,
}

enum SliceState {
    Due,
    Opening(Pin<Box<dyn Future<Output = Option<CacheSource>>>>),
    Open(CacheSource),
    Failed,
}

/// Serves a request like `serve::by_key`, and attaches the body if the response is stored in
/// slices.
pub(super) async fn serve(
    cache: &Arc<Cache>,
    exchange: &Exchange,
    request: KeyedRequest,
) -> CacheResponse {
    for is_second_head in [false, true] {
        let mut served = serve::by_key(cache, exchange, &request).await;
        let (Some(sliced), Ok(response)) = (served.sliced.take(), &mut served.result) else {
            return served;
        };

        let (head, left) = *sliced;
        let source = SliceSource::new(cache, exchange, &request, head, served.target);
        match Box::pin(source.prepare(&left)).await {
            Err(Missed::Different) => source.give_up(is_second_head),
            Ok(()) if !source.passes_through.get() => {
                let body = SlicedBody { source, left, part: SliceState::Due, stall: None };
                *response.body_mut() = bodies::streamed(exchange, Box::pin(body));
                return served;
            }
            Ok(()) | Err(Missed::Failed) => break,
        }
    }

    Box::pin(serve::unshared(cache, exchange, &request)).await
}

impl Body for SlicedBody {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        let body = self.get_mut();

        // Open and read one slice after another, until the whole range has been sent.
        while !body.left.is_empty() {
            body.part = match &mut body.part {
                SliceState::Failed => return Poll::Ready(Some(Err(ExchangeError::Ended))),
                SliceState::Opening(opening) => {
                    ready!(opening.as_mut().poll(cx)).map_or(SliceState::Failed, SliceState::Open)
                }
                SliceState::Due => {
                    body.stall = None;
                    SliceState::Opening(Box::pin(body.source.clone().open(body.left.clone())))
                }
                SliceState::Open(part) => match part.as_mut().poll_frame(cx) {
                    Poll::Ready(Some(Ok(frame))) => {
                        body.left.start += frame.data_ref().map_or(0, Bytes::len);
                        body.stall = None;
                        return Poll::Ready(Some(Ok(frame)));
                    }
                    Poll::Ready(None) => SliceState::Due,
                    polled if body.source.passes_through.get() => return polled,
                    // If a slice breaks off or stalls, the rest of the body is fetched in one
                    // request.
                    polled => {
                        if polled.is_pending() {
                            let stall = body
                                .stall
                                .get_or_insert_with(|| Box::pin(sleep(MAX_STALL_TIMEOUT)));
                            ready!(stall.as_mut().poll(cx));
                        }

                        body.source.passes_through.set(true);
                        SliceState::Due
                    }
                },
            };
        }

        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.left.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left.len() as u64)
    }
}
