//! Writes a request: the head, and the body with the framing that the head announces (RFC 9112,
//! sections 3, 6 and 7.1).

use std::io::IoSlice;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http::header::{CONTENT_LENGTH, HeaderMap, HeaderName, TRAILER, TRANSFER_ENCODING};
use http::{Method, Uri};
use http_body::{Body, Frame};

use crate::transport::exchange_error::ExchangeError;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::headers;
use crate::transport::fields::headers::FieldSink;
use crate::transport::outbox;
use crate::transport::splice::upload::SplicedUpload;
use crate::upstream::stream::TargetStream;

/// The framing of a request's body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BodyFraming {
    /// No body and no framing header.
    Nothing,
    /// A body with this Content-Length.
    Length(u64),
    /// A chunked body, with the names of its announced trailers.
    Chunks(Vec<HeaderName>),
}

/// A request that is being written.
pub(super) struct Outgoing<B> {
    /// The head, the line before a chunk, or the end of a chunked body.
    text: Vec<u8>,
    /// Bytes of `text` that were written.
    written: usize,
    /// The unwritten part of the current body frame.
    data: Bytes,
    /// The unwritten part of the CR LF after a chunk.
    end: &'static [u8],
    body: Option<(B, BodyFraming)>,
    /// The splice state, while the body's frames may be placeholders for bytes in a pipe.
    pub(super) spliced: Option<Box<SplicedUpload>>,
    /// The number of writes and polled body frames. Zero means that nothing has been sent.
    progress: u64,
    /// Whether the connection has sent everything, including bytes that TLS buffers.
    flushed: bool,
}

impl BodyFraming {
    /// Chooses the framing for `body`. `received` holds the client's header fields.
    pub(crate) fn of(
        body: &impl Body,
        received: &HeaderMap,
        presence: HeaderPresence,
    ) -> BodyFraming {
        if body.is_end_stream() {
            // A length of 0 is announced only if the client announced a length.
            return if presence.content_length {
                BodyFraming::Length(0)
            } else {
                BodyFraming::Nothing
            };
        }

        match body.size_hint().exact() {
            Some(length) => BodyFraming::Length(length),
            None => BodyFraming::Chunks(headers::names_of_trailers(received)),
        }
    }

    /// Writes the fields for this framing.
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            BodyFraming::Nothing => {}
            BodyFraming::Length(length) => {
                out.extend_from_slice(b"content-length: ");
                out.extend_from_slice(length.to_string().as_bytes());
                out.extend_from_slice(b"\r\n");
            }
            BodyFraming::Chunks(trailers) => {
                out.extend_from_slice(b"transfer-encoding: chunked\r\n");
                if let Some(trailers) = headers::announcement(trailers) {
                    out.add(&TRAILER, &trailers);
                }
            }
        }
    }
}

/// Writes the request line.
pub(crate) fn line(method: &Method, uri: &Uri, out: &mut Vec<u8>) {
    out.extend_from_slice(method.as_str().as_bytes());
    out.push(b' ');
    // The absolute form is never used, because the target is the origin (RFC 9112, section 3.2.1).
    out.extend_from_slice(uri.path().as_bytes());
    if let Some(query) = uri.query() {
        out.push(b'?');
        out.extend_from_slice(query.as_bytes());
    }
    out.extend_from_slice(b" HTTP/1.1\r\n");
}

