//! Tests one target over one path. A test always opens a new connection, because pooled connections
//! may be stuck.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode};
use tokio::time::{Instant, timeout};
use tradewind_model::hash;
use tradewind_model::rule::{Probe, Scheme};

use crate::exchange::worker::Worker;
use crate::exchange::{Exchange, url};
use crate::routes::active::{ActiveRoute, Upstream};
use crate::routes::checks::HostCheck;
use crate::routes::probe;
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::transport::failure::RequestFailure;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::relays::Relay;
use crate::upstream::shared_tests::{Test, TestKey, TestResult};

/// How long a test may continue after its head start, which is the time until alternatives are
/// tested too.
const TEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a test with `OPTIONS /` may remain unanswered before alternatives are tested. Such a
/// test is used if the rule has no suitable health check.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// How long a connection test may remain unanswered before alternatives are tested. It is short
/// because a request's own connection is already overdue.
const CONNECT_TIME: Duration = Duration::from_millis(250);

/// The node through which a target is reached. `None` is the direct path.
pub(crate) type Via = Option<Arc<Relay>>;

/// Runs one kind of test, its `TestQuestion`, against the targets of one rule.
#[derive(Clone)]
pub(crate) struct Tester {
    pub(super) worker: Rc<Worker>,
    pub(super) route: Arc<ActiveRoute>,
    pub(super) question: TestQuestion,
    /// The `Host` of test requests. `None` means the target's own authority.
    pub(super) host: Option<HeaderValue>,
    pub(super) paths: TestedPaths,
}

#[derive(Clone, Debug)]
pub(crate) enum TestQuestion {
    /// Whether the target accepts a connection, including the handshake if it uses TLS.
    Connects,
    /// Whether the target passes the rule's health check or, without one, answers `OPTIONS /`.
    Answers,
    /// Whether the target answers this TLS ClientHello.
    AnswersHello(Bytes),
}

/// The paths on which targets are tested.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TestedPaths {
    /// The paths that requests from this node's clients can take.
    OfClients,
    /// Only the direct path. It is used for relayed requests, which a relay never passes to another
    /// relay.
    Direct,
    /// The paths of nodes that use this node as a relay. They include the other relays of its
    /// region.
    OfOtherNodes,
}

impl TestQuestion {
    pub(super) fn as_str(&self) -> &'static str {
        match self {
            TestQuestion::Connects => "connects",
            TestQuestion::Answers => "answers",
            TestQuestion::AnswersHello(_) => "hello",
        }
    }
}

impl Tester {
    /// Creates a tester that uses the request's host, and the paths that the request can take.
    #[cold]
    pub(crate) fn new(
        exchange: &Exchange,
        route: &Arc<ActiveRoute>,
        question: TestQuestion,
    ) -> Tester {
        // Do not reuse the `Host` of a relayed request if the rule has `sends_target_host`. It then
        // names one particular target, and is wrong for the others.
        let is_relayed = exchange.client.node().is_some();
        let names_target = is_relayed && route.payload.policy.forwarding.sends_target_host;

        Tester {
            worker: exchange.worker.clone(),
            route: route.clone(),
            question,
            host: if names_target { None } else { exchange.outgoing.host.clone() },
            paths: if is_relayed { TestedPaths::Direct } else { TestedPaths::OfClients },
        }
    }

    /// Joins a matching test that is at most `max_age` old, or starts a new test.
    pub(super) fn start(&self, target: usize, via: &Via, max_age: Duration) -> Test {
        let detail = match (&self.question, self.check(target)) {
            (TestQuestion::Answers, Some(check)) => check.id,
            (TestQuestion::Answers, None) => {
                hash::identity(self.host().unwrap_or_default().as_bytes())
            }
            _ => 0,
        };
        let key = TestKey {
            path: Relay::path_of(via.as_deref()),
            question: self.question.as_str(),
            detail,
        };

        let run = || self.clone().run(target, via.clone());
        self.endpoint(target).learned.tests.join(key, max_age, run)
    }

    /// How long a test may remain unanswered before alternatives are tested.
    pub(super) fn head_start(&self, target: usize) -> Duration {
        match self.question {
            TestQuestion::Answers => self.check(target).map_or(ANSWER_TIME, |it| it.health.timeout),
            TestQuestion::Connects | TestQuestion::AnswersHello(_) => CONNECT_TIME,
        }
    }

