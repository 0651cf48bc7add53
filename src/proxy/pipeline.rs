//! The stages of a request, in order. Every request passes through `serve`, whatever becomes of it.
//! `docs/ARCHITECTURE.md` lists them, with what belongs in each.

use std::rc::Rc;

use http::header::{HeaderValue, WWW_AUTHENTICATE};
use http::{Method, Response, StatusCode, Version, request};
use http_body::Body;
use rand::RngExt;
use tokio::time::Instant;

use crate::filters::{ActiveFilters, FilterInput};
use crate::proxy::exchange::body::compressed::compress;
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::client::Client;
use crate::proxy::exchange::context::RequestContext;
use crate::proxy::exchange::error_page::ErrorPages;
use crate::proxy::exchange::filters;
use crate::proxy::exchange::forwarded;
use crate::proxy::exchange::grpc::{self, Call};
use crate::proxy::exchange::recorder::RequestRecorder;
use crate::proxy::exchange::reply;
use crate::proxy::exchange::trace::RequestTrace;
use crate::proxy::exchange::upgrade::UpgradeRequest;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::phases::redirect;
use crate::proxy::phases::route::Decision;
use crate::proxy::transport::client_body::ClientBody;
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::header_presence::HeaderPresence;
use crate::proxy::transport::headers::REQUEST_ID;
use crate::telemetry::request_record::Outcome;

impl Worker {
    /// Responds to a request; a failure is a response, too.
    pub(crate) async fn serve(
        self: Rc<Self>,
        client: Rc<Client>,
        mut parts: request::Parts,
        body: ClientBody,
    ) -> Response<ProxyBody> {
        if client.node().is_some() {
            return Box::pin(self.relay(&client, parts, body)).await;
        }
        let recorder =
            RequestRecorder::begin(&self, &client.activity, &parts, body.is_end_stream());

        let presence = HeaderPresence::of_request(&mut parts);
        forwarded::read(&mut parts, &client, &self.trusted_proxies);
        let upgrade = UpgradeRequest::by(&mut parts, presence, &body);
        // An error of gRPC has the status 200, which would open a tunnel.
        let call = if upgrade.is_stream() { None } else { Call::of(&parts) };

        let mut input = FilterInput::default();
        let mut decision = self.decide(&client, &parts, presence, &mut input);
        let request_id = self.request_id(presence);
        recorder.describe(&parts, forwarded::client(&parts, &client), request_id.as_ref());
        let trace = self.tracer.as_ref().map(|tracer| {
            let rng = &mut *self.rng.borrow_mut();
            recorder.trace(RequestTrace::begin(tracer, &parts, rng))
        });

        if let Ok(decided) = &mut decision
            && decided.needs_login()
        {
            // Boxed, as most rules ask for no login.
            Box::pin(self.log_in(decided, &input, &mut parts, &client)).await;
        }

        // Only `forward` reads the body.
        let (mut unread, mut challenge) = (None, None);
        let result = match decision {
            Ok(Decision::Forward(route, url)) => {
                let route = recorder.matched(route);
                let policy = &route.payload.policy;
                let (head_timeout, deadline) =
                    RequestContext::deadlines(&policy.timeouts, recorder.begun, call);
                let context = RequestContext {
                    parts: &parts,
                    presence,
                    url,
                    client: &client,
                    interim: body.interim(),
                    request_id: request_id.as_ref(),
                    trace,
                    begun: recorder.begun,
                    head_timeout,
                    deadline,
                    upgrade: &upgrade,
                    input: &input,
                    hash_key: RequestContext::hash_key(&policy.balance, &parts, &client),
                };
                self.forward(route, &context, &recorder, body).await
            }
            decided => {
                unread = Some(body);
                without_target(decided, &recorder, &upgrade, &mut challenge)
            }
        };

        let (failure, request_id) = (result.as_ref().err().copied(), request_id.as_ref());
        let from_proxy = failure.is_some() || unread.is_some();
        let served = Served { parts: &parts, client: &client, call, input: &input, request_id };
        let mut response = self.respond(result, &served, &recorder);
        response.headers_mut().extend(challenge.map(|value| (WWW_AUTHENTICATE, value)));
        // A target may answer with an id of its own.
        if let Some(id) = request_id.or_else(|| parts.headers.get(REQUEST_ID)) {
            response.headers_mut().entry(REQUEST_ID).or_insert_with(|| id.clone());
        }

        let has_rest = |body: &ClientBody| parts.version < Version::HTTP_2 && !body.is_end_stream();
        if let Some(body) = unread.filter(has_rest) {
            // Boxed: most requests have no body, or a target that gets it.
            let headers = &parts.headers;
            Box::pin(self.read_unused_body(&client.activity, failure, body, headers)).await;
        }
        self.close(&client.activity, parts.version, &mut response, failure, from_proxy);
        response
    }

