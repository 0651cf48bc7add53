//! `ssl-passthrough`, TLSRoutes, and Traefik's TCP routers.

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_to_json;

use super::ingress::{ingress, with};
use crate::documents::Documents;
use crate::host::MemoryHost;

const PASS: (&str, &str) = ("ssl-passthrough", "true");

/// The data of the rules, without sites, and the notes.
pub(super) fn import(documents: &[Value]) -> (Vec<Value>, String) {
    let mut all = Documents::default();
    for (index, document) in documents.iter().enumerate() {
        all.read(&format!("{index}.yaml"), &document.to_string(), &|_| None).unwrap();
    }
    let import = all.translate_on(&MemoryHost(&[])).unwrap().translation.finish("");
    let rules = import.rules.iter().map(|one| rule_data_to_json(&one.rule.data).unwrap());
    let notes = import.all_notes().filter(|(_, it)| !it.is_advice).map(|(_, it)| it.what.clone());
    (rules.filter(|it| it.get("site").is_none()).collect(), Vec::from_iter(notes).join("\n"))
}

fn created(year: u32, object: Value) -> Value {
    with(object, "metadata", "creationTimestamp", json!(format!("{year}-01-01T00:00:00Z")))
}

/// An object of the Gateway API.
fn object(kind: &str, name: &str, year: u32, spec: Value) -> Value {
    let mut object = json!({ "apiVersion": "gateway.networking.k8s.io/v1", "kind": kind });
    object["spec"] = spec;
    created(year, with(object, "metadata", "name", json!(name)))
}

/// Whether the only host is passed through. If not, asserts that a note says so and that HTTPS is served.
fn is_passed(documents: &[Value]) -> bool {
    let (rules, notes) = import(documents);
    let is_passed = rules.iter().any(|it| has(it, "passthrough"));
    assert_eq!(notes.contains("skipped TLS passthrough for shop.example"), !is_passed, "{notes}");
    assert!(is_passed || rules.iter().any(|it| it["match"]["any"][0]["scheme"] != "http"));
    is_passed
}

pub(super) fn has(data: &Value, filter: &str) -> bool {
    data["filters"].as_array().into_iter().flatten().any(|it| it.get(filter).is_some())
}

/// The hosts and the first target of each rule that passes TLS through to it.
fn passed(rules: &[Value]) -> Vec<String> {
    let is_open =
        |it: &&Value| has(it, "passthrough") && !it["filters"].to_string().contains("deny");
    let text = |it: &Value| {
        format!("{} {}", it["match"]["hosts"], it["targets"][0]["url"]).replace('"', "")
    };
    rules.iter().filter(is_open).map(text).collect()
}

#[test]
fn ssl_passthrough_ingress_keeps_its_allow_list() {
    let annotations = [
        PASS,
        ("backend-protocol", "HTTPS"),
        ("force-ssl-redirect", "true"),
        ("affinity", "cookie"),
        ("ingress.kubernetes.io/ssl-passthrough", "true"),
        ("whitelist-source-range", "10.0.0.0/8"),
    ];

    let (rules, notes) = import(&[ingress("argocd", "/", &annotations)]);

    assert_eq!((rules.len(), &*notes), (1, ""), "{rules:?}");
    assert!(passed(&rules)[0].contains(" https://") && has(&rules[0], "access"), "{rules:?}");
}

#[test]
fn ingresses_on_passthrough_host_still_serve_plain_http() {
    let (rules, _) = import(&[
        created(2021, ingress("argocd", "/", &[PASS])),
        created(2022, ingress("docs", "/docs", &[])),
    ]);

    let plain = rules.iter().filter(|it| it["match"]["any"][0]["scheme"] == "http");
    assert_eq!((passed(&rules).len(), plain.count()), (1, 2), "{rules:?}");
}

