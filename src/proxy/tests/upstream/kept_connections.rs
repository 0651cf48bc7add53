//! Kept connections to targets: their names stay up to date, and those that a target closes are not used.

use std::cell::RefCell;
use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::RawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::timeout;
use tradewind_model::network::Network;
use tradewind_model::rule::Scheme;
use tradewind_telemetry::clock::Clock;

use crate::tests::test_proxy::{TEST_TIMEOUT, block_on};
use crate::transport::bodies::body::{BodyProgress, RequestBody};
use crate::upstream::dial::TargetDialer;
use crate::upstream::http1::request::BodyFraming;
use crate::upstream::idle_budget::IdleBudget;
use crate::upstream::names::Replica;
use crate::upstream::pool::{ConnectionPool, Endpoint, Lease};
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::{AddressPolicy, Resolver};
use crate::upstream::tls::TargetTls;

thread_local! {
    /// What every name leads to; nothing while the resolver is away.
    static ZONE: RefCell<Vec<IpAddr>> = const { RefCell::new(Vec::new()) };
}

fn leads_to(addresses: &[IpAddr]) {
    ZONE.set(addresses.to_vec());
}

/// A pool that is kept as a traffic thread does it, and a target at a name.
fn pool(scheme: Scheme, port: u16) -> (Rc<ConnectionPool>, Endpoint) {
    let policy =
        Arc::new(AddressPolicy { loopback: Network::everywhere(), ..AddressPolicy::default() });
    let resolver = Resolver::new(policy).asking(|_| {
        let found = ZONE.with_borrow(Clone::clone);
        let away = || std::io::ErrorKind::TimedOut.into();
        Box::pin(async move { if found.is_empty() { Err(away()) } else { Ok(found) } })
    });
    let dialer = TargetDialer {
        resolver,
        distance: None,
        tls: Arc::new(TargetTls::new(&[], None).unwrap()),
        descriptors: RawFd::MAX,
        room: Arc::default(),
        relaying: Relaying::default(),
    };
    let pool = ConnectionPool::new(dialer, IdleBudget::unlimited());
    spawn_local(pool.clone().run_upkeep());
    (pool, Endpoint::for_test(scheme, "shop.test", port))
}

/// Two addresses with a listener each, at the same port.
async fn two() -> [(TcpListener, IpAddr); 2] {
    let [old, new] = [2, 3].map(|last| IpAddr::V4(Ipv4Addr::new(127, 0, 0, last)));
    for _ in 0..100 {
        let first = TcpListener::bind((old, 0)).await.unwrap();
        // Another process may be using the port at the other address.
        if let Ok(second) = TcpListener::bind((new, first.local_addr().unwrap().port())).await {
            return [(first, old), (second, new)];
        }
    }
    panic!("no port is free at both addresses");
}

fn port(listener: &TcpListener) -> u16 {
    listener.local_addr().unwrap().port()
}

/// Lets virtual time pass, in which the pool is looked through.
async fn pass(time: Duration) {
    tokio::time::pause();
    tokio::time::sleep(time).await;
    tokio::time::resume();
}

fn run(test: impl Future<Output = ()>) {
    // Elsewhere 127.0.0.1 alone is there without being set up.
    if cfg!(target_os = "linux") {
        block_on(LocalSet::new().run_until(test));
    }
}

async fn open(pool: &Rc<ConnectionPool>, to: &Endpoint) -> Lease {
    timeout(TEST_TIMEOUT, pool.open(to, false)).await.expect("in time").unwrap().0
}

#[test]
fn hostname_is_refreshed_while_it_has_connections() {
    run(async {
        let [(old, old_ip), (_, new_ip)] = two().await;
        leads_to(&[old_ip]);
        let (pool, to) = pool(Scheme::Http, port(&old));
        let name = to.replica.as_ref().unwrap().name.clone();
        open(&pool, &to).await.give_back();
        let _held = old.accept().await.unwrap();

        leads_to(&[]);
        pass(Duration::from_mins(5)).await;
        assert_eq!(*name.replicas(), [old_ip], "a failed query changes nothing");
        leads_to(&[old_ip, new_ip]);
        pass(Duration::from_secs(6)).await;
        assert_eq!(*name.replicas(), [old_ip, new_ip]);

        assert!(pool.close_idle());
        // The query that was scheduled already.
        pass(Duration::from_secs(6)).await;
        leads_to(&[new_ip]);
        pass(Duration::from_mins(1)).await;
        assert_eq!(*name.replicas(), [old_ip, new_ip], "nobody has asked");
    });
}

