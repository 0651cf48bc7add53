//! Entry points and listeners that are mapped to named ports.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_rules::documents::document::{rule_data_to_json, rules_from_yaml_or_json};

use super::client_certificates::CA;
use super::passthrough::has;
use crate::choices::Choices;
use crate::documents::Documents;

const TRAEFIK: &str = r#"
entryPoints:
  web: { address: ":80", http: { redirections: { entryPoint: { to: websecure } } } }
  websecure: { address: ":443" }
  lan: { address: ":8080", http: { redirections: { entryPoint: { to: lans } } } }
  lans: { address: ":8443" }
  ssh: { address: ":22" }
tls: { options: { devices: { clientAuth: { caFiles: [CA] } } } }
http:
  routers:
    shop: { rule: "Host(`a.example`)", entryPoints: [websecure], tls: {}, service: web }
    admin: { rule: "Host(`a.example`)", priority: 99, entryPoints: [lans], tls: {}, service: web, middlewares: [auth] }
    broken: { rule: "Host(`b.example`)", entryPoints: [lans], tls: {}, service: missing }
    all: { rule: "Host(`c.example`)", tls: {}, service: web }
  middlewares: { auth: { forwardAuth: { address: "http://auth/check" } } }
  services: { web: { loadBalancer: { servers: [{ url: "http://web" }] } } }
tcp:
  routers:
    git: { rule: "HostSNI(`*`) && ClientIP(`10.0.0.0/8`)", entryPoints: [ssh], service: box }
    second: { rule: "HostSNI(`*`)", entryPoints: [ssh], service: box }
    mqtt: { rule: "HostSNI(`m.example`)", entryPoints: [lans, websecure], tls: { options: devices }, service: box }
    rest: { rule: "HostSNI(`*`)", entryPoints: [lans], tls: {}, service: box }
    vault: { rule: "HostSNI(`b.example`)", entryPoints: [websecure], tls: { passthrough: true }, service: box }
  services: { box: { loadBalancer: { servers: [{ address: "box:22" }], proxyProtocol: { version: 2 } } } }
"#;

/// The rules by their ids, and the file with the notes. Asserts that each rule is at the port of its id.
fn import(text: &str, choices: Choices) -> (BTreeMap<String, Value>, String) {
    let mut documents = Documents::new(choices);
    documents.read("all.yaml", &text.replace("[CA]", &json!([CA]).to_string()), &|_| None).unwrap();
    let import = documents.translate().finish("");
    let file = import.to_yaml().unwrap();
    assert!(import.rules.is_empty() || rules_from_yaml_or_json(&file).is_ok(), "{file}");
    let mut rules = BTreeMap::new();
    for one in &import.rules {
        let id = one.rule.id.to_string();
        assert_eq!(id.split(".at-").nth(1), one.source_at_port().1.as_deref(), "{file}");
        rules.insert(id, rule_data_to_json(&one.rule.data).unwrap());
    }
    (rules, file)
}

fn ids(rules: &BTreeMap<String, Value>) -> String {
    Vec::from_iter(rules.keys().cloned()).join(" ")
}

fn entry_points(mapped: &[(&str, &str)]) -> Choices {
    let mapped = mapped.iter().map(|(name, port)| (name.to_string(), Some(port.to_string())));
    Choices { mapped_entry_points: mapped.collect(), ..Choices::default() }
}

fn listeners(mapped: &[(u16, &str)]) -> Choices {
    let mapped = mapped
        .iter()
        .map(|(number, port)| (("default/edge".to_owned(), *number), Some(port.to_string())));
    Choices { mapped_listeners: mapped.collect(), ..Choices::default() }
}

