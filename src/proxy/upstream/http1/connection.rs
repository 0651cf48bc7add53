//! An HTTP/1.1 connection to a target, polled by the task that waits for the response.
//!
//! An idle connection has no task, channel or buffer. Heads are read into a per-thread buffer and
//! copied out of it.
//!
//! Invariant: `is_ready` is false until the last exchange is complete.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use http::header::HeaderMap;
use http::{Response, StatusCode};
use http_body::{Body, Frame};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::task::unconstrained;
use tradewind_platform::net::tcp;

use super::decoder::{DecodeStep, Decoder};
use super::keep_alive::ReuseLimits;
use super::request::{BodyFraming, Outgoing};
use super::response::{self, ParsedHead};
use crate::transport::bodies::body::RequestBody;
use crate::transport::exchange_error::ExchangeError;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::headers::RESPONSE_HEAD_BYTES;
use crate::transport::splice::download::Downloads;
use crate::transport::splice::pipe::MIN_SPLICED_BYTES;
use crate::transport::splice::upload::SplicedUpload;
use crate::upstream::idle_limit::RoundTrip;
use crate::upstream::path::LOST_AFTER_MISSES;
use crate::upstream::remote::{DetachedStream, Remote};
use crate::upstream::silence::Watched;
pub(crate) use crate::upstream::stream::TargetStream;

/// An HTTP/1.1 connection to a target.
pub(crate) struct Http1Connection<B = RequestBody> {
    stream: Box<dyn TargetStream>,
    pub(super) outgoing: Outgoing<B>,
    decoder: Decoder,
    /// Bytes that were read and not parsed yet.
    unread: Bytes,
    /// How many bytes of `unread` have been searched without finding the end of a head.
    scanned: usize,
    /// The number of interim (1xx) responses in this exchange.
    interim: u8,
    /// Whether the method is HEAD, so that the response has no body.
    to_head: bool,
    /// Whether the last request has a body.
    has_body: bool,
    /// Whether the target has yet to answer the last request or hello.
    is_unanswered: bool,
    /// Whether the target keeps the connection open.
    keeps: bool,
    /// How long and how often the connection may be reused.
    pub(in crate::upstream) reuse_limits: ReuseLimits,
    pub(crate) round_trip: RoundTrip,
    pub(crate) remote: Remote,
    /// How many bytes of a body to read at once.
    read_size: usize,
    /// An error from sending the request, which the response body returns next.
    broken: Option<ExchangeError>,
    /// The task that reads the response while another task sends the request.
    reader: Option<Waker>,
}

/// An idle HTTP/1.1 connection on its way to another thread.
pub(in crate::upstream) struct DetachedHttp1 {
    stream: DetachedStream,
    reuse_limits: ReuseLimits,
    round_trip: RoundTrip,
}

impl DetachedHttp1 {
    pub(in crate::upstream) fn attach(self) -> std::io::Result<Http1Connection> {
        let DetachedHttp1 { stream, reuse_limits, round_trip } = self;
        let (stream, remote) = stream.attach()?;
        Ok(Http1Connection {
            reuse_limits,
            round_trip,
            ..Http1Connection::to(stream, remote, Duration::ZERO)
        })
    }
}

impl<B: Body<Data = Bytes> + Unpin> Http1Connection<B> {
    #[cfg(any(test, fuzzing))]
    pub(crate) fn new(stream: Box<dyn TargetStream>) -> Http1Connection<B> {
        Http1Connection::to(stream, Remote::default(), Duration::ZERO)
    }

    pub(crate) fn to(
        stream: Box<dyn TargetStream>,
        remote: Remote,
        rtt: Duration,
    ) -> Http1Connection<B> {
        Http1Connection {
            stream,
            outgoing: Outgoing::new(),
            decoder: Decoder::NOTHING,
            unread: Bytes::new(),
            scanned: 0,
            interim: 0,
            to_head: false,
            has_body: false,
            is_unanswered: false,
            keeps: true,
            reuse_limits: ReuseLimits::UNLIMITED,
            round_trip: RoundTrip::new(rtt),
            remote,
            read_size: READ_SIZE_MIN,
            broken: None,
            reader: None,
        }
    }

    /// Whether the last exchange is complete in both directions.
    pub(crate) fn is_clean(&self) -> bool {
        self.keeps && self.decoder.is_over() && self.outgoing.is_over() && self.unread.is_empty()
    }

    /// Whether the target's keep-alive limits and the address still allow another exchange.
    pub(crate) fn may_be_reused(&self, now: Instant) -> bool {
        self.reuse_limits.allow_reuse(now)
            && !self.remote.is_outdated()
            && !self.remote.path.is_lost()
            && !self.remote.watch.is_ended()
    }

