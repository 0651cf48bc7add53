//! NTLM and Negotiate authenticate a connection, so it must not carry other clients' requests.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use tradewind_model::rule::{Balance, Rule};

use crate::tests::test_proxy::{
    Origin, TEST_TIMEOUT, TestProxy, field, forward, ok, read_until, status,
};

/// Offers a login to whoever brings no credentials.
fn offers(head: &str, stream: &mut TcpStream) -> bool {
    if field(head, "authorization").is_some() {
        return ok(head, stream);
    }
    let answer = "HTTP/1.1 401 Unauthorized\r\nwww-authenticate: Basic, NTLM\r\n\
                  content-length: 0\r\n\r\n";
    stream.write_all(answer.as_bytes()).is_ok()
}

fn ask(client: &mut TcpStream, fields: &str) -> u16 {
    write!(client, "GET / HTTP/1.1\r\nhost: a\r\n{fields}\r\n").unwrap();
    let head = read_until(client, "\r\n\r\n").unwrap();
    let length = field(&head, "content-length").unwrap().parse().unwrap();
    client.read_exact(&mut vec![0; length]).unwrap();
    status(&head)
}

#[test]
fn ntlm_authenticated_connection_is_pinned_to_client() {
    for scheme in ["NTLM", "negotiate"] {
        let origin = Origin::start(ok);
        let proxy = TestProxy::start(forward(&[origin.address]));
        let (mut one, mut other) = (proxy.client(), proxy.client());
        assert_eq!(ask(&mut other, ""), 200);
        let (shared, _) = origin.next();
        // The login may use a connection that was in the pool, and takes it out.
        assert_eq!(ask(&mut one, &format!("authorization: {scheme} abc\r\n")), 200);
        let (logged_in, _) = origin.next();
        assert_eq!(logged_in, shared, "{scheme}");
        assert_eq!(ask(&mut other, ""), 200);
        assert_ne!(origin.next().0, logged_in, "{scheme}: another client is logged in");
        assert_eq!(ask(&mut one, ""), 200);
        assert_eq!(origin.next().0, logged_in, "{scheme}: the login is lost");
    }
}

#[test]
fn ntlm_challenge_pins_connection_to_client() {
    let origin = Origin::start(offers);
    let proxy = TestProxy::start(forward(&[origin.address]));
    let (mut one, mut other) = (proxy.client(), proxy.client());
    assert_eq!(ask(&mut one, ""), 401);
    assert_eq!(ask(&mut other, ""), 401);
    assert_eq!((origin.next().0, origin.next().0), (0, 1));
    assert_eq!(ask(&mut one, "authorization: NTLM abc\r\n"), 200);
    assert_eq!(origin.next().0, 0);
}

#[test]
fn bearer_auth_does_not_pin_connection() {
    let origin = Origin::start(ok);
    let proxy = TestProxy::start(forward(&[origin.address]));
    for _ in 0..2 {
        assert_eq!(ask(&mut proxy.client(), "authorization: Bearer abc\r\n"), 200);
        assert_eq!(origin.next().0, 0);
    }
}

#[test]
fn pinned_connection_closes_when_client_disconnects() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = TestProxy::start(forward(&[listener.local_addr().unwrap()]));
    let mut client = proxy.client();
    client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nauthorization: NTLM abc\r\n\r\n").unwrap();
    let (mut target, _) = listener.accept().unwrap();
    target.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    read_until(&mut target, "\r\n\r\n").unwrap();
    assert!(ok("", &mut target));
    read_until(&mut client, "ok").unwrap();
    drop(client);
    assert_eq!(target.read(&mut [0]).unwrap(), 0);
}

#[test]
fn ntlm_client_stays_on_same_target() {
    let origins = [Origin::start(ok), Origin::start(ok)];
    let addresses = [origins[0].address, origins[1].address];
    let proxy = TestProxy::start(Rule { balance: Balance::RoundRobin, ..forward(&addresses) });
    let mut client = proxy.client();
    for _ in 0..6 {
        assert_eq!(ask(&mut client, "authorization: NTLM abc\r\n"), 200);
    }
    let seen = origins.map(|origin| std::iter::from_fn(|| origin.soon().ok()).count());
    assert!(seen == [6, 0] || seen == [0, 6], "{seen:?}");
}

#[test]
fn ntlm_client_gets_new_connection_after_target_closes() {
    let origin = Origin::start(|head, stream| {
        let _ = ok(head, stream);
        false
    });
    let proxy = TestProxy::start(forward(&[origin.address]));
    let mut client = proxy.client();
    for number in 0..3 {
        assert_eq!(ask(&mut client, "authorization: NTLM abc\r\n"), 200);
        assert_eq!(origin.next().0, number);
    }
}