/// Writes all header fields except the framing fields, which `BodyFraming` writes.
pub(crate) fn fields(headers: &HeaderMap, out: &mut Vec<u8>) {
    for (name, value) in headers {
        if name != CONTENT_LENGTH && name != TRANSFER_ENCODING && name != TRAILER {
            out.add(name, value);
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Outgoing<B> {
    pub(super) fn new() -> Outgoing<B> {
        Outgoing {
            text: Vec::new(),
            written: 0,
            data: Bytes::new(),
            end: b"",
            body: None,
            spliced: None,
            progress: 0,
            flushed: true,
        }
    }

    /// Begins a request. `head` writes the head without framing fields and the final empty line.
    pub(super) fn begin(&mut self, head: impl FnOnce(&mut Vec<u8>), framing: BodyFraming, body: B) {
        self.text.clear();
        head(&mut self.text);
        framing.write(&mut self.text);
        self.text.extend_from_slice(b"\r\n");

        self.written = 0;
        self.progress = 0;
        self.flushed = false;
        self.body = (!body.is_end_stream()).then_some((body, framing));
    }

    /// Whether the whole request was sent.
    pub(super) fn is_over(&self) -> bool {
        self.flushed
    }

    /// The body, until its last piece has been taken.
    pub(super) fn body(&self) -> Option<&B> {
        self.body.as_ref().map(|(body, _)| body)
    }

    /// Returns a counter that increases whenever sending makes progress.
    pub(super) fn progress(&self) -> u64 {
        self.progress
    }

    /// Whether part of the request has been sent and more is ready to send. False if nothing has
    /// been sent yet, or if sending is waiting for the client.
    pub(super) fn is_partly_sent(&self) -> bool {
        let needs_client = self.is_held() || (self.body.is_some() && self.has_no_data());
        self.progress > 0 && !self.flushed && !needs_client
    }

    /// Whether the body's last bytes are being held back until the client's stream ends.
    ///
    /// In HTTP/2, the next frame may still make the request malformed. A malformed request must not
    /// be forwarded completely (RFC 9113, section 8.1.1).
    fn is_held(&self) -> bool {
        matches!(self.body, Some((_, BodyFraming::Length(0))))
    }

    fn has_no_data(&self) -> bool {
        self.data.is_empty() && self.end.is_empty() && !self.has_spliced_data()
    }

    fn has_spliced_data(&self) -> bool {
        self.spliced.as_ref().is_some_and(|spliced| spliced.has_data())
    }

    /// Returns the body if nothing of the request was sent.
    pub(super) fn take_unsent(&mut self) -> Option<B> {
        if self.progress > 0 { None } else { self.body.take().map(|(body, _)| body) }
    }

    /// Puts a small request without a body into the outbox, and returns whether it has. `poll`
    /// finishes sending it, and reports errors.
    pub(super) fn queue<T: TargetStream>(&mut self, to: &mut T, cx: &mut Context<'_>) -> bool {
        self.body.is_none()
            && self.text.len() <= outbox::MAX_MESSAGE_BYTES
            && matches!(outbox::collect(|| self.write(to, cx)), Poll::Ready(Ok(())))
    }

    /// Sends as much as possible; ready once the whole request is sent.
    pub(super) fn poll<T>(
        &mut self,
        to: &mut T,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), ExchangeError>>
    where
        T: TargetStream,
    {
        while !self.flushed {
            // Take the next piece of the body before writing, so that the first piece is sent
            // together with the head.
            let more = if self.is_held() || self.has_no_data() {
                self.next_piece(cx)?
            } else {
                Poll::Ready(())
            };

            // Write what is ready.
            if !self.is_held() && (self.written < self.text.len() || !self.has_no_data()) {
                ready!(self.write(to, cx))?;
                continue;
            }
            if more.is_ready() && self.body.is_some() {
                continue;
            }

            // Flush the bytes that TLS buffers, even while the client pauses. Return a flush error
            // only at the end of the body, because the target may still send a response that
            // explains it.
            let flushed = Pin::new(&mut *to).poll_flush(cx);
            ready!(more);
            ready!(flushed).map_err(|_| ExchangeError::Ended)?;
            self.flushed = true;
            self.spliced = None;
        }
        Poll::Ready(Ok(()))
    }

    /// Takes the next piece of the body, if there is one.
    fn next_piece(&mut self, cx: &mut Context<'_>) -> Result<Poll<()>, ExchangeError> {
        let Some((body, framing)) = &mut self.body else { return Ok(Poll::Ready(())) };
        let Poll::Ready(next) = Pin::new(&mut *body).poll_frame(cx) else {
            // Allow splicing only once something has been sent. Until then `take_unsent` can hand
            // the body to a retry, which would receive placeholders.
            if let (Some(spliced), BodyFraming::Length(left)) = (&self.spliced, framing)
                && self.progress > 0
            {
                spliced.wait_for(*left);
            }
            return Ok(Poll::Pending);
        };

        // Count the frame as progress, so that `take_unsent` no longer returns the partly consumed
        // body.
        self.progress += 1;
        let frame = next.transpose().map_err(|_| ExchangeError::Request)?;

        if self.written == self.text.len() {
            self.text.clear();
            self.written = 0;
        }

        // Add the framing for the data, the trailers or the end of the body.
        let ended = match frame.map(Frame::into_data) {
            None => {
                write_body_end(framing, None, &mut self.text)?;
                true
            }
            Some(Err(frame)) => {
                write_body_end(framing, frame.into_trailers().ok(), &mut self.text)?;
                true
            }
            Some(Ok(data)) => {
                match framing {
                    BodyFraming::Length(left) => {
                        *left =
                            left.checked_sub(data.len() as u64).ok_or(ExchangeError::Request)?;
                    }
                    BodyFraming::Chunks(_) if !data.is_empty() => {
                        write_chunk_size(data.len(), &mut self.text);
                        self.end = b"\r\n";
                    }
                    _ => {}
                }

                let is_placeholder = match &mut self.spliced {
                    Some(spliced) => spliced.receive(&data)?,
                    None => false,
                };
                // Skip an empty frame, which may follow the last byte and would overwrite data that
                // is held back.
                if !data.is_empty() && !is_placeholder {
                    self.data = data;
                }
                matches!(framing, BodyFraming::Length(0)) && body.is_end_stream()
            }
        };

        if ended {
            self.body = None;
        }
        Ok(Poll::Ready(()))
    }

    fn write<T>(&mut self, to: &mut T, cx: &mut Context<'_>) -> Poll<Result<(), ExchangeError>>
    where
        T: TargetStream,
    {
        // Send spliced bytes from the pipe once the head is written.
        let text = &self.text[self.written..];
        if let Some(spliced) = &mut self.spliced
            && spliced.has_data()
            && text.is_empty()
            && let Some(socket) = to.socket()
        {
            ready!(spliced.poll_send(socket, cx))?;
            self.progress += 1;
            return Poll::Ready(Ok(()));
        }

        // Write the text, the data and the chunk's end in one call.
        let written = if self.has_no_data() {
            Pin::new(to).poll_write(cx, text)
        } else {
            let slices = [IoSlice::new(text), IoSlice::new(&self.data), IoSlice::new(self.end)];
            Pin::new(to).poll_write_vectored(cx, &slices)
        };
        let mut written = ready!(written).map_err(|_| ExchangeError::Ended)?;
        if written == 0 {
            return Poll::Ready(Err(ExchangeError::Ended));
        }
        self.progress += 1;

        // Advance past the written bytes.
        let of_text = written.min(self.text.len() - self.written);
        self.written += of_text;
        written -= of_text;
        let of_data = written.min(self.data.len());
        self.data.advance(of_data);
        self.end = &self.end[written - of_data..];
        Poll::Ready(Ok(()))
    }
}

/// Writes the end of a body. Fails if the body is shorter than announced.
fn write_body_end(
    framing: &BodyFraming,
    trailers: Option<HeaderMap>,
    out: &mut Vec<u8>,
) -> Result<(), ExchangeError> {
    match framing {
        BodyFraming::Nothing | BodyFraming::Length(0) => Ok(()),
        BodyFraming::Length(_) => Err(ExchangeError::Request),
        BodyFraming::Chunks(names) => {
            out.extend_from_slice(b"0\r\n");
            // Send only the announced trailers, because recipients may ignore others (RFC 9110,
            // section 6.5.1).
            let trailers = trailers.iter().flatten();
            for (name, value) in trailers.filter(|(name, _)| names.contains(name)) {
                out.add(name, value);
            }
            out.extend_from_slice(b"\r\n");
            Ok(())
        }
    }
}

/// Writes the line before a chunk.
fn write_chunk_size(length: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(format!("{length:x}\r\n").as_bytes());
}
