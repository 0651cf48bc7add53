//! A proxy with a cache, and a target whose responses a test writes one by one.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use serde_json::{Value, json};
use tradewind_model::ids::RuleId;
use tradewind_model::reports::traffic::Requests;
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::cache::store::CacheStore;
use crate::tests::test_proxy::{
    Setup, TEST_TIMEOUT, TestProxy, eventually, field, read_until, status,
};

/// The fields of a response that is fresh for a minute.
pub(super) const FRESH: &str = "cache-control: max-age=60\r\n";
/// The fields of a response that is stale when it arrives, and can be revalidated.
pub(super) const STALE: &str = "cache-control: max-age=60\r\nage: 100\r\netag: \"1\"\r\n";

/// The rule `one` has a cache and one target.
pub(super) struct CachingProxy {
    pub(super) inner: TestProxy,
    pub(super) store: Arc<CacheStore>,
    pub(super) target: Target,
}

pub(super) struct Target {
    pub(super) address: SocketAddr,
    pub(super) requests: Receiver<PendingRequest>,
}

/// A request that waits at the target.
pub(super) struct PendingRequest {
    pub(super) head: String,
    pub(super) stream: TcpStream,
}

/// A client that has sent its request.
pub(super) struct Client(pub(super) TcpStream);

/// A response as a client has received it.
pub(super) struct Reply {
    pub(super) head: String,
    pub(super) body: Vec<u8>,
}

impl CachingProxy {
    pub(super) fn start() -> CachingProxy {
        CachingProxy::with(&json!({}))
    }

    /// With these fields of the rule. Without `filters` it has only the cache.
    pub(super) fn with(fields: &Value) -> CachingProxy {
        CachingProxy::set_up(fields, Setup::default())
    }

    pub(super) fn set_up(fields: &Value, setup: Setup) -> CachingProxy {
        let target = Target::start();
        let store = setup.cache_store.clone();
        CachingProxy { inner: TestProxy::set_up(target.rule(fields), setup), store, target }
    }

    /// Sends a request such as `GET /` with these header lines. In HTTP/1.0 a body needs no decoding.
    pub(super) fn send(&self, request: &str, headers: &str) -> Client {
        let host = if headers.starts_with("host:") { "" } else { "host: shop\r\n" };
        let mut stream = self.inner.client();
        write!(stream, "{request} HTTP/1.0\r\n{host}{headers}\r\n").unwrap();
        Client(stream)
    }

    /// A request that the target answers with 200, these fields and this body.
    pub(super) fn miss(&self, request: &str, headers: &str, fields: &str, body: &str) -> Reply {
        let client = self.send(request, headers);
        self.target.next().respond(200, fields, body);
        client.reply()
    }

    /// A request that the cache has to answer without the target.
    pub(super) fn hit(&self, request: &str, headers: &str) -> Reply {
        let reply = self.send(request, headers).reply();
        assert!(reply.cache_status().starts_with("hit; ttl="), "{}", reply.head);
        reply
    }

    /// Waits until so many requests and fetches are in progress.
    pub(super) fn await_in_flight(&self, count: usize) {
        let in_flight = || self.inner.metrics.in_flight.get();
        eventually("the requests are in progress", || in_flight() == count as i64);
    }

    /// The requests of the rule as a rollout counts them.
    pub(super) fn rollout_stats(&self) -> Requests {
        self.inner.state.stats(&RuleId::parse("one").unwrap()).stats.requests
    }
}

impl Target {
    pub(super) fn start() -> Target {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (tx, requests) = channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let tx = tx.clone();
                std::thread::spawn(move || {
                    stream.set_write_timeout(Some(TEST_TIMEOUT)).unwrap();
                    let head = read_until(&mut stream, "\r\n\r\n")?;
                    tx.send(PendingRequest { head, stream }).ok()
                });
            }
        });
        Target { address, requests }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// A rule with a cache and this target, unless `fields` has others. It makes no retries.
    pub(super) fn rule(&self, fields: &Value) -> Rule {
        let mut data = json!({ "filters": [{ "cache": {} }], "targets": [{ "url": self.url() }],
                               "retry": { "attempts": 1 } });
        data.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        rule_data_from_json("one", &data).unwrap_or_else(|problems| panic!("{problems}")).rule
    }

    pub(super) fn next(&self) -> PendingRequest {
        self.requests.recv_timeout(TEST_TIMEOUT).expect("a request reaches the target")
    }

    pub(super) fn is_left_alone(&self) -> bool {
        self.requests.try_recv().is_err()
    }
}

impl PendingRequest {
    pub(super) fn field(&self, name: &str) -> Option<&str> {
        field(&self.head, name)
    }

    pub(super) fn respond(mut self, status: u16, fields: &str, body: &str) {
        let length = if status == 304 {
            String::new()
        } else {
            format!("content-length: {}\r\n", body.len())
        };
        self.write(format!(
            "HTTP/1.1 {status} X\r\nconnection: close\r\n{length}{fields}\r\n{body}"
        ));
    }

    /// Sends the head of a 200 whose body follows in chunks.
    pub(super) fn begin_chunks(&mut self, fields: &str) {
        let framing = "connection: close\r\ntransfer-encoding: chunked";
        self.write(format!("HTTP/1.1 200 OK\r\n{framing}\r\n{fields}\r\n"));
    }

    /// Sends a chunk. An empty one ends the body.
    pub(super) fn chunk(&mut self, data: &[u8]) {
        self.write([format!("{:x}\r\n", data.len()).as_bytes(), data, b"\r\n"].concat());
    }

    pub(super) fn write(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).unwrap();
    }
}

impl Client {
    /// Reads up to and with `end`.
    pub(super) fn until(&mut self, end: &str) -> String {
        read_until(&mut self.0, end).unwrap_or_else(|| panic!("the client receives {end:?}"))
    }

    pub(super) fn head(&mut self) -> String {
        self.until("\r\n\r\n")
    }

    /// What arrives until the connection ends.
    pub(super) fn rest(mut self) -> Vec<u8> {
        let mut body = Vec::new();
        let _ = self.0.read_to_end(&mut body);
        body
    }

    pub(super) fn reply(mut self) -> Reply {
        Reply { head: self.head(), body: self.rest() }
    }
}

impl Reply {
    pub(super) fn status(&self) -> u16 {
        status(&self.head)
    }

    pub(super) fn field(&self, name: &str) -> Option<&str> {
        field(&self.head, name)
    }

    pub(super) fn text(&self) -> &str {
        str::from_utf8(&self.body).unwrap()
    }

    /// The parameters of the proxy's member of `Cache-Status`.
    pub(super) fn cache_status(&self) -> &str {
        let own = self.head.lines().find_map(|line| line.strip_prefix("cache-status: \"edge\"; "));
        own.unwrap_or_default()
    }
}
