//! Scans the bytes of an HTTP/2 connection for frames (RFC 9113, section 4.1), to observe events
//! that h2 does not report. Payloads are skipped, and h2 validates them.

use std::io::{self, ErrorKind};

/// Finds the frame heads in one direction of a connection, however its bytes are split.
#[derive(Debug)]
pub(crate) struct FrameScanner {
    /// A frame head, and the first bytes of the payload where they matter.
    head: [u8; FRAME_HEAD_BYTES + PREFIX_MAX],
    head_bytes: usize,
    /// Bytes to skip: a connection preface, or the rest of a payload.
    skip: u32,
}

/// A frame whose head was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHead {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: u32,
    /// The error code, if this is a RST_STREAM or GOAWAY frame. The scan has then stopped right
    /// after the code's last byte.
    pub(crate) error: Option<u32>,
}

impl FrameScanner {
    /// Scans what a client sends, which begins with a preface (RFC 9113, section 3.4).
    pub(crate) fn of_client() -> FrameScanner {
        FrameScanner { skip: PREFACE_BYTES, ..FrameScanner::of_server() }
    }

    /// Scans what a server sends.
    pub(crate) fn of_server() -> FrameScanner {
        FrameScanner { head: [0; FRAME_HEAD_BYTES + PREFIX_MAX], head_bytes: 0, skip: 0 }
    }

    /// Returns the next frame whose head ends in `bytes`, and advances `at` past the bytes that
    /// were read. Returns `None` once all bytes were read.
    ///
    /// Fails on a HEADERS frame that makes its stream depend on itself. h2 would reset that stream
    /// without decoding its field block, and then decode later blocks with an outdated compression
    /// table (RFC 9113, section 4.3). A message could thus receive another message's header fields.
    pub(crate) fn next_frame(
        &mut self,
        bytes: &[u8],
        at: &mut usize,
    ) -> io::Result<Option<FrameHead>> {
        // Skip the rest of the previous payload.
        let skipped = (bytes.len() - *at).min(self.skip as usize);
        self.skip -= skipped as u32;
        *at += skipped;

        // Collect the head and its payload prefix. Nearly always the head arrives in one piece.
        if let (0, Some(head)) = (self.head_bytes, bytes[*at..].first_chunk::<FRAME_HEAD_BYTES>()) {
            self.head[..FRAME_HEAD_BYTES].copy_from_slice(head);
            self.head_bytes = FRAME_HEAD_BYTES;
            *at += FRAME_HEAD_BYTES;
        }
        while self.head_bytes < self.head_length() {
            let read = (bytes.len() - *at).min(self.head_length() - self.head_bytes);
            if read == 0 {
                return Ok(None);
            }
            self.head[self.head_bytes..][..read].copy_from_slice(&bytes[*at..][..read]);
            self.head_bytes += read;
            *at += read;
        }

        // Parse the head, and refuse a stream that depends on itself.
        let [_, _, _, kind, flags, a, b, c, d, ..] = self.head;
        let stream = u32::from_be_bytes([a, b, c, d]) & !RESERVED;
        let prefix = self.head[FRAME_HEAD_BYTES..self.head_bytes]
            .last_chunk()
            .copied()
            .map(u32::from_be_bytes);
        if kind == HEADERS && prefix.is_some_and(|dependency| dependency & !RESERVED == stream) {
            return Err(io::Error::new(ErrorKind::InvalidData, "a stream depends on itself"));
        }

        self.skip = self.payload() - (self.head_bytes - FRAME_HEAD_BYTES) as u32;
        self.head_bytes = 0;
        let error = if matches!(kind, RESET | GOAWAY) { prefix } else { None };
        Ok(Some(FrameHead { kind, flags, stream, error }))
    }

    /// Whether a part of the last frame's payload is still to come.
    pub(crate) fn is_in_payload(&self) -> bool {
        self.skip > 0
    }

    /// Returns the padding of the last returned frame in bytes, including the pad length field.
    /// Returns 0 for frames other than DATA.
    pub(crate) fn padding(&self) -> u32 {
        let [_, _, _, kind, flags, ..] = self.head;
        let is_padded = kind == DATA && flags & PADDED != 0 && self.payload() > 0;
        if is_padded { 1 + u32::from(self.head[FRAME_HEAD_BYTES]) } else { 0 }
    }

    /// The payload length of the last returned frame.
    pub(crate) fn payload(&self) -> u32 {
        let [a, b, c, ..] = self.head;
        u32::from_be_bytes([0, a, b, c])
    }

