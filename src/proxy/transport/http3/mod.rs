//! HTTP/3 (RFC 9114) as far as bodies of requests need it: frames, and fields in QPACK. Connections and
//! responses are in `downstream/http3/`.

pub(in crate::proxy) mod codes;
pub(in crate::proxy) mod field_lines;
pub(in crate::proxy) mod frames;
mod huffman;
pub(in crate::proxy) mod request_stream;
mod static_table;
pub(in crate::proxy) mod upload;
pub(in crate::proxy) mod varint;
