//! Requests that go over a node of another region to a target that only that region reaches.
//!
//! Two proxies: `fra` has the clients, `sin` is the relay and connects to the target.

use std::assert_matches;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};
use tradewind_identity::authority::{ClusterCa, Voucher};
use tradewind_identity::name::{Identity, Role};
use tradewind_identity::tls::{ClusterCredentials, ControlTls};
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::{Action, Balance, Rule, Scheme};

use crate::tests::messages::tunnels::{ASK, shouting};
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, closed_port, echo, eventually, field, forward, ok, read_until,
    silent, status, vast, with_runtime,
};
use crate::tests::upstream::targets::{Http2Origin, converse, talk};
use crate::transport::node_identity::{NodeIdentity, NodePeer};
use crate::upstream::relays::{RelayTable, Relaying};

/// The certificate of a node, and whether those of others count.
struct Certificate {
    tls: Arc<ControlTls>,
    revoked: Arc<AtomicBool>,
}

impl NodeIdentity for Certificate {
    fn client(&self) -> Arc<ClientConfig> {
        self.tls.client()
    }

    fn server(&self) -> Option<Arc<ServerConfig>> {
        self.tls.server()
    }

    fn has_certificate(&self) -> bool {
        self.tls.has_certificate()
    }

    fn peer(&self, chain: &[CertificateDer<'_>]) -> Option<NodePeer> {
        let Identity { name, region, .. } = self.tls.peer(chain)?.identity;
        let revoked = self.revoked.clone();
        let is_revoked = revoked.load(Relaxed);
        let counts = Box::new(move || !revoked.load(Relaxed));
        (!is_revoked).then_some(NodePeer { name, region, counts })
    }
}

/// A node of a region, which shares its cluster with all others here.
pub(crate) fn node(region: &str, revoked: &Arc<AtomicBool>) -> Relaying {
    let identity =
        Certificate { tls: control_tls(Some(credentials(region))), revoked: revoked.clone() };
    Relaying { region: region.into(), identity: Some(Arc::new(identity)), ..Relaying::default() }
}

/// Gives a node these credentials instead. Returns what can renew them.
pub(crate) fn renewable(
    relaying: &mut Relaying,
    own: Option<ClusterCredentials>,
) -> Arc<ControlTls> {
    let tls = control_tls(own);
    relaying.identity = Some(Arc::new(Certificate { tls: tls.clone(), revoked: Arc::default() }));
    tls
}

fn control_tls(own: Option<ClusterCredentials>) -> Arc<ControlTls> {
    ControlTls::new(vec![cluster_key().public()], own).unwrap()
}

fn cluster_key() -> PrivateKey {
    PrivateKey::from_seed([7; 32])
}

/// A new certificate for the node of a region.
pub(crate) fn credentials(region: &str) -> ClusterCredentials {
    let home = tempfile::tempdir().unwrap();
    let key = cluster_key();
    let cluster = key.public().cluster();
    let voucher = Voucher { cluster, key: &key, links: &[], vouched: None };
    let identity = Identity {
        cluster,
        role: Role::Node,
        name: format!("{region}1"),
        region: region.to_owned(),
        writes: Vec::new(),
        hosts: Vec::new(),
        issued: WallTime(5),
        issuers: Vec::new(),
    };
    let authority = ClusterCa::open(home.path(), voucher).unwrap();
    authority.credentials(&identity, &[], Duration::from_mins(10)).unwrap()
}

/// The rule `one` with these targets, which only `sin` reaches.
pub(crate) fn only_from_sin(origins: &[SocketAddr]) -> Rule {
    let mut rule = forward(origins);
    if let Action::Forward(targets) = &mut rule.action {
        for target in targets {
            target.region = "sin".to_owned();
            target.address.via = Some("sin".into());
        }
    }
    rule
}

/// A node in `sin` whose port is for other nodes.
pub(crate) fn relay(rule: Rule, revoked: &Arc<AtomicBool>) -> TestProxy {
    let mut relaying = node("sin", revoked);
    relaying.listen = vec![SocketAddr::from(([127, 0, 0, 1], 0))];
    TestProxy::set_up(rule, Setup { relaying, ..Setup::default() })
}

/// A node in `fra` that knows these relays.
pub(crate) fn first(rule: Rule, relays: &[SocketAddr]) -> TestProxy {
    first_with(rule, relays, &Arc::default())
}

/// The same, for which the certificates of all relays are invalid once `revoked` is set.
fn first_with(rule: Rule, relays: &[SocketAddr], revoked: &Arc<AtomicBool>) -> TestProxy {
    TestProxy::set_up(rule, Setup { relaying: knowing(relays, revoked), ..Setup::default() })
}

/// The certificate of a node in `fra`, and these relays in `sin`.
pub(crate) fn knowing(relays: &[SocketAddr], revoked: &Arc<AtomicBool>) -> Relaying {
    let mut relaying = node("fra", revoked);
    let named = relays
        .iter()
        .enumerate()
        .map(|(number, at)| ("sin".to_owned(), format!("sin{number}"), *at));
    relaying.relays =
        Arc::new(ArcSwap::from_pointee(RelayTable::new(named, &RelayTable::default())));
    relaying
}

pub(crate) fn address(proxy: &TestProxy) -> SocketAddr {
    proxy.handle.addresses()[0]
}

pub(crate) fn post(proxy: &TestProxy, body: &str) -> String {
    let length = body.len();
    proxy.raw(&format!(
        "POST /p HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    ))
}

#[test]
fn relay_forwards_request_unchanged() {
    let origin = Origin::start(ok);
    let relay = relay(only_from_sin(&[origin.address]), &Arc::default());
    let proxy = first(only_from_sin(&[origin.address]), &[address(&relay)]);

    let answer = proxy.raw(
        "GET /a?b=c HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\nx-own: 1\r\n\
         x-forwarded-for: 6.6.6.6\r\ntradewind-target: http://127.0.0.1:1\r\n\
         tradewind-rule: other\r\n\r\n",
    );
    assert!(status(&answer) == 200 && answer.ends_with("\r\n\r\nok"), "{answer}");
    assert!(!answer.to_lowercase().contains("tradewind-"), "{answer}");

    let (_, seen) = origin.next();
    assert!(seen.starts_with("GET /a?b=c HTTP/1.1\r\n"), "{seen}");
    for (name, value) in [
        ("host", Some("shop.test")),
        ("x-own", Some("1")),
        ("x-forwarded-for", Some("127.0.0.1")),
        ("x-forwarded-proto", Some("http")),
        ("via", Some("1.1 tradewind-edge")),
        ("tradewind-target", None),
        ("tradewind-rule", None),
        ("tradewind-deadline", None),
        ("content-length", None),
    ] {
        assert_eq!(field(&seen, name), value, "{name}: {seen}");
    }

    assert_eq!(status(&proxy.get()), 200);
    assert_eq!(origin.next().0, 0, "both connections are kept");
    let shown = proxy.shown();
    assert!(shown.contains("outcome=\"success\"} 2"), "{shown}");
    eventually("it is counted once", || relay.metrics.relayed.load(Relaxed) == 2);
    assert!(!relay.shown().contains("outcome=\"success\""), "{}", relay.shown());
}

#[test]
fn relay_failure_is_not_counted_against_target() {
    let origin = Origin::start(echo);
    let rule = only_from_sin(&[origin.address]);
    // This one does not have the rule yet.
    let behind = relay(only_from_sin(&[closed_port()]), &Arc::default());
    let relay = relay(rule.clone(), &Arc::default());
    let proxy = first(rule, &[closed_port(), address(&behind), address(&relay)]);
    for _ in 0..4 {
        assert!(post(&proxy, "whole").ends_with("\r\n\r\nwhole"));
    }
    let shown = proxy.shown();
    assert!(shown.contains("outcome=\"success\"} 4"), "{shown}");
    assert!(!shown.contains("outcome=\"connect_error\""), "{shown}");
}

#[test]
fn target_failure_behind_relay_is_attributed_to_target() {
    let (gone, origin) = (closed_port(), Origin::start(echo));
    let mut rule = only_from_sin(&[gone, origin.address]);
    rule.balance = Balance::First;
    let relay = relay(rule.clone(), &Arc::default());
    let proxy = first(rule, &[address(&relay)]);
    assert!(post(&proxy, "whole").ends_with("\r\n\r\nwhole"), "the next target gets it");
    assert!(proxy.shown().contains("outcome=\"connect_error\"} 1"), "{}", proxy.shown());

    let proxy = first(only_from_sin(&[gone]), &[address(&relay)]);
    let answer = proxy.get();
    assert_eq!(status(&answer), 502, "{answer}");
    let why = field(&answer, "proxy-status").unwrap();
    assert!(why.ends_with("error=connection_refused"), "{answer}");
}

#[test]
fn relay_only_target_is_never_contacted_directly() {
    let origin = Origin::start(ok);
    let proxy = first(only_from_sin(&[origin.address]), &[]);
    let answer = proxy.get();
    assert_eq!(status(&answer), 502, "{answer}");
    let why = field(&answer, "proxy-status").unwrap();
    assert!(why.ends_with("error=destination_unavailable"), "{answer}");
    assert!(origin.is_left_alone());
}

#[test]
fn relay_rejects_revoked_node_immediately() {
    let (origin, revoked) = (Origin::start(ok), Arc::<AtomicBool>::default());
    let relay = relay(only_from_sin(&[origin.address]), &revoked);
    let proxy = first(only_from_sin(&[origin.address]), &[address(&relay)]);
    assert_eq!(status(&proxy.get()), 200);
    origin.next();
    revoked.store(true, Relaxed);
    assert_eq!(status(&proxy.get()), 502, "over the connection that is open");
    let later = first(only_from_sin(&[origin.address]), &[address(&relay)]);
    assert_eq!(status(&later.get()), 502, "over a new one");
    assert!(origin.is_left_alone());
}

/// A relay and a node in front of it, for each of the two that may learn that the other one is
/// revoked. The revoked node itself continues as before.
fn revocable_pairs(origin: &Origin) -> [(TestProxy, TestProxy, Arc<AtomicBool>); 2] {
    [0, 1].map(|informed| {
        let revoked = [(); 2].map(|()| Arc::<AtomicBool>::default());
        let relay = relay(only_from_sin(&[origin.address]), &revoked[0]);
        let proxy = first_with(only_from_sin(&[origin.address]), &[address(&relay)], &revoked[1]);
        (relay, proxy, revoked[informed].clone())
    })
}

/// Waits until neither node has a request under way.
fn until_all_has_ended(relay: &TestProxy, proxy: &TestProxy) {
    let is_idle = |proxy: &TestProxy| proxy.metrics.in_flight.get() == 0;
    eventually("both nodes end the exchange", || is_idle(relay) && is_idle(proxy));
}

#[test]
fn relayed_tunnel_closes_when_either_node_is_revoked() {
    let origin = Origin::start(shouting);
    for (relay, proxy, revoked) in revocable_pairs(&origin) {
        let mut client = proxy.client();
        client.write_all(format!("{ASK}before").as_bytes()).unwrap();
        assert!(read_until(&mut client, "BEFORE").is_some());
        revoked.store(true, Relaxed);
        let end = client.read(&mut [0]).map_err(|error| error.kind());
        assert_matches!(end, Ok(0) | Err(ErrorKind::ConnectionReset));
        drop(client);
        until_all_has_ended(&relay, &proxy);
    }
}

#[test]
fn running_request_fails_when_either_node_is_revoked() {
    let origin = Origin::start(silent);
    for (relay, proxy, revoked) in revocable_pairs(&origin) {
        let mut client = proxy.client();
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        origin.next();
        revoked.store(true, Relaxed);
        assert_eq!(status(&read_until(&mut client, "\r\n\r\n").unwrap()), 502);
        until_all_has_ended(&relay, &proxy);
    }
}

#[test]
fn idle_connection_to_revoked_relay_is_closed() {
    let origin = Origin::start(ok);
    let [_, (relay, proxy, revoked)] = revocable_pairs(&origin);
    assert_eq!(status(&proxy.get()), 200);
    assert_eq!(relay.metrics.connections.get(), 1);
    revoked.store(true, Relaxed);
    eventually("the connection is closed", || relay.metrics.connections.get() == 0);
    assert_eq!(status(&proxy.get()), 502);
    assert_eq!(relay.metrics.relayed.load(Relaxed), 1);
}

#[test]
fn certificate_renewal_replaces_relay_connection_gracefully() {
    let origin =
        Origin::start(
            |head, stream| {
                if head.starts_with("POST") { echo(head, stream) } else { ok(head, stream) }
            },
        );
    let rule = || only_from_sin(&[origin.address]);
    for region in ["sin", "fra"] {
        let mut relaying = node("sin", &Arc::default());
        relaying.listen = vec![SocketAddr::from(([127, 0, 0, 1], 0))];
        let sin = renewable(&mut relaying, Some(credentials("sin")));
        let relay = TestProxy::set_up(rule(), Setup { relaying, ..Setup::default() });
        let mut relaying = knowing(&[address(&relay)], &Arc::default());
        let fra = renewable(&mut relaying, Some(credentials("fra")));
        let proxy = TestProxy::set_up(rule(), Setup { relaying, ..Setup::default() });
        let connections_after_a_request = || {
            assert_eq!(status(&proxy.get()), 200);
            relay.metrics.connections.get()
        };
        assert_eq!(connections_after_a_request(), 1);
        let mut upload = proxy.client();
        let head = "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1000003\r\n\r\n";
        upload.write_all(&[head.as_bytes(), &vec![b'x'; 1_000_000]].concat()).unwrap();
        while !origin.next().1.starts_with("POST") {}
        assert_eq!(connections_after_a_request(), 1, "without a renewal it is shared");

        if region == "sin" { sin } else { fra }.renew(credentials(region)).unwrap();
        eventually("a new connection is used", || connections_after_a_request() == 2);
        upload.write_all(b"end").unwrap();
        assert_eq!(status(&read_until(&mut upload, "\r\n\r\n").unwrap()), 200);
        let mut echoed = vec![0; 1_000_003];
        upload.read_exact(&mut echoed).unwrap();
        assert!(echoed.ends_with(b"xend"));
    }
}

#[test]
fn relay_streams_large_bodies_in_both_directions() {
    const LENGTH: usize = 24 << 20;
    let origin = Origin::start(echo);
    let rule = only_from_sin(&[origin.address]);
    let relay = relay(rule.clone(), &Arc::default());
    let proxy = first(rule, &[address(&relay)]);

    let mut client = proxy.client();
    let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {LENGTH}\r\n\r\n");
    let body: Vec<u8> = (0..LENGTH).map(|at| (at / 251) as u8).collect();
    client.write_all(&[head.as_bytes(), &body].concat()).unwrap();

    assert_eq!(status(&read_until(&mut client, "\r\n\r\n").unwrap()), 200);
    let mut back = vec![0; LENGTH];
    client.read_exact(&mut back).unwrap();
    assert!(back == body);
}

#[test]
fn relay_ends_unread_download_when_client_disconnects() {
    let endless = Origin::start(vast);
    let rule = only_from_sin(&[endless.address]);
    let relay = relay(rule.clone(), &Arc::default());
    let proxy = first(rule, &[address(&relay)]);

    let mut idle = proxy.client();
    idle.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    assert_eq!(status(&read_until(&mut idle, "\r\n\r\n").unwrap()), 200);

    drop(idle);
    eventually("the relay lets go of it", || relay.metrics.in_flight.get() == 0);
}

#[test]
fn websocket_works_through_relay() {
    let origin = Origin::start(shouting);
    let relay = relay(only_from_sin(&[origin.address]), &Arc::default());
    let proxy = first(only_from_sin(&[origin.address]), &[address(&relay)]);
    let mut client = proxy.client();
    client.write_all(format!("{ASK}early").as_bytes()).unwrap();
    let head = read_until(&mut client, "\r\n\r\n").unwrap();
    assert_eq!(status(&head), 101, "{head}");
    assert_eq!(field(&head, "sec-websocket-accept"), Some("a"), "{head}");
    let (_, seen) = origin.next();
    assert_eq!(field(&seen, "sec-websocket-key"), Some("k"), "{seen}");
    assert!(read_until(&mut client, "EARLY").is_some(), "what came behind the request");
    client.write_all(b"and more").unwrap();
    assert!(read_until(&mut client, "AND MORE").is_some());
    drop(client);
    eventually("the tunnel is over", || relay.metrics.in_flight.get() == 0);
}

#[test]
fn bidirectional_grpc_call_works_through_relay() {
    let origin = Http2Origin::start(converse);
    let mut rule = only_from_sin(&[origin.address]);
    if let Action::Forward(targets) = &mut rule.action {
        targets[0].address.scheme = Scheme::H2c;
    }
    let relay = relay(rule.clone(), &Arc::default());
    let proxy = first(rule, &[address(&relay)]);
    let (_, trailers) = with_runtime(talk(&proxy));
    assert_eq!(trailers["grpc-status"], "0");
    let (_, seen) = origin.next();
    assert_eq!(seen.headers()["te"], "trailers");
}

#[test]
#[ignore = "slow"]
fn idempotent_requests_survive_relay_crash() {
    let origin = Origin::start(ok);
    let rule = only_from_sin(&[origin.address]);
    let relays = [(); 2].map(|()| relay(rule.clone(), &Arc::default()));
    let proxy = first(rule, &relays.each_ref().map(address));

    let (answered, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                // Run until the test is over, but not forever if it fails.
                for _ in 0..50_000 {
                    if is_over.load(Relaxed) {
                        break;
                    }
                    let answer = proxy.get();
                    assert_eq!(status(&answer), 200, "{answer}");
                    answered.fetch_add(1, Relaxed);
                }
            });
        }

        let mut relays = relays.into_iter();
        eventually("there is traffic", || answered.load(Relaxed) > 60);
        // Stop the relay that has the traffic, so that the unused one must take over.
        let served = |relay: &TestProxy| relay.metrics.relayed.load(Relaxed) > 0;
        let (busy, idle): (Vec<TestProxy>, Vec<TestProxy>) = relays.by_ref().partition(served);
        assert_eq!((busy.len(), idle.len()), (1, 1), "a thread stays with its relay");
        drop(busy);
        eventually("the other one relays", || idle[0].metrics.relayed.load(Relaxed) > 60);
        is_over.store(true, Relaxed);
    });

    assert!(!proxy.shown().contains("outcome=\"connect_error\""), "{}", proxy.shown());
}