    /// Prepares a clean connection for another thread.
    pub(in crate::upstream) fn detach(self) -> DetachedHttp1 {
        let Http1Connection { stream, remote, reuse_limits, round_trip, .. } = self;
        DetachedHttp1 { stream: DetachedStream::new(stream, remote), reuse_limits, round_trip }
    }

    /// Whether another exchange may begin: the last one is complete, and the target has neither
    /// closed the connection nor sent anything since.
    pub(crate) fn is_ready(&mut self) -> bool {
        if !self.is_clean() {
            return false;
        }

        let mut space = [0; 1];
        if let Some(socket) = self.stream.socket() {
            // Unlike a poll, this takes no lock to register a waker.
            return socket.try_read(&mut space).is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
        }

        let mut buffer = ReadBuf::new(&mut space);
        let read = poll_fn(|cx| Pin::new(&mut self.stream).poll_read(cx, &mut buffer));
        // Disable Tokio's cooperative budget. If it were exhausted, the read would be pending even
        // on a closed connection.
        let read = pin!(unconstrained(read));
        read.poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    /// Whether the target has closed the connection since `is_ready`, or is about to. This takes a
    /// system call.
    pub(crate) fn has_just_closed(&self) -> bool {
        self.stream.carrier().is_some_and(|socket| !tcp::is_quiet(socket))
    }

    /// Begins an exchange. `head` writes the request head without framing fields and the final
    /// empty line.
    pub(crate) fn begin(
        &mut self,
        head: impl FnOnce(&mut Vec<u8>),
        to_head: bool,
        framing: BodyFraming,
        body: B,
    ) {
        self.has_body = !body.is_end_stream();
        self.outgoing.begin(head, framing, body);

        // The connection is not reused unless the response allows it.
        self.to_head = to_head;
        self.keeps = false;
        self.decoder = Decoder::UntilClose;
        self.interim = 0;
        self.is_unanswered = true;
        self.remote.watch.wrote();
    }

    /// Excludes the connection from reuse if the request has a body, after a response that targets
    /// usually send without reading the body.
    ///
    /// Such a target may close the connection without announcing it, or read the body as the next
    /// request. Either would fail another client's request.
    pub(crate) fn assume_unread_body(&mut self) {
        self.keeps &= !self.has_body;
    }

    /// Decides whether dropping this connection in the middle of an exchange must reset it.
    ///
    /// After an orderly close, the kernel would keep delivering a request that has already been
    /// retried or reported as failed.
    pub(crate) fn abandon(&mut self) {
        if self.remote.watch.is_ended() {
            return self.stream.reset_on_drop();
        }
        if !self.is_unanswered {
            return;
        }

        let misses = self.stream.missed_acknowledgements();
        if misses >= Some(LOST_AFTER_MISSES) {
            self.remote.path.report_loss();
        }

        // Close in order if sending only waits for the client, so that a resumable upload keeps the
        // bytes sent before the client broke off.
        let waits_for_client = !self.outgoing.is_over() && !self.outgoing.is_partly_sent();
        // Always reset a connection to a relay. On a detour, the transit relay may still hold bytes
        // that it has acknowledged.
        if self.remote.is_relay || misses.is_some_and(|it| it > 0 || !waits_for_client) {
            self.stream.reset_on_drop();
        }
    }

    /// Whether a broken connection, rather than a slow target, explains the missing response.
    pub(crate) fn is_stuck(&self) -> bool {
        self.remote.path.is_down() || self.stream.missed_acknowledgements() > Some(0)
    }

    /// Enables splicing for the current request's body, if the connection is plain TCP.
    pub(crate) fn splice_request(&mut self, upload: Box<SplicedUpload>) {
        if self.stream.socket().is_some() {
            self.outgoing.spliced = Some(upload);
        }
    }

    /// Returns the request's body if nothing of the request was sent.
    pub(crate) fn take_unsent(&mut self) -> Option<B> {
        self.outgoing.take_unsent()
    }

    /// Whether all of the request was sent.
    pub(crate) fn is_sent(&self) -> bool {
        self.outgoing.is_over()
    }

    /// Returns a counter that increases whenever sending the request makes progress.
    pub(in crate::upstream) fn progress(&self) -> u64 {
        self.outgoing.progress()
    }

    pub(crate) fn queue_request(&mut self, cx: &mut Context<'_>) -> bool {
        self.outgoing.queue(&mut self.stream, cx)
    }

    /// Sends the request and waits for the response head.
    ///
    /// `on_hints` receives the fields of each 103 (Early Hints). The connection does not store
    /// hints, because its next exchange belongs to another client.
    pub(crate) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        on_hints: &dyn Fn(HeaderMap),
    ) -> Poll<Result<Response<HeaderPresence>, ExchangeError>> {
        let sent = self.outgoing.poll(&mut self.stream, cx);
        if let Poll::Ready(Err(ExchangeError::Request)) = sent {
            return Poll::Ready(Err(ExchangeError::Request));
        }

        // Prefer the response to a write error, because a target may respond and then close the
        // connection. Waiting for it cannot hang: a closed connection is always readable, if only
        // for EOF.
        match (self.poll_response(cx, on_hints), sent) {
            (Poll::Pending, Poll::Ready(Err(broken))) if !self.outgoing.is_partly_sent() => {
                Poll::Ready(Err(broken))
            }
            (response, _) => response,
        }
    }