    /// Returns how many bytes of the frame have to be read: the head, and for some frames a prefix
    /// of the payload.
    ///
    /// The prefix ends with the stream dependency of HEADERS (RFC 9113, section 6.2), the error
    /// code of RST_STREAM or GOAWAY, or the pad length of DATA. h2 refuses a payload that is
    /// shorter than its prefix.
    fn head_length(&self) -> usize {
        if self.head_bytes < FRAME_HEAD_BYTES {
            return FRAME_HEAD_BYTES;
        }

        let [_, _, _, kind, flags, ..] = self.head;
        let prefix = match kind {
            HEADERS if flags & (PRIORITY | PADDED) == PRIORITY | PADDED => 5,
            HEADERS if flags & PRIORITY != 0 => 4,
            RESET => 4,
            GOAWAY => PREFIX_MAX,
            DATA if flags & PADDED != 0 => 1,
            _ => 0,
        };
        FRAME_HEAD_BYTES + if self.payload() < prefix as u32 { 0 } else { prefix }
    }
}

pub(crate) const PREFACE_BYTES: u32 = 24;
pub(crate) const FRAME_HEAD_BYTES: usize = 9;
/// The longest payload prefix that is read: the last stream id and the error code of GOAWAY.
const PREFIX_MAX: usize = 8;
/// The highest bit of a stream id field, which is not part of the id.
const RESERVED: u32 = 1 << 31;
pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RESET: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;
pub(crate) const ACK: u8 = 0x1;
pub(crate) const END_STREAM: u8 = 0x1;
pub(crate) const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes of a frame.
    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    }

    /// The frames in these bytes, which come in pieces of `size`.
    fn scan(mut scanner: FrameScanner, bytes: &[u8], size: usize) -> io::Result<Vec<FrameHead>> {
        let mut frames = Vec::new();
        for piece in bytes.chunks(size) {
            let mut at = 0;
            while let Some(frame) = scanner.next_frame(piece, &mut at)? {
                frames.push(frame);
            }
            assert_eq!(at, piece.len());
        }
        assert!(!scanner.is_in_payload());
        Ok(frames)
    }

    #[test]
    fn scanner_finds_http2_frames_across_split_reads() {
        let sent = [
            vec![b'#'; PREFACE_BYTES as usize],
            frame(4, 0, 0, b"123456"),
            frame(HEADERS, END_HEADERS | PRIORITY, 1, &[0, 0, 0, 0, 15, 0x82]),
            frame(HEADERS, PADDED | PRIORITY, RESERVED | 3, &[1, 0x80, 0, 0, 1, 15, 0x82, 0]),
            frame(HEADERS, PRIORITY, 5, &[0, 0]),
            frame(HEADERS, PRIORITY, 5, &[]),
            frame(RESET, 0, 5, &[0, 0, 0, 8]),
            frame(GOAWAY, 0, 0, b"\0\0\0\x05\0\0\0\x0btoo much"),
            frame(DATA, END_STREAM, 1, &[b'#'; 300]),
        ];

        let expected = [
            (4, 0, 0, None),
            (HEADERS, END_HEADERS | PRIORITY, 1, None),
            (HEADERS, PADDED | PRIORITY, 3, None),
            (HEADERS, PRIORITY, 5, None),
            (HEADERS, PRIORITY, 5, None),
            (RESET, 0, 5, Some(8)),
            (GOAWAY, 0, 0, Some(11)),
            (DATA, END_STREAM, 1, None),
        ]
        .map(|(kind, flags, stream, error)| FrameHead { kind, flags, stream, error });

        for size in [1, 2, 7, 64, 999] {
            let found = scan(FrameScanner::of_client(), &sent.concat(), size).unwrap();
            assert_eq!(found, expected, "pieces of {size}");
        }
    }

    #[test]
    fn rejects_stream_that_depends_on_itself() {
        for size in [1, 64] {
            for (flags, payload, refused) in [
                (PRIORITY, &[0, 0, 0, 3, 15, 0x82][..], true),
                (PRIORITY, &[0x80, 0, 0, 3, 15, 0x82], true),
                (PRIORITY | PADDED, &[0, 0, 0, 0, 3, 15, 0x82], true),
                (PRIORITY, &[0, 0, 0, 1, 15, 0x82], false),
                (PADDED, &[0, 0, 0, 0, 3, 15, 0x82], false),
                (0, &[0, 0, 0, 3], false),
            ] {
                let sent = frame(HEADERS, flags, 3, payload);
                let scanned = scan(FrameScanner::of_server(), &sent, size);
                assert_eq!(scanned.is_err(), refused, "{payload:?}");
            }
        }
    }
}
