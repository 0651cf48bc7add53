//! Sticky cookies of Traefik, ingress-nginx and the Gateway API, and Traefik's failover services.

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_to_json;

use super::ingress::ingress;
use super::pools::{placed, rules, service, synced};
use crate::choices::Choices;
use crate::documents::Documents;
use crate::translation::Import;

const AFFINITY: (&str, &str) = ("affinity", "cookie");

fn import(document: &Value) -> Import {
    let mut documents = Documents::default();
    documents.read("all.json", &document.to_string(), &|_| None).unwrap();
    documents.translate().finish("")
}

/// The data of the only rule, and the number of its notes.
fn only(import: &Import) -> (Value, usize) {
    let [one] = &import.rules[..] else { panic!("{import:?}") };
    assert!(one.notes.iter().all(|note| !note.closes), "{:?}", one.notes);
    (rule_data_to_json(&one.rule.data).unwrap(), one.notes.len())
}

/// A router for the service `main`, beside the services `a`, `b` and `c` with one server each.
fn traefik(main: &Value) -> Import {
    let mut services = json!({ "main": main });
    for name in ["a", "b", "c"] {
        services[name] = json!({ "loadBalancer": { "servers": [{ "url": url(name) }] } });
    }
    services["spare"] = json!({ "failover": { "service": "b", "fallback": "c" } });
    let routers = json!({ "web": { "rule": "Host(`shop.example`)", "service": "main" } });
    import(&json!({ "http": { "routers": routers, "services": services } }))
}

fn url(host: &str) -> String {
    format!("http://{host}:8080")
}

#[test]
fn traefik_sticky_cookie_settings_are_imported_or_reported() {
    let cases = [
        (json!({ "name": "at", "secure": true, "httpOnly": true }), json!({}), 0),
        (
            json!({ "name": "at", "maxAge": 3600, "path": "/app", "sameSite": "None" }),
            json!({ "maxAge": "1h", "path": "/app", "sameSite": "none" }),
            0,
        ),
        (json!({ "name": "at", "maxAge": 86_400 }), json!({ "maxAge": "24h" }), 0),
        (json!({ "name": "at", "maxAge": 86_401 }), json!({ "maxAge": "24h" }), 1),
        (json!({ "name": "at", "domain": "example", "path": "/a;b" }), json!({}), 2),
    ];

    for (cookie, mut expected, notes) in cases {
        let sticky = json!({ "cookie": cookie });
        let balancer =
            json!({ "servers": [{ "url": url("a") }], "sticky": sticky, "strategy": "hrw" });
        let (rule, found) = only(&traefik(&json!({ "loadBalancer": balancer })));
        expected["cookie"] = json!("at");
        assert_eq!(rule["balance"], json!({ "sticky": expected }));
        assert_eq!(found, notes, "{cookie}");
    }
}

#[test]
fn nested_failover_services_become_priority_levels() {
    let priorities = |service: &str, fallback: &str| {
        let failover = json!({ "failover": { "service": service, "fallback": fallback } });
        let (rule, notes) = only(&traefik(&failover));
        assert_eq!(notes, 0);
        rule["targets"].clone()
    };
    let levels = |[first, second, third]: [&str; 3]| {
        json!([
            { "url": url(first) },
            { "url": url(second), "priority": 1 },
            { "url": url(third), "priority": 2 },
        ])
    };

    assert_eq!(priorities("a", "spare"), levels(["a", "b", "c"]));
    assert_eq!(priorities("spare", "a"), levels(["b", "c", "a"]));

    let shared = json!({ "weighted": { "services": [{ "name": "a" }, { "name": "spare" }] } });
    assert_eq!(only(&traefik(&shared)).1, 1, "the fallback also waits for `a`");
}

