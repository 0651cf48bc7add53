//! The body of a request over HTTP/3.

use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::StatusCode;
use http::header::{EXPECT, HeaderMap, HeaderValue};
use http_body::{Frame as BodyFrame, SizeHint};

use super::codes;
use super::field_lines::{FieldLines, QpackName, SectionError};
use super::frames::RequestFrame;
use super::request_stream::{RequestStream, StreamEnd};
use crate::transport::exchange_error::ExchangeError;
use crate::transport::fields::headers;
use crate::transport::lent::Lent;
use crate::transport::received_stream::Interim;

/// A request body on its way from a client of HTTP/3.
pub(crate) struct Http3Upload {
    stream: Lent<RequestStream>,
    /// A frame that was read ahead to find out whether the stream has ended.
    ahead: Option<Result<RequestFrame, StreamEnd>>,
    /// The bytes that are still expected according to Content-Length.
    left: Option<u64>,
    /// The received trailers, which are held back until the stream ends.
    trailers: Option<HeaderMap>,
    /// Whether the client waits for `100 Continue`.
    is_expected: bool,
    pub(crate) interim: Rc<Interim>,
}

impl Http3Upload {
    /// Creates the body of a request. `ahead` is a frame that was already read from the stream.
    pub(crate) fn new(
        stream: Lent<RequestStream>,
        ahead: Option<RequestFrame>,
        head: &HeaderMap,
        interim: Rc<Interim>,
    ) -> Http3Upload {
        let is_expected = ahead.is_none() && headers::lists(head, &EXPECT, "100-continue");
        let ahead = ahead.map(Ok);
        let left = headers::content_length(head);
        Http3Upload { stream, ahead, left, trailers: None, is_expected, interim }
    }

    /// Returns the next frame. The body is complete only when the stream has ended.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<BodyFrame<Bytes>, ExchangeError>>> {
        if self.is_expected {
            self.is_expected = false;
            self.interim.send(StatusCode::CONTINUE, HeaderMap::new());
        }

        loop {
            let next = match self.ahead.take() {
                Some(ahead) => ahead.map(Some),
                None => ready!(self.stream.poll_next(cx)),
            };

            return Poll::Ready(match next {
                Ok(Some(RequestFrame::Data(data))) => Some(self.count(&data).map(|()| {
                    self.look_for_the_end(cx);
                    BodyFrame::data(data)
                })),
                Ok(Some(RequestFrame::Fields(section))) => match self.trailers_of(section) {
                    Ok(trailers) => {
                        self.trailers = Some(trailers);
                        continue;
                    }
                    Err(error) => Some(Err(error)),
                },
                // A body that is shorter than announced is malformed (RFC 9114, section 4.1.2).
                Ok(None) if self.left.is_some_and(|left| left > 0) => {
                    Some(Err(ExchangeError::Message))
                }
                Ok(None) => self.trailers.take().map(|trailers| Ok(BodyFrame::trailers(trailers))),
                Err(StreamEnd::Reset) => Some(Err(ExchangeError::Reset)),
                Err(StreamEnd::TooLarge) => Some(Err(ExchangeError::Message)),
                Err(StreamEnd::Lost) => Some(Err(ExchangeError::Ended)),
            });
        }
    }

    fn count(&mut self, data: &Bytes) -> Result<(), ExchangeError> {
        let Some(left) = &mut self.left else { return Ok(()) };
        *left = left.checked_sub(data.len() as u64).ok_or(ExchangeError::Message)?;
        Ok(())
    }

    /// Reads ahead after the last announced byte. The end of the stream has usually arrived too, so
    /// the target can receive both together.
    fn look_for_the_end(&mut self, cx: &mut Context<'_>) {
        if self.left == Some(0)
            && let Poll::Ready(more) = self.stream.poll_next(cx)
        {
            self.ahead = more.transpose();
        }
    }

    fn trailers_of(&mut self, section: Bytes) -> Result<HeaderMap, ExchangeError> {
        let trailers = read_trailers(section).map_err(|error| {
            if error == SectionError::Compression {
                self.stream.close_for_violation(codes::DECOMPRESSION_FAILED);
            }
            ExchangeError::Message
        })?;
        let is_malformed = headers::have_surrounding_whitespace(&trailers);
        if is_malformed { Err(ExchangeError::Message) } else { Ok(trailers) }
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.ahead.is_none()
            && self.trailers.is_none()
            && self.stream.has_ended()
            && self.left.unwrap_or(0) == 0
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

fn read_trailers(section: Bytes) -> Result<HeaderMap, SectionError> {
    let mut lines = FieldLines::new(section)?;
    let mut trailers = HeaderMap::new();
    while let Some((name, value)) = lines.next()? {
        // Trailers must not contain pseudo-header fields (RFC 9114, section 4.3).
        let QpackName::Field(name) = name else { return Err(SectionError::Malformed) };
        let value = HeaderValue::from_maybe_shared(value).map_err(|_| SectionError::Malformed)?;
        trailers.append(name, value);
    }
    Ok(trailers)
}
