//! A request on its way to targets: its head, and what the rule makes of it.

use std::rc::Rc;
use std::time::Duration;

use http::header::{HeaderMap, HeaderValue};
use http::{StatusCode, request};
use tokio::time::Instant;

use crate::filters::{FilterInput, cookie};
use crate::model::rule::{Balance, HashKey, Timeouts};
use crate::proxy::exchange::client::Client;
use crate::proxy::exchange::forwarded;
use crate::proxy::exchange::grpc::Call;
use crate::proxy::exchange::outgoing_url::OutgoingUrl;
use crate::proxy::exchange::trace::RequestTrace;
use crate::proxy::exchange::upgrade::UpgradeRequest;
use crate::proxy::transport::header_presence::HeaderPresence;
use crate::proxy::transport::headers::{self, Framing};
use crate::proxy::transport::received_stream::Interim;
use crate::routing::hash;

/// The head of a request, and what the rule makes of it.
pub(crate) struct RequestContext<'r> {
    pub(crate) parts: &'r request::Parts,
    pub(crate) presence: HeaderPresence,
    /// As the target sees it.
    pub(crate) url: OutgoingUrl,
    pub(crate) client: &'r Client,
    /// Where interim responses go, if the client can get any.
    pub(crate) interim: Option<Rc<Interim>>,
    /// Made here when the client sent none.
    pub(crate) request_id: Option<&'r HeaderValue>,
    /// Where traces are exported.
    pub(crate) trace: Option<Rc<RequestTrace>>,
    pub(crate) begun: Instant,
    /// How long to wait for the head of a response: the rule's timeout, or that of a gRPC caller
    /// where it is shorter.
    pub(crate) head_timeout: Duration,
    /// By when the whole response has to be complete.
    pub(crate) deadline: Option<Instant>,
    pub(crate) upgrade: &'r UpgradeRequest,
    /// Which conditional filters of the rule apply.
    pub(crate) input: &'r FilterInput,
    /// What the hash policy of the rule selects a target by.
    pub(crate) hash_key: Option<u64>,
}

impl RequestContext<'_> {
    /// Passes on what a target says ahead of its response (RFC 8297).
    pub(crate) fn pass_hints(&self, mut fields: HeaderMap) {
        let Some(interim) = &self.interim else { return };
        let presence = HeaderPresence::of(&fields);
        let named = headers::named_by_connection(&fields, presence);
        headers::for_client(&mut fields, presence, &named, Framing::NONE);
        interim.send(StatusCode::EARLY_HINTS, fields);
    }

    /// How long to wait for the head of a response, and by when the whole response has to be
    /// complete.
    pub(crate) fn deadlines(
        timeouts: &Timeouts,
        begun: Instant,
        call: Option<Call>,
    ) -> (Duration, Option<Instant>) {
        let head_timeout = match call {
            Some(call) => call.timeout.map_or(timeouts.grpc, |own| own.min(timeouts.grpc)),
            None => timeouts.request,
        };
        (head_timeout, timeouts.total.map(|total| begun + total))
    }

    /// What the hash policy of a rule selects a target by; none where the request does not have it.
    pub(crate) fn hash_key(
        balance: &Balance,
        parts: &request::Parts,
        client: &Client,
    ) -> Option<u64> {
        let Balance::Hash(of) = balance else { return None };
        let headers = &parts.headers;
        match of {
            HashKey::ClientIp => Some(hash::identity(forwarded::client(parts, client).as_bytes())),
            HashKey::Cookie(name) => cookie(headers, name).map(hash::identity),
            HashKey::Header(name) => {
                let values: Vec<&[u8]> =
                    headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
                (!values.is_empty()).then(|| hash::identity(&values.join(&b", "[..])))
            }
        }
    }
}
