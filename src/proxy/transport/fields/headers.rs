//! Header fields as an intermediary has to treat them (RFC 9110, sections 7.6 and 7.7; RFC 8586).
//!
//! Request headers are copied and never edited in place, so that each attempt starts from the
//! headers as they were received. Content-Length and Transfer-Encoding of a request are never
//! forwarded: `upstream::http1` and hyper write their own.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::StatusCode;
use http::header::{
    ALT_SVC, CONNECTION, CONTENT_LENGTH, COOKIE, DATE, Entry, FORWARDED, HOST, HeaderMap,
    HeaderName, HeaderValue, RETRY_AFTER, TRAILER, TRANSFER_ENCODING, VIA,
};
use tradewind_rules::filters::header_removal::remove_matching;
use tradewind_rules::filters::header_spelling::{begins_as, is_misread_as, is_read_as};

use crate::transport::fields::header_presence::HeaderPresence;
use crate::transport::fields::relay_headers::is_between_nodes;

/// Lists the proxies that a request has passed, for loop detection (RFC 8586).
pub(crate) const CDN_LOOP: HeaderName = HeaderName::from_static("cdn-loop");
pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// Reports how a proxy has handled a request (RFC 9209).
pub(crate) const PROXY_STATUS: HeaderName = HeaderName::from_static("proxy-status");
/// Identifies a request across all its hops.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
pub(crate) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
pub(crate) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const X_FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

#[inline]
pub(crate) fn is_hop_by_hop(name: &HeaderName) -> bool {
    // Matching on the text lets the compiler compare lengths first, which is faster than comparing
    // each `HeaderName`.
    matches!(
        name.as_str(),
        "connection"
            | "close"
            | "keep-alive"
            | "proxy-connection"
            | "proxy-authenticate"
            | "proxy-authorization"
            | "te"
            | "trailer"
            | "transfer-encoding"
            | "upgrade"
    )
}

/// Whether a received field is dropped because only this proxy may write it. Such fields frame the
/// message or describe the hops of the request.
///
/// This includes every spelling that a target may take for such a field.
#[inline]
fn is_replaced(name: &HeaderName) -> bool {
    let name = name.as_str();
    match name.as_bytes()[0] {
        b'x' => is_forwarding_header(name.as_bytes()) || is_misread_as(name, "x-request-id"),
        b'c' => is_read_as(name, "content-length") || is_misread_as(name, "cdn-loop"),
        b't' => is_read_as(name, "transfer-encoding") || is_between_nodes(name),
        b'h' => name == "host",
        b'f' => name == "forwarded",
        _ => false,
    }
}

/// Whether a target receives this field as the client has sent it, unless `Connection` names it or
/// a filter edits it.
pub(crate) fn is_passed_unchanged(name: &HeaderName) -> bool {
    let is_extended = [VIA, CDN_LOOP, REQUEST_ID, TRACEPARENT].contains(name);
    !is_extended && !is_replaced(name) && !is_hop_by_hop(name)
}

/// Whether a target may interpret this name as `X-Forwarded-*` or `X-Real-IP`.
pub(crate) fn is_forwarding_header(name: &[u8]) -> bool {
    begins_as(name, b"x-forwarded-") || name.len() == REAL_IP.len() && begins_as(name, REAL_IP)
}

/// Whether a forwarding header from a trusted proxy is forwarded. This applies to the headers that
/// this proxy does not write itself, such as X-Forwarded-Port, and only in their usual spelling.
///
/// X-Real-IP is never forwarded, because many proxies leave it as their client has sent it.
fn is_passed_from_trusted(name: &HeaderName) -> bool {
    let own = [X_FORWARDED_FOR, X_FORWARDED_PROTO, X_FORWARDED_HOST];
    name.as_str().starts_with("x-forwarded-") && !own.contains(name)
}

/// The header in which nginx reports the client's address.
const REAL_IP: &[u8] = b"x-real-ip";

/// Whether a field is forbidden in trailers, because it frames, routes, authenticates or describes
/// a message.
fn is_for_heads(name: &HeaderName) -> bool {
    let described = matches!(
        name.as_str(),
        "via"
            | "cdn-loop"
            | "authorization"
            | "content-encoding"
            | "content-type"
            | "content-range"
            | "cookie"
            | "set-cookie"
            | "expect"
    );
    described || is_replaced(name)
}

