//! Inspects the bytes of a request head while hyper reads them: for a request line that is too
//! long, and for valid heads that hyper would refuse.
//!
//! hyper refuses an oversized head without reporting which part is too large, but an overlong
//! request line has its own status (RFC 9112, section 3).
//!
//! hyper also has room for only 100 header fields, unless it allocates for each request, and its
//! URI type refuses characters that some clients send. In these cases hyper receives a read error.
//! The bytes are pushed back into the stream, and `head_buffer` reads the head.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::fmt::{self, Display, Formatter};
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use memchr::{memchr, memchr_iter};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::downstream::client_stream::ClientStream;
use crate::transport::activity::ConnectionActivity;
use crate::transport::fields::headers::REQUEST_HEAD_BYTES;
use crate::transport::outbox;

/// A connection whose request heads are inspected while hyper reads them.
pub(crate) struct HeadInspector<'a, T> {
    /// The stream is shared with the connection's task, which checks whether the client has left.
    inner: &'a RefCell<ClientStream<T>>,
    scan: HeadScan,
    activity: &'a ConnectionActivity,
    /// Receives the reason when the inspector stops hyper from reading.
    stopped: &'a Cell<Option<io::Error>>,
}

/// The state of the scan of one request head.
#[derive(Debug, Default)]
struct HeadScan {
    /// The number of the request on its connection.
    request: u64,
    /// The length of the request line so far.
    line_bytes: usize,
    /// Whether the method was read, so that the target follows.
    has_method: bool,
    line_ended: bool,
    fields: usize,
    /// Whether the last read ended within a field.
    in_field: bool,
}

/// Why the inspector stops hyper from reading.
#[derive(Debug)]
enum Stopped {
    /// The request line alone exceeds the size limit for heads.
    TooLong,
    /// hyper would refuse this head.
    Unusual,
}

impl<'a, T> HeadInspector<'a, T> {
    pub(crate) fn new(
        inner: &'a RefCell<ClientStream<T>>,
        activity: &'a ConnectionActivity,
        stopped: &'a Cell<Option<io::Error>>,
    ) -> HeadInspector<'a, T> {
        HeadInspector { inner, scan: HeadScan::default(), activity, stopped }
    }
}

impl HeadScan {
    /// Scans the next bytes of the head of request number `request`. Fails if the request line is
    /// longer than `line_bytes_max`, or if hyper would refuse the head.
    ///
    /// Bytes that arrive together with the end of the previous request are not scanned.
    fn scan(&mut self, request: u64, read: &[u8], line_bytes_max: usize) -> io::Result<()> {
        if self.request != request {
            *self = HeadScan { request, ..HeadScan::default() };
        }

        // Check the request line, unless an earlier read has completed it.
        let mut fields = read;
        let mut in_field = self.in_field;
        if !self.line_ended {
            // Skip empty lines before the request line (RFC 9112, section 2.2).
            let is_line_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
            let skipped = match self.line_bytes {
                0 => read.iter().position(|byte| !is_line_end(byte)).unwrap_or(read.len()),
                _ => 0,
            };

            let line = &read[skipped..];
            let end = memchr(b'\n', line);
            self.line_ended = end.is_some();
            let (line, rest) = line.split_at(end.unwrap_or(line.len()));
            self.line_bytes += line.len();

            if self.line_bytes > line_bytes_max {
                return Err(io::Error::other(Stopped::TooLong));
            }
            if self.has_unusual_target(line) {
                return Err(io::Error::other(Stopped::Unusual));
            }

            // The fields begin after the line feed of the request line.
            fields = rest.get(1..).unwrap_or_default();
            in_field = false;
            if fields.len() < FIELD_BYTES_MIN * USUAL_FIELDS && fields.ends_with(b"\r\n\r\n") {
                // Skip the count in the usual case: the head is complete, and too short to have too
                // many fields.
                return Ok(());
            }
        }

        // Count the header fields.
        self.in_field = fields.last().is_some_and(|byte| *byte != b'\n');
        let lines = memchr_iter(b'\n', fields).count();
        // Use the number of lines as a cheap upper bound while it stays below the limit.
        if self.fields + lines < USUAL_FIELDS {
            self.fields += lines;
            return Ok(());
        }

        self.fields += count_fields(fields, in_field);
        if self.fields < USUAL_FIELDS { Ok(()) } else { Err(io::Error::other(Stopped::Unusual)) }
    }

    /// Whether this part of the request line has a byte in its target that hyper's URI type may
    /// refuse.
    fn has_unusual_target(&mut self, line: &[u8]) -> bool {
        let has_unusual = |bytes: &[u8]| {
            bytes.iter().fold(false, |any, byte| any | IS_UNUSUAL[usize::from(*byte)])
        };
        if self.line_ended && !has_unusual(line) {
            return false;
        }

        let mut target = line;
        if !self.has_method {
            let Some(end) = memchr(b' ', line) else { return false };
            // Leave an invalid method to hyper, which refuses it immediately.
            if !line[..end].iter().all(u8::is_ascii_graphic) {
                return false;
            }
            self.has_method = true;
            target = &line[end..];
        }

        has_unusual(target)
    }
}

