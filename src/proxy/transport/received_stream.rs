//! The body of a request over HTTP/2, and the interim responses to that request.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http::header::{EXPECT, HeaderMap};
use http::{Response, StatusCode};
use http_body::{Frame, SizeHint};

use crate::proxy::transport::exchange_error::ExchangeError;
use crate::proxy::transport::flow_control::streams::{FlowControl, StreamWindow};
use crate::proxy::transport::headers;
use crate::proxy::transport::lent::Lent;

/// A request body on its way from a client of HTTP/2.
pub(crate) struct ReceivedStream {
    stream: Lent<RecvStream>,
    /// What is left of the announced length.
    left: Option<u64>,
    /// Whether only trailers may follow.
    has_data: bool,
    /// Whether the client waits for `100 Continue`.
    is_expected: bool,
    /// Bytes since `epoch`.
    recent: u64,
    epoch: u32,
    meter: Rc<Meter>,
    /// The own window of a body that another node relays.
    window: Option<Box<StreamWindow>>,
    pub(crate) interim: Rc<Interim>,
}

/// How fast the bodies of one connection are received.
#[derive(Default)]
pub(crate) struct Meter {
    /// Bytes of all bodies.
    pub(crate) received: Cell<u64>,
    /// The most bytes of one body since `begin`.
    pub(crate) fastest: Cell<u64>,
    epoch: Cell<u32>,
    /// Gives each body its own window, if the client is another node. `fastest` stays zero then, so
    /// that the common window of all streams does not grow.
    flow_control: Option<Rc<FlowControl>>,
}

impl Meter {
    /// The meter of a new connection, with its flow control if the client is another node.
    pub(crate) fn new(flow_control: Option<Rc<FlowControl>>) -> Meter {
        Meter { flow_control, ..Meter::default() }
    }

    /// Begins to measure anew.
    pub(crate) fn begin(&self) {
        self.epoch.set(self.epoch.get().wrapping_add(1));
        self.fastest.set(0);
    }
}

/// Interim responses that the client has not got yet (RFC 9110, section 15.2).
#[derive(Default)]
pub(crate) struct Interim(RefCell<VecDeque<Response<()>>>);

impl Interim {
    /// Sends a response as soon as the task of the stream runs.
    pub(crate) fn send(&self, status: StatusCode, fields: HeaderMap) {
        let mut response = Response::new(());
        *response.status_mut() = status;
        *response.headers_mut() = fields;
        self.0.borrow_mut().push_back(response);
    }

    /// The next one to send.
    pub(crate) fn take(&self) -> Option<Response<()>> {
        self.0.borrow_mut().pop_front()
    }
}

impl ReceivedStream {
    /// The body of a request with this head.
    pub(crate) fn new(
        stream: Lent<RecvStream>,
        head: &HeaderMap,
        meter: Rc<Meter>,
        interim: Rc<Interim>,
    ) -> ReceivedStream {
        let bodiless = stream.is_end_stream();
        let left = if bodiless { Some(0) } else { headers::content_length(head) };
        let is_expected = !bodiless && headers::lists(head, &EXPECT, "100-continue");
        let window = match &meter.flow_control {
            Some(flow_control) if !bodiless => {
                let id = stream.stream_id().as_u32();
                Some(Box::new(StreamWindow::of_request(flow_control, id, left)))
            }
            _ => None,
        };
        ReceivedStream {
            stream,
            left,
            has_data: true,
            is_expected,
            recent: 0,
            epoch: 0,
            meter,
            window,
            interim,
        }
    }

    /// The next frame. Only END_STREAM says that the body is complete (RFC 9113, section 8.1).
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        if std::mem::take(&mut self.is_expected) {
            self.interim.send(StatusCode::CONTINUE, HeaderMap::new());
        }
        if self.has_data {
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(data)) => {
                    self.count(data.len());
                    self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
                    // Fails only for more than was received.
                    let _ = self.stream.flow_control().release_capacity(data.len());
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                Some(Err(error)) => return Poll::Ready(Some(Err(broken(&error)))),
                None => self.has_data = false,
            }
        }
        match ready!(self.stream.poll_trailers(cx)) {
            Ok(Some(trailers)) if headers::have_surrounding_whitespace(&trailers) => {
                Poll::Ready(Some(Err(ExchangeError::Message)))
            }
            Ok(trailers) => Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers)))),
            Err(error) => Poll::Ready(Some(Err(broken(&error)))),
        }
    }

    fn count(&mut self, bytes: usize) {
        let meter = &self.meter;
        meter.received.set(meter.received.get() + bytes as u64);
        if let Some(window) = &self.window {
            return window.consumed(bytes);
        }
        if self.epoch != meter.epoch.get() {
            (self.epoch, self.recent) = (meter.epoch.get(), 0);
        }
        self.recent += bytes as u64;
        meter.fastest.set(meter.fastest.get().max(self.recent));
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

fn broken(error: &h2::Error) -> ExchangeError {
    if error.is_reset() { ExchangeError::Reset } else { ExchangeError::Ended }
}
