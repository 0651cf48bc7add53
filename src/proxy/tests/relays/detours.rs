//! Requests from `fra` to a target in `sin`, through a relay in `iad`.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use tradewind_model::protocol::relay::ProbeSize::Large;
use tradewind_model::protocol::relay::RelayState;

use super::requests::{address, knowing, node, only_from_sin, post, relay};
use crate::tests::messages::tunnels::{ASK, shouting};
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, closed_port, echo, eventually, forward, read_all, read_until, status,
    with_runtime,
};
use crate::transport::failure::RequestFailure;
use crate::upstream::relay_probe::probe_detour;
use crate::upstream::relays::{RelayTable, Relaying, TransitRelay};

/// A relay in `iad` that knows these relays in `sin`, and has no rule for their target.
pub(crate) fn transit(
    relays: &[SocketAddr],
    revoked: &Arc<AtomicBool>,
    change: impl FnOnce(&mut Relaying),
) -> TestProxy {
    let mut relaying = Relaying {
        relays: knowing(relays, revoked).relays,
        listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
        tunnels: Some(Arc::default()),
        ..node("iad", revoked)
    };
    change(&mut relaying);
    TestProxy::set_up(forward(&[closed_port()]), Setup { relaying, ..Setup::default() })
}

/// What a node knows that has this direct relay in `sin`, and a detour through `transit`.
pub(crate) fn paths(
    direct: SocketAddr,
    transit: SocketAddr,
    state: RelayState,
    is_taken: bool,
) -> Arc<ArcSwap<RelayTable>> {
    let none = RelayTable::default();
    let mut relays = RelayTable::new([("sin".to_owned(), "sin1".to_owned(), direct)], &none);
    let through =
        TransitRelay { node: "iad1".into(), region: "iad".into(), address: transit, generation: 0 };
    let detour = relays.add_detour("sin", "sin1", through, &none);
    detour.replace_state(state);
    detour.set_taken(is_taken);
    Arc::new(ArcSwap::from_pointee(relays))
}

fn in_fra(
    origin: &Origin,
    relays: Arc<ArcSwap<RelayTable>>,
    revoked: &Arc<AtomicBool>,
) -> TestProxy {
    let relaying = Relaying { relays, ..node("fra", revoked) };
    let mut rule = only_from_sin(&[origin.address]);
    rule.retry.attempts = 1;
    TestProxy::set_up(rule, Setup { relaying, ..Setup::default() })
}

#[test]
fn detour_is_used_when_preferred_or_direct_path_fails() {
    let origin = Origin::start(echo);
    let sin = relay(only_from_sin(&[origin.address]), &Arc::default());
    for (direct, state, is_taken, expected) in [
        (address(&sin), RelayState::Serving, false, (200, false)),
        (address(&sin), RelayState::Serving, true, (200, true)),
        (closed_port(), RelayState::Serving, false, (200, true)),
        (address(&sin), RelayState::Unreachable, true, (200, false)),
        (closed_port(), RelayState::Unreachable, false, (502, false)),
    ] {
        // The transit relay passes over a relay that is gone.
        let iad = transit(&[closed_port(), address(&sin)], &Arc::default(), |_| ());
        let fra = in_fra(&origin, paths(direct, address(&iad), state, is_taken), &Arc::default());
        let answer = post(&fra, "whole");
        assert_eq!(
            (status(&answer), iad.metrics.detour_bytes.load(Relaxed) > 0),
            expected,
            "{answer}"
        );
        assert!(
            expected.0 != 200 || answer.ends_with("whole") && origin.next().1.starts_with("POST")
        );
        assert!(origin.is_left_alone());
        assert_eq!(iad.metrics.relayed.load(Relaxed), 0);
    }
}

#[test]
fn transit_relay_connects_only_directly_to_known_regions() {
    let sin = relay(only_from_sin(&[closed_port()]), &Arc::default());
    let (fra, known) = (node("fra", &Arc::default()), [address(&sin)]);
    let probe = |through: &TestProxy, region: &str| {
        let result =
            with_runtime(probe_detour(&fra, region, ("iad", address(through)), Large, None));
        result.map(|(answer, _)| answer.node.to_string())
    };

    let iad = transit(&known, &Arc::default(), |_| ());
    assert_eq!(probe(&iad, "sin"), Ok("sin1".to_owned()));
    for region in ["gru", "iad", "", &address(&sin).to_string()] {
        assert_eq!(probe(&iad, region), Err(RequestFailure::ConnectRefused), "{region}");
    }

    let own_detour = paths(closed_port(), address(&iad), RelayState::Serving, true);
    for unwilling in [
        transit(&[], &Arc::default(), |it| it.relays = own_detour),
        transit(&known, &Arc::default(), |it| it.tunnels = None),
    ] {
        assert_eq!(probe(&unwilling, "sin"), Err(RequestFailure::ConnectRefused));
    }

    let drained = transit(&known, &Arc::default(), |it| it.is_draining.store(true, Relaxed));
    assert!(probe(&drained, "sin").is_ok(), "it is the last resort");

    let mislabelled = with_runtime(probe_detour(&fra, "sin", ("gru", address(&iad)), Large, None));
    assert_eq!(mislabelled.err(), Some(RequestFailure::TlsCertificate));
}

