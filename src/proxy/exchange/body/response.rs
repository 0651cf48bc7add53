//! Bodies of responses: streamed from a target to the client, or made by the proxy itself.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{HeaderMap, HeaderName};
use http_body::{Body, Frame, SizeHint};
use tokio::time::Instant;
use tradewind_telemetry::request_record::RecordedOutcome;

use crate::exchange::body::ahead::ResponseAhead;
use crate::exchange::body::compressed::CompressedBody;
use crate::exchange::body::open::OpenBody;
use crate::exchange::body::tunnel::Tunnel;
use crate::exchange::recorder::RequestRecorder;
use crate::transport::bodies::body::{BodyError, BodyProgress, BodyTimeouts, BodyWatch, ends};
use crate::transport::buffers::Buffers;
use crate::transport::exchange_error::ExchangeError;
use crate::transport::splice::connection::Splicing;
use crate::upstream::pool::Lease;

/// A response body as the client sees it.
pub(crate) enum ProxyBody {
    /// A complete body that the proxy has in memory.
    Full(Option<Bytes>),
    /// A body that is streamed from a target or from the cache.
    Streamed(Box<ResponseBody>),
    /// A streamed body that this node compresses.
    Compressed(Box<CompressedBody>),
    /// The stream of an HTTP/2 client becomes a tunnel.
    Tunnel(Box<Tunnel>),
    /// Resets the stream of an HTTP/2 client: the request was not processed and can be sent again.
    Refused,
    /// Closes the connection, or the stream of an HTTP/2 client, before anything is sent.
    Closed,
}

/// A response body that is streamed from a target or from the cache.
pub(crate) struct ResponseBody {
    watch: BodyWatch,
    /// An error that is returned at the next poll, so that the data before it can be written first.
    broken: Option<BodyError>,
    source: BodySource,
    /// The guard for the target's load, and the request's recorder. `None` once they have moved to
    /// an upload that outlasts the response.
    counted: Option<(Option<OpenBody>, Rc<RequestRecorder>)>,
    progress: Rc<BodyProgress>,
    /// Whether `CompressedBody` counts the sent bytes instead, because compression changes their
    /// number.
    pub(crate) is_counted_elsewhere: bool,
    /// The splicing state. Set only if the frames go straight to hyper, because spliced frames are
    /// placeholders.
    pub(in crate::exchange) splicing: Option<Rc<Splicing>>,
}

/// Where a response body comes from.
enum BodySource {
    /// The connection to the target; returned to its pool at the end of the body.
    Target(Lease),
    /// A task that buffers the body ahead of the client.
    Ahead(ResponseAhead),
    /// A stored body, or the body of a cache fetch.
    Cache(CacheSource),
}

/// A body as the cache delivers it.
pub(crate) type CacheSource = Pin<Box<dyn Body<Data = Bytes, Error = ExchangeError>>>;

/// The limits for buffering a response ahead of its client.
pub(crate) struct Ahead {
    pub(crate) bytes: u64,
    pub(crate) buffers: Arc<Buffers>,
}

impl ProxyBody {
    pub(crate) fn empty() -> ProxyBody {
        ProxyBody::Full(None)
    }

    pub(crate) fn full(bytes: Bytes) -> ProxyBody {
        ProxyBody::Full(Some(bytes).filter(|bytes| !bytes.is_empty()))
    }

    /// The length of a `Full` body, or 0 for any other kind.
    pub(crate) fn own_length(&self) -> usize {
        match self {
            ProxyBody::Full(Some(bytes)) => bytes.len(),
            _ => 0,
        }
    }

    /// The rule's timeouts for a streamed body, or the defaults for any other kind.
    pub(crate) fn timeouts(&self) -> BodyTimeouts {
        match self {
            ProxyBody::Streamed(body) => body.timeouts(),
            ProxyBody::Compressed(body) => body.timeouts(),
            _ => BodyTimeouts::default(),
        }
    }
}

impl ResponseBody {
    /// Creates a body that streams from a target over `lease`. Trailers that are listed in `named`
    /// are dropped.
    pub(crate) fn new(
        timeouts: BodyTimeouts,
        named: Vec<HeaderName>,
        mut lease: Lease,
        open: OpenBody,
        recorder: Rc<RequestRecorder>,
        progress: Rc<BodyProgress>,
        ahead: Option<Ahead>,
    ) -> ResponseBody {
        // Keep uploading even while this body is not polled. Some clients read the response only
        // after they have sent the whole request.
        lease.send_in_background();

        let watch = BodyWatch::new(timeouts, named);
        recorder.activity.set_response_deadline(watch.timeouts.until);
        recorder.activity.allow_pause(timeouts.idle);

        // Buffer the body ahead of the client, if that is enabled.
        let (source, open) = match ahead {
            Some(Ahead { bytes, buffers }) if !lease.is_end_stream() => {
                let ahead = ResponseAhead::begin(lease, bytes as usize, buffers, timeouts, open);
                (BodySource::Ahead(ahead), None)
            }
            _ => (BodySource::Target(lease), Some(open)),
        };

        let counted = Some((open, recorder));
        let mut body = ResponseBody {
            watch,
            broken: None,
            source,
            counted,
            progress,
            is_counted_elsewhere: false,
            splicing: None,
        };

        if body.source.is_end_stream() {
            body.ended();
        }
        body
    }

    pub(crate) fn of_cache(
        timeouts: BodyTimeouts,
        source: CacheSource,
        recorder: Rc<RequestRecorder>,
        progress: Rc<BodyProgress>,
    ) -> ResponseBody {
        recorder.activity.set_response_deadline(timeouts.until);
        recorder.activity.allow_pause(timeouts.idle);

        let mut body = ResponseBody {
            watch: BodyWatch::new(timeouts, Vec::new()),
            broken: None,
            source: BodySource::Cache(source),
            counted: Some((None, recorder)),
            progress,
            is_counted_elsewhere: false,
            splicing: None,
        };

        if body.source.is_end_stream() {
            body.ended();
        }
        body
    }

