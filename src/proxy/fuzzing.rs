//! The fuzz targets `request` and `http3`, which check how the proxy handles arbitrary bytes from a
//! client.
//!
//! This module is compiled only for fuzzing and tests. Requests take the real path, but without
//! sockets: hyper parses the bytes, and the proxy routes and serialises the request. `judge` checks
//! the output, and shares no parser with hyper or the proxy.

pub mod client_certificate;
pub mod control_stream;
pub mod hello;
pub mod jwt;
pub mod proxy_header;
pub mod replay_header;
pub mod response;

mod http3;
mod judge;
#[cfg(test)]
mod seeds;
mod wire;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::sync::Arc;

use http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1 as server;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tradewind_model::moment::WallTime;
use tradewind_model::network::Network;
use tradewind_model::rule::Scheme;
use tradewind_platform::net::sockets::Sockets;
use tradewind_rules::documents::document::rules_from_yaml_or_json;
use tradewind_telemetry::clock::Clock;
use tradewind_telemetry::request_metrics::RequestMetrics;

use self::judge::{ExpectedRequest, judge, judge_http2};
use self::wire::{Recorded, ScriptedClient, Sent, until_quiet};
use crate::cache::Cache;
use crate::exchange::Exchange;
use crate::exchange::body::response::ProxyBody;
use crate::exchange::bounds::Bounds;
use crate::exchange::client::{Client, Gateway};
use crate::exchange::reply::LocalReply;
use crate::exchange::shedding::Shedding;
use crate::forward::attempt::TargetAttempt;
use crate::listener::threads::{ProxyConfig, pipeline};
use crate::phases::observe;
use crate::pipeline::Pipeline;
use crate::routes::active::ActiveRoute;
use crate::routes::table::{RouteChange, RoutesState};
use crate::transport::bodies::body::{BodyProgress, BodyTimeouts, RequestBody};
use crate::transport::bodies::client_body::ClientBody;
use crate::upstream::http1::connection::Http1Connection;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::AddressPolicy;
use crate::upstream::tls::TargetTls;

/// Reads bytes as an HTTP/3 request stream. Returns whether they contain a request head.
///
/// # Panics
/// If the result depends on how the bytes are split, or if the head exceeds its size limit.
pub fn http3(bytes: &[u8]) -> bool {
    http3::read(bytes)
}

/// Serves bytes as a client's input. Returns whether a request was forwarded to a target.
///
/// # Panics
/// If the forwarded bytes are not exactly one well-framed request that matches the client's
/// request.
pub fn request(bytes: &[u8]) -> bool {
    BENCH.with(|bench| bench.pass_on(bytes).went.get())
}

thread_local! {
    static BENCH: Bench = Bench::new();
}

/// A traffic thread's pipeline, without a thread and without sockets.
struct Bench {
    runtime: Runtime,
    pipeline: Rc<Pipeline>,
}

/// Captures the one request of a connection that is forwarded to a target.
#[derive(Default)]
struct Onward {
    went: Cell<bool>,
    /// The client's request, if it is forwarded over HTTP/1.1.
    seen: RefCell<Option<ExpectedRequest>>,
    recorded: Rc<Recorded>,
    sent: Sent,
}

impl Bench {
    fn new() -> Bench {
        // Publish the fixed rules.
        let metrics = Arc::new(RequestMetrics::default());
        let mut state = RoutesState::new(metrics.clone());
        let rules = rules_from_yaml_or_json(RULES).unwrap_or_else(|problems| panic!("{problems}"));

        let change = |parsed: tradewind_rules::documents::document::ParsedRule| RouteChange {
            id: parsed.id,
            version: None,
            rule: Some(Arc::new(parsed.rule)),
            created: WallTime(1),
        };
        assert!(state.apply(rules.into_iter().map(change).collect()).is_empty());
        state.publish();

        // Configure a proxy without sockets.
        let tls = TargetTls::new(&[], None).expect("the roots of the web are there");
        let config = ProxyConfig {
            #[cfg(test)]
            records: std::sync::mpsc::channel().0,
            http3: None,
            node: "edge".to_string(),
            sockets: Sockets { addresses: Vec::new(), named: Vec::new(), rows: Vec::new() },
            policy: Arc::new(AddressPolicy {
                loopback: Network::everywhere(),
                ..AddressPolicy::default()
            }),
            distance: None,
            routes: state.published(),
            challenges: Arc::default(),
            limiter: Arc::default(),
            logins: Arc::default(),
            metrics,
            access_log: None,
            tracer: None,
            clock: Clock::new(),
            bounds: Bounds::default(),
            shedding: Arc::new(Shedding::default()),
            cache_store: Arc::default(),
            tls: None,
            target_tls: Arc::new(tls),
            proxy_protocol_peers: Vec::new(),
            trusted_proxies: Vec::new(),
            relaying: Relaying::default(),
        };

        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("a runtime without sockets needs nothing");
        let cache = Arc::new(Cache::new(config.cache_store.clone()));
        Bench { runtime, pipeline: pipeline(&config, cache, Arc::new(Semaphore::new(1))) }
    }

