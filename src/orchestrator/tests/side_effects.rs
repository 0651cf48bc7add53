//! Warnings about TLS that is taken from a website, about client certificates, and about mirrors.

use serde_json::{Value, json};

use super::fixtures::start;
use super::protection::{app, apply};

/// Makes these writes in turn. Each gets a warning with its text, or none if that is empty.
async fn expect_warnings(writes: &[(Value, &str)]) {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    for (write, expected) in writes {
        let warnings = apply(&orchestrator, write.clone()).await.unwrap();
        assert!(
            warnings.contains(expected) && warnings.is_empty() == expected.is_empty(),
            "{write}: {warnings}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_when_tcp_rule_takes_over_https_host() {
    let broker = |matching: Value| {
        let filters = json!([{ "tcp": { "terminateTls": true } }]);
        json!({ "broker": { "match": matching, "filters": filters, "targets": ["tcp://127.0.0.1:1"] } })
    };
    let plain =
        json!({ "match": { "hosts": ["a.test"], "any": [{ "scheme": "http" }] }, "respond": {} });
    expect_warnings(&[
        (json!({ "shop": app("a.test", "1"), "rest": app("*.test", "1") }), ""),
        (broker(json!({ "hosts": ["mqtt.test"] })), ""),
        (broker(json!({ "hosts": ["a.test"], "ports": ["mqtt"] })), ""),
        (
            broker(json!({ "hosts": ["a.test"] })),
            "takes over HTTPS traffic for a.test from rule shop",
        ),
        (json!({ "shop": app("a.test", "2") }), ""),
        (json!({ "plain": plain }), ""),
        (
            json!({ "blog": app("a.test", "1") }),
            "takes over HTTPS traffic for a.test from rule blog",
        ),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_when_change_admits_more_client_certificates() {
    let api = |mut settings: Value| {
        settings["ca"] = json!("-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n");
        let mut rule = app("a.test", "");
        rule["filters"] = json!([{ "clientCertificate": settings }]);
        json!({ "api": rule })
    };
    expect_warnings(&[
        (api(json!({ "names": ["a", "b"], "revokedSerials": ["0A:1F"] })), ""),
        (api(json!({ "names": ["a"], "revokedSerials": ["77", "a1f"] })), ""),
        (api(json!({ "commonNames": ["a"], "revokedSerials": ["a1f", "77"] })), ""),
        (
            api(json!({ "commonNames": ["a"], "revokedSerials": ["a1f"] })),
            "removes the revocation of 77",
        ),
        (api(json!({ "revokedSerials": ["a1f"] })), "removes a list of allowed names"),
    ])
    .await;

    // The filter passes to a site.
    let named = json!({ "names": ["a"] });
    let site = |settings: &Value| {
        let filters = &api(settings.clone())["api"]["filters"];
        json!({ "site": {}, "match": { "hosts": ["a.test"] }, "filters": filters })
    };
    expect_warnings(&[
        (api(named.clone()), ""),
        (json!({ "api": app("a.test", ""), "site": site(&named) }), ""),
    ])
    .await;
    expect_warnings(&[
        (api(named.clone()), ""),
        (json!({ "site": site(&json!({})) }), ""),
        (json!({ "api": app("a.test", "") }), "removes a list of allowed names"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_about_mirror_to_missing_or_same_rule() {
    let to = |rule| json!({ "filters": [{ "mirror": { "rule": rule } }], "targets": ["http://127.0.0.1:1"] });
    let copy = json!({ "match": { "hosts": ["copy.invalid"] }, "targets": ["http://127.0.0.1:2"] });
    expect_warnings(&[
        (json!({ "shop": to("copy"), "copy": copy }), ""),
        (json!({ "shop": to("cpoy") }), "rule cpoy does not exist"),
        (json!({ "shop": to("shop") }), "cannot mirror to itself"),
        (json!({ "shop": to("copy") }), ""),
        (json!({ "copy": null }), "rule copy does not exist"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn warns_when_dispatch_loses_a_cell_or_is_removed() {
    let targets = json!(["http://127.0.0.1:1"]);
    let dispatch =
        json!({ "dispatch": { "by": { "header": "x-cell" }, "rules": { "a": "cell" } } });
    let api = |filters| json!({ "match": { "hosts": ["api.test"] }, "filters": filters, "targets": targets });
    let cell = |from| json!({ "internal": { "from": [from] }, "targets": targets });
    expect_warnings(&[
        (json!({ "api": api(json!([dispatch])), "cell": cell("api"), "idle": cell("api") }), ""),
        (json!({ "cell": cell("other") }), "its internal.from does not list that rule"),
        (json!({ "cell": app("cell.test", "1") }), "it is not internal"),
        (json!({ "cell": cell("api") }), ""),
        (json!({ "idle": { "targets": targets } }), "rule idle is no longer internal"),
        (json!({ "cell": null }), "cannot use rule cell, because it does not exist"),
        (json!({ "api": api(json!([])) }), "rule api no longer dispatches requests"),
    ])
    .await;
}