/// Marks the bytes that hyper's URI type may refuse in a target. Most request lines are too short
/// for vectorised comparisons to beat a table.
static IS_UNUSUAL: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < table.len() {
        table[byte] = matches!(byte as u8, b'"' | b'<' | b'>' | b'`' | 0x80..);
        byte += 1;
    }
    table
};

/// Counts the complete header lines in `bytes`. Stops at the empty line that ends the head, because
/// a body may follow. With `in_field`, the first line is the rest of a field from the previous
/// read.
fn count_fields(mut bytes: &[u8], in_field: bool) -> usize {
    let end = if in_field { memchr(b'\n', bytes) } else { None };
    if let Some(end) = end {
        bytes = &bytes[end + 1..];
    }

    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    let fields =
        lines.take_while(|line| line.ends_with(b"\n") && !matches!(line, [b'\n'] | [b'\r', _]));
    usize::from(end.is_some()) + fields.count()
}

/// Whether hyper was stopped because of the length of the request line.
pub(crate) fn is_too_long(stopped: &io::Error) -> bool {
    let reason = stopped.get_ref().and_then(|inner| inner.downcast_ref());
    matches!(reason, Some(Stopped::TooLong))
}

impl<T: AsyncRead + Unpin> AsyncRead for HeadInspector<'_, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut *self.inner.borrow_mut()).poll_read(cx, buffer))?;

        let Some(request) = self.activity.expected_request() else { return Poll::Ready(Ok(())) };
        let read = &buffer.filled()[before..];
        let Err(reason) = self.scan.scan(request, read, REQUEST_HEAD_BYTES as usize) else {
            return Poll::Ready(Ok(()));
        };

        // Push the bytes back, because hyper ignores the buffer after an error.
        self.inner.borrow_mut().unread(Bytes::copy_from_slice(read));
        self.stopped.set(Some(reason));
        Poll::Ready(Err(ErrorKind::Other.into()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for HeadInspector<'_, T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let write = || Pin::new(&mut *self.inner.borrow_mut()).poll_write(cx, bytes);
        outbox::collect_small(bytes.len(), write)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let write = || Pin::new(&mut *self.inner.borrow_mut()).poll_write_vectored(cx, slices);
        outbox::collect_small(slices.iter().map(|slice| slice.len()).sum(), write)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.borrow().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        outbox::collect(|| Pin::new(&mut *self.inner.borrow_mut()).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.inner.borrow_mut()).poll_shutdown(cx)
    }
}

impl Display for Stopped {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stopped::TooLong => "the request line is too long",
            Stopped::Unusual => "the request head must be buffered first",
        })
    }
}

impl Error for Stopped {}

/// The number of header fields that hyper can parse without allocating memory.
pub(crate) const USUAL_FIELDS: usize = 100;

/// The length of the shortest header field: `a:` and a line feed.
const FIELD_BYTES_MIN: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_overlong_request_line_across_split_reads() {
        for step in [1, 7, 64, 100] {
            let mut head = HeadScan::default();
            let fits = [b"\r\n".as_slice(), &[b'a'; 64], b"\nX: yyyyyyyyyyyyyyyyyyyy"].concat();
            assert!(fits.chunks(step).all(|some| head.scan(1, some, 64).is_ok()), "{step}");
            assert!(head.scan(1, &[b'a'; 100], 64).is_ok(), "those are its fields");
            let endless = [b'a'; 200];
            let taken = endless.chunks(step).take_while(|some| head.scan(2, some, 64).is_ok());
            assert_eq!(taken.count(), 64 / step, "{step}");
            let late = [[b'a'; 65].as_slice(), b"\n"].concat();
            assert!(late.chunks(step).any(|some| head.scan(3, some, 64).is_err()), "{step}");
        }
    }

    #[test]
    fn scanner_flags_invalid_uri_characters_and_excess_headers() {
        let few = format!("GET / HTTP/1.1\r\n{}\r\n", "x: \"<\r\n".repeat(USUAL_FIELDS - 2));
        let many = format!("GET / HTTP/1.1\r\n{}", "x: 1\r\n".repeat(USUAL_FIELDS));
        let with_body = format!("{few}{}", "a\n".repeat(USUAL_FIELDS));

        for (text, usual) in [
            (few.as_str(), true),
            (&many, false),
            ("GET /a?b=%22 HTTP/1.1\r\nx: `\r\n", true),
            ("GET /a?b=\" HTTP/1.1\r\n", false),
            ("GET /\u{e9}", false),
            ("G`T / HTTP/1.1\r\n", true),
        ] {
            for step in [1, 7, 64, text.len()] {
                let mut head = HeadScan::default();
                let all = text.as_bytes().chunks(step).all(|some| head.scan(1, some, 999).is_ok());
                assert_eq!(all, usual, "{text:?} in pieces of {step}");
            }
        }

        let mut head = HeadScan::default();
        assert!(head.scan(1, with_body.as_bytes(), 999).is_ok(), "the body has no fields");
        assert!(head.scan(2, b"\x16\x03\x01 \xe9", 999).is_ok(), "hyper refuses TLS at once");
    }
}