/// Returns the `grpc-status` field. gRPC messages have few fields, so a linear search is cheaper
/// than hashing.
pub(crate) fn grpc_status(fields: &HeaderMap) -> Option<&HeaderValue> {
    fields.iter().find_map(|(name, value)| (*name == GRPC_STATUS).then_some(value))
}

/// Whether a list field contains this token.
pub(crate) fn lists(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    headers.get_all(name).iter().any(|value| {
        value
            .as_bytes()
            .split(|b| *b == b',')
            .any(|it| it.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
    })
}

/// Whether `text` occurs in a value, whose other bytes need not be ASCII.
pub(crate) fn contains(value: &HeaderValue, text: &str) -> bool {
    memchr::memmem::find(value.as_bytes(), text.as_bytes()).is_some()
}

fn is_listed_in_connection(headers: &HeaderMap, name: &HeaderName) -> bool {
    lists(headers, &CONNECTION, name.as_str())
}

/// Whether Connection names fields that are not hop-by-hop by definition; usually it does not.
pub(crate) fn names_fields(headers: &HeaderMap) -> bool {
    let usual: [&[u8]; 3] = [b"keep-alive", b"close", b"te"];
    let is_usual = |said: &[u8]| usual.iter().any(|usual| said.eq_ignore_ascii_case(usual));
    headers.get_all(CONNECTION).iter().any(|said| !is_usual(said.as_bytes()))
}

/// The information in the forwarding headers of trusted proxies.
#[derive(Clone, Debug)]
pub(crate) struct TrustedForwarding {
    /// The client's address, which is the last hop before the trusted proxies. If there is no such
    /// hop, it is the first proxy's address.
    pub(crate) client: HeaderValue,
    pub(crate) client_address: IpAddr,
    pub(crate) scheme: &'static str,
    /// The X-Forwarded-For value for the target, including the hop before this node.
    pub(crate) forwarded_for: HeaderValue,
    /// The host that the client requested, if a proxy has sent X-Forwarded-Host.
    pub(crate) host: Option<HeaderValue>,
    /// The `Forwarded` value (RFC 7239) for the target, if the proxies have used that header and
    /// not X-Forwarded-For.
    pub(crate) forwarded: Option<HeaderValue>,
}

/// The values of the headers that this proxy adds to a request for a target.
pub(crate) struct HopHeaders<'a> {
    /// The address at the other end of the connection.
    pub(crate) client: &'a HeaderValue,
    /// The earlier hops, if the connection comes from a trusted proxy.
    pub(crate) trusted: Option<&'a TrustedForwarding>,
    /// The scheme that the client used.
    pub(crate) scheme: &'static str,
    /// The Host for the target.
    pub(crate) host: Option<&'a HeaderValue>,
    /// The Host that the client sent.
    pub(crate) received_host: Option<&'a HeaderValue>,
    /// This node's name in CDN-Loop.
    pub(crate) own: &'a HeaderValue,
    /// This node's entry in Via: the received protocol and the node's name.
    pub(crate) via: &'a HeaderValue,
    /// A generated request id, if the client sent none.
    pub(crate) request_id: Option<&'a HeaderValue>,
    /// The trace context that replaces the received `traceparent`.
    pub(crate) traceparent: Option<&'a HeaderValue>,
    /// The path prefix that the rule removes.
    pub(crate) removed_prefix: Option<&'a HeaderValue>,
}

/// Parses Max-Forwards, the number of further proxies that may forward the request (RFC 9110,
/// section 7.6.2). Saturates at `u32::MAX`.
pub(crate) fn max_forwards(headers: &HeaderMap) -> Option<u32> {
    let value = headers.get(http::header::MAX_FORWARDS)?.as_bytes().trim_ascii();
    let is_number = !value.is_empty() && value.iter().all(u8::is_ascii_digit);
    let more =
        |number: u32, digit: &u8| number.saturating_mul(10).saturating_add(u32::from(digit - b'0'));
    is_number.then(|| value.iter().fold(0, more))
}

/// A destination for the fields of a head.
pub(crate) trait FieldSink {
    fn add(&mut self, name: &HeaderName, value: &HeaderValue);
}

impl FieldSink for HeaderMap {
    fn add(&mut self, name: &HeaderName, value: &HeaderValue) {
        self.append(name.clone(), value.clone());
    }
}

