//! The filter `tenant`: which name a request gets, and where that name appears.

use std::io::Write;
use std::net::TcpStream;

use http::Request;
use serde_json::{Value, json};
use tradewind_model::reports::tenants::TenantTable;

use super::auth_proxy::protected;
use super::claim_items::{start, token};
use crate::phases::explain::explain;
use crate::tests::telemetry::access_log::Logged;
use crate::tests::test_proxy::{Origin, TestProxy, eventually, ok, status};

fn logged(filters: &[Value], origin: &Origin) -> Logged {
    Logged::start(protected(filters, &format!("http://{}", origin.address)))
}

fn by_header() -> Value {
    json!({ "tenant": { "header": "x-org" } })
}

fn get(proxy: &TestProxy, fields: &str) -> u16 {
    let head = format!("GET / HTTP/1.1\r\nhost: Shop:80\r\n{fields}connection: close\r\n\r\n");
    status(&proxy.raw(&head))
}

/// The requests and refusals of each tenant so far.
fn usage(proxy: &TestProxy, requests: u64) -> Vec<(String, u64, u64)> {
    let mut table = TenantTable::default();
    eventually("the requests are counted", || {
        proxy.metrics.take_tenants(&mut table);
        table.tenants().map(|(_, it)| it.requests).sum::<u64>() >= requests
    });
    table.tenants().map(|(name, it)| (name.to_owned(), it.requests, it.refused)).collect()
}

#[test]
fn identity_names_one_tenant_whatever_the_client_sends() {
    for key in ["identity", "header"] {
        let proxy = start(&json!({ "org": "x-org" }), &[json!({ "tenant": { key: "x-org" } })]);

        for (org, expected) in [
            (json!(null), 200),
            (json!(["acme", "globex"]), 403),
            (json!("a".repeat(254)), 403),
            (json!(["acme"]), 200),
            (json!("acme"), 200),
        ] {
            let headers = token(json!({ "org": org })) + "x-org: forged\r\n";
            assert_eq!(proxy.status("GET /", &headers), expected, "{key}: {org}");
        }

        assert_eq!(usage(&proxy.inner, 2), [("acme".to_owned(), 2, 0)]);
    }
}

#[test]
fn log_has_a_valid_tenant_as_text() {
    let origin = Origin::start(ok);
    let logged = logged(&[by_header()], &origin);

    for (fields, expected, tenant) in [
        ("x-org: \"Müller\" & Co\r\n".to_owned(), 200, json!("\"Müller\" & Co")),
        (String::new(), 200, Value::Null),
        ("x-org: a\r\nx_org: b\r\n".to_owned(), 400, Value::Null),
        ("x-org: a\tb\r\n".to_owned(), 400, Value::Null),
        (format!("x-org: {}\r\n", "a".repeat(254)), 400, Value::Null),
    ] {
        assert_eq!(get(&logged.proxy, &fields), expected, "{fields}");
        assert_eq!(logged.take_lines(1)[0]["tenant"], tenant, "{fields}");
    }
}

#[test]
fn host_names_the_tenant_in_one_spelling() {
    let origin = Origin::start(ok);
    let logged = logged(&[json!({ "tenant": { "host": true } })], &origin);

    assert_eq!(get(&logged.proxy, ""), 200);

    assert_eq!(logged.take_lines(1)[0]["tenant"], "shop");
}

#[test]
fn refusal_names_its_limit_without_revealing_a_key() {
    let origin = Origin::start(ok);
    for (key, client) in [("x-org", "acme"), ("x-key", "sha256:2bb80d53")] {
        let limit = json!({ "rateLimit": { "rate": "1/day", "key": { "header": key } } });
        let logged = logged(&[by_header(), limit], &origin);

        let statuses = [(); 2].map(|()| get(&logged.proxy, "x-org: acme\r\nx-key: secret\r\n"));

        assert_eq!(statuses, [200, 429]);
        let refused = logged.take_lines(2).into_iter().find(|it| it["status"] == 429).unwrap();
        assert_eq!([&refused["tenant"], &refused["limit"]], ["acme", "1/day"]);
        assert_eq!(refused["error_detail"], format!("{client} has reached the limit"));
        assert_eq!(usage(&logged.proxy, 2), [("acme".to_owned(), 2, 1)]);
    }
}

#[test]
fn tenants_share_no_cached_response() {
    fn cacheable(_: &str, stream: &mut TcpStream) -> bool {
        let fields = "cache-control: public, max-age=600\r\ncontent-length: 0";
        write!(stream, "HTTP/1.1 200 OK\r\n{fields}\r\n\r\n").is_ok()
    }
    let origin = Origin::start(cacheable);
    let logged = logged(&[by_header(), json!({ "cache": {} })], &origin);

    let results = ["acme", "globex", "acme"].map(|tenant| {
        get(&logged.proxy, &format!("x-org: {tenant}\r\n"));
        logged.take_lines(1).remove(0)["cache"].take()
    });

    assert_eq!(results, ["miss", "miss", "hit"]);
}

#[test]
fn explain_names_the_tenant_or_its_refusal() {
    let origin = Origin::start(ok);
    let logged = logged(&[by_header()], &origin);
    let routes = logged.proxy.state.published().load_full();
    let explained = |tenant: &str| {
        let request = Request::get("http://shop/").header("host", "shop").header("x-org", tenant);
        explain(&routes, &request.body(()).unwrap(), None)
    };

    let steps = explained("acme").trace.steps;

    assert!(steps.iter().any(|it| it.text == "the tenant is `acme`, from the header x-org"));
    assert_eq!(explained("a\tb").verdict.status_code(), Some(400));
}
