//! Decodes response bodies incrementally (RFC 9112, sections 6.3 and 7.1).
//!
//! The decoder does no I/O and buffers no body data. It is strict: lines end with CR LF, and chunk
//! sizes are hexadecimal digits. Bytes after the body are not consumed.

use bytes::{Buf, Bytes};
use http::HeaderMap;

use super::fields;

/// The framing of a body, and its state.
#[derive(Debug)]
pub(super) enum Decoder {
    /// A body of known length, with the number of bytes that remain.
    Length(u64),
    Chunked(Chunked),
    /// A body that ends when the target closes the connection.
    UntilClose,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DecodeStep {
    Data(Bytes),
    /// The trailers after the last chunk.
    Trailers(HeaderMap),
    /// The body is complete.
    End,
    /// All bytes are consumed, and more are needed.
    More,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct MalformedBody;

/// The state of a chunked body.
#[derive(Debug)]
pub(super) struct Chunked {
    state: State,
    /// The chunk size while it is parsed, then the bytes left of the chunk.
    left: u64,
    /// The total size of the chunk extensions so far, in bytes.
    extensions: usize,
    /// The raw trailer bytes read so far.
    trailers: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Before the first digit of a chunk size.
    Size,
    /// Within a chunk size, with the number of digits read.
    Digits(usize),
    /// Within the whitespace after a chunk size, with the number of bytes read.
    Whitespace(usize),
    /// Within a chunk extension.
    Extension,
    /// Before the LF that ends the size.
    SizeEnd,
    Data,
    /// Before the CR that follows a chunk's data.
    DataCr,
    DataLf,
    Trailers,
    Over,
    /// After invalid framing. The error is reported once the preceding data has been returned.
    Malformed,
}

impl Decoder {
    /// An empty body.
    pub(super) const NOTHING: Decoder = Decoder::Length(0);

    pub(super) fn chunked() -> Decoder {
        let trailers = Vec::new();
        Decoder::Chunked(Chunked { state: State::Size, left: 0, extensions: 0, trailers })
    }

    /// Whether the body is complete.
    pub(super) fn is_over(&self) -> bool {
        match self {
            Decoder::Length(left) => *left == 0,
            Decoder::Chunked(chunked) => chunked.state == State::Over,
            Decoder::UntilClose => false,
        }
    }

    /// The number of body bytes that remain, if known.
    pub(super) fn left(&self) -> Option<u64> {
        match self {
            Decoder::Length(left) => Some(*left),
            _ if self.is_over() => Some(0),
            _ => None,
        }
    }

    /// Records that the target has closed the connection; returns whether the body is complete.
    pub(super) fn close(&mut self) -> bool {
        if matches!(self, Decoder::UntilClose) {
            *self = Decoder::NOTHING;
        }
        self.is_over()
    }

    /// Decodes and consumes the next part of `bytes`.
    pub(super) fn step(&mut self, bytes: &mut Bytes) -> Result<DecodeStep, MalformedBody> {
        match self {
            Decoder::Length(0) => Ok(DecodeStep::End),
            Decoder::Chunked(chunked) => {
                let step = chunked.step(bytes);
                if bytes.is_empty() {
                    // Free the read buffer, which an empty slice would keep for as long as the
                    // stream is quiet.
                    *bytes = Bytes::new();
                }
                step
            }
            _ if bytes.is_empty() => Ok(DecodeStep::More),
            Decoder::Length(left) => Ok(DecodeStep::Data(take(bytes, left))),
            Decoder::UntilClose => Ok(DecodeStep::Data(std::mem::take(bytes))),
        }
    }
}

impl Chunked {
    fn step(&mut self, bytes: &mut Bytes) -> Result<DecodeStep, MalformedBody> {
        self.skip_framing(bytes);
        match self.state {
            State::Over => Ok(DecodeStep::End),
            State::Malformed => Err(MalformedBody),
            State::Data if !bytes.is_empty() => Ok(DecodeStep::Data(self.data(bytes))),
            State::Trailers => {
                let Some(trailers) = self.trailers(bytes)? else { return Ok(DecodeStep::More) };
                self.state = State::Over;
                Ok(if trailers.is_empty() {
                    DecodeStep::End
                } else {
                    DecodeStep::Trailers(trailers)
                })
            }
            _ => Ok(DecodeStep::More),
        }
    }

    /// Takes the data of the next chunk. Small chunks from the same read are joined, because
    /// forwarding a piece costs about the same at any size.
    fn data(&mut self, bytes: &mut Bytes) -> Bytes {
        let first = bytes.split_to(self.count_data(bytes.len()));
        self.skip_framing(bytes);
        if first.len() >= SMALL_CHUNK_BYTES || !self.has_small_chunk(bytes) {
            return first;
        }

        let mut joined = Vec::with_capacity(MAX_JOINED_BYTES.min(first.len() + bytes.len()));
        joined.extend_from_slice(&first);
        while self.has_small_chunk(bytes) && joined.len() + SMALL_CHUNK_BYTES <= MAX_JOINED_BYTES {
            let length = self.count_data(bytes.len());
            joined.extend_from_slice(&bytes[..length]);
            bytes.advance(length);
            self.skip_framing(bytes);
        }
        joined.into_boxed_slice().into()
    }

    fn has_small_chunk(&self, bytes: &[u8]) -> bool {
        self.state == State::Data && self.left < SMALL_CHUNK_BYTES as u64 && !bytes.is_empty()
    }

    /// Returns how many of the available bytes belong to the current chunk, and counts them as consumed.
    fn count_data(&mut self, available: usize) -> usize {
        let length = usize::try_from(self.left).unwrap_or(usize::MAX).min(available);
        self.left -= length as u64;
        if self.left == 0 {
            self.state = State::DataCr;
        }
        length
    }

    /// Consumes the bytes before the next data or the trailers.
    fn skip_framing(&mut self, bytes: &mut Bytes) {
        while !bytes.is_empty()
            && !matches!(self.state, State::Data | State::Trailers | State::Over | State::Malformed)
        {
            self.state = self.parse(bytes.get_u8()).unwrap_or(State::Malformed);
        }
    }

    /// Parses a byte between chunks.
    fn parse(&mut self, byte: u8) -> Result<State, MalformedBody> {
        match (self.state, byte) {
            (State::Size | State::Digits(_), b'0'..=b'9' | b'a'..=b'f' | b'A'..=b'F') => {
                let before = if let State::Digits(before) = self.state { before } else { 0 };
                let digit = char::from(byte).to_digit(16).map_or(0, u64::from);
                let left = self.left.checked_mul(16).ok_or(MalformedBody)?;
                self.left = left | digit;
                if before < DIGITS_MAX { Ok(State::Digits(before + 1)) } else { Err(MalformedBody) }
            }

            (State::Digits(_) | State::Whitespace(_) | State::Extension, b'\r') => {
                Ok(State::SizeEnd)
            }
            (State::Digits(_) | State::Whitespace(_), b';') => Ok(State::Extension),
            (State::Digits(_), b' ' | b'\t') => Ok(State::Whitespace(1)),
            (State::Whitespace(so_far), b' ' | b'\t') if so_far < WHITESPACE_MAX => {
                Ok(State::Whitespace(so_far + 1))
            }
            (State::Extension, byte) if byte != b'\n' && self.extensions < EXTENSION_BYTES_MAX => {
                self.extensions += 1;
                Ok(State::Extension)
            }

            (State::SizeEnd, b'\n') if self.left == 0 => Ok(State::Trailers),
            (State::SizeEnd, b'\n') => Ok(State::Data),
            (State::DataCr, b'\r') => Ok(State::DataLf),
            (State::DataLf, b'\n') => Ok(State::Size),
            _ => Err(MalformedBody),
        }
    }

    /// Reads the trailers up to their empty line; `None` while they are incomplete.
    fn trailers(&mut self, bytes: &mut Bytes) -> Result<Option<HeaderMap>, MalformedBody> {
        while bytes.has_remaining() {
            if self.trailers.len() == TRAILER_BYTES_MAX {
                return Err(MalformedBody);
            }

            self.trailers.push(bytes.get_u8());
            if self.trailers == b"\r\n" || self.trailers.ends_with(b"\r\n\r\n") {
                let whole = Bytes::from(std::mem::take(&mut self.trailers));
                return fields::parse_trailers(&whole).map(Some).ok_or(MalformedBody);
            }
        }
        Ok(None)
    }
}

fn take(bytes: &mut Bytes, left: &mut u64) -> Bytes {
    let most = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
    *left -= most as u64;
    if most == bytes.len() { std::mem::take(bytes) } else { bytes.split_to(most) }
}

/// Chunks below this size are joined with their neighbours by copying.
const SMALL_CHUNK_BYTES: usize = 4 << 10;
const MAX_JOINED_BYTES: usize = 16 << 10;
/// The limit on the total size of a body's chunk extensions, whose content is ignored.
const EXTENSION_BYTES_MAX: usize = 16 << 10;
/// The limit on whitespace after a chunk size. Some servers pad sizes to a fixed width.
const WHITESPACE_MAX: usize = 32;
/// The limit on digits in a chunk size, including leading zeros.
const DIGITS_MAX: usize = 32;
const TRAILER_BYTES_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// The whole body and its trailers, when the bytes come in pieces of these sizes.
    fn read(
        decoder: &mut Decoder,
        whole: &[u8],
        mut piece: impl FnMut() -> usize,
    ) -> Result<(Vec<u8>, HeaderMap, usize), MalformedBody> {
        let (mut body, mut trailers) = (Vec::new(), HeaderMap::new());
        let (mut unread, mut rest) = (Bytes::new(), whole);
        loop {
            match decoder.step(&mut unread)? {
                DecodeStep::Data(data) => {
                    assert!(!data.is_empty());
                    body.extend_from_slice(&data);
                }
                DecodeStep::Trailers(found) => trailers = found,
                DecodeStep::End => return Ok((body, trailers, unread.len() + rest.len())),
                DecodeStep::More => {
                    assert!(unread.is_empty(), "all bytes are consumed before more are requested");
                    if rest.is_empty() {
                        let whole = decoder.close();
                        return whole.then_some((body, trailers, 0)).ok_or(MalformedBody);
                    }
                    let (now, later) = rest.split_at(piece().clamp(1, rest.len()));
                    unread = Bytes::copy_from_slice(now);
                    rest = later;
                }
            }
        }
    }

    #[test]
    fn decodes_chunks_across_split_reads() {
        let whole = b"5;a=\"b\"\r\nhello\r\n1 \r\n \r\n00a\r\nhow do\r\nyo\r\n0\r\n\
                      x-sum: 7\r\nx-too: 8\r\n\r\nHTTP/1.1";
        let seed = tradewind_test_support::seed_or(1);
        let mut rng = SmallRng::seed_from_u64(seed);
        for most in (1..=whole.len()).chain(std::iter::repeat_n(7, 200)) {
            let piece = || rng.random_range(1..=most);
            let (body, trailers, behind) = read(&mut Decoder::chunked(), whole, piece).unwrap();
            assert_eq!(body, b"hello how do\r\nyo");
            assert_eq!(
                (trailers["x-sum"].as_bytes(), trailers["x-too"].as_bytes()),
                (&b"7"[..], &b"8"[..])
            );
            assert_eq!(behind, b"HTTP/1.1".len());
        }
    }

    #[test]
    fn rejects_malformed_chunks() {
        for bad in [
            "\r\n",
            "g\r\n",
            "-1\r\n",
            "0x1\r\na\r\n0\r\n\r\n",
            " 1\r\na\r\n0\r\n\r\n",
            "1\na\r\n0\r\n\r\n",
            "1\r\nab\r\n0\r\n\r\n",
            "1\r\na\n0\r\n\r\n",
            "1;\n\r\na\r\n0\r\n\r\n",
            "1 2\r\na\r\n0\r\n\r\n",
            "1\t \t2;x\r\na\r\n0\r\n\r\n",
            "1 \na\r\n0\r\n\r\n",
            "1 a=b\r\na\r\n0\r\n\r\n",
            "10000000000000000\r\na",
            "0\r\nx y: z\r\n\r\n",
            "3\r\nab",
            "0\r\n",
        ] {
            let outcome = read(&mut Decoder::chunked(), bad.as_bytes(), || 64);
            assert!(outcome.is_err(), "{bad:?}: {outcome:?}");
        }
    }

    #[test]
    fn rejects_oversized_chunk_headers_and_trailers() {
        let long = format!("1;{}\r\na\r\n0\r\n\r\n", "x".repeat(EXTENSION_BYTES_MAX + 1));
        assert!(read(&mut Decoder::chunked(), long.as_bytes(), || 999).is_err());

        let long = format!("1{}\r\na\r\n0\r\n\r\n", " ".repeat(WHITESPACE_MAX + 1));
        assert!(read(&mut Decoder::chunked(), long.as_bytes(), || 999).is_err());

        let long = format!("{}1\r\na\r\n0\r\n\r\n", "0".repeat(DIGITS_MAX));
        assert!(read(&mut Decoder::chunked(), long.as_bytes(), || 999).is_err());
        assert!(read(&mut Decoder::chunked(), &long.as_bytes()[1..], || 999).is_ok());

        let long = format!("0\r\nx: {}\r\n\r\n", "x".repeat(TRAILER_BYTES_MAX));
        assert!(read(&mut Decoder::chunked(), long.as_bytes(), || 999).is_err());
    }

    #[test]
    fn rejects_trailers_with_bare_line_feeds() {
        for bad in [
            "0\r\nx: y\n\n\r\n\r\n",
            "0\r\nx: y\n\r\n\r\n",
            "0\r\nx: y\n\nHTTP/1.1 200 OK\r\n\r\n",
            "0\r\n\n\r\n\r\n",
        ] {
            let outcome = read(&mut Decoder::chunked(), bad.as_bytes(), || 64);
            assert!(outcome.is_err(), "{bad:?}: {outcome:?}");
        }
    }

    #[test]
    fn accepts_whitespace_after_chunk_size() {
        let padded = format!("1{}\r\na\r\n1 \t ;x\r\nb\r\n", " ".repeat(WHITESPACE_MAX));
        let whole = padded.repeat(EXTENSION_BYTES_MAX / 2) + "0  \r\n\r\n";
        let (body, _, _) = read(&mut Decoder::chunked(), whole.as_bytes(), || 9_999).unwrap();
        assert_eq!(body, b"ab".repeat(EXTENSION_BYTES_MAX / 2));
    }

    #[test]
    fn eof_completes_only_close_delimited_body() {
        let (body, _, behind) = read(&mut Decoder::Length(3), b"abcd", || 2).unwrap();
        assert_eq!((&body[..], behind), (&b"abc"[..], 1));
        assert!(read(&mut Decoder::Length(5), b"abcd", || 4).is_err(), "it is incomplete");
        let (body, _, _) = read(&mut Decoder::UntilClose, b"abcd", || 3).unwrap();
        assert_eq!(body, b"abcd");
    }

    #[test]
    fn small_chunks_are_merged_and_delivered_before_error() {
        let mut decoder = Decoder::chunked();
        let mut bytes = Bytes::from_static(b"1\r\na\r\n2\r\nbc\r\n2\r\nd");
        assert_eq!(decoder.step(&mut bytes), Ok(DecodeStep::Data("abcd".into())));

        let mut bytes = Bytes::from_static(b"e\r\n1\r\nf\r\nx");
        assert_eq!(decoder.step(&mut bytes), Ok(DecodeStep::Data("ef".into())));
        assert_eq!(decoder.step(&mut bytes), Err(MalformedBody));
    }

    #[test]
    fn read_buffer_is_released_after_last_chunk() {
        let buffer = Bytes::from(b"1\r\na\r\n".to_vec());
        let mut unread = buffer.clone();
        assert_eq!(Decoder::chunked().step(&mut unread), Ok(DecodeStep::Data("a".into())));
        assert!(buffer.is_unique());
    }
}
