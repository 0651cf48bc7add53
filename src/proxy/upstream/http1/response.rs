//! Parses response heads (RFC 9112, sections 4 to 6).
//!
//! httparse finds the fields without copying them. This module decides what they mean for the
//! framing of the body and for the connection; `headers` adapts them for the client.

use std::mem::MaybeUninit;

use bytes::{Buf, Bytes};
use http::header::{CONNECTION, HeaderMap};
use http::{Response, StatusCode, Version};
use httparse::{Error, Header, Status};
use hyper::ext::ReasonPhrase;

use super::decoder::Decoder;
use super::fields::{map, room_for_fields};
use super::keep_alive::KeepAliveHeader;
use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::headers;

pub(super) struct ResponseHead {
    pub(super) response: Response<HeaderPresence>,
    pub(super) body: Decoder,
    /// Whether the target keeps the connection open.
    pub(super) keeps: bool,
    /// The announced keep-alive limits.
    pub(super) keep_alive: Option<KeepAliveHeader>,
}

pub(super) enum ParsedHead {
    /// An interim response, which precedes the final response. Holds the fields if it is a 103
    /// (Early Hints, RFC 8297).
    Interim(Option<Box<HeaderMap>>),
    Head(Box<ResponseHead>),
    /// The head is incomplete.
    Partial,
    /// The head has too many fields.
    TooLarge,
}

