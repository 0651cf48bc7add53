//! Traefik's custom resources, and Ingresses with its annotations.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::ingress::{USER, ingress};
use crate::documents::Documents;

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let metadata = json!({ "name": name });
    json!({ "apiVersion": "traefik.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec })
}

fn route(service: &Value, middlewares: &Value) -> Value {
    let route = json!({
        "kind": "Rule", "match": "Host(`shop.example`)", "services": [service],
        "middlewares": middlewares,
    });
    object("IngressRoute", "shop", &json!({ "entryPoints": ["web"], "routes": [route] }))
}

fn web() -> Value {
    json!({ "name": "web", "port": 80 })
}

fn office() -> Value {
    object("Middleware", "office", &json!({ "ipAllowList": { "sourceRange": ["192.0.2.0/24"] } }))
}

/// The rules as text, and whether a route is closed.
fn import(objects: &[Value]) -> (String, bool) {
    let mut documents = Documents::default();
    documents.read("all.yaml", &json!(objects).to_string(), &|_| None).unwrap();
    let import = documents.translate().finish("");
    let is_closed = import.rules.iter().flat_map(|rule| &rule.notes).any(|note| note.closes);
    (import.to_yaml().unwrap(), is_closed)
}

#[test]
fn ingress_route_keeps_middlewares_or_fails_closed() {
    let chain = json!({ "chain": { "middlewares": [{ "name": "office" }, { "name": "staff" }] } });
    let mut objects = vec![
        route(&web(), &json!([{ "name": "both" }])),
        object("Middleware", "both", &chain),
        object("Middleware", "staff", &json!({ "basicAuth": { "secret": "users" } })),
        office(),
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "users" },
            "data": { "users": STANDARD.encode(format!("{USER}\n")) },
        }),
    ];

    let (text, is_closed) = import(&objects);
    assert!(!is_closed, "{text}");
    for part in [USER, "192.0.2.0/24", "http://web.default.svc.cluster.local:80"] {
        assert!(text.contains(part), "{part}: {text}");
    }

    objects.pop();
    assert!(import(&objects).1, "the Secret is missing");

    let elsewhere = json!([{ "name": "office", "namespace": "other" }]);
    assert!(import(&[route(&web(), &elsewhere), office()]).1);
}

#[test]
fn ingress_route_with_missing_ca_or_unknown_field_fails_closed() {
    let required = json!({ "secretNames": ["ca"], "clientAuthType": "RequireAndVerifyClientCert" });
    let option = object("TLSOption", "mutual", &json!({ "clientAuth": required }));
    for (key, value) in
        [("tls", json!({ "options": { "name": "mutual" } })), ("guard", json!("on"))]
    {
        let mut shop = route(&web(), &Value::Null);
        shop["spec"][key] = value;
        assert!(import(&[shop, option.clone()]).1, "{key}");
    }
}

#[test]
fn weighted_traefik_service_keeps_its_weights() {
    let services = json!([{ "name": "a", "port": 80, "weight": 3 }, { "name": "b", "port": 443 }]);
    let split = object("TraefikService", "split", &json!({ "weighted": { "services": services } }));
    let shop = route(&json!({ "name": "split", "kind": "TraefikService" }), &Value::Null);
    let (text, is_closed) = import(&[shop, split]);
    assert!(
        !is_closed && text.contains("weight: 3") && text.contains("https://b.default"),
        "{text}"
    );
}

#[test]
fn traefik_ingress_annotations_are_translated_or_fail_closed() {
    let annotated = |name: &str, value| {
        ingress("web", "/", &[(&format!("traefik.ingress.kubernetes.io/{name}"), value)])
    };
    let guarded = annotated("router.middlewares", "default-office@kubernetescrd");

    let (text, is_closed) = import(&[guarded.clone(), office()]);
    assert!(!is_closed && text.contains("192.0.2.0/24"), "{text}");
    assert!(text.contains("id: default.web.ingress.01\n"), "{text}");

    assert!(import(&[guarded]).1);
    assert!(import(&[annotated("whitelist-source-range", "10.0.0.0/8")]).1);
    assert!(!import(&[annotated("router.entrypoints", "websecure")]).1);
}