#[test]
fn routers_of_mapped_entry_point_bind_to_its_port() {
    let (rules, file) =
        import(TRAEFIK, entry_points(&[("lan", "in"), ("lans", "in"), ("ssh", "ssh")]));

    let expected = "admin.at-in all all.at-in broken.at-in entry-point-lan.at-in entry-point-web \
                    login-auth.at-in shop tcp-git.at-ssh tcp-mqtt.at-in tcp-vault";
    assert_eq!(ids(&rules), expected, "{file}");
    assert_eq!(rules["entry-point-web"]["match"]["ports"], json!(["default"]));
    assert_eq!(rules["entry-point-lan.at-in"]["filters"][0]["redirect"]["port"], 8443);

    for (id, settings) in [
        ("tcp-git.at-ssh", ["10.0.0.0/8", "proxyProtocol"]),
        ("tcp-mqtt.at-in", ["terminateTls", "clientCertificate"]),
    ] {
        let filters = rules[id]["filters"].to_string();
        assert!(
            settings.iter().all(|it| filters.contains(it)) && !filters.contains("deny"),
            "{file}"
        );
        assert_eq!(rules[id]["targets"][0]["url"], "tcp://box:22");
    }

    assert_eq!(file.matches("port ssh exclusively").count(), 1, "{file}");
    assert!(file.contains("tcp/rest of all.yaml: skipped"), "{file}");
}

#[test]
fn tcp_routers_are_not_exposed_without_port_mapping() {
    for mapped in [&[][..], &[("shh", "ssh")]] {
        let (rules, file) = import(TRAEFIK, entry_points(mapped));
        assert!(!rules.values().any(|it| has(it, "tcp")), "{file}");
        assert_eq!(file.matches("require a mapped port").count(), 4, "{file}");
        assert_eq!(file.contains("shh: entry point not found"), !mapped.is_empty());
        assert_eq!(file.contains("ports:"), !mapped.is_empty());
    }
}

#[test]
fn tcp_routers_from_labels_and_crds_use_port_mapping() {
    let compose = r#"
services:
  git:
    image: git
    labels:
      traefik.tcp.routers.git.rule: HostSNI(`*`)
      traefik.tcp.routers.git.entrypoints: ssh
      traefik.tcp.services.git.loadbalancer.server.port: "22"
"#;
    let object = r#"
apiVersion: traefik.io/v1alpha1
kind: IngressRouteTCP
metadata: { name: git }
spec: { entryPoints: [ssh], routes: [{ match: "HostSNI(`*`)", services: [{ name: git, port: 22 }] }] }
"#;

    for text in [compose, object] {
        let (rules, file) = import(text, entry_points(&[("ssh", "ssh")]));
        let filters = Vec::from_iter(rules.values().map(|it| &it["filters"]));
        assert_eq!(filters, [&json!([{ "tcp": {} }])], "{file}");
        assert!(file.contains("tcp://git"), "{file}");
    }
}

/// The Gateway `edge`, and a route with the same host at each of its listeners.
fn manifests() -> Vec<Value> {
    let object = |kind: &str, name: &str, spec: Value| json!({ "apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": { "name": name }, "spec": spec });
    let mut objects = Vec::new();
    let mut listeners = Vec::new();
    for (name, port, protocol, kind) in [
        ("shop", 443, "HTTPS", "HTTPRoute"),
        ("plain", 80, "HTTP", "HTTPRoute"),
        ("admin", 8443, "HTTPS", "HTTPRoute"),
        ("mqtt", 8883, "TLS", "TLSRoute"),
        ("git", 22, "TCP", "TCPRoute"),
    ] {
        let host = if protocol == "TCP" { "" } else { "a.example" };
        listeners
            .push(json!({ "name": name, "port": port, "protocol": protocol, "hostname": host }));
        let rules = json!([{ "backendRefs": [{ "name": name, "port": 1 }] }]);
        let parents = json!([{ "name": "edge", "sectionName": name }]);
        objects.push(object(kind, name, json!({ "parentRefs": parents, "rules": rules })));
    }
    objects.push(object("Gateway", "edge", json!({ "listeners": listeners })));
    objects
}