#[test]
fn connection_replacing_removed_dns_address_is_not_pooled() {
    run(async {
        let [(old, old_ip), (new, new_ip)] = two().await;
        leads_to(&[new_ip]);
        let (pool, to) = pool(Scheme::Http, port(&old));
        let name = to.replica.as_ref().unwrap().name.clone();
        let to = to.at(Some(Replica::new(name, Some(old_ip))));
        open(&pool, &to).await.give_back();
        let _held = timeout(TEST_TIMEOUT, new.accept()).await.expect("the new address is used");
        assert!(pool.kept(&to, false, true, Instant::now()).is_none());
    });
}

#[test]
fn hostname_is_resolved_again_after_connect_failure() {
    run(async {
        let [(old, old_ip), (new, new_ip)] = two().await;
        leads_to(&[old_ip]);
        let (pool, to) = pool(Scheme::Http, port(&old));
        drop(open(&pool, &to).await);
        // The old server has gone at once; what was looked up would be good for seconds.
        drop(old);
        leads_to(&[new_ip]);
        pass(Duration::from_secs(2)).await;
        open(&pool, &to).await;
        timeout(TEST_TIMEOUT, new.accept()).await.expect("the new address is used").unwrap();
    });
}

#[test]
fn pool_honours_keep_alive_timeout_of_target() {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        leads_to(&[IpAddr::V4(Ipv4Addr::LOCALHOST)]);
        let (pool, to) = pool(Scheme::Http, port(&listener));
        let mut lease = open(&pool, &to).await;
        let (mut target, _): (_, SocketAddr) = listener.accept().await.unwrap();

        // As Node.js says it.
        let answer = "HTTP/1.1 200 OK\r\nConnection: keep-alive\r\nKeep-Alive: timeout=5\r\n\
                      Content-Length: 0\r\n\r\n";
        let progress = BodyProgress::new(Clock::new(), Instant::now().into());
        let head = |out: &mut Vec<u8>| out.extend_from_slice(b"GET / HTTP/1.1\r\n");
        lease.begin_http1(head, false, BodyFraming::Nothing, RequestBody::empty(&progress));
        assert!(poll_fn(|cx| Poll::Ready(lease.poll_head(cx))).await.is_pending());
        assert!(target.read(&mut [0; 64]).await.unwrap() > 0);
        target.write_all(answer.as_bytes()).await.unwrap();
        let answered = timeout(TEST_TIMEOUT, poll_fn(|cx| lease.poll_head(cx))).await.unwrap();
        assert!(answered.is_ok());

        let answered_at = Instant::now();
        lease.give_back();
        let after = |ms| answered_at + Duration::from_millis(ms);
        pool.kept(&to, false, true, after(3_000)).expect("the target keeps it").give_back();
        assert!(pool.kept(&to, false, true, after(4_001)).is_none(), "a request may meet its end");
    });
}

#[test]
fn non_idempotent_request_avoids_possibly_stale_connection() {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        leads_to(&[IpAddr::V4(Ipv4Addr::LOCALHOST)]);
        let (pool, to) = pool(Scheme::Http, port(&listener));
        let mut lease = open(&pool, &to).await;
        // As behind a tunnel: the handshake is local, and responses take a long way.
        lease.responded(Duration::from_millis(200));
        lease.give_back();
        let idle_since = Instant::now();
        let after = |ms| idle_since + Duration::from_millis(ms);
        assert!(pool.kept(&to, false, false, after(400)).is_none(), "it may arrive too late");
        assert!(
            pool.kept(&to, false, false, after(40_000)).is_none(),
            "nothing proves so long a time"
        );
        assert!(
            pool.kept(&to, false, false, after(400)).is_some(),
            "but it has survived for longer than this"
        );
    });
}

#[test]
fn pool_closes_surplus_connections_after_burst() {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        leads_to(&[IpAddr::V4(Ipv4Addr::LOCALHOST)]);
        let (pool, to) = pool(Scheme::Http, port(&listener));
        let (mut leases, mut accepted) = (Vec::new(), Vec::new());
        for _ in 0..140 {
            leases.push(open(&pool, &to).await);
            accepted.push(listener.accept().await.unwrap());
        }
        for (idle, expected) in [(Duration::ZERO, 140), (Duration::from_secs(20), 128)] {
            let now = Instant::now() + idle;
            leases.iter_mut().for_each(|lease| drop(lease.give_back()));
            pool.sweep(now);
            leases = std::iter::from_fn(|| pool.kept(&to, false, true, now)).collect();
            assert_eq!(leases.len(), expected, "after {idle:?}");
        }
    });
}
