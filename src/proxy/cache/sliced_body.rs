//! Joins the slices of a large response for one client. Each is served like a request of its own, so
//! misses share their fetches and use the parent.

use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::StatusCode;
use http::header::RANGE;
use http_body::{Body, Frame, SizeHint};
use tradewind_routing::cache::conditions;
use tradewind_routing::cache::unstored::Unstored;

use super::request::CacheRequest;
use super::served::Served;
use super::slice::{SLICE_BYTES, Slice};
use super::state::Cache;
use super::store::Entry;
use super::{bodies, range, serve};
use crate::exchange::Exchange;
use crate::exchange::body::response::CacheSource;
use crate::transport::exchange_error::ExchangeError;

/// The slices that are fetched ahead of the client, to hide the round trip.
const AHEAD: usize = 2;
/// How often a slice is requested while the responses are something else.
const MAX_ATTEMPTS: usize = 3;

/// Where the slices of one response come from.
struct Slices {
    cache: Arc<Cache>,
    /// The client's request without its conditions.
    exchange: Exchange,
    request: CacheRequest,
    head: Arc<Entry>,
}

struct SlicedBody {
    slices: Rc<Slices>,
    /// The bytes that the client has yet to get.
    left: Range<usize>,
    /// Where the present part has begun.
    opened_at: usize,
    part: Part,
}

enum Part {
    Opening(Pin<Box<dyn Future<Output = Option<CacheSource>>>>),
    Open(CacheSource),
    Failed,
}

/// Serves a request whose key is known, with the body of a large response too.
pub(super) async fn serve(
    cache: &Arc<Cache>,
    exchange: &Exchange,
    request: CacheRequest,
) -> Served {
    let mut served = serve::by_key(cache, exchange, &request).await;
    let (Some(sliced), Ok(response)) = (served.sliced.take(), &mut served.result) else {
        return served;
    };
    let ((head, left), mut own) = (*sliced, inner(exchange));
    conditions::remove(&mut own.parts.headers);
    // Another target may have the same file with another validator.
    own.preferred_target = served.target;
    let slices = Rc::new(Slices { cache: cache.clone(), exchange: own, request, head });
    // Until the first slice is there, the client can still get another response.
    let Some(first) = Box::pin(slices.clone().open(left.clone())).await else {
        return Box::pin(serve::unshared(cache, exchange, &slices.request)).await;
    };
    let body = SlicedBody { slices, opened_at: left.start, left, part: Part::Open(first) };
    *response.body_mut() = bodies::streamed(exchange, Box::pin(body));
    served
}

/// A copy of a request that appears in no log and no metric.
fn inner(exchange: &Exchange) -> Exchange {
    let inner = exchange.for_fetch();
    inner.recorder.omit();
    inner
}

impl Slices {
    /// The request for the slice with this offset.
    fn request_at(&self, offset: usize) -> Option<(Exchange, CacheRequest)> {
        let slice =
            Slice::at(offset, self.request.key, &self.head.headers, self.head.sliced_length()?)?;
        let mut exchange = inner(&self.exchange);
        exchange.parts.headers.insert(RANGE, range::request_for(&slice.bytes));
        let request = CacheRequest {
            key: slice.key(),
            slice: Some(Box::new(slice)),
            revalidates: false,
            ..self.request.clone()
        };
        Some((exchange, request))
    }

    /// What the first of their slices has of these bytes.
    async fn open(self: Rc<Self>, wanted: Range<usize>) -> Option<CacheSource> {
        let (exchange, request) = self.request_at(wanted.start)?;
        let slice = request.slice.as_deref()?;
        let mut is_other = false;
        for _ in 0..MAX_ATTEMPTS {
            let Served { result, status, .. } =
                serve::by_key(&self.cache, &exchange, &request).await;
            let (head, body) = result.ok()?.into_parts();
            if slice.is(head.status, &head.headers, body.size_hint().exact()) {
                if status.unstored.is_none() {
                    self.fetch_ahead(slice.bytes.end..wanted.end);
                }
                let Range { start, end } = slice.bytes;
                return Some(bodies::part(
                    bodies::source(body),
                    wanted.start - start..wanted.end.min(end) - start,
                ));
            }
            is_other = head.status.is_success()
                || matches!(
                    head.status,
                    StatusCode::NOT_FOUND | StatusCode::GONE | StatusCode::RANGE_NOT_SATISFIABLE
                );
        }
        if is_other {
            self.give_up();
        }
        None
    }

    fn fetch_ahead(&self, later: Range<usize>) {
        for (exchange, request) in
            later.step_by(SLICE_BYTES).take(AHEAD).filter_map(|at| self.request_at(at))
        {
            serve::prefetch(&self.cache, &exchange, &request);
        }
    }

    /// The file has changed, or its servers differ or cannot send ranges. It passes through for a while.
    fn give_up(&self) {
        let (store, now) = (&self.cache.store, self.exchange.worker.clock.now());
        store.remove(&self.head);
        store.mark_unstorable(self.request.key, self.request.credentials, Unstored::TooLarge, now);
    }
}

impl Body for SlicedBody {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        let body = self.get_mut();
        while !body.left.is_empty() {
            body.part = match &mut body.part {
                Part::Failed => return Poll::Ready(Some(Err(ExchangeError::Ended))),
                Part::Opening(opening) => {
                    ready!(opening.as_mut().poll(cx)).map_or(Part::Failed, Part::Open)
                }
                Part::Open(part) => match ready!(part.as_mut().poll_frame(cx)) {
                    Some(Ok(frame)) => {
                        body.left.start += frame.data_ref().map_or(0, Bytes::len);
                        return Poll::Ready(Some(Ok(frame)));
                    }
                    _ if body.left.start == body.opened_at => Part::Failed,
                    // A slice that has broken off is requested again.
                    None | Some(Err(_)) => {
                        body.opened_at = body.left.start;
                        Part::Opening(Box::pin(body.slices.clone().open(body.left.clone())))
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
