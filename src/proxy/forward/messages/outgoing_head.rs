//! Builds the request head that is sent to a target, in HTTP/1.1 or HTTP/2.

use http::header::{CONTENT_LENGTH, HOST, HeaderMap, HeaderValue, MAX_FORWARDS, TE, TRAILER};
use http::{Method, Request};
use http_body::Body;
use tokio::time::Instant;

use crate::exchange::Exchange;
use crate::forward::attempt::TargetAttempt;
use crate::forward::grpc_retry;
use crate::forward::target_path::TargetPath;
use crate::routes::relay_routes::settings_digest;
use crate::routes::route_targets::RouteTargets;
use crate::transport::bodies::body::RequestBody;
use crate::transport::fields::headers::{FieldSink, HopHeaders};
use crate::transport::fields::{headers, parent_headers, relay_headers};
use crate::upstream::head_size::HeadSize;
use crate::upstream::http1::request;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::http2;

impl TargetAttempt<'_> {
    /// Writes the head for an HTTP/1.1 target, without the fields that frame the body.
    pub(crate) fn write_head(&self, exchange: &Exchange, out: &mut Vec<u8>) {
        let parts = &exchange.parts;
        request::line(&parts.method, &exchange.outgoing.uri, out);

        let filters = &self.route.payload.policy.filters.request;
        let is_direct = matches!(self.path, TargetPath::Direct);
        let edited = !filters.is_empty() || parts.method == Method::OPTIONS || !is_direct;
        if edited {
            request::fields(&self.fields(exchange), out);
        } else {
            // Most requests need no edits, so their fields are written without building a map.
            self.write_unedited_fields(exchange, out);
        }

        if self.carries_tunnel(exchange) {
            exchange.upgrade.announce(|name, value| out.add(&name, &value));
        } else if exchange.presence.te && headers::lists(&parts.headers, &TE, "trailers") {
            // Support for trailers is announced hop by hop (RFC 9110, section 10.1.4).
            out.extend_from_slice(b"connection: te\r\nte: trailers\r\n");
        }
    }

    /// Returns the target's own name, for use as `Host` when `outgoing.host` is `None`.
    #[cold]
    fn own_host(&self, exchange: &Exchange) -> Option<HeaderValue> {
        let endpoint = &self.target().endpoint;
        let is_by_rule =
            self.route.payload.policy.forwarding.sends_target_host || exchange.mirrored.is_some();
        let host = if is_by_rule { endpoint.own_host() } else { endpoint.authority() };
        HeaderValue::from_bytes(host.as_bytes()).ok()
    }

    fn write_unedited_fields(&self, exchange: &Exchange, out: &mut impl FieldSink) {
        let own = if exchange.outgoing.host.is_none() { self.own_host(exchange) } else { None };

        if let Some(mirrored) = &exchange.mirrored {
            let host = exchange.outgoing.host.as_ref().or(own.as_ref());
            if let Some(host) = host {
                out.add(&HOST, host);
            }
            for (name, value) in mirrored.fields.iter() {
                out.add(name, value);
            }
            return;
        }

        let traceparent = exchange.trace.as_ref().and_then(|trace| trace.traceparent());
        if let TargetPath::Relayed = self.path {
            let host = exchange.outgoing.host.as_ref().or(own.as_ref());
            return relay_headers::pass_on(
                &exchange.parts.headers,
                host,
                traceparent.as_ref(),
                out,
            );
        }

        write_fields(exchange, own.as_ref(), traceparent.as_ref(), out);

        // Without this header, the target would probably ask for the same instance again.
        if let Some(preferred) = exchange.instance()
            && !preferred.matches(self.upstream())
            && let Some(replay) = exchange.replay_headers()
            && let Ok(name) = HeaderValue::from_bytes(preferred.name.as_bytes())
        {
            out.add(&replay.unavailable, &name);
        }
    }

    /// Returns all header fields for the target, except the fields that frame the body.
    pub(crate) fn fields(&self, exchange: &Exchange) -> HeaderMap {
        let mut out = HeaderMap::with_capacity(exchange.parts.headers.len() + 8);
        self.write_unedited_fields(exchange, &mut out);
        if let TargetPath::Relayed = self.path {
            return out;
        }

        if exchange.parts.method == Method::OPTIONS
            && let Some(left) = headers::max_forwards(&exchange.parts.headers)
        {
            out.insert(MAX_FORWARDS, HeaderValue::from(left.saturating_sub(1)));
        }

        // Apply the rule's filters, and then the edits for the target's group.
        let filters = &self.route.payload.policy.filters.request;
        exchange.edit(filters, &mut out);
        for (group, edits) in filters.applying(&exchange.input).filter_map(|it| it.for_group()) {
            if self.route.target(self.index).group.as_deref() == Some(group) {
                edits.edit(&mut out, &exchange.received());
            }
        }

        // Add the headers for a relay or a parent.
        if let Some(fields) = self.relay_fields(exchange) {
            // Remove relay headers that filters or authentication have set, so that they cannot
            // choose where a relay sends the request.
            relay_headers::remove_all(&mut out);
            out.extend(fields);
            if let (TargetPath::Parent(_), Some(request)) = (&self.path, &exchange.parent) {
                out.insert(parent_headers::CACHE, request.cache.clone());
                out.insert(parent_headers::PURGED, request.purged.clone());
            }
        }

        out
    }

    /// Returns the headers of the relay protocol, if the request goes to a relay or a parent.
    fn relay_fields(
        &self,
        exchange: &Exchange,
    ) -> Option<impl Iterator<Item = (http::HeaderName, HeaderValue)>> {
        let (TargetPath::Relay(_) | TargetPath::Parent(_)) = &self.path else { return None };

        let millis = |end: Instant| end.saturating_duration_since(Instant::now()).as_millis();
        let mut deadline = millis(exchange.head_deadline(self.progress.moved())).to_string();
        if let Some(until) = exchange.deadline {
            deadline.push_str(&format!(" {}", millis(until)));
        }

        let settings = format!("{:x}", settings_digest(self.route, self.index));
        let repeatable = if self.is_repeatable { "1" } else { "0" };
        let tag = Some(exchange.replica_tag.get().0).filter(|tag| *tag > 0);
        let replay = self.route.payload.policy.replay_headers();
        let optional = [
            replay.map(|it| (relay_headers::REPLAY, it.response.clone().into())),
            tag.map(|tag| (relay_headers::REPLICA, tag.into())),
            exchange.hash_key.map(|key| (relay_headers::KEY, key.into())),
        ];

        let fields = [
            (relay_headers::TARGET, HeaderValue::from_bytes(self.target().text.as_bytes()).ok()?),
            (relay_headers::RULE, HeaderValue::from_bytes(self.route.id.as_str().as_bytes()).ok()?),
            (relay_headers::SETTINGS, HeaderValue::from_bytes(settings.as_bytes()).ok()?),
            (relay_headers::DEADLINE, HeaderValue::from_bytes(deadline.as_bytes()).ok()?),
            (relay_headers::REPEATABLE, HeaderValue::from_static(repeatable)),
        ];
        Some(fields.into_iter().chain(optional.into_iter().flatten()))
    }

    /// Builds the request for an HTTP/2 target. Also returns the size of its head, if that is
    /// unusually large.
    pub(crate) fn http2_request(
        &self,
        exchange: &Exchange,
        body: RequestBody,
    ) -> (Request<RequestBody>, Option<HeadSize>) {
        let received = &exchange.parts.headers;
        let mut out = self.fields(exchange);
        grpc_retry::edit_request(exchange, &mut out);

        match BodyFraming::of(&body, received, exchange.presence) {
            BodyFraming::Length(0) if body.is_end_stream() => {
                out.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
            }
            BodyFraming::Chunks(trailers) => {
                if let Some(trailers) = headers::announcement(&trailers) {
                    out.insert(TRAILER, trailers);
                }
            }
            // The HTTP/2 exchange adds Content-Length itself.
            BodyFraming::Length(_) | BodyFraming::Nothing => {}
        }

        let mut request = Request::new(body);
        *request.method_mut() = exchange.parts.method.clone();
        *request.uri_mut() = exchange.outgoing.uri.clone();
        *request.headers_mut() = out;
        let scheme = self.target().endpoint.address.scheme;
        let large_head = http2::rewrite(&mut request, received, scheme);
        (request, large_head)
    }
}