#[test]
fn unsafe_or_incomplete_ssl_passthrough_fails_closed() {
    let office = ("whitelist-source-range", "10.0.0.0/8");
    for documents in [
        vec![ingress("a", "/", &[PASS, ("auth-url", "http://auth.example/check")])],
        vec![ingress("a", "/", &[PASS, ("configuration-snippet", "deny all;")])],
        vec![
            created(2021, ingress("a", "/", &[PASS])),
            created(2022, ingress("b", "/admin", &[office])),
        ],
        vec![ingress("a", "/api", &[PASS])],
        vec![ingress("a", "/", &[("ingress.kubernetes.io/ssl-passthrough", "true")])],
    ] {
        let (rules, notes) = import(&documents);
        assert!(passed(&rules).is_empty() && !notes.is_empty(), "{rules:?}");
        let is_closed = |it: &Value| it["filters"].to_string().contains("deny");
        assert!(rules.iter().any(is_closed), "{rules:?}");
    }
}

#[test]
fn oldest_tls_route_wins_hostname_conflict() {
    let route = |name: &str, year, hosts: &[&str]| {
        let rules = json!([{ "backendRefs": [{ "name": name, "port": 9093 }] }]);
        object(
            "TLSRoute",
            name,
            year,
            json!({ "parentRefs": [{ "name": "edge" }], "hostnames": hosts, "rules": rules }),
        )
    };
    let passed_with = |protocol: &str, mode: &str| {
        let listener =
            json!({ "name": "tls", "protocol": protocol, "port": 443, "tls": { "mode": mode } });
        let gateway = object("Gateway", "edge", 2020, json!({ "listeners": [listener] }));
        let routes =
            [route("new", 2025, &["a.example", "b.example"]), route("old", 2021, &["a.example"])];
        passed(&import(&[&routes[..], &[gateway]].concat()).0)
    };

    assert_eq!(
        passed_with("TLS", "Passthrough"),
        [
            "[a.example] https://old.default.svc.cluster.local:9093",
            "[b.example] https://new.default.svc.cluster.local:9093"
        ]
    );
    assert!(passed_with("TLS", "Terminate").is_empty());
    assert!(passed_with("HTTPS", "Passthrough").is_empty());
}

#[test]
fn traefik_tcp_router_requires_explicit_sni_and_passthrough() {
    let file = |rule: &str, tls: Value, middleware: Value| {
        let router = json!({ "rule": rule, "tls": tls, "service": "db", "middlewares": ["db"] });
        let balancer = json!({ "servers": [{ "address": "10.0.0.1:5432" }], "proxyProtocol": { "version": 2 } });
        let (services, middlewares) =
            (json!({ "db": { "loadBalancer": balancer } }), json!({ "db": middleware }));
        import(&[
            json!({ "tcp": { "routers": { "db": router }, "services": services, "middlewares": middlewares } }),
        ])
    };
    let (pass, office) = (
        json!({ "passthrough": true }),
        json!({ "ipAllowList": { "sourceRange": ["10.0.0.0/8"] } }),
    );

    let (rules, notes) =
        file("HostSNI(`a.example`) && ClientIP(`10.1.0.0/16`)", pass.clone(), office.clone());
    assert_eq!(
        (passed(&rules), &*notes),
        (vec!["[a.example] https://10.0.0.1:5432".to_owned()], "")
    );
    let filters = rules[0]["filters"].to_string();
    assert!(
        ["10.0.0.0/8", "10.1.0.0/16", "\"proxyProtocol\":true"]
            .iter()
            .all(|it| filters.contains(it)),
        "{filters}"
    );

    for (rule, tls) in [
        ("HostSNI(`*`)", &pass),
        ("HostSNI(`a.example`)", &json!({})),
        ("HostSNI(`a.example`) && ALPN(`h2`)", &pass),
    ] {
        let (rules, notes) = file(rule, tls.clone(), office.clone());
        assert!(
            rules.is_empty() && notes.starts_with("tcp router db") && !notes.contains('\n'),
            "{rule}: {notes}"
        );
    }

    let (rules, _) = file("HostSNI(`a.example`)", pass, json!({ "inFlightConn": { "amount": 5 } }));
    assert!(rules.len() == 1 && passed(&rules).is_empty(), "{rules:?}");
}

#[test]
fn traefik_tcp_transport_enables_proxy_protocol() {
    let balancer = json!({ "servers": [{ "address": "10.0.0.1:5432" }], "serversTransport": "db" });
    let (rules, notes) = import(&[json!({ "tcp": {
        "routers": { "db": { "rule": "HostSNI(`a.example`)", "tls": { "passthrough": true }, "service": "db" } },
        "services": { "db": { "loadBalancer": balancer } },
        "serversTransports": { "db": { "proxyProtocol": { "version": 2 }, "dialTimeout": "7s", "dialKeepAlive": "9s" } },
    } })]);
    assert_eq!((passed(&rules).len(), &*notes), (1, ""));
    assert_eq!(rules[0]["filters"][0]["passthrough"]["proxyProtocol"], true);
    assert_eq!(rules[0]["timeouts"]["connect"], "7s");
}

