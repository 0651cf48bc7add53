//! Decodes and encodes QPACK field sections (RFC 9204, section 4.5), without a dynamic table. Does
//! not check which fields a message may have.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::StatusCode;
use http::header::{HeaderMap, HeaderName};

use super::static_table::{self, Number};
use super::{huffman, varint};
use crate::transport::fields::headers::REQUEST_HEAD_BYTES;

/// Decodes the fields of a section one by one.
pub(crate) struct FieldLines {
    coded: Bytes,
    /// The remaining allowance for the decoded size of the section (RFC 9114, section 4.2.2).
    room: usize,
}

/// The name of a pseudo-header or of a regular field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum QpackName {
    Method,
    Scheme,
    Authority,
    Path,
    Protocol,
    Status,
    Field(HeaderName),
}

/// Why a section cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SectionError {
    /// The section is not valid QPACK, or needs a dynamic table. This is a connection error.
    Compression,
    /// A name is not valid.
    Malformed,
    /// The section exceeds the size limit for heads.
    TooLarge,
}

impl FieldLines {
    pub(crate) fn new(coded: Bytes) -> Result<FieldLines, SectionError> {
        let mut lines = FieldLines { coded, room: REQUEST_HEAD_BYTES as usize };
        // The required insert count must be zero, because there is no dynamic table.
        if lines.integer(8)? != 0 {
            return Err(SectionError::Compression);
        }
        lines.integer(7)?;
        Ok(lines)
    }

    /// Decodes the next field. Returns `None` at the end of the section.
    pub(crate) fn next(&mut self) -> Result<Option<(QpackName, Bytes)>, SectionError> {
        let Some(&first) = self.coded.first() else { return Ok(None) };

        let (name, value) = if first & 0x80 != 0 {
            // This is an indexed field line. The next bit selects the static table.
            let (name, value) = static_entry(self.integer(6)?, first & 0x40 != 0)?;
            (name.clone(), value)
        } else if first & 0x40 != 0 {
            // This line has an indexed name and a literal value.
            let (name, _) = static_entry(self.integer(4)?, first & 0x10 != 0)?;
            (name.clone(), self.text(7)?)
        } else if first & 0x20 != 0 {
            // This line has a literal name and a literal value.
            let name = QpackName::parse(&self.text(3)?).ok_or(SectionError::Malformed)?;
            (name, self.text(7)?)
        } else {
            return Err(SectionError::Compression);
        };

        let size = name.as_str().len() + value.len() + FIELD_OVERHEAD_BYTES;
        self.room = self.room.checked_sub(size).ok_or(SectionError::TooLarge)?;
        Ok(Some((name, value)))
    }

    fn byte(&mut self) -> Result<u8, SectionError> {
        if self.coded.is_empty() {
            return Err(SectionError::Compression);
        }
        Ok(self.coded.get_u8())
    }

    /// Decodes an integer with a prefix of `bits` bits (RFC 7541, section 5.1).
    fn integer(&mut self, bits: u32) -> Result<usize, SectionError> {
        let most = (1 << bits) - 1;
        let mut value = usize::from(self.byte()?) & most;
        if value < most {
            return Ok(value);
        }

        // Read at most four more bytes. They can express 256 MiB, which is far more than the size
        // of any section.
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }

        Err(SectionError::Compression)
    }

    /// Decodes a string literal whose length has a prefix of `bits` bits. The bit before the prefix
    /// marks Huffman coding.
    fn text(&mut self, bits: u32) -> Result<Bytes, SectionError> {
        let is_coded = self.coded.first().is_some_and(|first| first & 1 << bits != 0);
        let length = self.integer(bits)?;
        if length > self.coded.len() {
            return Err(SectionError::Compression);
        }

        let text = self.coded.split_to(length);
        if !is_coded {
            return Ok(text);
        }
        huffman::decode(&text).map(Bytes::from).ok_or(SectionError::Compression)
    }
}

/// Looks up an index. Fails if it refers to the dynamic table or is out of range.
fn static_entry(
    index: usize,
    is_static: bool,
) -> Result<(&'static QpackName, Bytes), SectionError> {
    if !is_static {
        return Err(SectionError::Compression);
    }
    static_table::entry(index).ok_or(SectionError::Compression)
}

impl QpackName {
    /// Parses a field name. Returns `None` for an invalid name, upper-case letters or an unknown
    /// pseudo-header.
    pub(super) fn parse(name: &[u8]) -> Option<QpackName> {
        Some(match name {
            b":method" => QpackName::Method,
            b":scheme" => QpackName::Scheme,
            b":authority" => QpackName::Authority,
            b":path" => QpackName::Path,
            b":protocol" => QpackName::Protocol,
            b":status" => QpackName::Status,
            _ => QpackName::Field(HeaderName::from_lowercase(name).ok()?),
        })
    }

    pub(super) fn as_str(&self) -> &str {
        match self {
            QpackName::Method => ":method",
            QpackName::Scheme => ":scheme",
            QpackName::Authority => ":authority",
            QpackName::Path => ":path",
            QpackName::Protocol => ":protocol",
            QpackName::Status => ":status",
            QpackName::Field(name) => name.as_str(),
        }
    }
}