#[test]
fn services_on_same_host_get_separate_affinity_cookies() {
    let sticky = |name: &str, annotations: &[(&str, &str)]| {
        let (rule, notes) = only(&import(&ingress(name, &format!("/{name}/"), annotations)));
        assert_eq!(notes, 0);
        rule["balance"]["sticky"].clone()
    };

    let (shop, blog) = (sticky("shop", &[AFFINITY]), sticky("blog", &[AFFINITY]));
    assert!(shop["cookie"] != blog["cookie"] && shop["path"].is_null(), "{shop} {blog}");

    let name = ("session-cookie-name", "route");
    assert_eq!(sticky("shop", &[AFFINITY, name]), json!({ "cookie": "route", "path": "/shop" }));

    let all = [
        AFFINITY,
        name,
        ("session-cookie-path", "/"),
        ("session-cookie-expires", "600"),
        ("session-cookie-samesite", "Strict"),
        ("upstream-hash-by", "$remote_addr"),
    ];
    let expected = json!({ "cookie": "route", "maxAge": "10m", "sameSite": "strict" });
    assert_eq!(sticky("shop", &all), expected);

    assert!(sticky("shop", &[name]).is_null(), "a name alone makes no affinity");
}

#[test]
fn session_persistence_becomes_sticky_cookie_or_header_hash() {
    let balance = |session: Value| {
        let rule =
            json!({ "backendRefs": [{ "name": "a", "port": 80 }], "sessionPersistence": session });
        let (rule, notes) = only(&import(&json!({
            "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute",
            "metadata": { "name": "a" }, "spec": { "hostnames": ["a.example"], "rules": [rule] },
        })));
        (rule["balance"].clone(), notes)
    };

    assert!(balance(json!({})).0["sticky"]["cookie"].as_str().unwrap().starts_with("tw-"));

    let idle = json!({ "type": "Cookie", "sessionName": "at", "idleTimeout": "1h30m" });
    assert_eq!(balance(idle), (json!({ "sticky": { "cookie": "at", "maxAge": "1h30m" } }), 0));

    let cookie = json!({ "name": "at", "lifetimeType": "Permanent" });
    let permanent = json!({ "cookie": cookie, "absoluteTimeout": "1h" });
    assert_eq!(balance(permanent), (json!({ "sticky": { "cookie": "at", "maxAge": "1h" } }), 1));

    let header = balance(json!({ "type": "Header", "sessionName": "x-at" })).0;
    assert_eq!(header["hash"], json!({ "header": "x-at" }));
}

#[test]
fn terminating_endpoint_is_kept_for_sticky_sessions() {
    let shop = |annotations: &[(&str, &str)], ready: &[u8]| {
        let ingresses = [ingress("shop", "/", annotations)];
        synced(Choices::default(), &ingresses, &[service("shop", ready, &[2])])
    };
    let targets = |import: &Import| only(import).0["targets"].clone();
    let [ready, terminating] = ["10.1.0.1", "10.1.0.2"].map(url);
    let sticky = shop(&[AFFINITY], &[1]);
    let leaving = json!({ "url": terminating, "leaving": true });
    assert_eq!(targets(&sticky), json!([{ "url": ready }, leaving]));
    assert_eq!(targets(&shop(&[], &[1])), json!([{ "url": ready }]));
    assert_eq!(targets(&shop(&[AFFINITY], &[])), json!([{ "url": terminating }]));
}

#[test]
fn sticky_cookie_name_is_identical_across_clusters() {
    let name = |region, ready: &[u8]| {
        let choices = placed(Some("prod"), Some(region));
        let ingresses = [ingress("shop", "/", &[AFFINITY])];
        let rules = rules(&synced(choices, &ingresses, &[service("shop", ready, &[])]));
        rules["default.shop.ingress.01"]["balance"]["sticky"]["cookie"].as_str().unwrap().to_owned()
    };
    assert_eq!(name("fra", &[1]), name("iad", &[]));
}

#[test]
fn import_warns_when_fallback_inherits_health_check() {
    for (is_checked, expected) in [(true, 1), (false, 0)] {
        let server = |name: &str| json!({ "loadBalancer": { "servers": [{ "url": url(name) }] } });
        let failover = json!({ "failover": { "service": "a", "fallback": "b" } });
        let mut services = json!({ "main": failover, "a": server("a"), "b": server("b") });
        if is_checked {
            services["a"]["loadBalancer"]["healthCheck"] = json!({ "path": "/healthz" });
        }
        let routers = json!({ "web": { "rule": "Host(`shop.example`)", "service": "main" } });
        let all = import(&json!({ "http": { "routers": routers, "services": services } }));
        let notes = all.all_notes().filter(|(_, note)| note.what.contains("fallback inherits"));
        assert_eq!(notes.count(), expected);
    }
}
