//! One test of one target over one path. It always opens a new connection, because kept ones may be stuck.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, StatusCode};
use tokio::time::{Instant, timeout};
use tradewind_model::rule::{Probe, Scheme};
use tradewind_routing::balance::hash;

use crate::exchange::worker::Worker;
use crate::exchange::{Exchange, url};
use crate::routes::active::{ActiveRoute, Upstream};
use crate::routes::checks::HostCheck;
use crate::routes::probe;
use crate::transport::body::{Progress, RequestBody};
use crate::transport::failure::Failure;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::relays::Relay;
use crate::upstream::shared_tests::{Test, TestKey, TestResult};

/// How long a test may take beyond its `head_start`.
const TEST_TIMEOUT: Duration = Duration::from_secs(3);
/// For `OPTIONS /`, in place of the timeout of a health check.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// For a connection. That is short, because the connection of a request is already late.
const CONNECT_TIME: Duration = Duration::from_millis(250);

/// The relay or detour of a path; `None` for the direct one.
pub(crate) type Via = Option<Arc<Relay>>;

/// Asks the targets of one rule one question.
#[derive(Clone)]
pub(crate) struct Tester {
    pub(super) worker: Rc<Worker>,
    pub(super) route: Arc<ActiveRoute>,
    pub(super) question: Question,
    /// `None` stands for the target's own authority.
    pub(super) host: Option<HeaderValue>,
    pub(super) paths: Paths,
}

#[derive(Clone, Debug)]
pub(crate) enum Question {
    /// Whether the target accepts a connection, with TLS if it has that.
    Connects,
    /// Whether it passes the rule's health check, or else answers `OPTIONS /`.
    Answers,
    /// Whether it answers this TLS hello.
    AnswersHello(Bytes),
}

/// The paths on which targets are tested.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Paths {
    /// Those that the requests of this node's clients can take.
    OfClients,
    /// A relay passes requests on only to targets.
    Direct,
    /// Those of the nodes that use this one as a relay, which can also use the other relays of its region.
    OfOtherNodes,
}

impl Question {
    pub(super) fn as_str(&self) -> &'static str {
        match self {
            Question::Connects => "connects",
            Question::Answers => "answers",
            Question::AnswersHello(_) => "hello",
        }
    }
}

impl Tester {
    /// Tests with the host of this request, on the paths that it can take.
    #[cold]
    pub(crate) fn new(exchange: &Exchange, route: &Arc<ActiveRoute>, question: Question) -> Tester {
        // The Host of a relayed request is then that of one target.
        let is_relayed = exchange.client.node().is_some();
        let names_target = is_relayed && route.payload.policy.forwarding.sends_target_host;
        Tester {
            worker: exchange.worker.clone(),
            route: route.clone(),
            question,
            host: if names_target { None } else { exchange.outgoing.host.clone() },
            paths: if is_relayed { Paths::Direct } else { Paths::OfClients },
        }
    }

    /// Joins a test that is no older than this, or starts one.
    pub(super) fn start(&self, target: usize, via: &Via, max_age: Duration) -> Test {
        let detail = match (&self.question, self.check(target)) {
            (Question::Answers, Some(check)) => check.id,
            (Question::Answers, None) => hash::identity(self.host().unwrap_or_default().as_bytes()),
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

    /// The time after which an unanswered test is a reason to test alternatives.
    pub(super) fn head_start(&self, target: usize) -> Duration {
        match self.question {
            Question::Answers => self.check(target).map_or(ANSWER_TIME, |it| it.health.timeout),
            Question::Connects | Question::AnswersHello(_) => CONNECT_TIME,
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
        let progress = Progress::new(self.worker.clock, Instant::now());
        match &self.question {
            Question::AnswersHello(hello) => RequestBody::own(hello.clone(), &progress),
            Question::Connects | Question::Answers => RequestBody::empty(&progress),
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
            "a target was tested"
        );
        result
    }

    async fn passes_directly(&self, target: usize) -> bool {
        let Worker { pool, clock, .. } = &*self.worker;
        let endpoint = self.endpoint(target);
        let speaks_http = self.route.payload.policy.passthrough.is_none();
        match (&self.question, self.check(target)) {
            (Question::AnswersHello(hello), _) => {
                match pool.open_apart(&endpoint.for_bytes()).await {
                    Ok(mut lease) => lease.send_hello(hello).await,
                    Err(_) => false,
                }
            }
            (Question::Answers, Some(check)) => {
                matches!(probe::probe(check, pool, *clock).await, Some(Ok(())))
            }
            (Question::Answers, None) if speaks_http => self.answers_options(target).await,
            // The target may refuse a handshake without the server name of a request.
            _ if speaks_http && endpoint.address.scheme == Scheme::Https => matches!(
                pool.open_apart(endpoint).await,
                Ok(_) | Err(Failure::TlsFailed | Failure::TlsCertificate)
            ),
            _ => pool.reach(endpoint).await.is_ok(),
        }
    }

    async fn answers_options(&self, target: usize) -> bool {
        let usual = self.endpoint(target);
        let special = usual.for_request(self.host().map(|host| url::split_port(host).0), false);
        let endpoint = special.as_deref().unwrap_or(usual);

        // A proxy before the application may close the connection for a method that it does not allow.
        for method in [Method::OPTIONS, Method::HEAD] {
            let request = self.root_request(target, method).body(self.body());
            match probe::send(endpoint, request, &self.worker.pool).await {
                Ok((head, _)) => return is_from_application(head.status()),
                Err(Failure::ConnectionEnded) => {}
                Err(_) => return false,
            }
        }
        // Some servers, as for gRPC, reset both requests. That is a reaction too.
        true
    }

    /// The rule's health check, if it is more than a connection.
    fn check(&self, target: usize) -> Option<&HostCheck> {
        self.upstream(target)
            .check
            .as_deref()
            .filter(|it| it.health.probe != Probe::Tcp || it.options.has_dialogue())
    }

    fn host(&self) -> Option<&str> {
        self.host.as_ref()?.to_str().ok()
    }
}

/// A proxy before a dead application answers with 502, 503 or 504.
pub(super) fn is_from_application(status: StatusCode) -> bool {
    !(502..=504).contains(&status.as_u16())
}