    /// What becomes of a request. Challenges of certificate authorities come before everything else.
    fn decide(
        &self,
        client: &Client,
        parts: &request::Parts,
        presence: HeaderPresence,
        input: &mut FilterInput,
    ) -> Result<Decision, Failure> {
        if let Some(answer) = self.challenge(parts) {
            return Ok(Decision::Respond(None, answer));
        }
        let url = self.admit(client, parts, presence)?;
        if let Some(response) = self.https_port.and_then(|port| redirect::to_https(port, &url)) {
            return Ok(Decision::Respond(None, response));
        }
        self.route(parts, &url, client, input)
    }

    /// What the client gets: the response as the rule changes it, or an error. Also records it.
    fn respond(
        &self,
        result: Result<Response<ProxyBody>, Failure>,
        served: &Served<'_>,
        recorder: &Rc<RequestRecorder>,
    ) -> Response<ProxyBody> {
        let Served { parts, client, call, input, .. } = *served;
        let failure = result.as_ref().err().copied();
        let filters = recorder.route().map(|route| &route.payload.policy.filters);
        let mut response = match result {
            Ok(mut response) => {
                if let Some(filters) = filters {
                    let head = response.headers_mut();
                    filters::edit(&filters.response, input, head, parts, client);
                }
                response
            }
            Err(failure) => {
                recorder.ends(Outcome::Failed);
                self.error(failure, served, filters)
            }
        };
        if let Some(filters) = filters {
            let head = response.headers_mut();
            filters::edit(&filters.every_response, input, head, parts, client);
            let buffers = &self.shedding.buffers;
            compress(&mut response, (filters, input), parts, buffers, recorder);
        }
        if let Some(alt_svc) = self.alt_svc.as_ref().filter(|_| client.may_use_http3()) {
            alt_svc.announce(parts, response.headers_mut());
        }
        if parts.method == Method::HEAD {
            reply::without_content(&mut response);
        }
        recorder.respond(response.status());
        if let Some(failure) = failure.filter(|_| parts.version >= Version::HTTP_2) {
            http2_error(&mut response, failure, call, recorder.begun);
        }
        recorder.sent(response.body().own_length());
        response
    }

    /// The response to a failure, with the page that the rule has for it.
    fn error(
        &self,
        failure: Failure,
        served: &Served<'_>,
        filters: Option<&ActiveFilters>,
    ) -> Response<ProxyBody> {
        if failure == Failure::Internal {
            tracing::error!("a request failed because of a defect of this proxy");
        }
        let Served { parts: request, client, input, request_id, .. } = *served;
        let mut response = reply::failed(failure, &self.node, reply::wants_json(&request.headers));
        let status = response.status();
        if let Some(filters) = filters {
            let head = response.headers_mut();
            filters::edit(&filters.own_errors, input, head, request, client);
            let pages = ErrorPages { stage: &filters.errors, input, request, request_id };
            let page = pages.replace_own(status, failure.detail(), response.headers_mut());
            if let Some(page) = page {
                *response.body_mut() = page;
            }
        }
        if failure == Failure::Closed {
            *response.body_mut() = ProxyBody::Closed;
        }
        response
    }