    /// Polls the next frame. An error is returned one poll late, because hyper drops its unwritten
    /// data when it sees an error.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if let Some(error) = self.broken.take() {
            return Poll::Ready(Some(Err(error)));
        }

        // Get the next frame, by splicing if possible.
        let mut polled = if self.progress.poll_evicted(true, cx).is_ready() {
            Poll::Ready(Some(Err(ExchangeError::Request)))
        } else if let Some(splicing) = &self.splicing
            && let BodySource::Target(lease) = &mut self.source
            && let Some(placeholder) = lease.splice_response(&splicing.downloads, cx)
        {
            Poll::Ready(Some(Ok(Frame::data(placeholder))))
        } else {
            self.source.poll_frame(cx)
        };

        // A trailer is too late for a replay, but the client must not see a complete response.
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && frame.trailers_ref().is_some_and(|trailers| self.asks_for_replay(trailers))
        {
            polled = Poll::Ready(Some(Err(ExchangeError::Malformed)));
        }

        // Record the attempt's outcome and the target's progress.
        if let Some((Some(open), recorder)) = &mut self.counted
            && let Some(outcome) = open.watch(&polled)
        {
            recorder.decided(outcome);
        }
        if polled.is_ready() && !self.progress.is_complete() {
            self.progress.answered.set(Instant::now());
        }

        // Apply the timeouts, and keep an error for the next poll.
        match ready!(self.watch.check_frame(polled, &self.progress.moved, cx)) {
            Some(Err(error)) => {
                self.record(|recorder| recorder.breaks_off(&error));
                self.broken = Some(error);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            frame => Poll::Ready(frame),
        }
    }

    pub(crate) fn timeouts(&self) -> BodyTimeouts {
        self.watch.timeouts
    }

    /// The remaining length of the body, if known.
    pub(crate) fn size(&self) -> Option<u64> {
        self.source.size_hint().exact()
    }

    fn asks_for_replay(&self, trailers: &HeaderMap) -> bool {
        let route = self.counted.as_ref().and_then(|(_, recorder)| recorder.route());
        let headers = route.and_then(|route| route.payload.policy.replay_headers());
        headers.is_some_and(|it| trailers.contains_key(&it.response))
    }

    fn record(&self, note: impl FnOnce(&RequestRecorder)) {
        if let Some((_, recorder)) = &self.counted {
            note(recorder);
        }
    }

    /// Records that the response is complete. An unfinished upload continues in the background.
    fn ended(&mut self) {
        self.record(|recorder| recorder.ends(RecordedOutcome::Forwarded));
        if let Some((Some(open), _)) = &mut self.counted {
            open.complete();
        }

        if let BodySource::Target(lease) = &mut self.source
            && let Some(rest) = lease.give_back()
        {
            rest.finish_in_background(self.watch.timeouts, self.counted.take());
        }
    }
}

impl BodySource {
    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        match self {
            BodySource::Target(lease) => lease.poll_frame(cx),
            BodySource::Ahead(ahead) => ahead.poll_frame(cx),
            BodySource::Cache(source) => source.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            BodySource::Target(lease) => lease.is_end_stream(),
            BodySource::Ahead(ahead) => ahead.is_end_stream(),
            BodySource::Cache(source) => source.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            BodySource::Target(lease) => lease.size_hint(),
            BodySource::Ahead(ahead) => ahead.size_hint(),
            BodySource::Cache(source) => source.size_hint(),
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = self.get_mut();
        let frame = ready!(body.poll(cx));

        if let Some(Ok(data)) = frame.as_ref().map(|frame| frame.as_ref().map(Frame::data_ref))
            && !body.is_counted_elsewhere
        {
            body.record(|recorder| recorder.sent(data.map_or(0, Bytes::len)));
        }

        if !matches!(frame, Some(Err(_))) && (ends(&frame) || body.source.is_end_stream()) {
            if let Some(Ok(frame)) = &frame
                && let Some(trailers) = frame.trailers_ref()
            {
                body.record(|recorder| recorder.trailers(trailers));
            }
            body.ended();
        }

        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.broken.is_none() && self.source.is_end_stream()
    }
}

impl Default for ProxyBody {
    fn default() -> ProxyBody {
        ProxyBody::empty()
    }
}

impl Body for ProxyBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            ProxyBody::Full(bytes) => Poll::Ready(bytes.take().map(|b| Ok(Frame::data(b)))),
            // The stream handlers in `downstream` send no body for these variants.
            ProxyBody::Tunnel(_) | ProxyBody::Refused => Poll::Ready(None),
            // The error makes hyper drop the response head, which it has not written yet.
            ProxyBody::Closed => Poll::Ready(Some(Err(BodyError::Withheld))),
            ProxyBody::Streamed(body) => Pin::new(&mut **body).poll_frame(cx),
            ProxyBody::Compressed(body) => body.poll(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ProxyBody::Full(bytes) => bytes.is_none(),
            ProxyBody::Tunnel(_) | ProxyBody::Refused | ProxyBody::Closed => false,
            ProxyBody::Streamed(body) => body.is_end_stream(),
            ProxyBody::Compressed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ProxyBody::Full(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            ProxyBody::Streamed(body) => body.source.size_hint(),
            ProxyBody::Compressed(_)
            | ProxyBody::Tunnel(_)
            | ProxyBody::Refused
            | ProxyBody::Closed => SizeHint::default(),
        }
    }
}