    /// Sends the rest of the request. Returns `Ready` once sending has finished or failed.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Err(broken) = ready!(self.outgoing.poll(&mut self.stream, cx)) else {
            return Poll::Ready(());
        };

        if matches!(broken, ExchangeError::Request) {
            // Both the target and the response's reader must learn that the request is incomplete.
            let _ = Pin::new(&mut self.stream).poll_shutdown(cx);
            self.broken = Some(broken);
            if let Some(reader) = self.reader.take() {
                reader.wake();
            }
        }
        Poll::Ready(())
    }

    fn poll_response(
        &mut self,
        cx: &mut Context<'_>,
        on_hints: &dyn Fn(HeaderMap),
    ) -> Poll<Result<Response<HeaderPresence>, ExchangeError>> {
        loop {
            if let Some(response) = self.parse_head(on_hints)? {
                return Poll::Ready(Ok(response));
            }

            let length =
                ready!(HEAD_BUFFER.with_borrow_mut(|shared| self.poll_read_head(shared, cx)))
                    .map_err(|_| ExchangeError::Ended)?;
            if length == 0 {
                return Poll::Ready(Err(ExchangeError::Ended));
            }
        }
    }

    /// Reads into the thread's `shared` buffer, and appends the bytes to `unread`.
    #[inline]
    fn poll_read_head(
        &mut self,
        shared: &mut [u8],
        cx: &mut Context<'_>,
    ) -> Poll<std::io::Result<usize>> {
        let mut buffer = ReadBuf::new(shared);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer))?;
        let read = buffer.filled();

        self.unread = if self.unread.is_empty() {
            Bytes::copy_from_slice(read)
        } else {
            let mut both = BytesMut::from(std::mem::take(&mut self.unread));
            both.extend_from_slice(read);
            both.freeze()
        };
        Poll::Ready(Ok(read.len()))
    }

    /// Parses the response head; `None` while it is incomplete.
    fn parse_head(
        &mut self,
        on_hints: &dyn Fn(HeaderMap),
    ) -> Result<Option<Response<HeaderPresence>>, ExchangeError> {
        while !self.unread.is_empty() {
            // Do not parse a partial head again until its end has arrived.
            let scanned = self.scanned.saturating_sub(RESCANNED_BYTES);
            if self.scanned > 0 && !has_head_end(&self.unread[scanned..]) {
                break;
            }

            let before = self.unread.len();
            let parsed = response::head(&mut self.unread, self.to_head);
            if before - self.unread.len() > RESPONSE_HEAD_BYTES {
                return Err(ExchangeError::HeadTooLarge);
            }

            match parsed.ok_or(ExchangeError::Malformed)? {
                ParsedHead::Partial => break,
                ParsedHead::TooLarge => return Err(ExchangeError::HeadTooLarge),
                ParsedHead::Interim(hints) => {
                    if let Some(hints) = hints {
                        on_hints(*hints);
                    }
                    self.scanned = 0;
                    self.interim = self.interim.checked_add(1).ok_or(ExchangeError::Malformed)?;
                }
                ParsedHead::Head(head) => {
                    self.keeps = head.keeps;
                    if head.response.status() == StatusCode::PAYLOAD_TOO_LARGE {
                        self.assume_unread_body();
                    }
                    self.decoder = head.body;
                    self.scanned = 0;
                    self.is_unanswered = false;

                    self.remote.path.confirm();
                    self.remote.watch.read();
                    self.reuse_limits.response(
                        head.keep_alive,
                        self.round_trip.connect,
                        Instant::now,
                    );
                    return Ok(Some(head.response));
                }
            }
        }

        // Remember how far the incomplete head was searched, and limit its size.
        self.scanned = self.unread.len();
        if self.scanned >= RESPONSE_HEAD_BYTES {
            Err(ExchangeError::HeadTooLarge)
        } else {
            Ok(None)
        }
    }

    /// The number of response body bytes that remain, if known.
    pub(crate) fn left(&self) -> Option<u64> {
        self.decoder.left()
    }

    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        loop {
            if let Some(broken) = self.broken.take() {
                return Poll::Ready(Some(Err(broken)));
            }

            // Decode the bytes that were already read.
            match self.decoder.step(&mut self.unread) {
                Ok(DecodeStep::Data(data)) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                Ok(DecodeStep::Trailers(fields)) => {
                    return Poll::Ready(Some(Ok(Frame::trailers(fields))));
                }
                Ok(DecodeStep::End) => return Poll::Ready(None),
                Ok(DecodeStep::More) => {}
                Err(_) => return Poll::Ready(Some(Err(ExchangeError::Malformed))),
            }

            // Read more.
            match self.poll_read(cx) {
                Poll::Ready(Ok(true)) => {}
                Poll::Ready(Ok(false)) if self.decoder.close() => return Poll::Ready(None),
                Poll::Ready(_) => return Poll::Ready(Some(Err(ExchangeError::Ended))),
                Poll::Pending => {
                    self.reuse_limits.all_read();
                    if !self.outgoing.is_over() {
                        self.reader = Some(cx.waker().clone());
                    }
                    return Poll::Pending;
                }
            }
        }
    }

    /// Splices the next part of the response body if possible, and returns a placeholder of the
    /// same length.
    pub(crate) fn splice_response(
        &mut self,
        to: &Downloads,
        cx: &mut Context<'_>,
    ) -> Option<Bytes> {
        let Decoder::Length(left) = &mut self.decoder else { return None };
        if *left < MIN_SPLICED_BYTES || !self.unread.is_empty() || self.broken.is_some() {
            return None;
        }

        let placeholder = to.read(self.stream.socket()?, *left, cx)?;
        *left -= placeholder.len() as u64;
        self.remote.watch.read();
        self.reuse_limits.read(Instant::now);
        Some(placeholder)
    }

    /// Reads more of the body after `unread` has been consumed. Returns false at EOF.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<std::io::Result<bool>> {
        let left = self.decoder.left().and_then(|left| usize::try_from(left).ok());
        let capacity = left.map_or(self.read_size, |left| left.min(self.read_size));
        let mut bytes = BytesMut::with_capacity(capacity);

        let length = match pin!(self.stream.read_buf(&mut bytes)).poll(cx)? {
            Poll::Ready(length) => length,
            Poll::Pending if self.remote.watch.poll_ended(cx) => {
                return Poll::Ready(Err(ErrorKind::TimedOut.into()));
            }
            Poll::Pending => return Poll::Pending,
        };
        self.remote.watch.read();

        self.reuse_limits.read(Instant::now);
        if length == bytes.capacity() {
            self.read_size = (self.read_size * 2).min(READ_SIZE_MAX);
        } else if length < self.read_size / 2 {
            self.read_size = (self.read_size / 2).max(READ_SIZE_MIN);
        }

        // Copy a short read, so that bytes which wait for a slow client do not keep a mostly empty
        // buffer allocated.
        let sparse = length < bytes.capacity() / 2;
        self.unread = if sparse { Bytes::copy_from_slice(&bytes) } else { bytes.freeze() };
        Poll::Ready(Ok(length > 0))
    }

    /// Sends a tunnel's first bytes and waits for the target's response, which `into_parts`
    /// returns. Returns false if the connection ends without a response.
    pub(crate) async fn send_hello(&mut self, hello: &[u8]) -> bool {
        self.is_unanswered = true;
        self.remote.watch.wrote();
        self.decoder = Decoder::UntilClose;

        if self.stream.write_all(hello).await.is_err() || self.stream.flush().await.is_err() {
            return false;
        }
        !self.unread.is_empty() || poll_fn(|cx| self.poll_read(cx)).await.unwrap_or(false)
    }

    /// Converts the connection into a tunnel's stream and the bytes already read from it.
    pub(crate) fn into_parts(self) -> (Box<Watched>, Bytes) {
        (Box::new(Watched::new(self.stream, self.remote.watch)), self.unread)
    }
}

fn has_head_end(bytes: &[u8]) -> bool {
    let mut rest = bytes;
    while let Some(at) = rest.iter().position(|byte| *byte == b'\n') {
        rest = &rest[at + 1..];
        if rest.starts_with(b"\n") || rest.starts_with(b"\r\n") {
            return true;
        }
    }
    false
}

thread_local! {
    /// The shared buffer for response heads and any body bytes that arrive with them.
    static HEAD_BUFFER: RefCell<Box<[u8]>> =
        RefCell::new(vec![0; HEAD_BUFFER_BYTES].into_boxed_slice());
}

/// How many bytes are scanned again, because a head's final CR LF CR LF may span two reads.
const RESCANNED_BYTES: usize = 3;
const HEAD_BUFFER_BYTES: usize = 16 << 10;
/// The initial read size for a body. The size doubles whenever a read fills the buffer.
const READ_SIZE_MIN: usize = 8 << 10;
/// Reads of 256 KiB would save a tenth of the CPU time of a download over TLS. But a client can stall
/// at any moment, and would then keep 0.4 MiB more in memory.
const READ_SIZE_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests;