/// Parses and consumes a response head. Returns `None` if the head is malformed.
pub(super) fn head(bytes: &mut Bytes, to_head: bool) -> Option<ParsedHead> {
    let mut usual = [const { MaybeUninit::<Header<'_>>::uninit() }; USUAL_FIELDS];
    let mut all = Vec::new();
    let mut parsed = httparse::Response::new(&mut []);
    let config = httparse::ParserConfig::default();

    // Parse the head, and allocate only if it has unusually many fields.
    let mut read = config.parse_response_with_uninit_headers(&mut parsed, bytes, &mut usual);
    if read == Err(Error::TooManyHeaders) {
        all.resize(room_for_fields(bytes), MaybeUninit::uninit());
        parsed = httparse::Response::new(&mut []);
        read = config.parse_response_with_uninit_headers(&mut parsed, bytes, &mut all);
    }

    let length = match read {
        Ok(Status::Complete(length)) => length,
        Ok(Status::Partial) => return Some(ParsedHead::Partial),
        Err(Error::TooManyHeaders) => return Some(ParsedHead::TooLarge),
        Err(_) => return None,
    };

    // Return early for an interim response.
    let status = StatusCode::from_u16(parsed.code?).ok()?;
    if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
        let hints =
            if status == StatusCode::EARLY_HINTS { map(parsed.headers, bytes) } else { None };
        bytes.advance(length);
        return Some(ParsedHead::Interim(hints.map(Box::new)));
    }

    // Build the response.
    let fields = map(parsed.headers, bytes)?;
    let presence = HeaderPresence::of(&fields);
    let keep_alive = presence.hop_by_hop.then(|| KeepAliveHeader::of(parsed.headers));

    let mut response = Response::new(presence);
    *response.status_mut() = status;
    let newest = parsed.version == Some(1);
    *response.version_mut() = if newest { Version::HTTP_11 } else { Version::HTTP_10 };
    if let Some(reason) = parsed.reason.filter(|reason| Some(*reason) != status.canonical_reason())
        && let Ok(reason) = ReasonPhrase::try_from(reason.as_bytes())
    {
        response.extensions_mut().insert(reason);
    }
    *response.headers_mut() = fields;

    // Determine the body's framing, and whether the connection stays open.
    let body = body_decoder(&mut response, to_head)?;
    let keeps = keeps_connection_open(&response, &body);
    bytes.advance(length);
    Some(ParsedHead::Head(Box::new(ResponseHead { response, body, keeps, keep_alive })))
}

/// Chooses the decoder for the body (RFC 9112, section 6.3). Returns `None` if the framing is
/// ambiguous. Records a plain Content-Length, so that it is not checked again for the client.
fn body_decoder(response: &mut Response<HeaderPresence>, to_head: bool) -> Option<Decoder> {
    let status = response.status();
    let headers = response.headers();
    let presence = response.body();

    let never = status.is_informational()
        || status == StatusCode::NO_CONTENT
        || status == StatusCode::NOT_MODIFIED;
    if never || to_head {
        return Some(Decoder::NOTHING);
    }

    if presence.transfer_encoding {
        // Accept only `chunked` over HTTP/1.1. HTTP/1.0 has no chunks, and other codings were not
        // requested (RFC 9112, section 6.1).
        let chunked = response.version() == Version::HTTP_11 && headers::is_only_chunked(headers);
        return chunked.then(Decoder::chunked);
    }
    if presence.content_length {
        let (bytes, is_repeated) = headers::stated_length(headers)?;
        response.body_mut().plain_length = !is_repeated;
        return Some(Decoder::Length(bytes));
    }
    Some(Decoder::UntilClose)
}

/// Whether the connection stays open (RFC 9112, section 9.3).
fn keeps_connection_open(response: &Response<HeaderPresence>, body: &Decoder) -> bool {
    let presence = response.body();
    if response.status() == StatusCode::SWITCHING_PROTOCOLS || matches!(body, Decoder::UntilClose) {
        return false;
    }

    // Do not reuse the connection if both framing headers are present, because it is uncertain
    // where the next response begins (RFC 9112, section 6.1).
    if presence.transfer_encoding && presence.content_length {
        return false;
    }

    if !presence.connection {
        return response.version() == Version::HTTP_11;
    }
    let says = |token| headers::lists(response.headers(), &CONNECTION, token);
    !says("close") && (response.version() == Version::HTTP_11 || says("keep-alive"))
}

/// How many header fields can be parsed without allocating.
const USUAL_FIELDS: usize = 100;

#[cfg(test)]
mod tests {

    use super::*;
    use crate::transport::fields::headers::MAX_FIELDS;

    fn parsed(text: &str, to_head: bool) -> Option<(ParsedHead, usize)> {
        let mut bytes = Bytes::copy_from_slice(text.as_bytes());
        head(&mut bytes, to_head).map(|parsed| (parsed, bytes.len()))
    }

    fn complete_head(text: &str, to_head: bool) -> Option<(ResponseHead, usize)> {
        match parsed(text, to_head)? {
            (ParsedHead::Head(head), left) => Some((*head, left)),
            _ => panic!("{text:?} is no whole head"),
        }
    }

    #[test]
    fn response_head_determines_body_length_and_keep_alive() {
        let (one, zero) = ("HTTP/1.1 200 OK\r\n", "HTTP/1.0 200 OK\r\n");
        let cases = [
            (one, "content-length: 5\r\n", Some(5), true),
            (one, "content-length: 5, 5\r\n", Some(5), true),
            (one, "content-length: 5\r\ncontent-length: 5\r\n", Some(5), true),
            (one, "content-length: 5\r\nconnection: Close\r\n", Some(5), false),
            (one, "content-length: 5\r\nconnection: a\r\nconnection: b, close\r\n", Some(5), false),
            (one, "transfer-encoding: chunked\r\n", None, true),
            (one, "transfer-encoding: Chunked\r\ncontent-length: 5\r\n", None, false),
            (one, "", None, false),
            (zero, "content-length: 5\r\n", Some(5), false),
            (zero, "content-length: 5\r\nconnection: keep-alive\r\n", Some(5), true),
            (zero, "content-length: 5\r\nconnection: keep-alive, close\r\n", Some(5), false),
            ("HTTP/1.1 204 No Content\r\n", "content-length: 5\r\n", Some(0), true),
            ("HTTP/1.1 304 Not Modified\r\n", "content-length: 5\r\n", Some(0), true),
            ("HTTP/1.1 101 Switching Protocols\r\n", "upgrade: websocket\r\n", Some(0), false),
        ];

        for (line, fields, left, keeps) in cases {
            let (head, _) = complete_head(&format!("{line}{fields}\r\nrest"), false).unwrap();
            assert_eq!((head.body.left(), head.keeps), (left, keeps), "{line}{fields}");
        }

        let (head, left) =
            complete_head(&format!("{one}content-length: 5\r\n\r\nrest"), true).unwrap();
        assert_eq!((head.body.left(), head.keeps, left), (Some(0), true, 4), "an answer to HEAD");
    }

    #[test]
    fn content_length_is_canonical_only_if_single_and_valid() {
        for (fields, to_head, is_plain) in [
            ("content-length: 5\r\n", false, true),
            ("content-length: 5\r\nx: 1\r\nx: 2\r\n", false, true),
            ("content-length: 5, 5\r\n", false, false),
            ("content-length: 5\r\ncontent-length: 5\r\n", false, false),
            ("content-length: five\r\n", true, false),
        ] {
            let (head, _) =
                complete_head(&format!("HTTP/1.1 200 OK\r\n{fields}\r\n"), to_head).unwrap();
            assert_eq!(head.response.body().plain_length, is_plain, "{fields}");
        }
    }

    #[test]
    fn rejects_ambiguous_and_malformed_response_heads() {
        for bad in [
            "HTTP/1.1 200 OK\r\ncontent-length: 5\r\ncontent-length: 6\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: +5\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: 99999999999999999999\r\n\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: gzip\r\n\r\n",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: gzip, chunked\r\n\r\n",
            "HTTP/1.0 200 OK\r\ntransfer-encoding: chunked\r\n\r\n",
            "HTTP/1.1 200 OK\r\nx y: 1\r\n\r\n",
            "HTTP/1.1 200 OK\r\nx : 1\r\n\r\n",
            "HTTP/1.1 200 OK\r\nx: 1\r\n folded\r\n\r\n",
            "HTTP/1.1 200 OK\r\nx: 1\u{0}\r\n\r\n",
            "HTTP/1.1 099 Odd\r\n\r\n",
            "HTTP/2 200 OK\r\n\r\n",
            "SSH-2.0-x\r\n",
        ] {
            assert!(parsed(bad, false).is_none(), "{bad:?}");
        }

        let many = "x: 1\r\n".repeat(MAX_FIELDS + 1);
        let many = parsed(&format!("HTTP/1.1 200 OK\r\n{many}\r\n"), false);
        assert!(matches!(many, Some((ParsedHead::TooLarge, _))));
    }

    #[test]
    fn accepts_response_headers_up_to_count_limit() {
        for many in [USUAL_FIELDS, USUAL_FIELDS + 1, MAX_FIELDS] {
            let text = format!("HTTP/1.1 200 OK\r\n{}\r\nrest", "x: 1\r\n".repeat(many));
            let (head, left) = complete_head(&text, false).unwrap();
            assert_eq!((head.response.headers().len(), left), (many, 4));
            assert!(matches!(
                parsed(&text[..text.len() - 6], false),
                Some((ParsedHead::Partial, _))
            ));
        }
    }

    #[test]
    fn preserves_reason_phrase_after_interim_response() {
        let text = "HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\nHTTP/1.1 200 Fine\r\n\r\n";
        let mut bytes = Bytes::copy_from_slice(text.as_bytes());
        assert!(matches!(head(&mut bytes, false), Some(ParsedHead::Interim(_))));
        let Some(ParsedHead::Head(head)) = head(&mut bytes, false) else { panic!("no head") };
        let reason = head.response.extensions().get::<ReasonPhrase>().unwrap();
        assert_eq!(reason.as_bytes(), b"Fine");
        assert!(matches!(
            parsed("HTTP/1.1 200 OK\r\nx: 1\r\n", false),
            Some((ParsedHead::Partial, _))
        ));
    }
}
