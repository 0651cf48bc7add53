//! No response for one user reaches another, whatever the order of their requests.

use std::io::Write;
use std::net::TcpStream;

use rand::SeedableRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};

use crate::tests::access::auth_proxy::{ANNA, AuthProxy, basic_auth, forward_auth};
use crate::tests::test_proxy::{Origin, field, status};

/// What a target may state without marking its response as shared.
const UNSHARED: [&str; 7] = [
    "x-nothing: 1",
    "cache-control: max-age=60",
    "cache-control: max-age=60\r\nvary: cookie",
    "cache-control: max-age=0, stale-while-revalidate=60",
    "cache-control: Private, max-age=60",
    "cache-control: public, max-age=60\r\nset-cookie: session=new",
    "expires: Fri, 31 Dec 2100 23:59:59 GMT",
];

/// Answers `/N` with the fields `UNSHARED[N]`, and names the request that the response is for.
fn personal(head: &str, stream: &mut TcpStream) -> bool {
    let number: usize = head[5..6].parse().unwrap();
    let who = field(head, "x-who").unwrap();
    let answer = format!(
        "HTTP/1.1 200 OK\r\n{}\r\nx-for: {who}\r\ncontent-length: 0\r\n\r\n",
        UNSHARED[number]
    );
    stream.write_all(answer.as_bytes()).is_ok()
}

/// Sends the requests of these users from several threads. A user without headers is anonymous.
fn assert_users_stay_apart(auth: Option<Value>, users: &[&str]) {
    let seed = tradewind_test_support::seed_or(1);
    let filters: Vec<Value> =
        auth.into_iter().chain([json!({ "cache": { "ttl": "1m" } })]).collect();
    let proxy = AuthProxy::with_target(&filters, Origin::start(personal));
    let mut requests: Vec<(usize, usize)> = (0..3 * UNSHARED.len() * users.len())
        .map(|number| (number % UNSHARED.len(), number / UNSHARED.len() % users.len()))
        .collect();
    requests.shuffle(&mut rand_chacha::ChaCha8Rng::seed_from_u64(seed));
    let address = proxy.inner.handle.addresses()[0];
    let ask = |(path, user): &(usize, usize)| {
        let headers = users[*user];
        let mut client = TcpStream::connect(address).unwrap();
        write!(client, "GET /{path} HTTP/1.0\r\nhost: shop\r\nx-who: {user}\r\n{headers}\r\n")
            .unwrap();
        let response = crate::tests::test_proxy::read_all(&mut client);
        assert_eq!(status(&response), 200, "{response}");
        let owner: usize = field(&response, "x-for").unwrap().parse().unwrap();
        let may_be_anonymous = users[owner].is_empty() && headers.starts_with("cookie");
        assert!(owner == *user || may_be_anonymous, "{headers} got {response}");
    };
    std::thread::scope(|scope| {
        for part in requests.chunks(requests.len().div_ceil(4)) {
            scope.spawn(move || part.iter().for_each(ask));
        }
    });
}

#[test]
fn cache_isolates_users_authenticated_by_target() {
    let users =
        ["", "cookie: session=a\r\n", "cookie: session=b\r\n", "authorization: Bearer c\r\n", ANNA];
    assert_users_stay_apart(None, &users);
}

#[test]
fn cache_isolates_users_authenticated_by_proxy() {
    assert_users_stay_apart(Some(basic_auth(json!({}))), &[ANNA, ANNA]);
    let keys = ["x-api-key: bob\r\n", "x-api-key: bob\r\n", ANNA];
    assert_users_stay_apart(Some(forward_auth(json!({}))), &keys);
}

#[test]
fn public_response_behind_auth_is_cached_per_user() {
    fn shared(head: &str, stream: &mut TcpStream) -> bool {
        let user = field(head, "remote-user").unwrap();
        let fields =
            format!("cache-control: public, max-age=60\r\nx-for: {user}\r\ncontent-length: 0");
        stream.write_all(format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n").as_bytes()).is_ok()
    }
    let filters = [forward_auth(json!({ "copyHeaders": ["remote-user"] })), json!({ "cache": {} })];
    let proxy = AuthProxy::with_target(&filters, Origin::start(shared));
    for result in ["stored", "hit"] {
        for (headers, user) in [("x-api-key: bob\r\n", "bob"), (ANNA, "anna@example.com")] {
            let response =
                proxy.inner.raw(&format!("GET / HTTP/1.0\r\nhost: shop\r\n{headers}\r\n"));
            assert_eq!(field(&response, "x-for"), Some(user));
            assert!(field(&response, "cache-status").unwrap().contains(result), "{response}");
        }
    }
    assert_eq!(proxy.status("GET /", ""), 401);
}
