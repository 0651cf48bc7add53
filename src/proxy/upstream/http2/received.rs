//! The body of a target's response as hyper delivers it, behind the backlog of its stream.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::transport::exchange_error::ExchangeError;
use crate::transport::flow_control::backlog::{Backlog, Source};
use crate::transport::headers;

/// The frames that follow a response head.
pub(super) struct Received(pub(super) Rc<RefCell<Backlog<Incoming>>>);

type Next = Option<Result<Frame<Bytes>, ExchangeError>>;

impl Received {
    pub(super) fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Next> {
        Poll::Ready(match ready!(self.0.borrow_mut().poll_piece(cx)) {
            Ok(data) => Some(Ok(Frame::data(data))),
            Err(end) => end,
        })
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        let backlog = self.0.borrow();
        let rest = backlog.source.size_hint().exact();
        rest.map(|rest| SizeHint::with_exact(rest + backlog.bytes() as u64)).unwrap_or_default()
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.0.borrow().has_ended()
    }
}

impl Source for Incoming {
    type End = Next;

    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Next>> {
        Poll::Ready(match ready!(Pin::new(&mut *self).poll_frame(cx)) {
            Some(Ok(mut frame)) => {
                if let Some(trailers) = frame.trailers_mut() {
                    headers::trim_values(trailers);
                }
                frame.into_data().map_err(|trailers| Some(Ok(trailers)))
            }
            Some(Err(error)) => Err(Some(Err(ExchangeError::Hyper(error)))),
            // hyper reports a stream that was reset without an error as ended, but only END_STREAM says
            // that the body is complete (RFC 9113, section 8.1).
            None => Err((!self.is_end_stream()).then_some(Err(ExchangeError::Reset))),
        })
    }

    fn has_ended(&self) -> bool {
        self.is_end_stream()
    }
}
