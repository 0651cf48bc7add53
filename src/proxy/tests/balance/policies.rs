//! Balance policies that determine the target of a request.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use tradewind_model::rule::{Action, Balance, HashKey, Rule};

use crate::tests::test_proxy::{
    Origin, TestProxy, closed_port, eventually, field, forward, read_until, status,
};

/// Says which of the origins it is, by its port.
fn named(_: &str, stream: &mut TcpStream) -> bool {
    let port = stream.local_addr().unwrap().port();
    let answer = format!("HTTP/1.1 200 OK\r\nx-port: {port}\r\ncontent-length: 2\r\n\r\nok");
    stream.write_all(answer.as_bytes()).is_ok()
}

fn balanced(origins: &[SocketAddr], balance: Balance) -> Rule {
    let mut rule = forward(origins);
    rule.balance = balance;
    rule
}

/// The same with these weights.
fn weighted(origins: &[SocketAddr], weights: &[u32], balance: Balance) -> Rule {
    let mut rule = balanced(origins, balance);
    if let Action::Forward(targets) = &mut rule.action {
        targets.iter_mut().zip(weights).for_each(|(target, weight)| target.weight = *weight);
    }
    rule
}

/// The port of the target that had a request with these fields.
fn port(proxy: &TestProxy, fields: &str) -> u16 {
    let answer =
        proxy.raw(&format!("GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{fields}\r\n"));
    assert_eq!(status(&answer), 200, "{answer}");
    field(&answer, "x-port").unwrap().parse().unwrap()
}

#[test]
fn hash_key_selects_same_target_on_every_node() {
    let origins: Vec<Origin> = (0..4).map(|_| Origin::start(named)).collect();
    let mut addresses: Vec<SocketAddr> = origins.iter().map(|origin| origin.address).collect();
    let by_header = Balance::Hash(HashKey::Header("x-user".to_string()));
    let one = TestProxy::start(balanced(&addresses, by_header.clone()));
    addresses.reverse();
    let other = TestProxy::start(balanced(&addresses, by_header));
    let mut used = BTreeSet::new();
    for user in 0..40 {
        let fields = format!("x-user: {user}\r\n");
        let had = port(&one, &fields);
        assert_eq!([port(&one, &fields), port(&other, &fields)], [had; 2], "user {user}");
        used.insert(had);
    }
    assert!(used.len() >= 3, "users are spread: {used:?}");
}

#[test]
fn hash_policy_supports_cookie_and_client_ip() {
    let origins: Vec<Origin> = (0..4).map(|_| Origin::start(named)).collect();
    let addresses: Vec<SocketAddr> = origins.iter().map(|origin| origin.address).collect();
    let by_cookie = Balance::Hash(HashKey::Cookie("session".to_string()));
    let proxy = TestProxy::start(balanced(&addresses, by_cookie));
    for session in 0..20 {
        let alone = port(&proxy, &format!("cookie: session={session}\r\n"));
        let among = format!("cookie: xsession=9; theme=dark;session={session} ; a=b\r\n");
        assert_eq!(port(&proxy, &among), alone, "session {session}");
    }
    let proxy = TestProxy::start(balanced(&addresses, Balance::Hash(HashKey::ClientIp)));
    let had = port(&proxy, "");
    assert!((0..10).all(|_| port(&proxy, "") == had), "one client, one target");
}

#[test]
fn requests_without_hash_key_are_spread_across_targets() {
    let origins: Vec<Origin> = (0..3).map(|_| Origin::start(named)).collect();
    let addresses: Vec<SocketAddr> = origins.iter().map(|origin| origin.address).collect();
    let proxy = TestProxy::start(balanced(
        &addresses,
        Balance::Hash(HashKey::Header("x-user".to_string())),
    ));
    let used: BTreeSet<u16> = (0..60).map(|_| port(&proxy, "")).collect();
    assert_eq!(used.len(), 3, "{used:?}");
}

#[test]
fn weights_are_respected_under_concurrent_load() {
    fn slow(head: &str, stream: &mut TcpStream) -> bool {
        std::thread::sleep(std::time::Duration::from_millis(5));
        named(head, stream)
    }
    for balance in [Balance::Latency, Balance::LeastRequests, Balance::RoundRobin] {
        let (old, new) = (Origin::start(slow), Origin::start(named));
        let addresses = [old.address, new.address];
        let proxy = TestProxy::start(weighted(&addresses, &[90, 10], balance.clone()));
        let new = new.address.port();
        let client = || (0..25).filter(|_| port(&proxy, "") == new).count();
        let had: usize = std::thread::scope(|scope| {
            let clients: Vec<_> = (0..8).map(|_| scope.spawn(client)).collect();
            clients.into_iter().map(|client| client.join().unwrap()).sum()
        });
        assert!((18..=22).contains(&had), "{balance:?}: {had} of 200 for a tenth");
    }
}