#[test]
fn imports_tcp_router_from_docker_labels() {
    let labels = json!({
        "traefik.http.routers.db.rule": "Host(`admin.example`)",
        "traefik.http.services.db.loadbalancer.server.port": "8080",
        "traefik.tcp.routers.db.rule": "HostSNI(`db.example`)",
        "traefik.tcp.routers.db.tls.passthrough": "true",
        "traefik.tcp.services.db.loadbalancer.server.port": "5432",
    });

    let (rules, notes) =
        import(&[json!({ "services": { "db": { "image": "db", "labels": labels } } })]);

    assert_eq!(
        (rules.len(), passed(&rules), &*notes),
        (2, vec!["[db.example] https://db:5432".to_owned()], "")
    );
}

#[test]
fn imports_tcp_router_from_ingress_route_tcp() {
    let route =
        json!({ "match": "HostSNI(`db.example`)", "services": [{ "name": "db", "port": 5432 }] });
    let spec = json!({ "routes": [route], "tls": { "passthrough": true } });
    let object = json!({ "apiVersion": "traefik.io/v1alpha1", "kind": "IngressRouteTCP", "metadata": { "name": "db" }, "spec": spec });

    assert_eq!(
        passed(&import(&[object]).0),
        ["[db.example] https://db.default.svc.cluster.local:5432"]
    );
}

#[test]
fn https_router_takes_precedence_over_tcp_passthrough() {
    for (site, expected) in [
        (json!({ "rule": "Host(`shop.example`)", "service": "web", "tls": {} }), false),
        (json!({ "rule": "Host(`shop.example`)", "service": "web" }), true),
        (json!({ "rule": "PathPrefix(`/`)", "service": "web", "tls": {} }), true),
    ] {
        let tls = json!({ "passthrough": true });
        let router = json!({ "rule": "HostSNI(`shop.example`)", "tls": tls, "service": "db" });
        let web = json!({ "loadBalancer": { "servers": [{ "url": "http://10.0.0.1" }] } });
        let db = json!({ "loadBalancer": { "servers": [{ "address": "10.0.0.1:5432" }] } });
        let file = json!({
            "http": { "routers": { "site": site }, "services": { "web": web } },
            "tcp": { "routers": { "db": router }, "services": { "db": db } },
        });
        assert_eq!(is_passed(&[file]), expected, "{site}");
    }
}

#[test]
fn older_https_route_takes_precedence_over_passthrough() {
    let listeners = json!([
        { "name": "http", "protocol": "HTTP", "port": 80 },
        { "name": "https", "protocol": "HTTPS", "port": 443 },
        { "name": "tls", "protocol": "TLS", "port": 443, "tls": { "mode": "Passthrough" } },
    ]);
    let gateway = object("Gateway", "edge", 2020, json!({ "listeners": listeners }));
    let route = |kind: &str, listener: &str| {
        let spec = json!({
            "parentRefs": [{ "name": "edge", "sectionName": listener }],
            "hostnames": ["shop.example"],
            "rules": [{ "backendRefs": [{ "name": listener, "port": 443 }] }],
        });
        object(kind, listener, 2022, spec)
    };

    for passing in [route("TLSRoute", "tls"), created(2022, ingress("db", "/", &[PASS]))] {
        for (site, year, expected) in [
            (route("HTTPRoute", "https"), 2021, false),
            (route("HTTPRoute", "https"), 2023, true),
            (route("HTTPRoute", "http"), 2021, true),
            (ingress("docs", "/docs", &[]), 2021, false),
            (ingress("docs", "/docs", &[]), 2022, false),
            (ingress("docs", "/docs", &[]), 2023, true),
        ] {
            let documents = [gateway.clone(), passing.clone(), created(year, site)];
            assert_eq!(is_passed(&documents), expected, "{documents:?}");
        }
    }
}
