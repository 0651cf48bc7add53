//! Decodes the frames of a request as their bytes arrive (RFC 9114, section 7). The only payload
//! that is buffered is an incomplete field section, whose size is limited.

use bytes::{Buf, Bytes, BytesMut};

use super::varint;
use crate::transport::fields::headers::REQUEST_HEAD_BYTES;

/// Splits the bytes of one request stream into frames.
#[derive(Default)]
pub(crate) struct FrameDecoder {
    state: State,
    /// The bytes of an incomplete frame header. Most headers arrive in one piece.
    header: Vec<u8>,
    phase: MessagePhase,
}

/// The content of a HEADERS or DATA frame. Frames of unknown types are ignored (RFC 9114, section
/// 9).
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RequestFrame {
    /// A complete field section.
    Fields(Bytes),
    /// A piece of the body.
    Data(Bytes),
}

/// Why a stream cannot be read any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameError {
    /// A frame is not allowed at this position. This is a connection error.
    Unexpected,
    /// A field section exceeds the size limit for heads.
    TooLarge,
}

#[derive(Default)]
enum State {
    #[default]
    Between,
    /// Within a section of fields: the bytes so far, and how many are missing.
    Fields(BytesMut, usize),
    Data(u64),
    Ignored(u64),
}

/// The last field section that has begun on the stream, if any.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum MessagePhase {
    #[default]
    Begin,
    Head,
    Trailers,
}

impl FrameDecoder {
    /// Decodes the next field section or piece of data from `bytes`. Returns `None` once all bytes
    /// are consumed.
    pub(crate) fn next(&mut self, bytes: &mut Bytes) -> Result<Option<RequestFrame>, FrameError> {
        while !bytes.is_empty() {
            match &mut self.state {
                State::Between => {
                    let Some((kind, length)) = self.header(bytes) else { return Ok(None) };
                    self.state = self.begin(kind, length)?;
                    if matches!(&self.state, State::Fields(..)) && length == 0 {
                        self.state = State::Between;
                        return Ok(Some(RequestFrame::Fields(Bytes::new())));
                    }
                }
                State::Fields(section, missing) => {
                    let part = bytes.split_to(bytes.len().min(*missing));
                    *missing -= part.len();
                    if *missing > 0 {
                        section.extend_from_slice(&part);
                        continue;
                    }

                    let whole = if section.is_empty() {
                        part
                    } else {
                        section.extend_from_slice(&part);
                        std::mem::take(section).freeze()
                    };
                    self.state = State::Between;
                    return Ok(Some(RequestFrame::Fields(whole)));
                }
                State::Data(left) => {
                    let part = take(bytes, left);
                    if *left == 0 {
                        self.state = State::Between;
                    }
                    return Ok(Some(RequestFrame::Data(part)));
                }
                State::Ignored(left) => {
                    take(bytes, left);
                    if *left == 0 {
                        self.state = State::Between;
                    }
                }
            }
        }

        Ok(None)
    }

    /// Whether the decoder is between two frames, where the stream may end.
    pub(crate) fn is_between(&self) -> bool {
        matches!(self.state, State::Between) && self.header.is_empty()
    }

    /// The number of bytes that are still missing from the current DATA frame.
    pub(crate) fn data_left(&self) -> u64 {
        if let State::Data(left) = self.state { left } else { 0 }
    }

    /// Reads the type and the length of a frame. Returns `None` while the header is incomplete.
    fn header(&mut self, bytes: &mut Bytes) -> Option<(u64, u64)> {
        if self.header.is_empty()
            && let Some((header, taken)) = parse(bytes)
        {
            bytes.advance(taken);
            return Some(header);
        }

        while !bytes.is_empty() {
            self.header.push(bytes.get_u8());
            if let Some((header, _)) = parse(&self.header) {
                self.header.clear();
                return Some(header);
            }
        }
        None
    }