#[test]
fn first_policy_uses_first_healthy_target() {
    let (first, second) = (Origin::start(named), Origin::start(named));
    let proxy = TestProxy::start(balanced(&[first.address, second.address], Balance::First));
    for _ in 0..10 {
        assert_eq!(port(&proxy, ""), first.address.port());
    }
    assert!(second.is_left_alone());
    let nobody = closed_port();
    let proxy = TestProxy::start(balanced(&[nobody, second.address], Balance::First));
    for _ in 0..20 {
        assert_eq!(port(&proxy, ""), second.address.port(), "the next one has it");
    }
    let attempts = format!("target=\"http://{nobody}\",outcome=\"connect_error\"}} ");
    let shown = proxy.shown();
    let tried: u32 =
        shown.split_once(&attempts).unwrap().1.lines().next().unwrap().parse().unwrap();
    assert!((5..20).contains(&tried), "ejected after five failures in a row: {tried}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn ejection_threshold_is_configurable_per_rule() {
    fn broken(_: &str, stream: &mut TcpStream) -> bool {
        stream.write_all(b"HTTP/1.1 500 Oh\r\ncontent-length: 2\r\n\r\noh").is_ok()
    }
    let (first, second) = (Origin::start(broken), Origin::start(named));
    let mut rule = balanced(&[first.address, second.address], Balance::First);
    rule.health.outlier.consecutive = 4;
    rule.health.outlier.eject_for = std::time::Duration::from_mins(1);
    let proxy = TestProxy::start(rule);
    let answers = [1, 2, 3, 4, 5]
        .map(|client| status(&proxy.raw_from(client, "GET / HTTP/1.0\r\nhost: a\r\n\r\n")));
    assert_eq!(answers, [500, 500, 500, 500, 200], "four failures, not five");
}

#[test]
fn single_client_on_broken_page_does_not_eject_target() {
    fn broken(head: &str, stream: &mut TcpStream) -> bool {
        let line = if head.contains("/broken") { "500 Oh" } else { "200 OK" };
        stream.write_all(format!("HTTP/1.1 {line}\r\ncontent-length: 0\r\n\r\n").as_bytes()).is_ok()
    }
    let (first, second) = (Origin::start(broken), Origin::start(named));
    let proxy = TestProxy::start(balanced(&[first.address, second.address], Balance::First));
    for _ in 0..12 {
        assert_eq!(status(&proxy.raw("GET /broken HTTP/1.0\r\nhost: a\r\n\r\n")), 500);
    }
    assert!(second.is_left_alone(), "all others stay");
}

fn always_500(_: &str, stream: &mut TcpStream) -> bool {
    stream.write_all(b"HTTP/1.1 500 Oh\r\ncontent-length: 0\r\n\r\n").is_ok()
}

#[test]
fn failing_targets_are_ejected_even_with_single_client() {
    let origins = [always_500, always_500, named, named].map(Origin::start);
    let mut rule = balanced(&origins.each_ref().map(|origin| origin.address), Balance::First);
    rule.health.outlier.consecutive = 1;
    let proxy = TestProxy::start(rule);
    let ask = |_| status(&proxy.raw("GET /graphql HTTP/1.0\r\nhost: a\r\n\r\n"));
    let answers: Vec<u16> = (0..72).map(ask).collect();
    // One trial of each target may fall into the last twenty.
    let failed = answers[52..].iter().filter(|status| **status != 200).count();
    assert!(answers[..15] == [500; 15] && failed <= 2, "{answers:?}");
}

#[test]
fn page_failing_on_all_targets_causes_no_ejection() {
    let origins = [Origin::start(always_500), Origin::start(always_500)];
    let proxy =
        TestProxy::start(balanced(&[origins[0].address, origins[1].address], Balance::First));
    for _ in 0..100 {
        assert_eq!(status(&proxy.raw("GET /broken HTTP/1.0\r\nhost: a\r\n\r\n")), 500);
    }
    assert!(proxy.state.ejected(proxy.clock.now()).is_empty());
}

#[test]
fn login_redirect_from_alternative_does_not_eject_target() {
    fn to_login(_: &str, stream: &mut TcpStream) -> bool {
        let response = b"HTTP/1.1 302 Found\r\nlocation: /login\r\ncontent-length: 0\r\n\r\n";
        stream.write_all(response).is_ok()
    }
    let origins = [Origin::start(always_500), Origin::start(to_login)];
    let proxy =
        TestProxy::start(balanced(&[origins[0].address, origins[1].address], Balance::First));
    let ask = |_| status(&proxy.raw("GET /cart HTTP/1.0\r\nhost: a\r\n\r\n"));
    assert!((0..100).map(ask).all(|status| status == 500), "a client was sent to the login page");
    let compared = std::iter::from_fn(|| origins[1].soon().ok()).count();
    assert!((1..=6).contains(&compared), "{compared} requests went to the second target");
    assert!(proxy.state.ejected(proxy.clock.now()).is_empty());
}

#[test]
fn rtt_of_idle_target_is_measured() {
    let (near, far) = (Origin::start(named), Origin::start(named));
    let mut rule = balanced(&[near.address, far.address], Balance::Latency);
    let Action::Forward(targets) = &mut rule.action else { panic!("it forwards") };
    targets[1].latency_hint = Some(std::time::Duration::from_secs(50));
    let proxy = TestProxy::start(rule);
    assert_eq!(port(&proxy, ""), near.address.port());
    let routes = proxy.state.published().load_full();
    let cell = &routes.routes().next().unwrap().payload.upstreams[1].known.cell;
    eventually("the guess is replaced", || cell.net_ms() < 5_000.0);
    assert!(cell.readings(proxy.clock.now()).is_none(), "without a request");
}

#[test]
fn hash_key_spills_over_only_with_bounded_load() {
    fn streaming(_: &str, stream: &mut TcpStream) -> bool {
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n.").is_ok()
    }
    for (has_bounded_load, expected) in [(false, 1), (true, 2)] {
        let origins = [Origin::start(streaming), Origin::start(streaming)];
        let addresses = origins.each_ref().map(|it| it.address);
        let mut rule = balanced(&addresses, Balance::Hash(HashKey::ClientIp));
        rule.has_bounded_load = has_bounded_load;
        let proxy = TestProxy::start(rule);

        let mut clients = [(); 16].map(|()| proxy.client());
        for client in &mut clients {
            client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
            read_until(client, "\r\n\r\n").unwrap();
        }
        assert_eq!(origins.iter().filter(|it| !it.is_left_alone()).count(), expected);
    }
}
