//! A replay instruction is followed exactly or fails the request, and never reaches the client.

use std::future::poll_fn;
use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;

use serde_json::json;
use tokio::time::timeout;

use super::dispatch::{get, internal, is_from, named};
use super::replay::{front, post, replica, start};
use crate::tests::downstream::http2;
use crate::tests::downstream::passthrough::rule;
use crate::tests::relays::requests::{address, first, relay};
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{Origin, TEST_TIMEOUT, TestProxy, field, status, with_runtime};

const JSON_FORM: &str = "content-type: application/vnd.fly.replay+json";

/// Responds with a cacheable instruction in JSON, and with the fields in `x-fields`.
fn answering_json(head: &str, stream: &mut TcpStream) -> bool {
    let fields = field(head, "x-fields").unwrap().replace('|', "\r\n");
    let body = r#"{"app":"primary","state":"secret"}"#;
    let rest = format!("cache-control: public, max-age=600\r\ncontent-length: {}", body.len());
    write!(stream, "HTTP/1.1 200 OK\r\n{fields}\r\n{rest}\r\n\r\n{body}").is_ok()
}

#[test]
fn instance_after_comma_is_followed() {
    let [other, owner] = [(); 2].map(|()| Origin::start(named));
    let (mut logged, _local) = start(json!({}), &other);
    let in_order = json!({ "balance": { "policy": "first" } });
    let primary = internal(&[other.address, owner.address], in_order);
    assert!(logged.proxy.put("primary", primary).is_empty());

    let ask = format!("x-ask: app=primary,instance={}\r\n", owner.address);
    let response = post(&logged.proxy, &ask, "");

    assert!(is_from(&response, &owner), "{response}");
    assert!(other.is_left_alone());
}

#[test]
fn list_skips_unlisted_names_but_not_keys() {
    let primary = Origin::start(named);
    let (logged, _local) = start(json!({}), &primary);

    for (ask, expected) in [
        (r#"region="moon,primary""#, 200),
        (r#"region="primary,elsewhere=true""#, 502),
        ("region=primary,elsewhere=true", 502),
        ("region=primary, region=spare", 502),
    ] {
        let response = post(&logged.proxy, &format!("x-ask: {ask}\r\n"), "");

        assert_eq!(status(&response), expected, "{ask}");
        assert_eq!(primary.is_left_alone(), expected == 502, "{ask}");
    }
}

#[test]
fn json_form_gets_502_with_or_without_cache() {
    let local = Origin::start(answering_json);

    for filters in [json!([]), json!([{ "cache": {} }])] {
        let logged = Logged::start(front(&[&local], json!({ "filters": filters })));
        for fields in [
            JSON_FORM,
            "content-type: Application/VND.Fly.Replay+JSON ; charset=utf-8",
            &format!("content-type: text/plain|{JSON_FORM}"),
            &format!("proxy-replay: region=primary|{JSON_FORM}"),
        ] {
            let response = get(&logged.proxy, &format!("x-fields: {fields}\r\n"));

            assert_eq!(status(&response), 502, "{fields}: {response}");
            assert!(!response.contains("secret"), "{response}");
            assert!(logged.take_lines(1)[0]["error_detail"].to_string().contains("JSON"));
        }

        let ordinary = get(&logged.proxy, "x-fields: content-type: application/json\r\n");
        assert_eq!(status(&ordinary), 200);
    }
}

#[test]
fn json_form_behind_relay_gets_502() {
    let local = Origin::start(answering_json);
    let url = format!("http://{}", local.address);
    let targets = json!([{ "url": url, "region": "sin", "via": "region" }]);
    let one = rule(&json!({ "filters": [{ "replay": {} }], "targets": targets }));
    let sin = relay(one.clone(), &Arc::default());
    let fra = first(one, &[address(&sin)]);

    let response = post(&fra, &format!("x-fields: {JSON_FORM}\r\n"), "");

    assert_eq!(status(&response), 502, "{response}");
    assert!(response.contains("JSON form"), "{response}");
}

#[test]
fn instruction_in_trailer_breaks_off_response() {
    let local = Origin::start(|head, stream| {
        let trailer = field(head, "x-trailer").unwrap();
        let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked";
        write!(stream, "{head}\r\n\r\n2\r\nno\r\n0\r\n{trailer}: region=primary\r\n\r\n").is_ok()
    });
    let proxy = TestProxy::start(front(&[&local], json!({})));

    for (trailer, is_complete) in [("x-other", true), ("proxy-replay", false)] {
        let response = get(&proxy, &format!("te: trailers\r\nx-trailer: {trailer}\r\n"));

        assert_eq!(response.contains("no\r\n0\r\n"), is_complete, "{response}");
        assert!(!response.contains("proxy-replay"), "{response}");
    }
}

#[test]
fn early_hints_lose_replay_header() {
    let local = Origin::start(|_, stream| {
        let hint = "HTTP/1.1 103 Early Hints\r\nlink: </a>\r\nproxy-replay: region=primary\r\n\r\n";
        stream.write_all(hint.as_bytes()).is_ok()
    });
    let proxy = TestProxy::start(front(&[&local], json!({})));

    let hint = with_runtime(async {
        let sender = http2::connect(&proxy, &h2::client::Builder::new()).await;
        let mut sender = sender.ready().await.unwrap();
        let (mut response, _) = sender.send_request(http2::get("http://a/"), true).unwrap();
        let hint = timeout(TEST_TIMEOUT, poll_fn(|cx| response.poll_informational(cx))).await;
        hint.unwrap().expect("a hint before the response").unwrap()
    });

    assert_eq!(hint.headers()["link"], "</a>");
    assert!(!hint.headers().contains_key("proxy-replay"));
}

#[test]
fn instruction_of_auth_service_neither_approves_nor_reaches_client() {
    let [local, service] = [named, replica].map(Origin::start);
    let filters = json!([{ "forwardAuth": { "rule": "auth", "path": "/" } }]);
    let mut proxy = TestProxy::start(front(&[&local], json!({ "filters": filters })));
    assert!(proxy.put("auth", internal(&[service.address], json!({}))).is_empty());

    for asked_with in [200, 409] {
        let response = get(&proxy, &format!("x-ask: region=primary\r\nx-status: {asked_with}\r\n"));

        service.next();
        assert_eq!(status(&response), 503, "{response}");
        assert_eq!(field(&response, "proxy-replay"), None);
        assert!(local.is_left_alone());
    }
}
