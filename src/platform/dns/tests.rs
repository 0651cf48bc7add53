//! Lookups against a resolver that answers names beginning with `silent` only when the test lets it.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, mpsc};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

use super::lookups::{Lookups, MAX_NAMES, ResolverAnswer, SLOW_QUERY};
use super::system;

const TIMEOUT: Duration = Duration::from_secs(30);

type Lookup = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>>>>;

struct MockResolver {
    lookups: Arc<Lookups>,
    /// The names of the queries, as they begin.
    queries: UnboundedReceiver<String>,
    /// Each message ends one silent query.
    give_up: mpsc::Sender<()>,
}

impl MockResolver {
    fn new(max_threads: usize) -> MockResolver {
        let (begins, queries) = unbounded_channel();
        let (give_up, given_up) = mpsc::channel();
        let given_up = Mutex::new(given_up);
        let query = move |name: &str| {
            let _ = begins.send(name.to_owned());
            if name.starts_with("silent") {
                let _ = given_up.lock().unwrap().recv();
                let error = io::Error::new(io::ErrorKind::TimedOut, "no answer");
                return ResolverAnswer { addresses: Err(error), duration: SLOW_QUERY };
            }
            ResolverAnswer { addresses: Ok(vec![address()]), duration: Duration::ZERO }
        };
        MockResolver { lookups: Lookups::new(query, max_threads), queries, give_up }
    }

    /// Begins the lookup of a name that is not answered at once.
    async fn begin(&self, name: &str) -> Lookup {
        let (lookups, name) = (self.lookups.clone(), name.to_owned());
        let mut lookup: Lookup = Box::pin(async move { lookups.look_up(&name).await });
        assert!(poll_fn(|cx| Poll::Ready(lookup.as_mut().poll(cx))).await.is_pending());
        lookup
    }

    async fn next_query(&mut self) -> String {
        timeout(TIMEOUT, self.queries.recv()).await.expect("a query begins").unwrap()
    }

    /// Asserts that a name is answered, and that no other query begins before its own.
    async fn resolves(&mut self, name: &str) {
        let found = timeout(TIMEOUT, self.lookups.look_up(name)).await.expect("it is not delayed");
        assert_eq!(found.unwrap(), [address()]);
        assert_eq!(self.next_query().await, name);
    }
}

fn address() -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], 0))
}

#[tokio::test]
async fn stalled_dns_lookups_do_not_block_other_names() {
    let mut resolver = MockResolver::new(150);
    let mut silent = Vec::new();
    for number in 0..40 {
        silent.push(resolver.begin(&format!("silent{number}")).await);
        resolver.next_query().await;
    }
    resolver.resolves("healthy").await;
}

#[tokio::test]
async fn concurrent_dns_lookups_share_one_query() {
    let mut resolver = MockResolver::new(150);
    let impatient = resolver.begin("silent").await;
    assert_eq!(resolver.next_query().await, "silent");
    drop(impatient);
    let waiting = [resolver.begin("silent").await, resolver.begin("silent").await];
    resolver.give_up.send(()).unwrap();
    for lookup in waiting {
        let error = timeout(TIMEOUT, lookup).await.unwrap().unwrap_err();
        assert_eq!((error.kind(), &*error.to_string()), (io::ErrorKind::TimedOut, "no answer"));
    }
    // Answers are not kept.
    resolver.resolves("healthy").await;
    resolver.resolves("healthy").await;
}

#[tokio::test]
async fn dns_pool_reserves_threads_for_healthy_names() {
    let mut resolver = MockResolver::new(3);
    resolver.resolves("healthy").await;
    let first = resolver.begin("silent1").await;
    assert_eq!(resolver.next_query().await, "silent1");
    drop(resolver.begin("abandoned").await);
    let new = resolver.begin("new").await;
    resolver.resolves("healthy").await;

    resolver.give_up.send(()).unwrap();
    assert!(timeout(TIMEOUT, first).await.unwrap().is_err());
    assert!(timeout(TIMEOUT, new).await.unwrap().is_ok(), "it has waited for the thread");
    assert_eq!(resolver.next_query().await, "new", "nobody waits for the name before it");

    // A name that is known to be slow takes no thread of the others.
    let _again = resolver.begin("silent1").await;
    assert_eq!(resolver.next_query().await, "silent1");
    resolver.resolves("abandoned").await;
    resolver.resolves("healthy").await;
}

#[tokio::test]
async fn dns_lookup_fails_when_too_many_are_pending() {
    let mut resolver = MockResolver::new(3);
    let _first = resolver.begin("silent").await;
    resolver.next_query().await;
    for number in 1..MAX_NAMES {
        drop(resolver.begin(&format!("silent{number}")).await);
    }
    let error = resolver.lookups.look_up("one-more").await.unwrap_err();
    assert!(error.to_string().contains("too many DNS lookups"), "{error}");
}

#[tokio::test]
async fn system_resolver_handles_hostnames_and_ip_literals() {
    let found = system::look_up("localhost", 81).await.unwrap();
    assert!(!found.is_empty());
    assert!(found.iter().all(|address| address.ip().is_loopback() && address.port() == 81));
    for (host, address) in [("[::1]", "[::1]:82"), ("192.0.2.1", "192.0.2.1:82")] {
        assert_eq!(system::look_up(host, 82).await.unwrap(), [address.parse().unwrap()]);
    }
}
