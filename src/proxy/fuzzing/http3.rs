//! The assertions of the fuzz target `http3`, which must hold for any request stream of an HTTP/3
//! client.

use bytes::{Bytes, BytesMut};
use http::HeaderMap;

use crate::downstream::http3::head;
use crate::transport::fields::headers::REQUEST_HEAD_BYTES;
use crate::transport::http3::field_lines::{FieldLines, QpackName, write_section};
use crate::transport::http3::frames::{FrameDecoder, FrameError, RequestFrame};

/// A decoded stream: its field sections, its body, and the error that ended decoding, if any.
#[derive(Debug, Default, PartialEq, Eq)]
struct DecodedStream {
    sections: Vec<Bytes>,
    body: Vec<u8>,
    error: Option<FrameError>,
}

/// Decodes a stream whole and in pieces, and compares the results. Returns whether the stream
/// begins with a request head.
pub(super) fn read(bytes: &[u8]) -> bool {
    let whole = message(bytes, usize::MAX);
    for piece in [1, 3, 1_200] {
        assert_eq!(message(bytes, piece), whole, "in pieces of {piece}");
    }
    assert!(whole.sections.len() <= 2, "a head and trailers");

    let Some(parts) = whole.sections.first().and_then(|head| head::read(head.clone()).ok()) else {
        return false;
    };

    let size = |fields: &HeaderMap| {
        fields.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum::<usize>()
    };
    assert!(size(&parts.headers) <= REQUEST_HEAD_BYTES as usize);
    assert_eq!(written_and_read(&parts.headers), parts.headers);
    true
}

fn message(bytes: &[u8], piece: usize) -> DecodedStream {
    let mut decoder = FrameDecoder::default();
    let mut message = DecodedStream::default();

    for piece in bytes.chunks(piece.min(bytes.len()).max(1)) {
        let mut piece = Bytes::copy_from_slice(piece);
        loop {
            match decoder.next(&mut piece) {
                Ok(Some(RequestFrame::Fields(section))) => message.sections.push(section),
                Ok(Some(RequestFrame::Data(data))) => message.body.extend_from_slice(&data),
                Ok(None) => break,
                Err(error) => {
                    message.error = Some(error);
                    return message;
                }
            }
        }
    }

    message
}

fn written_and_read(fields: &HeaderMap) -> HeaderMap {
    let mut written = BytesMut::new();
    write_section(None, fields, &mut written);
    // Skip the frame header, and decode the section without a size limit. It is not Huffman-coded,
    // so it can be larger than the original.
    let section = written.split_off(5).freeze();

    let mut lines = FieldLines::new(section).expect("a valid prefix");
    let mut read = HeaderMap::new();
    while let Some((name, value)) = lines.next().expect("valid fields") {
        let QpackName::Field(name) = name else { panic!("{name:?}") };
        read.append(name, value[..].try_into().expect("a valid value"));
    }
    read
}