#[test]
fn websocket_over_detour_closes_on_certificate_revocation() {
    for informed in 0..3 {
        let revoked = [(); 3].map(|()| Arc::<AtomicBool>::default());
        let (origin, tunnels) = (Origin::start(shouting), Arc::default());
        let sin = relay(only_from_sin(&[origin.address]), &revoked[0]);
        let iad =
            transit(&[address(&sin)], &revoked[1], |it| it.tunnels = Some(Arc::clone(&tunnels)));
        let fra = in_fra(
            &origin,
            paths(closed_port(), address(&iad), RelayState::Serving, true),
            &revoked[2],
        );

        let mut client = fra.client();
        write!(client, "{ASK}").unwrap();
        assert_eq!(status(&read_until(&mut client, "\r\n\r\n").unwrap()), 101);
        client.write_all(b"to and fro\n").unwrap();
        assert!(read_until(&mut client, "FRO\n").is_some());

        revoked[informed].store(true, Relaxed);
        assert_eq!(read_all(&mut client), "", "{informed}");
        drop(client);
        eventually("its place is free", || tunnels.lock().unwrap().is_empty());
    }
}

#[test]
fn full_transit_relay_refuses_request_but_stays_reachable() {
    let origin = Origin::start(echo);
    let sin = relay(only_from_sin(&[origin.address]), &Arc::default());
    let tunnels = Arc::new(Mutex::new(BTreeMap::from([("gru1".to_owned(), 1 << 20)])));
    let iad = transit(&[address(&sin)], &Arc::default(), |it| it.tunnels = Some(tunnels.clone()));
    let relays = paths(closed_port(), address(&iad), RelayState::Serving, true);
    relays.load().of_region("sin")[0].replace_state(RelayState::Unreachable);
    let fra = in_fra(&origin, relays.clone(), &Arc::default());

    assert_eq!(status(&post(&fra, "one too many")), 503);
    assert!(relays.load().of_region("sin")[1].is_reachable());

    let prober = node("fra", &Arc::default());
    assert!(
        with_runtime(probe_detour(&prober, "sin", ("iad", address(&iad)), Large, None)).is_ok()
    );

    tunnels.lock().unwrap().remove("gru1");
    assert_eq!(status(&post(&fra, "the next one")), 200);
}

#[test]
fn waiting_request_uses_newly_discovered_detour() {
    let origin = Origin::start(echo);
    let sin = relay(only_from_sin(&[origin.address]), &Arc::default());
    let iad = transit(&[address(&sin)], &Arc::default(), |_| ());
    let broken = TcpListener::bind("127.0.0.1:0").unwrap();
    let direct = broken.local_addr().unwrap();
    let relays = knowing(&[direct], &Arc::default()).relays;
    let fra = in_fra(&origin, relays.clone(), &Arc::default());
    let found = paths(direct, address(&iad), RelayState::Serving, true).load_full();
    std::thread::spawn(move || {
        let _waiting = broken.accept().unwrap();
        relays.store(found);
        drop(broken);
    });
    assert_eq!(status(&post(&fra, "whole")), 200);
}

#[test]
fn pending_connection_abandons_relay_that_fails_probe() {
    let origin = Origin::start(echo);
    let mut rule = only_from_sin(&[origin.address]);
    rule.timeouts.connect = Duration::from_hours(1);
    rule.timeouts.request = Duration::from_hours(1);
    let sin = relay(rule.clone(), &Arc::default());
    let iad = transit(&[address(&sin)], &Arc::default(), |_| ());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let relays = paths(silent.local_addr().unwrap(), address(&iad), RelayState::Serving, false);
    let relaying = Relaying { relays: relays.clone(), ..node("fra", &Arc::default()) };
    let fra = TestProxy::set_up(rule, Setup { relaying, ..Setup::default() });

    let prober = std::thread::spawn(move || {
        let pending = silent.accept().unwrap();
        relays.load().of_region("sin")[0].replace_state(RelayState::Unreachable);
        pending
    });

    assert_eq!(status(&post(&fra, "whole")), 200);
    prober.join().unwrap();
}

#[test]
fn last_remaining_path_is_used_despite_failed_probe() {
    let origin = Origin::start(echo);
    let sin = relay(only_from_sin(&[origin.address]), &Arc::default());
    let relays = paths(address(&sin), closed_port(), RelayState::Unreachable, false);
    relays.load().of_region("sin")[0].replace_state(RelayState::Unreachable);

    let fra = in_fra(&origin, relays, &Arc::default());

    assert_eq!(status(&post(&fra, "whole")), 200);
}
