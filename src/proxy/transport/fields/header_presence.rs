//! Finds out which of the header fields that the proxy evaluates are present in a head. One pass
//! over all names replaces a look-up per field. The values are not examined.

use http::header::{
    ACCEPT, ALT_SVC, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_LOCATION, COOKIE,
    HeaderMap, IF_MATCH, IF_NONE_MATCH, LOCATION, REFRESH, SET_COOKIE, TE, TRANSFER_ENCODING,
    UPGRADE, VIA, WWW_AUTHENTICATE,
};
use http::{Version, request};

use crate::transport::fields::headers;

/// Which header fields are present.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeaderPresence {
    pub(crate) accept: bool,
    pub(crate) alt_svc: bool,
    pub(crate) authorization: bool,
    pub(crate) cdn_loop: bool,
    pub(crate) connection: bool,
    pub(crate) content_length: bool,
    pub(crate) cookie: bool,
    /// If-Match, If-None-Match, or the If of WebDAV.
    pub(crate) entity_tags: bool,
    /// Location, Content-Location or Refresh.
    pub(crate) location: bool,
    pub(crate) request_id: bool,
    pub(crate) set_cookie: bool,
    pub(crate) te: bool,
    pub(crate) traceparent: bool,
    pub(crate) transfer_encoding: bool,
    pub(crate) upgrade: bool,
    pub(crate) via: bool,
    pub(crate) www_authenticate: bool,
    /// Any hop-by-hop field.
    pub(crate) hop_by_hop: bool,
    /// Whether a parser has found Content-Length to be one number, which is stated only once. `of`
    /// never sets this.
    pub(crate) plain_length: bool,
}

impl HeaderPresence {
    /// Scans the fields of a request. Also joins a `Cookie` field that HTTP/2 or HTTP/3 has split.
    pub(crate) fn of_request(parts: &mut request::Parts) -> HeaderPresence {
        let presence = HeaderPresence::of(&parts.headers);
        if presence.cookie && parts.version >= Version::HTTP_2 {
            headers::join_cookies(&mut parts.headers);
        }
        presence
    }

    pub(crate) fn of(fields: &HeaderMap) -> HeaderPresence {
        let mut presence = HeaderPresence::default();

        for name in fields.keys() {
            match *name {
                ACCEPT => presence.accept = true,
                ALT_SVC => presence.alt_svc = true,
                AUTHORIZATION => presence.authorization = true,
                CONTENT_LENGTH => presence.content_length = true,
                COOKIE => presence.cookie = true,
                IF_MATCH | IF_NONE_MATCH => presence.entity_tags = true,
                LOCATION | CONTENT_LOCATION | REFRESH => presence.location = true,
                SET_COOKIE => presence.set_cookie = true,
                VIA => presence.via = true,
                WWW_AUTHENTICATE => presence.www_authenticate = true,
                CONNECTION => {
                    presence.connection = true;
                    presence.hop_by_hop = true;
                }
                TRANSFER_ENCODING => {
                    presence.transfer_encoding = true;
                    presence.hop_by_hop = true;
                }
                TE => {
                    presence.te = true;
                    presence.hop_by_hop = true;
                }
                UPGRADE => {
                    presence.upgrade = true;
                    presence.hop_by_hop = true;
                }
                _ => match name.as_str() {
                    "cdn-loop" => presence.cdn_loop = true,
                    "x-request-id" => presence.request_id = true,
                    "traceparent" => presence.traceparent = true,
                    "if" => presence.entity_tags = true,
                    _ => presence.hop_by_hop |= headers::is_hop_by_hop(name),
                },
            }
        }

        presence
    }
}

#[cfg(test)]
mod tests {
    use http::header::{HeaderName, HeaderValue};

    use super::*;

    #[test]
    fn header_scan_detects_well_known_headers() {
        let of = |name: &str| {
            let name: HeaderName = name.parse().unwrap();
            HeaderPresence::of(&[(name, HeaderValue::from_static("1"))].into_iter().collect())
        };

        let none = HeaderPresence::default();
        let hop = HeaderPresence { hop_by_hop: true, ..none };
        let cases = [
            ("x-other", none),
            ("accept", HeaderPresence { accept: true, ..none }),
            ("alt-svc", HeaderPresence { alt_svc: true, ..none }),
            ("authorization", HeaderPresence { authorization: true, ..none }),
            ("cdn-loop", HeaderPresence { cdn_loop: true, ..none }),
            ("Connection", HeaderPresence { connection: true, ..hop }),
            ("content-length", HeaderPresence { content_length: true, ..none }),
            ("cookie", HeaderPresence { cookie: true, ..none }),
            ("if-match", HeaderPresence { entity_tags: true, ..none }),
            ("location", HeaderPresence { location: true, ..none }),
            ("content-location", HeaderPresence { location: true, ..none }),
            ("set-cookie", HeaderPresence { set_cookie: true, ..none }),
            ("x-request-id", HeaderPresence { request_id: true, ..none }),
            ("transfer-encoding", HeaderPresence { transfer_encoding: true, ..hop }),
            ("upgrade", HeaderPresence { upgrade: true, ..hop }),
            ("via", HeaderPresence { via: true, ..none }),
            ("www-authenticate", HeaderPresence { www_authenticate: true, ..none }),
            ("keep-alive", hop),
            ("proxy-connection", hop),
            ("te", HeaderPresence { te: true, ..hop }),
            ("trailer", hop),
        ];

        for (name, presence) in cases {
            assert_eq!(of(name), presence, "{name}");
        }
    }
}
