//! Writes a request to a connection, in HTTP/1.1 or HTTP/2. `messages/outgoing_head.rs` builds its
//! head.

use std::time::Duration;

use http::Method;
use http_body::Body;
use tokio::time::Instant;
use tradewind_balancer::plan::Plan;

use crate::exchange::expiry::{Expiry, MAX_EXPIRING_BODY};
use crate::exchange::spliced;
use crate::forward::connect::large_head::LargeHead;
use crate::forward::context::SendContext;
use crate::forward::retry::RetryBody;
use crate::forward::target_path::TargetPath;
use crate::transport::bodies::body::RequestBody;
use crate::transport::fields::relay_headers;
use crate::upstream::head_size::HeadSize;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::pool::Lease;

/// Starts the exchange of one send.
pub(super) struct RequestWriter<'a> {
    context: SendContext<'a>,
    /// Takes the body back if nothing is sent.
    retry_body: &'a mut RetryBody,
}

impl<'a> RequestWriter<'a> {
    #[inline]
    pub(super) fn new(
        context: SendContext<'a>,
        retry_body: &'a mut RetryBody,
    ) -> RequestWriter<'a> {
        RequestWriter { context, retry_body }
    }

    /// Starts to send the request. Fails with the size of its head, and sends nothing, if that head
    /// needs an exclusive connection. The results are boxed because large heads are rare.
    #[inline]
    pub(super) fn begin_exchange(
        &mut self,
        lease: &mut Lease,
        body: RequestBody,
        plan: &Plan<'_>,
    ) -> Result<Option<Box<LargeHead>>, Box<HeadSize>> {
        let Some(stream) = lease.http2() else {
            self.begin_http1(lease, body);
            return Ok(None);
        };

        let (mut request, size) = self.context.attempt.http2_request(self.context.exchange, body);
        let mut large_head = None;
        if let Some(size) = size {
            large_head = LargeHead::admit(size, stream, self.context).map(Box::new);
            if large_head.is_none() {
                self.retry_body.put_back(request.into_body());
                return Err(Box::new(size));
            }
        }

        if matches!(self.context.attempt.path, TargetPath::Relay(_))
            && !self.context.exchange.is_safe()
        {
            let expiry = self.expiry(stream.connection.age(), request.body());
            request.headers_mut().extend(expiry.value().map(|it| (relay_headers::EXPIRY, it)));
        }

        stream.set_repeatable(
            plan.retries().may_repeat() && (self.retry_body.has_copy() || self.retry_body.is_call),
        );
        let attempt = self.context.attempt;
        let has_body = !request.body().is_end_stream();
        stream.send(request, has_body.then(|| attempt.worker.buffers_of(attempt.route)));
        Ok(large_head)
    }

    fn begin_http1(&self, lease: &mut Lease, body: RequestBody) {
        let exchange = self.context.exchange;

        // Choose the body's framing and write the head.
        let mut framing = BodyFraming::of(&body, &exchange.parts.headers, exchange.presence);
        let method = &exchange.parts.method;
        let has_content = matches!(*method, Method::POST | Method::PUT | Method::PATCH);
        if framing == BodyFraming::Nothing && has_content {
            // Add `Content-Length: 0`, which these methods should state (RFC 9110, section 8.6). An
            // HTTP/2 client may have simply ended its stream without it.
            framing = BodyFraming::Length(0);
        }

        let to_head = *method == Method::HEAD;
        let upload = spliced::upload(exchange, &body);
        let head = |out: &mut Vec<u8>| {
            self.context.attempt.write_head(exchange, out);
            // Ask the target to close first, so that TIME_WAIT uses up no ports of this node.
            if self.context.needs_own_connection() && !exchange.upgrade.is_tunnel() {
                out.extend_from_slice(b"connection: close\r\n");
            }
        };
        lease.begin_http1(head, to_head, framing, body);
        if let Some(upload) = upload {
            lease.splice_request(upload);
        }
    }

    /// Computes when a relay must drop this write request as too late. `sent` is the connection's
    /// current age.
    fn expiry(&self, sent: Duration, body: &RequestBody) -> Expiry {
        let deadline = self.context.head_deadline();
        let lifetime =
            deadline.saturating_duration_since(Instant::now()).min(self.context.attempt.per_try());
        let is_small = body.size_hint().upper().is_some_and(|bytes| bytes <= MAX_EXPIRING_BODY);
        Expiry { sent, lifetime, includes_body: is_small && self.retry_body.has_copy() }
    }
}
