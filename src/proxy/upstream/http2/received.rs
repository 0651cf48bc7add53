//! The body and the trailers of a response from an HTTP/2 target.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Frame, SizeHint};

use super::bulk::{BulkLoad, Transfer};
use crate::transport::exchange_error::ExchangeError;
use crate::transport::fields::headers;
use crate::transport::flow_control::receiver::StreamReceiver;

/// The frames that follow a response head.
pub(super) struct ReceivedBody {
    stream: StreamReceiver,
    /// The number of bytes that remain of the announced Content-Length.
    left: Option<u64>,
    transfer: Transfer,
}

impl ReceivedBody {
    pub(super) fn new(
        stream: StreamReceiver,
        length: Option<u64>,
        load: &Rc<BulkLoad>,
    ) -> ReceivedBody {
        ReceivedBody { stream, left: length, transfer: Transfer::begin(load, length) }
    }

    pub(super) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        if let Some(data) = ready!(self.stream.poll_data(cx)?) {
            self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
            self.transfer.moved(data.len());
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }

        let Some(mut trailers) = ready!(self.stream.poll_trailers(cx))? else {
            return Poll::Ready(None);
        };
        headers::trim_values(&mut trailers);
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}
