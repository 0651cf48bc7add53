//! Connections whose packets vanish: to targets, to relays, and behind the middle of a detour.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use tokio::sync::Notify;
use tradewind_model::protocol::relay::RelayState;
use tradewind_model::rule::{Action, Rule, Scheme};

use super::targets::{Http2Origin, fine};
use crate::tests::link::Link;
use crate::tests::relays::detours::{paths, transit};
use crate::tests::relays::requests::{address, first, knowing, node, only_from_sin, post, relay};
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, closed_port, eventually, forward, forward_by, ok, read_until, status,
};
use crate::upstream::relays::Relaying;

fn impatient(mut rule: Rule) -> Rule {
    rule.timeouts.per_try = Duration::from_secs(3);
    rule
}

/// Lets a POST fail on a connection that has worked before.
fn fail_post(proxy: &TestProxy, link: &Link) {
    assert_eq!(status(&proxy.get()), 200);
    link.cut();
    assert_eq!(status(&post(proxy, "payment")), 504);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn failed_request_never_reaches_target_after_link_recovers() {
    let (http1, http2) = (Origin::start(ok), Http2Origin::start(fine));
    for (scheme, origin) in [(Scheme::Http, http1.address), (Scheme::H2c, http2.address)] {
        let link = Link::to(origin);
        let proxy = TestProxy::start(impatient(forward_by(scheme, &[link.address])));
        fail_post(&proxy, &link);
        assert_eq!(link.repair(), 0, "{scheme:?}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn failed_request_never_reaches_relay_after_link_recovers() {
    let origin = Origin::start(ok);
    let rule = impatient(only_from_sin(&[origin.address]));
    let sin = relay(rule.clone(), &Arc::default());
    let link = Link::to(address(&sin));
    let fra = first(rule, &[link.address]);
    fail_post(&fra, &link);
    assert_eq!(link.repair(), 0);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn transit_relay_discards_failed_request() {
    let origin = Origin::start(ok);
    let rule = impatient(only_from_sin(&[origin.address]));
    let sin = relay(rule.clone(), &Arc::default());
    let link = Link::to(address(&sin));
    let iad = transit(&[link.address], &Arc::default(), |_| ());
    let relays = paths(closed_port(), address(&iad), RelayState::Serving, true);
    let relaying = Relaying { relays, ..node("fra", &Arc::default()) };
    let fra = TestProxy::set_up(rule, Setup { relaying, ..Setup::default() });
    fail_post(&fra, &link);
    eventually("the middle has got the reset", || iad.metrics.connections.get() == 0);
    assert_eq!(link.repair(), 0);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn old_connection_is_not_reused_after_relay_outage() {
    let origin = Origin::start(ok);
    let rule = only_from_sin(&[origin.address]);
    let sin = relay(rule.clone(), &Arc::default());
    let link = Link::to(address(&sin));
    let relaying = knowing(&[link.address], &Arc::default());
    let known = relaying.relays.load().of_region("sin")[0].clone();
    let fra = TestProxy::set_up(rule, Setup { relaying, ..Setup::default() });
    assert_eq!(status(&fra.get()), 200);
    link.cut();
    known.replace_state(RelayState::Unreachable);
    known.replace_state(RelayState::Serving);
    assert_eq!(status(&post(&fra, "payment")), 200);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn timeout_on_dead_connection_evicts_other_idle_connections() {
    // The response waits for a request with this body, which the test sends late.
    let origin = Origin::start(|head, stream| {
        head.contains("chunked").then(|| read_until(stream, "0\r\n\r\n"));
        ok(head, stream)
    });
    let link = Link::to(origin.address);
    let proxy = TestProxy::start(impatient(forward(&[link.address])));

    let clients = [(); 2].map(|()| {
        let mut client = proxy.client();
        client
            .write_all(b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n")
            .unwrap();
        origin.next();
        client
    });
    for mut client in clients {
        client.write_all(b"0\r\n\r\n").unwrap();
        read_until(&mut client, "\r\n\r\nok").unwrap();
    }

    link.cut();
    assert_eq!([(); 2].map(|()| status(&proxy.get())), [504, 200]);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn timeout_ejects_target_unless_relay_connection_is_dead() {
    for is_cut in [true, false] {
        let primary = Origin::start(|head, stream| head.starts_with("POST") || ok(head, stream));
        let standby = Origin::start(ok);
        let mut rule = impatient(only_from_sin(&[primary.address, standby.address]));
        rule.health.outlier.consecutive = 1;
        let Action::Forward(targets) = &mut rule.action else { panic!() };
        targets[1].priority = 1;
        let sin = relay(rule.clone(), &Arc::default());
        let link = Link::to(address(&sin));
        let fra = first(rule, &[link.address]);
        assert_eq!(status(&fra.get()), 200);
        if is_cut {
            link.cut();
        }
        assert_eq!(status(&post(&fra, "payment")), 504);
        assert_eq!(status(&fra.get()), 200);
        assert_eq!(standby.is_left_alone(), is_cut);
    }
}

#[test]
fn cancellation_or_timeout_does_not_affect_other_streams() {
    static NEXT_EVENT: Notify = Notify::const_new();
    let origin = Http2Origin::start(async |_, request: Request<_>, mut respond| {
        if request.method() == Method::GET {
            let mut events = respond.send_response(Default::default(), false).unwrap();
            events.send_data("first".into(), false).unwrap();
            NEXT_EVENT.notified().await;
            events.send_data("second".into(), true).unwrap();
        }
        std::future::pending().await
    });

    let mut rule = impatient(only_from_sin(&[origin.address]));
    let Action::Forward(targets) = &mut rule.action else { panic!() };
    targets[0].address.scheme = Scheme::H2c;
    let sin = relay(rule.clone(), &Arc::default());
    let fra = first(rule, &[address(&sin)]);

    let (mut listening, mut leaving) = (fra.client(), fra.client());
    listening.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    read_until(&mut listening, "first").unwrap();

    leaving.write_all(b"DELETE / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    let shared = origin.next().0;
    assert_eq!(origin.next().0, shared);
    drop(leaving);
    assert_eq!(status(&post(&fra, "payment")), 504);
    assert_eq!(origin.next().0, shared);

    NEXT_EVENT.notify_one();
    assert!(read_until(&mut listening, "second").is_some());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn post_timing_out_during_outage_is_discarded_without_affecting_others() {
    let origin = Origin::start(|head, stream| {
        if head.contains("chunked") {
            read_until(stream, "0\r\n\r\n");
        }
        ok(head, stream)
    });
    let mut rule = impatient(only_from_sin(&[origin.address]));
    rule.retry.attempts = 1;
    let sin = relay(rule.clone(), &Arc::default());
    let link = Link::to(address(&sin));
    let fra = first(rule, &[link.address]);
    assert_eq!(status(&fra.get()), 200);
    origin.next();
    let mut uploading = fra.client();
    uploading
        .write_all(b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n1\r\n.\r\n")
        .unwrap();
    origin.next();

    link.cut();
    assert_eq!(status(&post(&fra, "payment")), 504);
    let before = link.received();
    link.restore();
    eventually("the relay has got the late bytes", || link.received() > before);

    uploading.write_all(b"0\r\n\r\n").unwrap();
    assert_eq!(status(&read_until(&mut uploading, "\r\n\r\n").unwrap()), 200);
    assert!(origin.is_left_alone());
}
