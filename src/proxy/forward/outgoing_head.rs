//! The head of a request as its target sees it, in HTTP/1.1 and in HTTP/2.

use http::header::{CONTENT_LENGTH, HeaderMap, HeaderValue, MAX_FORWARDS, TE, TRAILER};
use http::{Method, Request};
use http_body::Body;

use crate::proxy::exchange::context::RequestContext;
use crate::proxy::exchange::filters;
use crate::proxy::exchange::forwarded;
use crate::proxy::forward::attempt::TargetAttempt;
use crate::proxy::forward::way::Way;
use crate::proxy::phases::admission::max_forwards;
use crate::proxy::transport::body::RequestBody;
use crate::proxy::transport::headers::{self, AddedFields, Fields, Hop};
use crate::proxy::transport::relay_headers;
use crate::proxy::upstream::http1::request::{self, BodyFraming};
use crate::proxy::upstream::http2;

impl TargetAttempt<'_> {
    /// Writes the head for a target of HTTP/1.1, without the fields that frame the body.
    pub(crate) fn write_head(&self, context: &RequestContext<'_>, out: &mut Vec<u8>) {
        let parts = &context.parts;
        request::line(&parts.method, &context.url.uri, out);
        let filters = &self.route.payload.policy.filters.request;
        let is_direct = matches!(self.way, Way::Direct);
        let edited = !filters.is_empty() || parts.method == Method::OPTIONS || !is_direct;
        if edited {
            request::fields(&self.fields(context), out);
        } else {
            // Most requests need no further look-up.
            self.for_target(context, out);
        }
        if self.carries_tunnel(context) {
            context.upgrade.announce(|name, value| out.add(&name, &value));
        } else if context.presence.te && headers::lists(&parts.headers, &TE, "trailers") {
            // That trailers are accepted is said hop by hop (RFC 9110, section 10.1.4).
            out.extend_from_slice(b"connection: te\r\nte: trailers\r\n");
        }
    }

    fn for_target(&self, context: &RequestContext<'_>, out: &mut impl Fields) {
        let own = if context.url.host.is_none() {
            HeaderValue::try_from(self.target().endpoint.authority()).ok()
        } else {
            None
        };
        let traceparent = context.trace.as_ref().and_then(|trace| trace.traceparent());
        if let Way::Relayed = self.way {
            let host = context.url.host.as_ref().or(own.as_ref());
            return relay_headers::pass_on(&context.parts.headers, host, traceparent.as_ref(), out);
        }
        let hop = Hop {
            client: context.client.text(),
            trusted: forwarded::of(context.parts),
            scheme: forwarded::scheme(context.parts, context.client),
            host: context.url.host.as_ref().or(own.as_ref()),
            received_host: context.url.received_host.as_ref(),
            own: &self.worker.own,
            via: self.worker.via(context.parts.version),
            request_id: context.request_id,
            traceparent: traceparent.as_ref(),
            removed_prefix: context.url.removed_prefix.as_deref(),
        };
        headers::for_target(&context.parts.headers, context.presence, &hop, out);
        if let Some(AddedFields(added)) = context.parts.extensions.get() {
            added.iter().for_each(|(name, value)| out.add(name, value));
        }
    }

    /// All fields for the target, without those that frame the body.
    pub(crate) fn fields(&self, context: &RequestContext<'_>) -> HeaderMap {
        let mut out = HeaderMap::with_capacity(context.parts.headers.len() + 8);
        self.for_target(context, &mut out);
        if let Way::Relayed = self.way {
            return out;
        }
        if context.parts.method == Method::OPTIONS
            && let Some(left) = max_forwards(&context.parts.headers)
        {
            out.insert(MAX_FORWARDS, HeaderValue::from(left.saturating_sub(1)));
        }
        let filters = &self.route.payload.policy.filters.request;
        filters::edit(filters, context.input, &mut out, context.parts, context.client);
        if let Some(fields) = self.relay_fields(context) {
            // Neither a filter nor a login may say where the request goes.
            relay_headers::remove_all(&mut out);
            out.extend(fields);
        }
        out
    }

    /// The request for a target of HTTP/2.
    pub(crate) fn http2_request(
        &self,
        context: &RequestContext<'_>,
        body: RequestBody,
    ) -> Request<RequestBody> {
        let received = &context.parts.headers;
        let mut out = self.fields(context);
        match BodyFraming::of(&body, received, context.presence) {
            BodyFraming::Length(0) if body.is_end_stream() => {
                out.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
            }
            BodyFraming::Chunks(trailers) => {
                if let Some(trailers) = headers::announcement(&trailers) {
                    out.insert(TRAILER, trailers);
                }
            }
            // hyper adds it.
            BodyFraming::Length(_) | BodyFraming::Nothing => {}
        }
        let mut request = Request::new(body);
        *request.method_mut() = context.parts.method.clone();
        *request.uri_mut() = context.url.uri.clone();
        *request.headers_mut() = out;
        http2::rewrite(&mut request, received, self.target().endpoint.address.scheme);
        request
    }
}