/// Writes the HEADERS frame of a response, or of trailers if `status` is `None`. Strings are not
/// Huffman-coded, because encoding would cost more than sending the few extra bytes.
pub(crate) fn write_section(status: Option<StatusCode>, fields: &HeaderMap, out: &mut BytesMut) {
    out.put_u8(super::frames::HEADERS as u8);
    let length_at = out.len();
    // Four bytes are reserved for the frame's length. Two more zeros are the prefix of a section
    // without a dynamic table.
    out.put_slice(&[0; 6]);

    if let Some(status) = status {
        match static_table::status(status.as_str()) {
            Some(number) => integer(0xc0, 6, number, out),
            None => {
                integer(0x50, 4, ANY_STATUS, out);
                text(0, 7, status.as_str().as_bytes(), out);
            }
        }
    }

    // Encode each field, with an index into the static table where possible.
    for (name, value) in fields {
        let value = value.as_bytes();
        match static_table::number(name, value) {
            Some(Number::OfField(number)) => {
                integer(0xc0, 6, number, out);
                continue;
            }
            Some(Number::OfName(number)) => integer(0x50, 4, number, out),
            None => text(0x20, 3, name.as_str().as_bytes(), out),
        }
        text(0, 7, value, out);
    }

    // Fill in the frame's length.
    let length = (out.len() - length_at - 4) as u32;
    out[length_at..length_at + 4].copy_from_slice(&varint::of_four_bytes(length));
}

fn integer(first: u8, bits: u32, value: usize, out: &mut BytesMut) {
    let most = (1 << bits) - 1;
    if value < most {
        return out.put_u8(first | value as u8);
    }

    out.put_u8(first | most as u8);
    let mut rest = value - most;
    while rest >= 0x80 {
        out.put_u8(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

fn text(first: u8, bits: u32, text: &[u8], out: &mut BytesMut) {
    integer(first, bits, text.len(), out);
    out.put_slice(text);
}

/// The bytes that each field adds to the size of a section, besides its name and value (RFC 9114,
/// section 4.2.2).
const FIELD_OVERHEAD_BYTES: usize = 32;
/// The index of a static table entry with the name `:status`.
const ANY_STATUS: usize = 24;

#[cfg(test)]
mod tests {
    use http::header::HeaderValue;

    use super::*;
    use crate::transport::http3::frames::{FrameDecoder, RequestFrame};

    fn read(coded: &[u8]) -> Result<Vec<(String, String)>, SectionError> {
        let mut lines = FieldLines::new(Bytes::copy_from_slice(coded))?;
        let mut read = Vec::new();
        while let Some((name, value)) = lines.next()? {
            read.push((name.as_str().to_owned(), String::from_utf8_lossy(&value).into_owned()));
        }
        Ok(read)
    }

    #[test]
    fn qpack_decodes_rfc_example() {
        // RFC 9204, appendix B.1.
        let coded = b"\x00\x00\x51\x0b/index.html";
        assert_eq!(read(coded), Ok(vec![(":path".to_owned(), "/index.html".to_owned())]));
    }

    #[test]
    fn qpack_field_section_round_trips() {
        let mut fields = HeaderMap::new();
        let long = "v".repeat(20_000);
        let all = [
            ("content-type", "application/json"),
            ("content-type", "text/x"),
            ("date", "today"),
            ("x-a-name-that-has-no-number", "1"),
            ("x-long", long.as_str()),
            ("x-empty", ""),
        ];
        for (name, value) in all {
            let name: HeaderName = name.parse().unwrap();
            fields.append(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }

        for status in [200, 201, 404] {
            let mut out = BytesMut::new();
            write_section(StatusCode::from_u16(status).ok(), &fields, &mut out);
            let frame = FrameDecoder::default().next(&mut out.freeze()).unwrap().unwrap();
            let RequestFrame::Fields(section) = frame else { panic!("{frame:?}") };

            let mut written = vec![(":status".to_owned(), status.to_string())];
            let all = all.map(|(name, value)| (name.to_owned(), value.to_owned()));
            written.extend(all);
            assert_eq!(read(&section), Ok(written));
        }
    }

    #[test]
    fn qpack_limits_decoded_header_size() {
        // Each byte stands for `user-agent` with an empty value and 32 more: 42 bytes.
        let many = |count| [&[0, 0][..], &[0xff, 32].repeat(count)].concat();
        assert!(read(&many(1_560)).is_ok());
        assert_eq!(read(&many(1_561)), Err(SectionError::TooLarge));
    }

    #[test]
    fn qpack_rejects_dynamic_table_references_and_malformed_input() {
        let cases: [&[u8]; 9] = [
            b"",
            b"\x01\x00",
            b"\x00\x00\x80",
            b"\x00\x00\x40\x00",
            b"\x00\x00\x10",
            b"\x00\x00\x00\x00",
            b"\x00\x00\x51\x0b/short",
            b"\x00\x00\xff\xff\xff\xff\xff\xff",
            b"\x00\x00\xff\x50",
        ];
        for coded in cases {
            assert_eq!(read(coded), Err(SectionError::Compression), "{coded:?}");
        }
        assert_eq!(read(b"\x00\x00\x21A\x00"), Err(SectionError::Malformed));
    }
}