/// Returns the fields that any target of the rule would receive. The cache and mirrors use them.
pub(crate) fn outgoing_fields(exchange: &Exchange) -> HeaderMap {
    let mut out = HeaderMap::with_capacity(exchange.parts.headers.len() + 8);
    write_fields(exchange, None, None, &mut out);
    if let Some(filters) = exchange.filters() {
        exchange.edit(&filters.request, &mut out);
    }
    out
}

/// Writes the fields of a client's request before the filters edit them. `own_host` is the target's
/// authority, for a request without a host.
#[inline]
fn write_fields(
    exchange: &Exchange,
    own_host: Option<&HeaderValue>,
    traceparent: Option<&HeaderValue>,
    out: &mut impl FieldSink,
) {
    let hop = HopHeaders {
        client: exchange.client.text(),
        trusted: exchange.trusted.as_deref(),
        scheme: exchange.scheme(),
        host: exchange.outgoing.host.as_ref().or(own_host),
        received_host: exchange.stored_url.authority.as_ref(),
        own: &exchange.worker.own,
        via: exchange.worker.via(exchange.parts.version),
        request_id: exchange.generated_id.as_ref(),
        traceparent,
        removed_prefix: exchange.outgoing.removed_prefix.as_deref(),
    };

    headers::for_target(&exchange.parts.headers, exchange.presence, &hop, out);
    for (name, value) in &exchange.added_headers {
        out.add(name, value);
    }
}
