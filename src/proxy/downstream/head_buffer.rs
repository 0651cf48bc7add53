//! Buffers a complete request head before hyper reads it. This is needed if the head arrives
//! slowly, has more header fields than hyper has room for, or has characters in its target that
//! hyper refuses.
//!
//! This module looks only for line ends, and for the target between the spaces of the request line.
//! hyper alone parses the head and decides where the request ends: it gets every byte as it was
//! received, except that some characters of the target are percent-encoded.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use http::Uri;
use percent_encoding::{AsciiSet, percent_encode};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, timeout_at};

use crate::downstream::client_stream::ClientStream;
use crate::transport::cuts::{self, Cut};
use crate::transport::failure::RequestFailure;
use crate::transport::fields::headers::REQUEST_HEAD_BYTES;

/// Why a complete head could not be read.
pub(crate) enum HeadReadError {
    Refused(RequestFailure),
    /// The client has closed the connection.
    Closed,
}

/// The buffered bytes of a request head, and the state of the search for its end.
#[derive(Default)]
struct BufferedHead {
    bytes: BytesMut,
    /// The position of the request line, without its line feed.
    request_line: Option<Range<usize>>,
    /// The offset at which the current, incomplete line begins.
    line: usize,
    /// The number of bytes that were searched for line ends.
    scanned: usize,
    fields: usize,
    complete: bool,
}

/// Reads until the head is complete or too large for hyper, then pushes the bytes back into the
/// stream. Returns the number of header fields.
pub(crate) async fn read<T>(
    stream: &mut ClientStream<T>,
    until: Instant,
) -> Result<usize, HeadReadError>
where
    T: AsyncRead + Unpin,
{
    let mut head = BufferedHead::default();
    while !head.complete && head.bytes.len() < REQUEST_HEAD_BYTES as usize {
        head.bytes.reserve(READ_BYTES);
        match timeout_at(until, stream.read_buf(&mut head.bytes)).await {
            Ok(Ok(1..)) => head.scan(),
            Ok(_) => return Err(HeadReadError::Closed),
            Err(_) => {
                cuts::note(Cut::HeadTimeout);
                return Err(HeadReadError::Refused(RequestFailure::SlowRequest));
            }
        }
    }

    let Some(request_line) = head.request_line else {
        return Err(HeadReadError::Refused(RequestFailure::TargetTooLong));
    };
    stream.unread(encode_target(head.bytes, request_line));
    Ok(head.fields)
}

impl BufferedHead {
    /// Searches the bytes that were read since the last call.
    fn scan(&mut self) {
        while let Some(at) = self.bytes[self.scanned..].iter().position(|byte| *byte == b'\n') {
            let line = self.line..self.scanned + at;
            self.scanned = line.end + 1;
            self.line = self.scanned;

            let is_empty = matches!(self.bytes[line.clone()], [] | [b'\r']);
            match (&self.request_line, is_empty) {
                // Skip empty lines before the request line (RFC 9112, section 2.2).
                (None, true) => {}
                (None, false) => self.request_line = Some(line),
                (Some(_), false) => self.fields += 1,
                (Some(_), true) => {
                    self.complete = true;
                    return;
                }
            }
        }

        self.scanned = self.bytes.len();
    }
}

/// Percent-encodes the characters of the request target that `Uri` refuses; a target that `Uri`
/// accepts is not changed.
fn encode_target(bytes: BytesMut, request_line: Range<usize>) -> Bytes {
    let line = &bytes[request_line.clone()];
    let is_space = |byte: &u8| *byte == b' ';
    let Some(before) = line.iter().position(is_space) else { return bytes.freeze() };
    let Some(behind) = line.iter().rposition(is_space) else { return bytes.freeze() };

    let target = line.get(before + 1..behind).unwrap_or_default();
    if Uri::try_from(target).is_ok() {
        return bytes.freeze();
    }

    let (start, end) = bytes.split_at(request_line.start + before + 1);
    let encoded = percent_encode(target, REFUSED_BY_URI).to_string();
    [start, encoded.as_bytes(), &end[target.len()..]].concat().into()
}

/// Characters that `Uri` refuses in a path or query, besides controls, spaces and invalid UTF-8.
/// Browsers encode them, and many other clients do not.
const REFUSED_BY_URI: &AsciiSet = &AsciiSet::EMPTY.add(b'"').add(b'<').add(b'>').add(b'`');
const READ_BYTES: usize = 4 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_uri_characters_are_percent_encoded() {
        for (target, plain) in [
            ("/a?q=\"<b>`", "/a?q=%22%3Cb%3E%60"),
            ("/<a>", "/%3Ca%3E"),
            ("/\"a\"|{b}^?`", "/\"a\"|{b}^?`"),
            ("/caf\u{e9}?\u{e9}", "/caf\u{e9}?\u{e9}"),
            ("/a b\"", "/a b%22"),
            ("http://a/`?<", "http://a/%60?%3C"),
            ("*", "*"),
            ("", ""),
        ] {
            let head = format!("\r\nGET {target} HTTP/1.1\r\nx: \"<\r\n\r\n<body>");
            let first = 2..head.find(" HTTP").unwrap() + 9;
            let made = encode_target(head.as_bytes().into(), first);
            let wanted = format!("\r\nGET {plain} HTTP/1.1\r\nx: \"<\r\n\r\n<body>");
            assert_eq!(String::from_utf8_lossy(&made), wanted);
        }

        let old = encode_target(b"GET /caf\xe9 HTTP/1.0"[..].into(), 0..18);
        assert_eq!(old, &b"GET /caf%E9 HTTP/1.0"[..], "Latin 1");

        for odd in ["G`T", "G`T ", " ", "GET /\""] {
            assert_eq!(encode_target(odd.as_bytes().into(), 0..odd.len()), odd);
        }
    }

    #[test]
    fn finds_end_of_request_head_across_split_reads() {
        let text = b"\r\n\nGET / HTTP/1.1\r\na: 1\nb: 2\r\n\r\nGET /next HTTP/1.1\r\n\r\n";
        for step in [1, 2, 3, 7, text.len()] {
            let mut head = BufferedHead::default();
            for some in text.chunks(step) {
                if !head.complete {
                    head.bytes.extend_from_slice(some);
                    head.scan();
                }
            }
            assert_eq!(
                (head.request_line, head.fields, head.complete),
                (Some(3..18), 2, true),
                "{step}"
            );
        }
    }
}
