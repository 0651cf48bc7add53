//! Inputs as repositories have them: placeholders, Helm values, missing classes, and older syntax.

use serde_json::{Value, json};

use crate::documents::Documents;
use crate::translation::Import;

fn import(documents: &[Value]) -> Import {
    let mut all = Documents::default();
    all.read("empty.yaml", "# nothing yet\n", &|_| None).unwrap();
    for (number, document) in documents.iter().enumerate() {
        all.read(&format!("{number}.yaml"), &document.to_string(), &|_| None).unwrap();
    }
    all.translate().finish("")
}

fn object(version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec })
}

fn ingress() -> Value {
    let backend = json!({ "service": { "name": "app", "port": { "number": 80 } } });
    let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
    let spec = json!({ "rules": [{ "host": "a.test", "http": { "paths": paths } }] });
    object("networking.k8s.io/v1", "Ingress", "app", spec)
}

fn dynamic(router: Value, middleware: Value) -> Value {
    let service = json!({ "loadBalancer": { "servers": [{ "url": "http://app" }] } });
    json!({ "http": { "routers": { "a": router }, "services": { "app": service }, "middlewares": { "m": middleware } } })
}

#[test]
fn ingress_without_class_inherits_entry_point_middlewares() {
    let allowed = json!({ "ipAllowList": { "sourceRange": ["10.0.0.0/8"] } });
    let middleware = object("traefik.io/v1alpha1", "Middleware", "lan", allowed);
    let http = json!({ "tls": {}, "middlewares": ["default-lan@kubernetescrd"] });
    let settings = json!({ "entryPoints": { "websecure": { "address": ":443", "http": http } } });
    let rules = import(&[settings, middleware, ingress()]).to_yaml().unwrap();
    assert!(rules.contains("10.0.0.0/8") && rules.contains("scheme: https"), "{rules}");
    assert!(import(&[ingress()]).summary.is_whole(), "without Traefik, nothing is added");
}

#[test]
fn traefik_helm_values_block_routes_without_static_config() {
    let values = object("helm.cattle.io/v1", "HelmChartConfig", "traefik", json!({}));
    assert_eq!(import(&[values.clone(), ingress()]).summary.closed, 1);
    let settings = json!({ "entryPoints": { "web": { "address": ":80" } } });
    assert_eq!(import(&[values, settings, ingress()]).summary.closed, 0);
}

#[test]
fn unparsable_traefik_dynamic_file_is_never_skipped() {
    let mut documents = Documents::default();
    assert!(!documents.skip("private/a.yaml", "http:\n  routers: {{ range . }}\n"));
    assert!(documents.skip("other/package.json", "{}"));
    assert_eq!(documents.translate().finish("").summary.other_settings, 1);
}

#[test]
fn import_warns_about_undeclared_traefik_v2_syntax() {
    let mut router = json!({ "rule": "HostRegexp(`{sub:[a-z]+}.a.test`)", "service": "app" });
    let compress = json!({ "compress": {} });
    assert_eq!(import(&[dynamic(router.clone(), compress.clone())]).summary.changed, 1);
    router["ruleSyntax"] = json!("v2");
    assert!(import(&[dynamic(router, compress)]).summary.is_whole());
}

#[test]
fn duplicate_response_header_imports_without_warning() {
    let router = json!({ "rule": "Host(`a.test`)", "service": "app", "middlewares": ["m"] });
    let headers =
        json!({ "frameDeny": true, "customResponseHeaders": { "X-Frame-Options": "DENY" } });
    assert!(import(&[dynamic(router, json!({ "headers": headers }))]).summary.is_whole());
}

#[test]
fn only_headless_service_uses_target_port() {
    for (address, port) in [("None", ":8080"), ("10.0.0.1", ":80")] {
        let spec = json!({ "clusterIP": address, "ports": [{ "port": 80, "targetPort": 8080 }] });
        let rules = import(&[object("v1", "Service", "app", spec), ingress()]).to_yaml().unwrap();
        let url = rules.lines().find(|line| line.contains("url:")).unwrap();
        assert!(url.trim_end_matches(['"', '\'']).ends_with(port), "{rules}");
    }
}

#[test]
fn traefik_file_with_misplaced_routers_is_rejected() {
    let router = json!({ "a": { "rule": "Host(`a.test`)", "service": "app" } });
    for (document, is_read) in [
        (json!({ "http": { "routers": router }, "anchors": { "a": 1 } }), true),
        (json!({ "http": { "router": router } }), false),
        (json!({ "http": null, "routers": router }), false),
        (json!({ "http": { "routers": { "a": { "rul": "Host(`a.test`)" } } } }), false),
    ] {
        let read = Documents::default().read("a.yaml", &document.to_string(), &|_| None);
        assert_eq!(read.is_ok(), is_read, "{document}");
    }
}

#[test]
fn misspelt_provider_setting_blocks_routes_even_when_false() {
    let file =
        dynamic(json!({ "rule": "Host(`a.test`)", "service": "app" }), json!({ "compress": {} }));
    for (key, closed) in [("watch", 0), ("exposedByDefualt", 1)] {
        let settings = json!({ "providers": { "file": { key: false } } });
        assert_eq!(import(&[settings, file.clone()]).summary.closed, closed, "{key}");
    }
}

#[test]
fn unsupported_header_regex_blocks_only_requests_with_that_header() {
    let header = json!({ "type": "RegularExpression", "name": "x-beta", "value": "(?!no).*" });
    let rule = json!({ "matches": [{ "headers": [header] }], "backendRefs": [{ "name": "app", "port": 80 }] });
    let spec = json!({ "parentRefs": [{ "name": "edge" }], "rules": [rule] });
    let rules = import(&[object("gateway.networking.k8s.io/v1", "HTTPRoute", "beta", spec)])
        .to_yaml()
        .unwrap();
    assert!(rules.contains("present: true") && rules.contains("deny:"), "{rules}");
}