/// Serialises fields in the HTTP/1.1 format (RFC 9112, section 5).
impl FieldSink for Vec<u8> {
    fn add(&mut self, name: &HeaderName, value: &HeaderValue) {
        let name = name.as_str().as_bytes();
        let value = value.as_bytes();
        self.extend_from_slice(name);
        self.extend_from_slice(b": ");
        self.extend_from_slice(value);
        self.extend_from_slice(b"\r\n");
    }
}

/// Writes the header fields for a target: the received end-to-end fields, and those of this proxy.
pub(crate) fn for_target(
    received: &HeaderMap,
    presence: HeaderPresence,
    hop: &HopHeaders<'_>,
    out: &mut impl FieldSink,
) {
    if let Some(host) = hop.host {
        out.add(&HOST, host);
    }

    // Copy the received fields, except those that are hop-by-hop or replaced.
    let names_fields = presence.connection && names_fields(received);
    for (name, value) in received {
        let passes = || {
            let replaced = hop.removed_prefix.is_some() && *name == X_FORWARDED_PREFIX;
            hop.trusted.is_some() && is_passed_from_trusted(name) && !replaced
        };
        let replaced = is_replaced(name) && !passes();
        let dropped = replaced
            || presence.hop_by_hop && is_hop_by_hop(name)
            || names_fields && is_listed_in_connection(received, name)
            || hop.traceparent.is_some() && *name == TRACEPARENT;
        if !dropped {
            out.add(name, value);
        }
    }

    // Add the forwarding headers of this proxy.
    out.add(&VIA, hop.via);
    out.add(&CDN_LOOP, hop.own);
    out.add(&X_FORWARDED_FOR, hop.trusted.map_or(hop.client, |trusted| &trusted.forwarded_for));
    out.add(&X_FORWARDED_PROTO, &HeaderValue::from_static(hop.scheme));
    if let Some(forwarded) = hop.trusted.and_then(|trusted| trusted.forwarded.as_ref()) {
        out.add(&FORWARDED, forwarded);
    }
    if let Some(host) = hop.trusted.and_then(|trusted| trusted.host.as_ref()).or(hop.received_host)
    {
        out.add(&X_FORWARDED_HOST, host);
    }
    if let Some(prefix) = hop.removed_prefix {
        out.add(&X_FORWARDED_PREFIX, prefix);
    }

    if let Some(id) = hop.request_id {
        out.add(&REQUEST_ID, id);
    }
    if let Some(context) = hop.traceparent {
        out.add(&TRACEPARENT, context);
    }
}

/// Joins a cookie that was split into several fields (RFC 9113, section 8.2.3).
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    if headers.len() == headers.keys_len() {
        return;
    }
    let Entry::Occupied(mut crumbs) = headers.entry(COOKIE) else { return };
    // Leave malformed values unjoined, so that the later check still finds them and refuses the
    // request.
    if crumbs.iter().any(has_surrounding_whitespace) {
        return;
    }

    let mut whole =
        Vec::with_capacity(crumbs.iter().map(|crumb| crumb.len() + 2).sum::<usize>() - 2);
    for (index, crumb) in crumbs.iter().filter(|crumb| !crumb.is_empty()).enumerate() {
        if index > 0 {
            whole.extend_from_slice(b"; ");
        }
        whole.extend_from_slice(crumb.as_bytes());
    }

    // Joining valid values always gives a valid value.
    if let Ok(whole) = HeaderValue::from_maybe_shared(Bytes::from(whole)) {
        crumbs.insert(whole);
    }
}

/// Whether any value begins or ends with whitespace. That is malformed in HTTP/2 (RFC 9113, section
/// 8.2.1), and in HTTP/1.1 the whitespace would not belong to the value.
pub(crate) fn have_surrounding_whitespace(fields: &HeaderMap) -> bool {
    fields.values().any(has_surrounding_whitespace)
}

#[inline]
fn has_surrounding_whitespace(value: &HeaderValue) -> bool {
    matches!(value.as_bytes(), [b' ' | b'\t', ..] | [.., b' ' | b'\t'])
}