    fn begin(&mut self, kind: u64, length: u64) -> Result<State, FrameError> {
        let state = match kind {
            HEADERS => {
                self.phase = match self.phase {
                    MessagePhase::Begin => MessagePhase::Head,
                    MessagePhase::Head => MessagePhase::Trailers,
                    MessagePhase::Trailers => return Err(FrameError::Unexpected),
                };
                let length = usize::try_from(length).ok();
                let length = length.filter(|length| *length <= REQUEST_HEAD_BYTES as usize);
                State::Fields(BytesMut::new(), length.ok_or(FrameError::TooLarge)?)
            }
            DATA if self.phase == MessagePhase::Head => State::Data(length),
            DATA => return Err(FrameError::Unexpected),
            // These frame types belong to control streams, to servers or to HTTP/2.
            0x2..=0x9 | 0xd => return Err(FrameError::Unexpected),
            _ => State::Ignored(length),
        };

        let is_empty = length == 0 && !matches!(state, State::Fields(..));
        Ok(if is_empty { State::Between } else { state })
    }
}

fn parse(bytes: &[u8]) -> Option<((u64, u64), usize)> {
    let mut unread = bytes;
    let header = (varint::read(&mut unread)?, varint::read(&mut unread)?);
    Some((header, bytes.len() - unread.len()))
}

fn take(bytes: &mut Bytes, left: &mut u64) -> Bytes {
    let length = usize::try_from(*left).map_or(bytes.len(), |left| left.min(bytes.len()));
    *left -= length as u64;
    bytes.split_to(length)
}

/// The types of frames (RFC 9114, section 7.2).
pub(crate) const DATA: u64 = 0x0;
pub(crate) const HEADERS: u64 = 0x1;
pub(crate) const SETTINGS: u64 = 0x4;
pub(crate) const GOAWAY: u64 = 0x7;
/// A reserved frame type, which the receiver ignores (RFC 9114, section 7.2.8).
pub(crate) const RESERVED: u64 = 0x21;

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u64, payload: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        varint::write(kind, &mut frame);
        varint::write(payload.len() as u64, &mut frame);
        frame.extend_from_slice(payload);
        frame
    }

    /// What is read where the bytes arrive in pieces of this size: sections, and the whole body.
    fn read(bytes: &[u8], piece: usize) -> Result<(Vec<Bytes>, Vec<u8>, bool), FrameError> {
        let mut decoder = FrameDecoder::default();
        let (mut sections, mut body) = (Vec::new(), Vec::new());
        for piece in bytes.chunks(piece) {
            let mut piece = Bytes::copy_from_slice(piece);
            while let Some(frame) = decoder.next(&mut piece)? {
                match frame {
                    RequestFrame::Fields(section) => sections.push(section),
                    RequestFrame::Data(data) => body.extend_from_slice(&data),
                }
            }
        }
        Ok((sections, body, decoder.is_between()))
    }

    #[test]
    fn decodes_http3_request_across_split_reads() {
        let large = vec![b'x'; 70_000];
        let message = [
            frame(RESERVED, b"nothing"),
            frame(HEADERS, b"head"),
            frame(DATA, b""),
            frame(DATA, b"one"),
            frame(RESERVED, b""),
            frame(DATA, &large),
            frame(HEADERS, b"trailers"),
            frame(RESERVED + 31, b"nothing"),
        ];
        let message = message.concat();

        for piece in [1, 2, 3, 7, 1_200, message.len()] {
            let (sections, body, ended) = read(&message, piece).unwrap();
            assert_eq!(sections, [&b"head"[..], b"trailers"], "{piece}");
            assert_eq!((body.len(), ended), (large.len() + 3, true), "{piece}");
        }

        assert!(!read(&message[..message.len() - 1], 7).unwrap().2, "within a frame");
    }

    #[test]
    fn rejects_unexpected_http3_frames() {
        let head = frame(HEADERS, b"head");
        let trailers = [head.clone(), head.clone()].concat();
        let cases = [
            frame(DATA, b"body"),
            [trailers.clone(), frame(DATA, b"body")].concat(),
            [trailers, head.clone()].concat(),
            frame(SETTINGS, b""),
            [head.clone(), frame(GOAWAY, b"\x00")].concat(),
            [head, frame(0x2, b"priority")].concat(),
        ];
        for message in cases {
            assert_eq!(read(&message, 3).err(), Some(FrameError::Unexpected), "{message:?}");
        }
    }

    #[test]
    fn rejects_oversized_http3_headers_frame() {
        let mut header = vec![HEADERS as u8];
        varint::write(u64::from(REQUEST_HEAD_BYTES) + 1, &mut header);
        assert_eq!(read(&header, 1).err(), Some(FrameError::TooLarge));
    }
}
