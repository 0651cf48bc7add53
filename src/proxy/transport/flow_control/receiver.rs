//! The receiving side of a stream, which opens its window as it is read.

use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use http::HeaderMap;

use super::backlog::Backlog;
use super::streams::{FlowControl, StreamWindow};

/// What a peer sends on one stream after the head of its message.
pub(crate) struct StreamReceiver {
    stream: Rc<RefCell<Backlog>>,
    /// `None` once all data was read, so that a slow response does not hold a part of the budget.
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

    /// Wraps a stream with its window. Only a stream that has ended needs none.
    pub(crate) fn with_window(
        stream: RecvStream,
        window: Option<Box<StreamWindow>>,
    ) -> StreamReceiver {
        let stream = match &window {
            Some(window) => window.backlog(stream),
            None => Rc::new(RefCell::new(Backlog::new(stream))),
        };
        StreamReceiver { stream, window }
    }

    /// The next piece of data, in whose place the peer may send more.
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

    /// The trailers, which follow the data.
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
