//! Draining: running requests end in order, new connections go elsewhere.

use std::cell::Cell;
use std::future::{pending, ready};
use std::io::Write;
use std::net::TcpStream;
use std::sync::mpsc::channel;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, advance, sleep};

use crate::downstream::drain::{AcceptGrace, DrainSignal};
use crate::exchange::bounds::Bounds;
use crate::listener::threads::{ACCEPT_GRACE, DrainCause, TrafficPhase};
use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, block_on, eventually, field, forward, ok, read_all,
    read_until, silent, status,
};

/// Bounds with a grace period that does not end during a test.
pub(crate) fn long_hot_restart_grace() -> Bounds {
    Bounds { hot_restart_grace: TEST_TIMEOUT * 10, ..Bounds::default() }
}

#[test]
fn drain_completes_running_request_with_connection_close() {
    fn slow(_: &str, stream: &mut TcpStream) -> bool {
        std::thread::sleep(Duration::from_millis(200));
        ok("", stream)
    }

    let origin = Origin::start(slow);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let at = proxy.handle.addresses()[0];
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    origin.next();

    let (ended, drained) = channel();
    std::thread::spawn(move || {
        block_on(proxy.drain(TEST_TIMEOUT));
        let _ = ended.send(());
    });

    let answer = read_all(&mut client);
    assert_eq!(status(&answer), 200, "{answer}");
    assert_eq!(field(&answer, "connection"), Some("close"), "{answer}");
    drained.recv_timeout(TEST_TIMEOUT).expect("the drain ends with the last request");
    assert!(TcpStream::connect(at).is_err(), "nobody listens any more");
}

#[test]
fn drain_does_not_wait_for_idle_connections() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::within(forward(&[origin.address]), long_hot_restart_grace());
    let _idle = idle_connection(&proxy);
    let silent = proxy.client();
    eventually("both are connected", || proxy.metrics.connections.get() == 2);
    let begun = Instant::now();
    block_on(proxy.drain(TEST_TIMEOUT));
    assert!(begun.elapsed() < TEST_TIMEOUT / 2);
    drop(silent);
}

fn idle_connection(proxy: &TestProxy) -> TcpStream {
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    assert!(read_until(&mut client, "\r\n\r\nok").is_some());
    client
}

#[test]
fn idle_connection_serves_one_more_request_after_hot_restart() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::within(forward(&[origin.address]), long_hot_restart_grace());
    let mut client = idle_connection(&proxy);
    let draining = proxy.hot_restart();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    let answer = read_all(&mut client);
    assert_eq!((status(&answer), field(&answer, "connection")), (200, Some("close")), "{answer}");
    drop(client);
    eventually("the drain ends with the last connection", || draining.is_finished());
}

#[test]
fn idle_connection_is_closed_after_hot_restart_grace_period() {
    let origin = Origin::start(ok);
    let bounds = Bounds { hot_restart_grace: ACCEPT_GRACE * 2, ..Bounds::default() };
    let proxy = TestProxy::within(forward(&[origin.address]), bounds);
    let client = idle_connection(&proxy);
    let draining = proxy.hot_restart();
    assert_eq!(client.peek(&mut [0]).unwrap(), 0);
    eventually("the drain ends", || draining.is_finished());
}

#[tokio::test(start_paused = true)]
async fn hot_restart_has_longer_grace_period_than_shutdown() {
    let longer = Bounds::default().hot_restart_grace;
    for (cause, grace) in [(DrainCause::HotRestart, longer), (DrainCause::Shutdown, ACCEPT_GRACE)] {
        let (phase, watched) = watch::channel(TrafficPhase::Serving);
        let signal = DrainSignal::with_hot_restart_grace(watched, longer);
        let begun = Instant::now();
        phase.send_replace(TrafficPhase::Draining(cause));
        assert!(signal.await);
        assert_eq!(begun.elapsed(), grace, "{cause:?}");
    }
}

#[test]
fn drain_aborts_requests_after_timeout() {
    let origin = Origin::start(silent);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    origin.next();
    block_on(proxy.drain(Duration::from_millis(100)));
    assert_eq!(read_all(&mut client), "", "cut off");
}

#[test]
fn drain_serves_connections_in_accept_queue() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let clients: Vec<TcpStream> = (0..32)
        .map(|_| {
            let mut client = proxy.client();
            client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
            client
        })
        .collect();
    let waiting = std::thread::spawn(move || block_on(proxy.drain(TEST_TIMEOUT)));
    for mut client in clients {
        let answer = read_all(&mut client);
        assert_eq!(status(&answer), 200, "{answer}");
    }
    waiting.join().unwrap();
}

#[tokio::test(start_paused = true)]
async fn busy_listener_closes_after_grace_period() {
    let (phase, watched) = watch::channel(TrafficPhase::Serving);
    let leaving = Cell::new(false);
    let mut accept_grace = AcceptGrace::new(watched, || leaving.set(true));
    assert_eq!(accept_grace.next(ready("client")).await, Some("client"));
    assert!(!leaving.get());
    phase.send_replace(TrafficPhase::Draining(DrainCause::Shutdown));
    assert_eq!(accept_grace.next(ready("client")).await, Some("client"));
    assert!(leaving.get(), "who comes from now on hears that the connection closes");
    advance(ACCEPT_GRACE - Duration::from_millis(1)).await;
    assert_eq!(accept_grace.next(ready("client")).await, Some("client"));
    advance(Duration::from_millis(1)).await;
    assert_eq!(accept_grace.next(ready("client")).await, None);
}

#[tokio::test(start_paused = true)]
async fn idle_listener_closes_after_grace_period() {
    for told in
        [Some(TrafficPhase::Draining(DrainCause::Shutdown)), Some(TrafficPhase::Ended), None]
    {
        let (phase, watched) = watch::channel(TrafficPhase::Serving);
        let leaving = Cell::new(false);
        let mut accept_grace = AcceptGrace::new(watched, || leaving.set(true));
        let begun = Instant::now();
        let tell = async move {
            sleep(Duration::from_secs(1)).await;
            told.map(|told| phase.send_replace(told));
        };
        let (came, ()) = tokio::join!(accept_grace.next(pending::<()>()), tell);
        assert_eq!(came, None);
        assert_eq!(begun.elapsed(), Duration::from_secs(1) + ACCEPT_GRACE);
        assert!(leaving.get());
    }
}
