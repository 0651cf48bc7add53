//! Probes of relays, and requests beside a relay that has failed.

use std::cell::Cell;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tradewind_model::protocol::relay::ProbeSize::{Large, Small};
use tradewind_model::protocol::relay::RelayState;

use super::requests::{node, only_from_sin, post, relay};
use crate::tests::link::Link;
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, block_on, closed_port, eventually, ok, status, with_runtime,
};
use crate::transport::failure::RequestFailure;
use crate::transport::node_identity::{PROBE_SERVING, RELAY_ALPN, client_config, server_config};
use crate::upstream::relay_probe::probe;
use crate::upstream::relays::{RelayTable, Relaying};

#[test]
fn relay_probe_reports_name_and_drain_state() {
    let mut relaying = node("sin", &Arc::default());
    relaying.listen = vec![SocketAddr::from(([127, 0, 0, 1], 0))];
    let is_draining = relaying.is_draining.clone();
    let relay =
        TestProxy::set_up(only_from_sin(&[closed_port()]), Setup { relaying, ..Setup::default() });
    let (fra, address) = (node("fra", &Arc::default()), relay.handle.addresses()[0]);
    with_runtime(async {
        let (answer, kept) = probe(&fra, "sin", address, Large, None).await.unwrap();
        assert_eq!((answer.node.as_str(), answer.is_draining), ("sin1", false));
        is_draining.store(true, Relaxed);
        // With a wrong address, only the kept connection can deliver a response.
        let (answer, _) = probe(&fra, "sin", closed_port(), Small, Some(kept)).await.unwrap();
        assert!(answer.is_draining);
        let elsewhere = probe(&fra, "iad", address, Large, None).await;
        assert_eq!(elsewhere.err(), Some(RequestFailure::TlsCertificate));
    });
    assert_eq!(relay.metrics.relayed.load(Relaxed), 0);
}

#[test]
fn only_large_probe_fills_packet_in_each_direction() {
    const PROBES: u64 = 50;
    let relay = relay(only_from_sin(&[closed_port()]), &Arc::default());
    let fra = node("fra", &Arc::default());
    for (size, expected) in [(Small, 0..200), (Large, 1_500..1_700)] {
        with_runtime(async {
            let link = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let probing = async {
                let mut kept = None;
                for _ in 0..PROBES {
                    let answered = probe(&fra, "sin", link.local_addr().unwrap(), size, kept).await;
                    kept = Some(answered.unwrap().1);
                }
            };
            let carrying = async {
                let mut near = link.accept().await.unwrap().0;
                let mut far = TcpStream::connect(relay.handle.addresses()[0]).await.unwrap();
                copy_bidirectional(&mut near, &mut far).await.unwrap()
            };
            let ((), (sent, received)) = tokio::join!(probing, carrying);
            assert!(expected.contains(&(sent / PROBES)), "{size:?}: {sent}");
            assert!(expected.contains(&(received / PROBES)), "{size:?}: {received}");
        });
    }
}

#[test]
fn relay_prefers_padded_probes_among_offered_protocols() {
    let relay = relay(only_from_sin(&[closed_port()]), &Arc::default());
    let identity = node("fra", &Arc::default()).identity.unwrap();
    let mut config = client_config(&*identity, RELAY_ALPN);
    let offered = ["tradewind-relay-padded-probe", "tradewind-relay-probe", "tradewind-relay"];
    config.alpn_protocols = offered.map(Vec::from).into();
    let connector = TlsConnector::from(Arc::new(config));

    with_runtime(async {
        let stream = TcpStream::connect(relay.handle.addresses()[0]).await.unwrap();
        let mut stream = connector.connect("tradewind".try_into().unwrap(), stream).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(offered[0].as_bytes()));

        for _ in 0..2 {
            let mut response = [0; 4];
            stream.write_all(b"\0\x03pad").await.unwrap();
            stream.read_exact(&mut response).await.unwrap();
            assert_eq!(&response, b"spad");
        }
    });
}

#[test]
fn probe_fails_once_either_node_is_revoked() {
    for informed in [0, 1] {
        let revoked = [(); 2].map(|()| Arc::<AtomicBool>::default());
        let relay = relay(only_from_sin(&[closed_port()]), &revoked[0]);
        let (fra, address) = (node("fra", &revoked[1]), relay.handle.addresses()[0]);
        with_runtime(async {
            let (_, kept) = probe(&fra, "sin", address, Large, None).await.unwrap();
            revoked[informed].store(true, Relaxed);
            assert!(probe(&fra, "sin", address, Large, Some(kept)).await.is_err());
        });
    }
}