#[test]
fn mapping_gateway_listener_leaves_other_rules_unchanged() {
    let text = json!(manifests()).to_string();
    let (public, file) = import(&text, Choices::default());
    assert!(file.contains("named port with --map-listener"), "{file}");
    assert_eq!(ids(&public), "default.plain.01 default.shop.01");

    let (mut rules, file) =
        import(&text, listeners(&[(8443, "in"), (8883, "mqtt"), (22, "ssh"), (23, "x")]));

    for (id, filters, scheme) in [
        ("default.admin.01.at-in", Value::Null, "http:"),
        ("default.git.tcp.01.at-ssh", json!([{ "tcp": {} }]), "tcp:"),
        ("default.mqtt.tls.01.at-mqtt", json!([{ "tcp": { "terminateTls": true } }]), "tcp:"),
    ] {
        let rule = rules.remove(id).expect(&file);
        assert_eq!(rule["filters"], filters, "{file}");
        assert!(rule["targets"][0]["url"].as_str().unwrap().starts_with(scheme), "{file}");
    }
    assert_eq!(rules, public);
    assert!(file.contains("default/edge:23: the Gateway has no listener on this port"), "{file}");
}

#[test]
fn private_or_missing_gateway_exposes_nothing_on_default_ports() {
    let mut objects = manifests();
    let (rules, _) = import(&json!(objects).to_string(), listeners(&[(443, "in")]));
    assert_eq!(ids(&rules), "default.shop.01.at-in");
    objects.pop();
    let (rules, file) = import(&json!(objects).to_string(), listeners(&[(443, "in")]));
    assert!(rules.is_empty() && file.contains("Gateway not found"), "{file}");
}

#[test]
fn ambiguous_gateway_selection_blocks_only_default_ports() {
    let mut objects = manifests();
    let mut second = objects.last().unwrap().clone();
    second["metadata"]["name"] = json!("office");
    objects.push(second);

    let (rules, file) = import(&json!(objects).to_string(), listeners(&[(8443, "in")]));

    assert!(has(&rules["default.shop.01"], "access"), "{file}");
    assert!(!has(&rules["default.admin.01.at-in"], "access"), "{file}");
}

#[test]
fn router_without_entry_points_also_serves_mapped_http_ports() {
    let text = &TRAEFIK[TRAEFIK.find("tls: { options").unwrap()..];
    let (rules, file) = import(text, entry_points(&[("lans", "in"), ("ssh", "ssh")]));

    assert!(rules.contains_key("all"), "{file}");
    assert!(rules.contains_key("all.at-in"), "{file}");
    assert!(!rules.contains_key("all.at-ssh"), "{file}");
    assert!(!rules.contains_key("shop.at-in"), "{file}");
    assert_eq!(file.matches("port ssh exclusively").count(), 1, "{file}");
}

#[test]
fn nginx_tcp_services_are_imported_only_when_mapped() {
    let text = r#"
apiVersion: v1
kind: ConfigMap
metadata: { name: tcp-services, namespace: ingress-nginx }
data: { 5432: "shop/postgres:5432::PROXY", "22": "git/ssh:2222", "23": "telnet" }
"#;
    let mapped_tcp_services = [(5432, Some("db".to_owned()))].into();
    let (rules, file) = import(text, Choices { mapped_tcp_services, ..Choices::default() });

    let [rule] = Vec::from_iter(rules.values())[..] else { panic!("{file}") };
    assert_eq!(rule["match"], json!({ "ports": ["db"] }));
    assert_eq!(rule["filters"], json!([{ "tcp": { "proxyProtocol": true } }]));
    assert_eq!(rule["targets"][0]["url"], "tcp://postgres.shop.svc.cluster.local:5432");
    assert!(
        file.contains("--map-tcp-service 22=NAME") && file.contains("invalid Service reference"),
        "{file}"
    );
}