/// Trims the whitespace around all values, as an HTTP/1.1 parser does. gRPC servers leave such
/// whitespace in their error messages.
pub(crate) fn trim_values(fields: &mut HeaderMap) {
    for value in fields.values_mut() {
        let trimmed = value.as_bytes().trim_ascii();
        if trimmed.len() < value.len()
            && let Ok(trimmed) = HeaderValue::from_bytes(trimmed)
        {
            *value = trimmed;
        }
    }
}

/// Removes from trailers the fields that are allowed only in a head (RFC 9110, section 6.5.1), and
/// those in `named`, in any spelling.
pub(crate) fn for_trailers(trailers: &mut HeaderMap, named: &[HeaderName]) {
    remove_matching(trailers, |name| {
        let is_named = named.iter().any(|named| is_read_as(name.as_str(), named.as_str()));
        is_hop_by_hop(name) || is_for_heads(name) || is_named
    });
}

/// Returns the field names that Connection declares hop-by-hop, for both head and trailers (RFC
/// 9110, section 7.6.1). Usually there are none.
pub(crate) fn named_by_connection(
    headers: &HeaderMap,
    presence: HeaderPresence,
) -> Vec<HeaderName> {
    if !presence.connection || !names_fields(headers) {
        return Vec::new();
    }
    members(headers, &CONNECTION).filter_map(|name| HeaderName::from_bytes(name).ok()).collect()
}

/// The trailers that a message announces, without those that are never passed on.
pub(crate) fn names_of_trailers(headers: &HeaderMap) -> Vec<HeaderName> {
    members(headers, &TRAILER)
        .filter_map(|name| HeaderName::from_bytes(name).ok())
        .filter(|name| {
            !is_hop_by_hop(name) && !is_for_heads(name) && !is_listed_in_connection(headers, name)
        })
        .collect()
}

/// The value of Trailer for these names. HTTP/1.1 recipients may ignore trailers that were not
/// announced (RFC 9110, section 6.6.2).
pub(crate) fn announcement(names: &[HeaderName]) -> Option<HeaderValue> {
    if names.is_empty() {
        return None;
    }

    let names: Vec<&str> = names.iter().map(HeaderName::as_str).collect();
    HeaderValue::from_bytes(names.join(", ").as_bytes()).ok()
}

/// How a response is framed for the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Framing {
    /// Whether Content-Length is passed on.
    has_length: bool,
    /// Whether Content-Length repeats its number.
    repeats_length: bool,
}

impl Framing {
    /// A head without a body.
    pub(crate) const NONE: Framing = Framing { has_length: false, repeats_length: false };
}

/// Determines how a response is framed. Returns `None` if the response cannot be forwarded, because
/// it has a transfer coding that was not requested (RFC 9112, section 6.1) or a length that is not
/// a single number.
pub(crate) fn framing(
    status: StatusCode,
    headers: &HeaderMap,
    presence: HeaderPresence,
) -> Option<Framing> {
    let coded = presence.transfer_encoding;
    let sized = presence.content_length;
    if coded && !is_only_chunked(headers) {
        return None;
    }

    // A transfer coding overrides the length (RFC 9112, section 6.3), and a 204 has no length (RFC
    // 9110, section 8.6).
    let has_length = sized && !coded && status != StatusCode::NO_CONTENT;
    let repeats_length = has_length && !presence.plain_length && length(headers)?.1;
    Some(Framing { has_length, repeats_length })
}

/// Whether Transfer-Encoding is absent or exactly `chunked` (RFC 9112, section 6.1).
pub(crate) fn is_only_chunked(headers: &HeaderMap) -> bool {
    let mut codings = headers.get_all(TRANSFER_ENCODING).iter();
    let Some(coding) = codings.next() else { return true };
    coding.as_bytes().eq_ignore_ascii_case(b"chunked") && codings.next().is_none()
}

/// Parses Content-Length, which may repeat the same number. Returns `None` if the field is missing
/// or is not a single number.
pub(crate) fn content_length(headers: &HeaderMap) -> Option<u64> {
    stated_length(headers).map(|(bytes, _)| bytes)
}

/// Like `content_length`, but also returns whether the number is repeated.
pub(crate) fn stated_length(headers: &HeaderMap) -> Option<(u64, bool)> {
    let (digits, is_repeated) = length(headers)?;
    let bytes = digits.iter().try_fold(0_u64, |number, digit| {
        number.checked_mul(10)?.checked_add(u64::from(digit - b'0'))
    })?;
    Some((bytes, is_repeated))
}