#[test]
fn probe_reconnects_after_old_relay_certificate_becomes_invalid() {
    let relay = relay(only_from_sin(&[closed_port()]), &Arc::default());
    let (retired, address) = (Arc::<AtomicBool>::default(), relay.handle.addresses()[0]);
    with_runtime(async {
        let (_, kept) = probe(&node("fra", &retired), "sin", address, Large, None).await.unwrap();
        retired.store(true, Relaxed);
        assert!(
            probe(&node("fra", &Arc::default()), "sin", address, Large, Some(kept)).await.is_ok()
        );
    });
}

#[test]
fn probe_reconnects_after_relay_closes_connection() {
    let [old, new] = [(); 2].map(|()| relay(only_from_sin(&[closed_port()]), &Arc::default()));
    let fra = node("fra", &Arc::default());
    with_runtime(async {
        let (_, kept) = probe(&fra, "sin", old.handle.addresses()[0], Large, None).await.unwrap();
        drop(old);
        assert!(probe(&fra, "sin", new.handle.addresses()[0], Large, Some(kept)).await.is_ok());
    });
}

#[test]
fn probe_times_out_at_frozen_relay() {
    let identity = node("sin", &Arc::default()).identity.unwrap();
    let acceptor = TlsAcceptor::from(server_config(&*identity).unwrap());
    let fra = node("fra", &Arc::default());

    block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serving_once = async {
            let mut stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            assert_eq!(stream.read_u16().await.unwrap(), 0);
            stream.write_u8(PROBE_SERVING).await.unwrap();
            stream
        };
        let (_still_open, first) =
            tokio::join!(serving_once, probe(&fra, "sin", address, Small, None));
        let (_, kept) = first.unwrap();

        tokio::time::pause();
        let over_kept = probe(&fra, "sin", address, Large, Some(kept)).await;
        assert_eq!(over_kept.err(), Some(RequestFailure::ResponseTimeout));
        let over_new = probe(&fra, "sin", address, Large, None).await;
        assert_eq!(over_new.err(), Some(RequestFailure::ConnectTimeout));
    });
}

#[test]
fn prefers_serving_relay_over_draining_or_unreachable() {
    let origin = Origin::start(ok);
    let rule = only_from_sin(&[origin.address]);
    let mut proxies = Vec::from([(); 3].map(|()| relay(rule.clone(), &Arc::default())));
    let addresses: Vec<_> = proxies.iter().map(|proxy| proxy.handle.addresses()[0]).collect();
    let states = [RelayState::Unreachable, RelayState::Draining, RelayState::Serving];
    let relaying = knowing(&addresses, &states);
    let table = relaying.relays.load_full();
    let first = TestProxy::set_up(rule, Setup { relaying, ..Setup::default() });

    while let Some(expected) = proxies.pop() {
        // The relay that was dropped before may still serve for a moment.
        eventually("the best relay that runs gets the requests", || {
            assert_eq!(status(&first.get()), 200);
            expected.metrics.relayed.load(Relaxed) > 0
        });
        assert!(proxies.iter().all(|worse| worse.metrics.relayed.load(Relaxed) == 0));
    }
    assert!(table.of_region("sin").iter().all(|relay| !relay.is_reachable()));
}

