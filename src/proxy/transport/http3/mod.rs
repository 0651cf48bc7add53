//! The parts of HTTP/3 (RFC 9114) that request bodies need: frames and QPACK. Connections and
//! responses are in `downstream/http3/`.

pub(crate) mod codes;
pub(crate) mod field_lines;
pub(crate) mod frames;
pub(crate) mod huffman;
pub(crate) mod request_stream;
mod static_table;
pub(crate) mod upload;
pub(crate) mod varint;