    /// Serves `bytes` as one connection, and checks the output. A forwarded request is never
    /// answered, so it is the last request that is read.
    fn pass_on(&self, bytes: &[u8]) -> Rc<Onward> {
        let _inside = self.runtime.enter();
        let peer = Rc::new(Client::new(IpAddr::V4(Ipv4Addr::LOCALHOST), None, Gateway::default()));
        let onward = Rc::new(Onward::default());
        let received = ScriptedClient::new(bytes);
        let ends = received.ends.clone();

        let answers = service_fn(|request| self.answer(peer.clone(), onward.clone(), request));
        let mut builder = server::Builder::new();
        builder.header_read_timeout(None).half_close(false);
        let mut serving = Box::pin(builder.serve_connection(TokioIo::new(received), answers));

        let ended = until_quiet(serving.as_mut());
        onward.judged();

        if !ended {
            // The client disconnects, which must not make an incomplete request look complete.
            ends.set(true);
            until_quiet(serving.as_mut());
            onward.judged();
        }

        drop(serving);
        onward
    }

    async fn answer(
        &self,
        client: Rc<Client>,
        onward: Rc<Onward>,
        request: Request<Incoming>,
    ) -> Result<Response<ProxyBody>, hyper::Error> {
        let (parts, body) = request.into_parts();
        let worker = &self.pipeline.worker;
        let mut exchange = Exchange::begin(worker.clone(), client, parts, ClientBody::Http1(body));
        observe::begin(&mut exchange);

        // Run the phases before forwarding, which may answer the request themselves.
        match self.pipeline.before_target(&mut exchange).await {
            Ok(()) => {}
            Err(LocalReply::Failure(_)) => return Ok(Response::new(ProxyBody::empty())),
            Err(LocalReply::Response(response)) => {
                judge::answered(&exchange.parts.uri, &response);
                return Ok(*response);
            }
        }

        // Apply the rule's timeouts and size limit to the body.
        let route = exchange.route.clone().expect("a request that goes on has a rule");
        let body = exchange.body.take().expect("only forwarding takes the body");
        let progress = BodyProgress::new(worker.clock, exchange.begun());
        let policy = &route.payload.policy;
        let timeouts = BodyTimeouts { idle: policy.timeouts.idle, until: None };
        let room = policy.body_limit(u64::MAX);
        let Ok(body) = RequestBody::new(body, Vec::new(), timeouts, room, progress.clone()) else {
            return Ok(Response::new(ProxyBody::empty()));
        };

        // Record what the target should receive, and check that it matches the same rule.
        let seen = ExpectedRequest::new(&exchange.parts, &route, exchange.upgrade.is_tunnel());
        let trying = TargetAttempt::begin(worker, &route, 0, &progress, worker.clock.now());
        self.assert_same_rule(&seen, &exchange, trying.fields(&exchange), &route).await;

        // Build the request for the target, which never answers.
        onward.went.set(true);
        if route.rule.targets()[0].address.scheme == Scheme::H2c {
            judge_http2(&seen, &trying.http2_request(&exchange, body).0);
        } else {
            onward.seen.replace(Some(seen));
            onward.send(&trying, &exchange, body).await;
        }

        std::future::pending().await
    }