#[test]
fn retries_outdated_relay_before_trying_unreachable_one() {
    let (origin, silent) = (Origin::start(ok), TcpListener::bind("127.0.0.1:0").unwrap());
    let rule = only_from_sin(&[origin.address]);
    let mut behind = relay(only_from_sin(&[closed_port()]), &Arc::default());
    let addresses = [silent.local_addr().unwrap(), behind.handle.addresses()[0]];
    let relaying = knowing(&addresses, &[RelayState::Unreachable, RelayState::Serving]);
    let table = relaying.relays.load_full();
    let first = TestProxy::set_up(rule.clone(), Setup { relaying, ..Setup::default() });
    std::thread::scope(|scope| {
        let asking = scope.spawn(|| first.get());
        eventually("the relay was asked", || behind.metrics.relayed.load(Relaxed) > 0);
        behind.put("one", rule);
        assert_eq!(status(&asking.join().unwrap()), 200);
    });
    assert!(!table.of_region("sin")[0].take_requested());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn only_idempotent_request_fails_over_from_silent_relay() {
    for (method, silent, expected) in [("GET", 1, 200), ("POST", 1, 504), ("GET", 2, 504)] {
        // Only the first request gets no response.
        static IS_FROZEN: AtomicBool = AtomicBool::new(true);
        IS_FROZEN.store(true, Relaxed);
        let origin =
            Origin::start(|head, stream| IS_FROZEN.swap(false, Relaxed) || ok(head, stream));
        let mut rule = only_from_sin(&[origin.address]);
        rule.timeouts.request = Duration::from_secs(if expected == 200 { 9 } else { 6 });

        let relays = [(); 2].map(|()| relay(rule.clone(), &Arc::default()));
        let links = relays.each_ref().map(|proxy| Link::to(proxy.handle.addresses()[0]));
        let addresses = links.each_ref().map(|link| link.address);
        let relaying = knowing(&addresses, &[RelayState::Serving, RelayState::Draining]);
        let table = relaying.relays.load_full();
        let first = TestProxy::set_up(rule, Setup { relaying, ..Setup::default() });

        let request = format!("{method} / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        std::thread::scope(|scope| {
            let asking = scope.spawn(|| first.raw(&request));
            origin.next();
            links[..silent].iter().for_each(|link| link.vanish());
            table.of_region("sin")[0].replace_state(RelayState::Unreachable);
            assert_eq!(status(&asking.join().unwrap()), expected, "{method}");
        });
        assert_eq!(table.of_region("sin")[1].take_requested(), expected == 200);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn post_to_dead_relay_fails_fast_only_if_another_works() {
    for (silent, expected) in [(1, 502), (2, 504)] {
        let origin = Origin::start(ok);
        let mut rule = only_from_sin(&[origin.address]);
        rule.timeouts.request = Duration::from_secs(if expected == 502 { 9 } else { 6 });
        let relays = [(); 2].map(|()| relay(rule.clone(), &Arc::default()));
        let links = relays.each_ref().map(|proxy| Link::to(proxy.handle.addresses()[0]));
        let addresses = links.each_ref().map(|link| link.address);
        let relaying = knowing(&addresses, &[RelayState::Serving, RelayState::Draining]);
        let table = relaying.relays.load_full();
        let first = TestProxy::set_up(rule, Setup { relaying, ..Setup::default() });
        assert_eq!(status(&first.get()), 200);
        let chosen = &table.of_region("sin")[0];
        chosen.take_requested();

        links[..silent].iter().for_each(|link| link.vanish());
        std::thread::scope(|scope| {
            let asking = scope.spawn(|| post(&first, "order"));
            eventually("the request has chosen its relay", || chosen.take_requested());
            eventually("the request is on its way", || links[0].has_lost_bytes());
            chosen.replace_state(RelayState::Unreachable);
            assert_eq!(status(&asking.join().unwrap()), expected);
        });
        assert_eq!(links[0].repair(), 0, "nothing arrives late");
    }
}

#[test]
fn relay_retries_get_after_reused_connection_breaks() {
    for (method, attempts, expected) in [("GET", 2, 200), ("GET", 1, 502), ("POST", 2, 502)] {
        // Each connection has its own thread, and breaks at its second request.
        thread_local!(static IS_USED: Cell<bool> = const { Cell::new(false) });
        let origin = Origin::start(|head, stream| !IS_USED.replace(true) && ok(head, stream));
        let mut rule = only_from_sin(&[origin.address]);
        let behind = relay(rule.clone(), &Arc::default());
        rule.retry.attempts = attempts;
        let relaying = knowing(&[behind.handle.addresses()[0]], &[RelayState::Serving]);
        let first = TestProxy::set_up(rule, Setup { relaying, ..Setup::default() });
        assert_eq!(status(&first.get()), 200);
        let second =
            first.raw(&format!("{method} / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"));
        assert_eq!(status(&second), expected, "{method} with {attempts} attempts");
    }
}

/// A node in `fra` that knows relays of `sin` in these states.
fn knowing(addresses: &[SocketAddr], states: &[RelayState]) -> Relaying {
    let named = addresses.iter().map(|at| ("sin".to_owned(), at.to_string(), *at));
    let relays = RelayTable::new(named, &RelayTable::default());
    for (relay, state) in relays.of_region("sin").iter().zip(states) {
        relay.replace_state(*state);
    }
    Relaying { relays: Arc::new(ArcSwap::from_pointee(relays)), ..node("fra", &Arc::default()) }
}