/// Returns the digits of Content-Length, and whether they are repeated. Returns `None` if the field
/// is not a single number (RFC 9112, section 6.3). For a response to HEAD, this is the only check
/// of the field.
fn length(headers: &HeaderMap) -> Option<(&[u8], bool)> {
    let is_number = |said: &[u8]| !said.is_empty() && said.iter().all(u8::is_ascii_digit);
    let line = headers.get(CONTENT_LENGTH)?.as_bytes();
    let has_repeated_fields = headers.len() > headers.keys_len();
    if !has_repeated_fields && is_number(line) {
        return Some((line, false));
    }

    let mut said = members(headers, &CONTENT_LENGTH);
    let first = said.next().filter(|first| is_number(first))?;
    let mut repeats = false;
    for other in said {
        if other != first {
            return None;
        }
        repeats = true;
    }
    Some((first, repeats))
}

/// The members of a list field, over all its lines.
pub(crate) fn members<'h>(
    headers: &'h HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'h [u8]> + use<'h> {
    let lines = headers.get_all(name).iter().map(HeaderValue::as_bytes);
    lines.flat_map(|line| line.split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

/// Returns the delay that the Retry-After field of a 503 response asks for.
pub(crate) fn retry_after(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    if status != StatusCode::SERVICE_UNAVAILABLE {
        return None;
    }

    let said = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = said.parse() {
        return Some(Duration::from_secs(seconds));
    }

    let until = httpdate::parse_http_date(said).ok()?;
    // The delay is measured against the target's own clock if the response has a Date.
    let date =
        headers.get(DATE).and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
    let now = date.unwrap_or_else(SystemTime::now);
    Some(until.duration_since(now).unwrap_or_default())
}

/// Prepares response headers for the client. Removes the hop-by-hop fields, the fields that
/// Connection names, the target's Alt-Svc, and framing fields that do not apply to the client.
pub(crate) fn for_client(
    headers: &mut HeaderMap,
    presence: HeaderPresence,
    named: &[HeaderName],
    framing: Framing,
) {
    // Remove the fields that `Connection` names, except `Content-Length`, which hyper needs for the
    // framing.
    for name in named.iter().filter(|name| **name != CONTENT_LENGTH) {
        headers.remove(name);
    }
    if presence.alt_svc {
        // Alt-Svc names ports of the target, which a client would look for at this node (RFC 7838).
        headers.remove(ALT_SVC);
    }

    // Remove the hop-by-hop fields, but announce the trailers again.
    if presence.hop_by_hop {
        let trailers =
            if framing.has_length { None } else { announcement(&names_of_trailers(headers)) };
        remove_matching(headers, is_hop_by_hop);
        if let Some(trailers) = trailers {
            headers.insert(TRAILER, trailers);
        }
    }

    // Keep `Content-Length` only if it applies, and only once.
    if !framing.has_length {
        if presence.content_length {
            headers.remove(CONTENT_LENGTH);
        }
    } else if framing.repeats_length {
        let once = members(headers, &CONTENT_LENGTH).next().map(HeaderValue::from_bytes);
        if let Some(Ok(once)) = once {
            headers.insert(CONTENT_LENGTH, once);
        }
    }
}

/// The largest request head.
pub(crate) const REQUEST_HEAD_BYTES: u32 = 64 << 10;
/// The largest response head.
pub(crate) const RESPONSE_HEAD_BYTES: usize = 128 << 10;
/// The maximum number of fields in a head. `HeaderMap` panics beyond 6,553 names with colliding
/// hashes, so the limit is below that. A head of 64 KiB exceeds it only with fields shorter than 11
/// bytes.
pub(crate) const MAX_FIELDS: usize = 6_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_cookies_skips_empty_and_malformed_values() {
        for (last, joined) in [("b=2", "a=1; b=2"), ("", "a=1"), (" b=2", "a=1")] {
            let mut fields = map(&[("cookie", "a=1"), ("cookie", last)]);
            join_cookies(&mut fields);
            assert_eq!(fields[COOKIE], joined);
            assert_eq!(have_surrounding_whitespace(&fields), last.starts_with(' '));
        }
    }

    fn map(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            map.append(*name, HeaderValue::from_static(value));
        }
        map
    }

    fn hop<'a>(value: &'a HeaderValue, host: &'a HeaderValue) -> HopHeaders<'a> {
        HopHeaders {
            client: value,
            trusted: None,
            scheme: "http",
            host: Some(host),
            received_host: Some(value),
            own: value,
            via: value,
            request_id: Some(value),
            traceparent: None,
            removed_prefix: None,
        }
    }

    #[test]
    fn strips_hop_by_hop_and_untrusted_forwarding_headers() {
        let own = HeaderValue::from_static("fra1");
        let received = map(&[
            ("host", "shop.example"),
            ("connection", "close, X-Secret"),
            ("x-secret", "1"),
            ("keep-alive", "5"),
            ("te", "trailers"),
            ("transfer-encoding", "chunked"),
            ("content-length", "5"),
            ("upgrade", "h2c"),
            ("forwarded", "for=1.2.3.4"),
            ("x-forwarded-for", "1.2.3.4"),
            ("x_forwarded-for", "1.2.3.4"),
            ("x-forwarded-port", "443"),
            ("x-forwarded-prefix", "/evil"),
            ("x-real-ip", "1.2.3.4"),
            ("x_real_ip", "1.2.3.4"),
            ("x-real-ips", "1"),
            ("accept", "*/*"),
        ]);
        let (host, mut out) = (HeaderValue::from_static("shop.internal"), HeaderMap::new());

        for_target(&received, HeaderPresence::of(&received), &hop(&own, &host), &mut out);

        for gone in ["connection", "x-secret", "keep-alive", "te", "transfer-encoding"] {
            assert!(!out.contains_key(gone), "{gone}");
        }
        for gone in ["content-length", "upgrade", "forwarded", "x_forwarded-for"] {
            assert!(!out.contains_key(gone), "{gone}");
        }
        for gone in ["x-forwarded-port", "x-forwarded-prefix", "x-real-ip", "x_real_ip"] {
            assert!(!out.contains_key(gone), "clients can send anything: {gone}");
        }

        assert_eq!(out["x-real-ips"], "1");
        assert_eq!(out["accept"], "*/*");
        assert_eq!(out["host"], "shop.internal");
        assert_eq!(out["x-forwarded-for"], "fra1", "the received value is not trusted");
        assert_eq!(out["x-forwarded-host"], "fra1");
    }

    #[test]
    fn parses_retry_after_as_seconds_or_date() {
        let wait = |fields: &[(&'static str, &'static str)]| {
            retry_after(StatusCode::SERVICE_UNAVAILABLE, &map(fields)).map(|wait| wait.as_secs())
        };
        let date = ("date", "Tue, 15 Nov 1994 08:12:31 GMT");

        assert_eq!(wait(&[("retry-after", "120")]), Some(120));
        for (until, seconds) in [
            ("Tue, 15 Nov 1994 08:14:31 GMT", Some(120)),
            ("Tuesday, 15-Nov-94 08:14:31 GMT", Some(120)),
            ("Tue, 15 Nov 1994 08:10:00 GMT", Some(0)),
            ("in a while", None),
            ("-1", None),
        ] {
            assert_eq!(wait(&[date, ("retry-after", until)]), seconds, "RFC 9110 10.2.3: {until}");
        }

        let long = wait(&[("retry-after", "Fri, 31 Dec 9999 23:59:59 GMT")]).unwrap();
        assert!(long > 1 << 30, "by this machine's clock: {long}");
        assert_eq!(wait(&[("retry-after", "Tue, 15 Nov 1994 08:14:31 GMT")]), Some(0));
    }

    #[test]
    fn forwarding_headers_are_stripped_from_trailers() {
        let mut trailers = map(&[
            ("x-forwarded-for", "6.6.6.6"),
            ("x_forwarded_for", "6.6.6.6"),
            ("content_length", "7"),
            ("transfer_encoding", "chunked"),
            ("forwarded", "for=6.6.6.6"),
            ("via", "1.1 a"),
            ("cdn-loop", "a"),
            ("x-checksum", "7"),
        ]);
        for_trailers(&mut trailers, &[]);
        assert_eq!(trailers, map(&[("x-checksum", "7")]));
        let announced = map(&[("trailer", "X-Forwarded-For, X-Checksum, Via")]);
        assert_eq!(names_of_trailers(&announced), ["x-checksum"]);
    }
}