    /// The entry for Via of a request that was received in this version (RFC 9110, section 7.6.3).
    pub(crate) fn via(&self, received: Version) -> &HeaderValue {
        &self.via[match received {
            Version::HTTP_11 => 0,
            Version::HTTP_2 => 2,
            Version::HTTP_3 => 3,
            _ => 1,
        }]
    }

    /// A random request id, where the client sent none.
    pub(crate) fn request_id(&self, received: HeaderPresence) -> Option<HeaderValue> {
        if received.request_id {
            return None;
        }
        let id: [u32; 4] = self.rng.borrow_mut().random();
        HeaderValue::from_bytes(id.map(hexadecimal).as_flattened()).ok()
    }
}

/// What the response to a request depends on besides its rule.
#[derive(Clone, Copy)]
struct Served<'r> {
    parts: &'r request::Parts,
    client: &'r Client,
    call: Option<Call>,
    input: &'r FilterInput,
    /// Made here when the client sent none.
    request_id: Option<&'r HeaderValue>,
}

/// The digits of a number, all at once: most requests need four times as many.
fn hexadecimal(number: u32) -> [u8; 8] {
    let mut digits = u64::from(number);
    for (shift, mask) in [(16, 0xffff_0000_ffff), (8, 0xff_00ff_00ff_00ff), (4, ONES * 0xf)] {
        digits = (digits | digits << shift) & mask;
    }
    let letters = (digits + ONES * 6) >> 4 & ONES;
    (digits + ONES * u64::from(b'0') + letters * u64::from(b'a' - b'9' - 1)).to_be_bytes()
}

/// A one in each byte.
const ONES: u64 = 0x0101_0101_0101_0101;

/// What becomes of a request that no target gets. `challenge` says how the client can log in, if it has to.
fn without_target(
    decided: Result<Decision, Failure>,
    recorder: &RequestRecorder,
    upgrade: &UpgradeRequest,
    challenge: &mut Option<HeaderValue>,
) -> Result<Response<ProxyBody>, Failure> {
    let (route, result) = match decided {
        Ok(Decision::Respond(route, response)) => (route, Ok(response)),
        Ok(Decision::Answer(route, response)) => (Some(route), Ok(response)),
        Ok(Decision::Refuse(route, failure)) => (Some(route), Err(failure)),
        Ok(Decision::Challenge(route, value)) => {
            *challenge = HeaderValue::try_from(value).ok();
            (Some(route), Err(Failure::Denied(StatusCode::UNAUTHORIZED)))
        }
        // `serve` forwards these.
        Ok(Decision::Forward(route, _)) => (Some(route), Err(Failure::Internal)),
        Err(failure) => (None, Err(failure)),
    };
    if let Some(route) = route {
        recorder.matched(route);
    }
    if result.is_ok() {
        recorder.ends(Outcome::Local);
    }
    result.and_then(|response| local_response(response, upgrade))
}

/// The response of a rule without targets. Where the client asked for a tunnel over a stream, each
/// success would open it (RFC 8441, section 5).
fn local_response(
    response: Response<ProxyBody>,
    upgrade: &UpgradeRequest,
) -> Result<Response<ProxyBody>, Failure> {
    let opens = upgrade.is_stream() && response.status().is_success();
    if opens { Err(Failure::MethodRefused) } else { Ok(response) }
}

/// Turns the response to a failure into that of HTTP/2 or gRPC, where those differ from HTTP/1.1.
fn http2_error(
    response: &mut Response<ProxyBody>,
    failure: Failure,
    call: Option<Call>,
    begun: Instant,
) {
    if failure == Failure::Refused {
        // A client whose stream is refused may send the request again, whatever its method.
        *response.body_mut() = ProxyBody::Refused;
    } else if let Some(Call { timeout }) = call {
        let overdue = timeout.is_some_and(|timeout| begun.elapsed() >= timeout);
        grpc::convert_error(response, failure, overdue);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_the_standard_library_does() {
        for number in [0, 9, 10, 0x1234_5678, 0x9abc_def0, u32::MAX] {
            assert_eq!(hexadecimal(number), format!("{number:08x}").as_bytes());
        }
    }
}
