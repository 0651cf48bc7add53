//! Which of Traefik's TCP routers get `startTls: postgres`.

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_to_json;

use crate::choices::Choices;
use crate::documents::Documents;

#[derive(Debug, PartialEq)]
enum StartTls {
    Enabled,
    Reported,
    Disabled,
}

/// Imports documents with one router, whose entry point is mapped to a named port.
fn start_tls(entry_point: &str, documents: &[Value]) -> StartTls {
    let mapped_entry_points = [(entry_point.to_owned(), Some("own".to_owned()))].into();
    let mut all = Documents::new(Choices { mapped_entry_points, ..Choices::default() });
    for (index, document) in documents.iter().enumerate() {
        all.read(&format!("{index}.yaml"), &document.to_string(), &|_| None).unwrap();
    }
    let import = all.translate().finish("");

    let file = import.to_yaml().unwrap();
    let route = import.rules.iter().find(|one| one.rule.id.as_str().ends_with(".at-own"));
    let data = rule_data_to_json(&route.expect(&file).rule.data).unwrap();
    assert!(data["targets"].is_array(), "{file}");

    if data["filters"].to_string().contains("startTls") {
        assert!(import.summary.is_whole(), "{file}");
        StartTls::Enabled
    } else if import.summary.is_whole() {
        StartTls::Disabled
    } else {
        assert!(file.contains("PostgreSQL clients cannot connect"), "{file}");
        StartTls::Reported
    }
}

/// A file with a router that terminates TLS. `websecure` is a second entry point.
fn file(entry_point: &str, port: u16, service: &str, address: &str) -> Value {
    let router = json!({
        "rule": "HostSNI(`shop.example`)", "entryPoints": [entry_point], "tls": {}, "service": service,
    });
    json!({
        "entryPoints": { entry_point: { "address": format!(":{port}") }, "websecure": { "address": ":443" } },
        "tcp": {
            "routers": { "shop": router },
            "services": { service: { "loadBalancer": { "servers": [{ "address": address }] } } },
        },
    })
}

#[test]
fn entry_point_identifies_postgres_router() {
    for (name, port, expected) in [
        ("postgres", 7000, StartTls::Enabled),
        ("pg-tls", 7000, StartTls::Enabled),
        ("inner", 5432, StartTls::Enabled),
        ("db", 7000, StartTls::Reported),
        ("db", 3306, StartTls::Disabled),
        ("upgrades", 7000, StartTls::Disabled),
    ] {
        for passthrough in [false, true] {
            let mut file = file(name, port, "orders", "box:7000");
            file["tcp"]["routers"]["shop"]["tls"]["passthrough"] = json!(passthrough);

            assert_eq!(start_tls(name, &[file]), expected, "{name}:{port} {passthrough}");
        }
    }
}

#[test]
fn alpn_identifies_postgres_router() {
    for (options, protocols, expected) in [
        ("own", json!(["postgresql"]), StartTls::Enabled),
        ("own", json!(["h2", "http/1.1", "postgresql"]), StartTls::Enabled),
        ("own", json!(["mqtt", "postgresql"]), StartTls::Reported),
        ("own", json!(["mqtt"]), StartTls::Disabled),
        ("default", json!(["postgresql"]), StartTls::Enabled),
        ("default", json!(["h2", "postgresql"]), StartTls::Reported),
    ] {
        let mut file = file("inner", 7000, "orders", "box:7000");
        file["tcp"]["routers"]["shop"]["tls"]["options"] = json!(options);
        file["tls"]["options"][options]["alpnProtocols"] = protocols.clone();

        assert_eq!(start_tls("inner", &[file]), expected, "{options}: {protocols}");
    }
}

#[test]
fn passthrough_router_ignores_default_alpn() {
    let mut file = file("inner", 7000, "orders", "box:7000");
    file["tcp"]["routers"]["shop"]["tls"]["passthrough"] = json!(true);
    file["tls"]["options"]["default"]["alpnProtocols"] = json!(["postgresql"]);

    assert_eq!(start_tls("inner", &[file]), StartTls::Disabled);
}

#[test]
fn router_at_every_entry_point_is_reported() {
    let mut file = file("postgres", 5432, "orders", "box:7000");
    file["tcp"]["routers"]["shop"].as_object_mut().unwrap().remove("entryPoints");

    assert_eq!(start_tls("postgres", &[file]), StartTls::Reported);
}

#[test]
fn router_at_only_entry_point_need_not_name_it() {
    let mut file = file("postgres", 5432, "orders", "box:7000");
    file["tcp"]["routers"]["shop"].as_object_mut().unwrap().remove("entryPoints");
    file["entryPoints"].as_object_mut().unwrap().remove("websecure");

    assert_eq!(start_tls("postgres", &[file]), StartTls::Enabled);
}

#[test]
fn service_takes_precedence_over_entry_point() {
    for (entry_point, service, address, expected) in [
        ("postgres", "mongodb", "box:7000", StartTls::Disabled),
        ("postgres", "orders", "box:8883", StartTls::Disabled),
        ("postgres", "orders", "redis.shop:7000", StartTls::Disabled),
        ("inner", "orders-db", "box:3306", StartTls::Disabled),
        ("inner", "orders-db", "box:7000", StartTls::Enabled),
        ("inner", "kafka-postgres", "box:7000", StartTls::Enabled),
        ("inner", "orders", "postgres.shop:7000", StartTls::Enabled),
        ("inner", "orders", "backups.postgres:7000", StartTls::Disabled),
    ] {
        let file = file(entry_point, 7000, service, address);

        assert_eq!(start_tls(entry_point, &[file]), expected, "{service} at {address}");
    }
}

#[test]
fn router_without_tls_gets_no_starttls() {
    let mut file = file("postgres", 5432, "postgres", "box:5432");
    file["tcp"]["routers"]["shop"] =
        json!({ "rule": "HostSNI(`*`)", "entryPoints": ["postgres"], "service": "postgres" });

    assert_eq!(start_tls("postgres", &[file]), StartTls::Disabled);
}

#[test]
fn ingress_route_tcp_is_identified_like_router() {
    let object = |kind: &str, spec: Value| {
        let metadata = json!({ "name": "orders", "namespace": "shop" });
        json!({ "apiVersion": "traefik.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec })
    };

    for (entry_point, protocol, service, expected) in [
        ("postgres", "h2", "orders", StartTls::Enabled),
        ("inner", "postgresql", "orders", StartTls::Enabled),
        ("inner", "h2", "postgres", StartTls::Enabled),
        ("inner", "h2", "orders", StartTls::Disabled),
    ] {
        let spec = json!({
            "entryPoints": [entry_point],
            "routes": [{ "match": "HostSNI(`shop.example`)", "services": [{ "name": service, "port": 7000 }] }],
            "tls": { "options": { "name": "orders" } },
        });
        let options = object("TLSOption", json!({ "alpnProtocols": [protocol] }));

        let found = start_tls(entry_point, &[object("IngressRouteTCP", spec), options]);

        assert_eq!(found, expected, "{entry_point} {protocol} {service}");
    }
}
