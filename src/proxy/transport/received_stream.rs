//! The body of a request over HTTP/2, and the interim responses to that request.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::{EXPECT, HeaderMap, SET_COOKIE};
use http::{Response, StatusCode};
use http_body::{Frame, SizeHint};

use crate::transport::exchange_error::ExchangeError;
use crate::transport::fields::headers;
use crate::transport::flow_control::receiver::StreamReceiver;
use crate::transport::lent::Lent;

/// A request body on its way from a client of HTTP/2.
pub(crate) struct ReceivedStream {
    stream: Lent<StreamReceiver>,
    /// The bytes that are still expected according to Content-Length.
    left: Option<u64>,
    /// Whether more data may follow. Once this is false, only trailers can.
    has_data: bool,
    /// Whether the client waits for `100 Continue`.
    is_expected: bool,
    pub(crate) interim: Rc<Interim>,
}

/// The queue of interim responses that have yet to be sent to the client (RFC 9110, section 15.2).
#[derive(Default)]
pub(crate) struct Interim(RefCell<VecDeque<Response<()>>>);

impl Interim {
    /// Queues an interim response, which the stream's task sends when it next runs.
    pub(crate) fn send(&self, status: StatusCode, fields: HeaderMap) {
        let mut response = Response::new(());
        *response.status_mut() = status;
        *response.headers_mut() = fields;
        self.0.borrow_mut().push_back(response);
    }

    /// Moves the interim responses of a hedged attempt into this queue. Removes Set-Cookie, because
    /// another attempt may still win.
    pub(crate) fn take_from(&self, attempt: &Interim) {
        for mut response in attempt.0.take() {
            response.headers_mut().remove(SET_COOKIE);
            self.0.borrow_mut().push_back(response);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Drops an unsent 100 (Continue) once the final response is ready, so that it invites no upload.
    pub(crate) fn cancel_continue(&self) {
        self.0.borrow_mut().retain(|response| response.status() != StatusCode::CONTINUE);
    }

    pub(crate) fn take(&self) -> Option<Response<()>> {
        self.0.borrow_mut().pop_front()
    }
}

impl ReceivedStream {
    pub(crate) fn new(
        stream: Lent<StreamReceiver>,
        head: &HeaderMap,
        interim: Rc<Interim>,
    ) -> ReceivedStream {
        let left = headers::content_length(head);
        let is_expected = headers::lists(head, &EXPECT, "100-continue");
        ReceivedStream { stream, left, has_data: true, is_expected, interim }
    }

    /// Returns the next frame. The body is complete only after END_STREAM (RFC 9113, section 8.1).
    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        if self.is_expected {
            self.is_expected = false;
            self.interim.send(StatusCode::CONTINUE, HeaderMap::new());
        }

        if self.has_data {
            match ready!(self.stream.poll_data(cx)) {
                Some(Ok(data)) => {
                    self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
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

    pub(super) fn is_end_stream(&self) -> bool {
        // The length is checked first, because asking h2 takes a lock.
        self.left.is_none_or(|left| left == 0) && self.stream.is_end_stream()
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

fn broken(error: &h2::Error) -> ExchangeError {
    if error.is_reset() { ExchangeError::Reset } else { ExchangeError::Ended }
}