    pub(super) fn upstream(&self, target: usize) -> &Upstream {
        &self.route.payload.upstreams[target]
    }

    pub(super) fn endpoint(&self, target: usize) -> &Endpoint {
        &self.upstream(target).known.endpoint
    }

    pub(super) fn root_request(&self, target: usize, method: Method) -> http::request::Builder {
        let endpoint = self.endpoint(target);
        probe::request(endpoint, Some(self.host().unwrap_or(&endpoint.own_host())), method, "/")
    }

    pub(super) fn body(&self) -> RequestBody {
        let progress = BodyProgress::new(self.worker.clock, Instant::now());
        match &self.question {
            TestQuestion::AnswersHello(hello) => RequestBody::own(hello.clone(), &progress),
            TestQuestion::Connects | TestQuestion::Answers => RequestBody::empty(&progress),
        }
    }

    async fn run(self, target: usize, via: Via) -> TestResult {
        let testing = async {
            match &via {
                Some(relay) => self.ask_relay(target, relay).await,
                None if self.passes_directly(target).await => TestResult::Passed,
                None => TestResult::Failed,
            }
        };
        let result = timeout(self.head_start(target) + TEST_TIMEOUT, testing).await;
        let result = result.unwrap_or(TestResult::Failed);

        tracing::debug!(
            url = &*self.upstream(target).known.text,
            ip = self.upstream(target).replica().map(tracing::field::display),
            via = via.map(tracing::field::display),
            question = self.question.as_str(),
            ?result,
            "probed a target"
        );
        result
    }

    async fn passes_directly(&self, target: usize) -> bool {
        let Worker { pool, clock, .. } = &*self.worker;
        let endpoint = self.endpoint(target);
        let speaks_http = self.route.payload.policy.passthrough.is_none();

        match (&self.question, self.check(target)) {
            (TestQuestion::AnswersHello(hello), _) => {
                match pool.open_apart(&endpoint.for_bytes()).await {
                    Ok((mut lease, _)) => lease.send_hello(hello).await,
                    Err(_) => false,
                }
            }
            (TestQuestion::Answers, Some(check)) => {
                matches!(probe::probe(check, pool, *clock).await, Some(Ok(())))
            }
            (TestQuestion::Answers, None) if speaks_http => self.answers_options(target).await,
            // A TLS error also passes. The test lacks a request's server name, so even a working
            // target may refuse the handshake.
            _ if speaks_http && endpoint.address.scheme == Scheme::Https => matches!(
                pool.open_apart(endpoint).await,
                Ok(_) | Err(RequestFailure::TlsFailed | RequestFailure::TlsCertificate)
            ),
            _ => pool.reach(endpoint).await.is_ok(),
        }
    }

    async fn answers_options(&self, target: usize) -> bool {
        let usual = self.endpoint(target);
        let special = usual.for_request(self.host().map(|host| url::split_port(host).0), false);
        let endpoint = special.as_deref().unwrap_or(usual);

        // Try HEAD if the target closes the connection after OPTIONS. A proxy in front of the
        // application may close it for a method that it does not allow.
        for method in [Method::OPTIONS, Method::HEAD] {
            let request = self.root_request(target, method).body(self.body());
            match probe::send(endpoint, request, &self.worker.pool, drop).await {
                Ok((head, _)) => return is_from_application(head.status()),
                Err(RequestFailure::ConnectionEnded) => {}
                Err(_) => return false,
            }
        }

        // Some servers, such as gRPC servers, reset both requests. That still shows that they are
        // alive.
        true
    }

    /// Returns the rule's health check, unless it only opens a TCP connection.
    fn check(&self, target: usize) -> Option<&HostCheck> {
        self.upstream(target)
            .check
            .as_deref()
            .filter(|it| it.health.probe != Probe::Tcp || it.health.options.has_dialogue())
    }

    fn host(&self) -> Option<&str> {
        self.host.as_ref()?.to_str().ok()
    }
}

/// Whether a status shows that the application is alive. A proxy in front of a dead application
/// answers with 502, 503 or 504.
pub(super) fn is_from_application(status: StatusCode) -> bool {
    !(502..=504).contains(&status.as_u16())
}
