//! The body of a client's request, in any HTTP version.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use crate::transport::exchange_error::ExchangeError;
use crate::transport::http3::upload::Http3Upload;
use crate::transport::received_stream::{Interim, ReceivedStream};

pub(crate) enum ClientBody {
    Empty,
    Http1(Incoming),
    Http2(ReceivedStream),
    /// An HTTP/3 body, boxed to keep the enum small.
    Http3(Box<Http3Upload>),
    /// A request over HTTP/2 or HTTP/3 that ended with its head. It can still receive interim responses.
    EmptyStream(Rc<Interim>),
}

impl ClientBody {
    /// Returns the queue for interim responses to the request. HTTP/1.1 has none, because hyper
    /// cannot send them.
    pub(crate) fn interim(&self) -> Option<Rc<Interim>> {
        match self {
            ClientBody::Empty | ClientBody::Http1(_) => None,
            ClientBody::Http2(stream) => Some(stream.interim.clone()),
            ClientBody::Http3(upload) => Some(upload.interim.clone()),
            ClientBody::EmptyStream(interim) => Some(interim.clone()),
        }
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        match self.get_mut() {
            ClientBody::Empty | ClientBody::EmptyStream(_) => Poll::Ready(None),
            ClientBody::Http1(body) => {
                Pin::new(body).poll_frame(cx).map_err(|_| ExchangeError::Request)
            }
            ClientBody::Http2(stream) => stream.poll_frame(cx),
            ClientBody::Http3(upload) => upload.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ClientBody::Empty | ClientBody::EmptyStream(_) => true,
            ClientBody::Http1(body) => body.is_end_stream(),
            ClientBody::Http2(stream) => stream.is_end_stream(),
            ClientBody::Http3(upload) => upload.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ClientBody::Empty | ClientBody::EmptyStream(_) => SizeHint::with_exact(0),
            ClientBody::Http1(body) => body.size_hint(),
            ClientBody::Http2(stream) => stream.size_hint(),
            ClientBody::Http3(upload) => upload.size_hint(),
        }
    }
}
