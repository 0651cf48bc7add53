//! Tests a target through a relay. Contains both the requesting node's side and the relay's side.
//!
//! The request is a relayed `OPTIONS /`, with the kind of test in a header. The relay runs that
//! test itself against the replicas of the target.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode};
use http_body_util::BodyExt;
use tokio::time::timeout;

use super::tester::{TestQuestion, Tester, is_from_application};
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::routes::active::ActiveRoute;
use crate::routes::probe;
use crate::routes::relay_routes::settings_digest;
use crate::transport::bodies::client_body::ClientBody;
use crate::transport::failure::RequestFailure;
use crate::transport::fields::relay_headers::{self, RelayFailure};
use crate::upstream::relays::Relay;
use crate::upstream::shared_tests::TestResult;

/// Padding that fills a packet even after HPACK's Huffman coding, so that the test fails on a path
/// that drops large packets.
const PADDING: [u8; 1_500] = [b'X'; 1_500];
/// The size limit for a TLS ClientHello in a test. It exceeds any hello that a node passes through.
const MAX_HELLO_BYTES: usize = 128 << 10;

impl Tester {
    /// Whether one of a few replicas of a target passes the test at this relay.
    pub(crate) async fn finds_replica(&self, target: usize) -> bool {
        let rule = &self.route.payload;
        if !rule.policy.forwarding.wait_for_target.is_zero() {
            self.hurry_checks(rule.upstreams.replicas_of(target));
        }

        let mut replicas = self.alternatives(target, |_| true);
        if !self.upstream(target).is_down() {
            replicas.insert(replicas.len().min(1), target);
        }
        self.first_passing(&replicas).await.is_some()
    }

    pub(super) async fn ask_relay(&self, target: usize, relay: &Relay) -> TestResult {
        let request = self
            .root_request(target, Method::OPTIONS)
            .header(relay_headers::TEST, self.question.as_str())
            .header(relay_headers::RULE, self.route.id.as_str())
            .header(relay_headers::TARGET, self.upstream(target).known.text.as_bytes())
            .header(relay_headers::SETTINGS, format!("{:x}", settings_digest(&self.route, target)))
            .header(relay_headers::PADDING, &PADDING[..])
            .body(self.body());
        let Ok((head, _)) = probe::send(&relay.endpoint, request, &self.worker.pool, drop).await
        else {
            return TestResult::Failed;
        };

        match RelayFailure::of(head.headers()) {
            None if is_from_application(head.status()) => TestResult::Passed,
            Some(RelayFailure::Target { failure: RequestFailure::ConnectionEnded, .. }) => {
                TestResult::Passed
            }
            Some(RelayFailure::Relay) => TestResult::Refused,
            _ => TestResult::Failed,
        }
    }
}

/// Runs the test that another node asks for. Returns `None` if the kind of test is unknown, or does
/// not suit the rule.
pub(crate) async fn answer(
    exchange: &mut Exchange,
    route: &Arc<ActiveRoute>,
    target: usize,
) -> Option<Response<ProxyBody>> {
    let question = match exchange.parts.headers.get(relay_headers::TEST)?.as_bytes() {
        b"connects" => TestQuestion::Connects,
        b"answers" => TestQuestion::Answers,
        b"hello" if route.payload.policy.passthrough.is_some() => {
            let reading = read_hello(exchange.body.take()?);
            TestQuestion::AnswersHello(
                timeout(exchange.worker.bounds.handshake, reading).await.ok()??,
            )
        }
        _ => return None,
    };

    let tester = Tester::new(exchange, route, question);

    let mut response = Response::new(ProxyBody::empty());
    if !tester.finds_replica(target).await {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response.headers_mut().insert(relay_headers::PADDING, HeaderValue::from_bytes(&PADDING).ok()?);
    Some(response)
}

async fn read_hello(mut body: ClientBody) -> Option<Bytes> {
    let mut hello = Vec::new();
    while let Some(frame) = body.frame().await {
        hello.extend_from_slice(frame.ok()?.data_ref()?);
        if hello.len() > MAX_HELLO_BYTES {
            return None;
        }
    }
    Some(hello.into())
}