    /// Asserts that the forwarded request matches the same rule as the original. The check is
    /// skipped if the rule rewrites the host or the path.
    async fn assert_same_rule(
        &self,
        seen: &ExpectedRequest,
        exchange: &Exchange,
        fields: HeaderMap,
        route: &Arc<ActiveRoute>,
    ) {
        if seen.rewritten_host.is_some() || seen.rewrites_path || seen.host.is_none() {
            return;
        }

        let (mut parts, ()) = Request::new(()).into_parts();
        parts.method = exchange.parts.method.clone();
        parts.uri = exchange.outgoing.uri.clone();
        parts.headers = fields;
        for own in ["via", "cdn-loop", "max-forwards"] {
            parts.headers.remove(own);
        }

        let client = Client::new(IpAddr::V4(Ipv4Addr::LOCALHOST), None, Gateway::default());
        let worker = self.pipeline.worker.clone();
        let mut again = Exchange::begin(worker, Rc::new(client), parts, ClientBody::Empty);

        match self.pipeline.before_target(&mut again).await {
            Ok(()) => assert_eq!(again.route.as_ref().map(|again| &again.id), Some(&route.id)),
            Err(LocalReply::Response(_)) => panic!("a target would answer by itself"),
            Err(LocalReply::Failure(failure)) => panic!("a target would refuse: {failure:?}"),
        }
    }
}

impl Onward {
    /// Writes the request to an in-memory target that never answers.
    async fn send(&self, trying: &TargetAttempt<'_>, exchange: &Exchange, body: RequestBody) {
        let announced = BodyFraming::of(&body, &exchange.parts.headers, exchange.presence);
        let mut connection = Http1Connection::new(Box::new(self.sent.clone()));
        let head = |out: &mut Vec<u8>| trying.write_head(exchange, out);
        connection.begin(head, false, announced, self.recorded.of(body));

        // An error means that the body broke off. The bytes sent until then are still checked.
        let _ = poll_fn(|cx| connection.poll_head(cx, &drop)).await;
    }

    fn judged(&self) {
        if let Some(seen) = &*self.seen.borrow() {
            judge(seen, &self.sent.bytes(), &self.recorded);
        }
    }
}

/// Rules of every kind that changes something about a request.
const RULES: &str = r#"
- id: plain
  data:
    match: { hosts: [plain.example, "[::1]", 127.0.0.1] }
    targets: [{ url: "http://10.0.0.1:81" }]
- id: whole
  data:
    match: { hosts: [whole.example] }
    filters: [{ rewrite: { path: /w, host: "inside.example:8080" } }]
    targets: [{ url: "http://10.0.0.1:81" }]
- id: prefix
  data:
    match: { hosts: ["*.wild.example"], any: [{ path: { prefix: /a } }] }
    filters: [{ rewrite: { prefix: /b/c } }]
    targets: [{ url: "http://10.0.0.1:81" }]
- id: root
  data:
    match: { hosts: [root.example], any: [{ path: { prefix: /a } }] }
    filters: [{ rewrite: { prefix: / } }]
    targets: [{ url: "http://10.0.0.1:81" }]
- id: edited
  data:
    match: { hosts: [edited.example], any: [{ path: { regex: "/[0-9]+" }, methods: [GET, PUT] }] }
    filters:
      - requestHeaders:
          set:
            - { name: x-set, value: one }
            - { name: x-asked, template: "{method} {scheme}://{host}{path}?{query}" }
            - { name: x-real-ip, template: "{clientAddress}" }
          add: [{ name: x-add, value: two }]
          remove: [cookie]
    targets: [{ url: "http://10.0.0.1:81" }]
- id: small
  data:
    match: { hosts: [small.example] }
    limits: { maxRequestBody: 16B }
    targets: [{ url: "http://10.0.0.1:81" }]
- id: two
  data:
    match: { hosts: [two.example] }
    targets: [{ url: "h2c://10.0.0.1:81" }]
- id: moved
  data:
    match: { hosts: [moved.example] }
    redirect: { scheme: https, status: 308 }
- id: moved-below
  data:
    match: { hosts: [moved.example], any: [{ path: { prefix: /a } }] }
    redirect: { prefix: /b, port: 8080 }
- id: said
  data:
    match: { hosts: [said.example] }
    respond: { status: 200, body: hello }
- id: rest
  data:
    match: { any: [{ path: { prefix: /rest }, query: { q: "1" } }] }
    targets: [{ url: "http://10.0.0.1:81" }]
"#;

#[cfg(test)]
mod tests;
