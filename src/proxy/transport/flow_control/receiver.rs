//! The receiving side of a stream, which opens its window as it is read.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;

use super::backlog::StreamBacklog;
use super::streams::{FlowControl, StreamWindow};

/// Receives the data and the trailers of one stream.
pub(crate) struct StreamReceiver {
    stream: Rc<RefCell<StreamBacklog>>,
    /// The stream's receive window. It is dropped once all data was read, so that its memory
    /// reservation is not held during a slow response.
    window: Option<Box<StreamWindow>>,
}

impl StreamReceiver {
    /// Wraps the stream of a request. `length` returns the announced length of its body.
    pub(crate) fn new(
        stream: RecvStream,
        connection: &Rc<FlowControl>,
        length: impl FnOnce() -> Option<u64>,
    ) -> StreamReceiver {
        let window = (!stream.is_end_stream()).then(|| {
            Box::new(StreamWindow::of_request(connection, stream.stream_id().as_u32(), length()))
        });
        StreamReceiver::with_window(stream, window)
    }

    /// Wraps a stream with its window. `window` may be `None` only if the stream has ended.
    pub(crate) fn with_window(
        stream: RecvStream,
        window: Option<Box<StreamWindow>>,
    ) -> StreamReceiver {
        let stream = match &window {
            Some(window) => window.backlog(stream),
            None => Rc::new(RefCell::new(StreamBacklog::new(stream))),
        };
        StreamReceiver { stream, window }
    }

    /// Returns the next piece of data, and opens the window so that the peer can send more.
    pub(crate) fn poll_data(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let next = ready!(self.stream.borrow_mut().poll_data(cx));
        match (&next, &self.window) {
            (Some(Ok(data)), Some(window)) if !self.is_end_stream() => {
                window.consumed(data.len());
            }
            _ => self.window = None,
        }
        Poll::Ready(next)
    }

    pub(crate) fn poll_trailers(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<HeaderMap>, h2::Error>> {
        self.stream.borrow_mut().stream.poll_trailers(cx)
    }

    /// Whether nothing is left to be read.
    pub(crate) fn is_end_stream(&self) -> bool {
        self.stream.borrow().has_ended()
    }
}
