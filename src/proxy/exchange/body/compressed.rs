//! Compresses a response body while it is sent.
//!
//! Each step compresses only a small part, so that other requests of the thread are not delayed.
//! The output is flushed whenever the body has to wait for more input.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Response;
use http_body::{Body, Frame};

use crate::exchange::body::encoder::Encoder;
use crate::exchange::body::response::{ProxyBody, ResponseBody};
use crate::exchange::recorder::RequestRecorder;
use crate::transport::bodies::body::{BodyError, BodyTimeouts};

/// A response body that is compressed while it is sent.
pub(crate) struct CompressedBody {
    body: Box<ResponseBody>,
    encoder: Option<Encoder>,
    /// The input that has been received but not yet compressed.
    waiting: Bytes,
    /// Whether the encoder has received input since the last flush.
    is_unflushed: bool,
    trailers: Option<Frame<Bytes>>,
    recorder: Rc<RequestRecorder>,
}

/// Replaces the body of a response with its compressed form.
pub(crate) fn compress(
    response: &mut Response<ProxyBody>,
    encoder: Encoder,
    recorder: &Rc<RequestRecorder>,
) {
    let body = std::mem::take(response.body_mut());
    *response.body_mut() = match body {
        ProxyBody::Full(Some(bytes)) => match encoder.whole(&bytes) {
            Ok(compressed) => ProxyBody::full(compressed.into()),
            // This should not happen, because writing to a vector cannot fail.
            Err(_) => ProxyBody::Closed,
        },
        ProxyBody::Streamed(mut body) => {
            body.is_counted_elsewhere = true;
            ProxyBody::Compressed(Box::new(CompressedBody {
                body,
                encoder: Some(encoder),
                waiting: Bytes::new(),
                is_unflushed: false,
                trailers: None,
                recorder: recorder.clone(),
            }))
        }
        other => other,
    };
}

impl CompressedBody {
    pub(crate) fn timeouts(&self) -> BodyTimeouts {
        self.body.timeouts()
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.encoder.is_none() && self.trailers.is_none()
    }

    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let polled = self.step(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            self.recorder.sent(frame.data_ref().map_or(0, Bytes::len));
        }
        polled
    }

    fn step(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut compressed = 0;
        loop {
            let Some(encoder) = &mut self.encoder else {
                return Poll::Ready(self.trailers.take().map(Ok));
            };

            // Compress the waiting input, and yield to other tasks after one step.
            if !self.waiting.is_empty() {
                let step = encoder.step_bytes();
                if compressed >= step {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }

                let part = self.waiting.split_to(self.waiting.len().min(step - compressed));
                compressed += part.len();
                self.is_unflushed = true;
                if encoder.write(&part).is_err() {
                    return Poll::Ready(Some(Err(BodyError::Withheld)));
                }

                if let Some(data) = encoder.take(MIN_FRAME_BYTES) {
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                continue;
            }

            // Read more input. Flush the encoder if the body pauses, and finish it if the body
            // ends.
            match Pin::new(&mut *self.body).poll_frame(cx) {
                Poll::Pending => {
                    let was_unflushed = std::mem::take(&mut self.is_unflushed);
                    if was_unflushed
                        && encoder.flush().is_ok()
                        && let Some(data) = encoder.take(1)
                    {
                        return Poll::Ready(Some(Ok(Frame::data(data))));
                    }
                    return Poll::Pending;
                }
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) if self.body.is_end_stream() && encoder.takes_whole(data.len()) => {
                        let Some(encoder) = self.encoder.take() else { continue };
                        let whole = encoder.whole(&data).map_err(|_| BodyError::Withheld);
                        return Poll::Ready(Some(whole.map(|bytes| Frame::data(bytes.into()))));
                    }
                    Ok(data) => self.waiting = data,
                    Err(trailers) => self.trailers = Some(trailers),
                },
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Some(Err(error))),
                Poll::Ready(None) => {
                    let Some(encoder) = self.encoder.take() else { continue };
                    return match encoder.finish() {
                        Ok(rest) if rest.is_empty() => continue,
                        Ok(rest) => Poll::Ready(Some(Ok(Frame::data(rest.into())))),
                        Err(_) => Poll::Ready(Some(Err(BodyError::Withheld))),
                    };
                }
            }
        }
    }
}

/// The least output that is sent as a frame while more input is available.
const MIN_FRAME_BYTES: usize = 8 << 10;