#[test]
fn request_waits_for_relay_to_receive_new_rule() {
    let origin = Origin::start(ok);
    let rule = only_from_sin(&[origin.address]);
    let mut relay = relay(only_from_sin(&[closed_port()]), &Arc::default());
    let proxy = first(rule.clone(), &[address(&relay)]);
    std::thread::scope(|scope| {
        let asking = scope.spawn(|| proxy.get());
        eventually("the relay was asked", || relay.metrics.relayed.load(Relaxed) > 0);
        relay.put("one", rule);
        assert_eq!(status(&asking.join().unwrap()), 200);
    });
}

#[test]
fn client_disconnect_cancels_request_at_relay() {
    let origin = Origin::start(silent);
    let relay = relay(only_from_sin(&[origin.address]), &Arc::default());
    let proxy = first(only_from_sin(&[origin.address]), &[address(&relay)]);
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    origin.next();
    assert_eq!(relay.metrics.in_flight.get(), 1);
    drop(client);
    eventually("the relay stops waiting", || relay.metrics.in_flight.get() == 0);
}

#[test]
fn large_upload_fails_over_if_relay_cannot_connect() {
    let origin = Origin::start(echo);
    let mut rule = only_from_sin(&[closed_port(), closed_port(), origin.address]);
    rule.balance = Balance::First;
    let relay = relay(rule.clone(), &Arc::default());
    let proxy = first(rule, &[address(&relay)]);
    let body = "0123456789".repeat(7_000);

    let answer = post(&proxy, &body);

    assert_eq!(status(&answer), 200);
    assert!(answer.ends_with(&body));
}
