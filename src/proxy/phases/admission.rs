//! Whether a request is accepted at all: checks of its head before any rule is looked at.

use std::sync::atomic::Ordering::Relaxed;

use http::header::{HeaderMap, MAX_FORWARDS};
use http::{Method, Version, request};

use crate::proxy::exchange::client::Client;
use crate::proxy::exchange::forwarded;
use crate::proxy::exchange::url::{self, BadRequest, RequestUrl};
use crate::proxy::exchange::worker::Worker;
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::header_presence::HeaderPresence;
use crate::proxy::transport::headers;

impl Worker {
    /// The URL that an acceptable request asks for.
    pub(crate) fn admit<'r>(
        &self,
        client: &Client,
        parts: &'r request::Parts,
        presence: HeaderPresence,
    ) -> Result<RequestUrl<'r>, Failure> {
        if self.shedding.refuses(&self.metrics.in_flight) {
            self.metrics.shed.fetch_add(1, Relaxed);
            return Err(Failure::Overloaded);
        }
        if parts.method == Method::CONNECT || parts.method == Method::TRACE {
            return Err(Failure::MethodRefused);
        }
        let bad = |why: BadRequest| Failure::BadRequest(why.as_str());
        if parts.version >= Version::HTTP_2 {
            url::http2(parts, presence).map_err(bad)?;
        }
        if presence.transfer_encoding && !headers::is_only_chunked(&parts.headers) {
            return Err(bad(BadRequest::BadTransferCoding));
        }
        let authority = url::authority(&parts.uri, &parts.headers, parts.version).map_err(bad)?;
        // A trusted proxy sends requests for the hosts of all its clients over one connection.
        let may_use = client.may_use_host(&authority.host) || client.gateway().is_trusted;
        if !may_use || !client.may_use_scheme(&parts.uri) {
            return Err(Failure::Misdirected);
        }
        let path = url::path(&parts.uri, &parts.method).map_err(bad)?;
        let been_passed_on = presence.via || presence.cdn_loop;
        if been_passed_on && headers::loops(&parts.headers, self.own.as_bytes()) {
            return Err(Failure::Loop);
        }
        let scheme = forwarded::scheme(parts, client);
        Ok(RequestUrl { scheme, authority, path, uri: &parts.uri })
    }
}

/// How many more proxies may pass on a request, capped at the largest number (RFC 9110, section
/// 7.6.2).
pub(crate) fn max_forwards(headers: &HeaderMap) -> Option<u32> {
    let value = headers.get(MAX_FORWARDS)?.as_bytes().trim_ascii();
    let is_number = !value.is_empty() && value.iter().all(u8::is_ascii_digit);
    let more =
        |number: u32, digit: &u8| number.saturating_mul(10).saturating_add(u32::from(digit - b'0'));
    is_number.then(|| value.iter().fold(0, more))
}
