//! What depends on who the client is: rate limits and logins.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use serde_json::{Value, json};
use tradewind_model::rule::Rule;
use tradewind_rules::documents::document::rule_data_from_json;

use crate::tests::test_proxy::{Origin, TestProxy, field, ok, status};

/// A rule with this filter for a target at this address.
fn rule(filter: Value, target: SocketAddr) -> Rule {
    let data = json!({ "filters": [filter], "targets": [{ "url": format!("http://{target}") }] });
    rule_data_from_json("one", &data).unwrap_or_else(|problems| panic!("{problems}")).rule
}

fn request(proxy: &TestProxy, more: &str) -> String {
    proxy.raw(&format!("GET /a?b HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n{more}\r\n"))
}

#[test]
fn rate_limited_client_gets_429_with_retry_after() {
    let origin = Origin::start(ok);
    let limit = json!({ "rateLimit": {
        "rate": "2/min", "key": { "header": "x-key" },
    } });
    let proxy = TestProxy::start(rule(limit, origin.address));
    let of = |key: &str| request(&proxy, &format!("x-key: {key}\r\n"));
    assert_eq!([status(&of("a")), status(&of("a")), status(&of("b"))], [200, 200, 200]);
    let refused = of("a");
    assert_eq!(status(&refused), 429, "{refused}");
    let wait: u32 = field(&refused, "retry-after").unwrap().parse().unwrap();
    assert!((28..=30).contains(&wait), "{wait}");
    assert_eq!(field(&refused, "ratelimit-policy"), Some("\"limit\";q=2;w=60"));
    assert_eq!(field(&refused, "ratelimit"), Some(&*format!("\"limit\";r=0;t={wait}")));
    // Without the header the address counts.
    let without = [(); 3].map(|()| status(&request(&proxy, "")));
    assert_eq!(without, [200, 200, 429]);
}

#[test]
fn dry_run_rate_limit_allows_all_requests() {
    let origin = Origin::start(ok);
    let limit = json!({ "rateLimit": { "rate": "1/h", "dryRun": true } });
    let proxy = TestProxy::start(rule(limit, origin.address));
    assert_eq!([(); 3].map(|()| status(&request(&proxy, ""))), [200; 3]);
}

#[test]
fn basic_auth_admits_only_valid_credentials() {
    let origin = Origin::start(ok);
    let users = [format!("anna:{}", bcrypt::hash("secret", 4).unwrap())];
    let login = json!({ "basicAuth": {
        "realm": "Staging", "users": users, "userHeader": "remote-user",
    } });
    let proxy = TestProxy::start(rule(login, origin.address));

    let refused = request(&proxy, "remote-user: root\r\n");
    assert_eq!(status(&refused), 401);
    let challenge = "Basic realm=\"Staging\", charset=\"UTF-8\"";
    assert_eq!(field(&refused, "www-authenticate"), Some(challenge));

    // anna:wrong, bob:secret
    for credentials in ["YW5uYTp3cm9uZw==", "Ym9iOnNlY3JldA=="] {
        let answer = request(&proxy, &format!("authorization: Basic {credentials}\r\n"));
        assert_eq!(status(&answer), 401, "{credentials}");
    }
    assert!(origin.is_left_alone());

    for _ in 0..2 {
        let sent = "authorization: Basic YW5uYTpzZWNyZXQ=\r\nremote-user: root\r\n";
        assert_eq!(status(&request(&proxy, sent)), 200);
        let (_, head) = origin.next();
        assert_eq!(
            (field(&head, "remote-user"), field(&head, "authorization")),
            (Some("anna"), None)
        );
    }
}

/// A login service: a client with the cookie is anna, and other clients are sent to the login page.
fn decides(head: &str, stream: &mut TcpStream) -> bool {
    let answer = match field(head, "cookie") {
        Some("session=7") => "200 OK\r\nremote-user: anna\r\ncontent-length: 2\r\n\r\nok",
        _ => {
            "302 Found\r\nlocation: /login\r\nset-cookie: state=1\r\ncontent-length: 4\r\n\r\nwait"
        }
    };
    stream.write_all(format!("HTTP/1.1 {answer}").as_bytes()).is_ok()
}

#[test]
fn forward_auth_service_allows_or_denies_request() {
    let (origin, service) = (Origin::start(ok), Origin::start(decides));
    let login = json!({ "forwardAuth": {
        "rule": "login", "path": "/auth?x", "copyHeaders": ["remote-user", "remote-groups"],
    } });
    let mut proxy = TestProxy::start(rule(login, origin.address));
    assert_eq!(status(&request(&proxy, "cookie: session=7\r\n")), 503, "there is no such rule");
    let data = json!({ "match": { "hosts": ["login"] },
                       "targets": [{ "url": format!("http://{}", service.address) }] });
    assert!(proxy.put("login", rule_data_from_json("login", &data).unwrap().rule).is_empty());

    let upload = "POST /a?b HTTP/1.1\r\nhost: shop\r\ncontent-length: 1000000\r\n\
                  connection: close\r\n\r\n";
    let refused = proxy.raw(upload);
    assert_eq!((status(&refused), field(&refused, "location")), (302, Some("/login")), "{refused}");
    assert!(field(&refused, "set-cookie") == Some("state=1") && refused.ends_with("wait"));
    let (_, head) = service.next();
    assert!(head.starts_with("GET /auth?x HTTP/1.1"), "{head}");
    for (name, value) in [
        ("x-forwarded-method", Some("POST")),
        ("x-forwarded-uri", Some("/a?b")),
        ("x-forwarded-host", Some("shop")),
        ("x-forwarded-proto", Some("http")),
        ("x-forwarded-for", Some("127.0.0.1")),
        ("content-length", None),
    ] {
        assert_eq!(field(&head, name), value, "{name}");
    }
    assert!(origin.is_left_alone());

    let sent = "cookie: session=7\r\nremote-user: root\r\nremote-groups: admins\r\n";
    assert_eq!(status(&request(&proxy, sent)), 200);
    let (_, head) = origin.next();
    assert_eq!((field(&head, "remote-user"), field(&head, "remote-groups")), (Some("anna"), None));
}
