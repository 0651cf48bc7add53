//! Traefik's health checks, weights, access logs and sign-in pages.

use serde_json::{Value, json};

use super::passthrough::{has, import};

fn service(check: &Value) -> Value {
    json!({ "loadBalancer": { "servers": [{ "url": "h2c://web" }], "healthCheck": check } })
}

/// A file with the router and the service `web`.
fn file(service: &Value) -> Value {
    let router = json!({ "rule": "Host(`a.example`)", "service": "web" });
    json!({ "http": { "routers": { "web": router }, "services": { "web": service } } })
}

/// The check of the only rule, which must be open, and have a note exactly if it has no check.
fn check_of(file: Value) -> Value {
    let (rules, notes) = import(&[file]);
    let active = rules[0]["health"]["active"].clone();
    assert!(!has(&rules[0], "access") && rules[0]["targets"].is_array(), "{notes}");
    assert_eq!(notes.contains("skipped healthCheck"), active.is_null(), "{notes}");
    active
}

#[test]
fn traefik_health_check_options_are_imported_or_reported() {
    for (check, expected) in [
        (
            json!({ "port": "81", "scheme": "https" }),
            json!({ "path": "/", "port": 81, "scheme": "https" }),
        ),
        (json!({ "status": 401 }), json!({ "path": "/", "statuses": ["401", "3xx"] })),
        (
            json!({ "status": 204, "followRedirects": false }),
            json!({ "path": "/", "statuses": ["204"] }),
        ),
        (
            json!({ "mode": "grpc", "status": 200, "scheme": "h2c" }),
            json!({ "grpc": {}, "scheme": "http" }),
        ),
        (json!({ "method": "HEAD", "port": 0 }), json!({ "path": "/" })),
        (json!({ "method": "POST" }), Value::Null),
        (
            json!({ "headers": { "X-Key": "a", "Host": "b" } }),
            json!({ "path": "/", "headers": { "x-key": "a" } }),
        ),
        (json!({ "port": "admin" }), Value::Null),
    ] {
        assert_eq!(check_of(file(&service(&check))), expected, "{check}");
    }
}

#[test]
fn grpc_health_check_is_dropped_without_http2() {
    let mut without_http2 = service(&json!({ "mode": "grpc" }));
    without_http2["loadBalancer"]["servers"][0]["url"] = json!("http://web");

    assert_eq!(check_of(file(&without_http2)), Value::Null);
}

#[test]
fn conflicting_health_checks_of_weighted_services_are_dropped() {
    let own = json!({ "port": 81 });
    for other in
        [own.clone(), json!({ "port": 82 }), json!({ "port": 81, "path": "/b" }), Value::Null]
    {
        let mut file =
            file(&json!({ "weighted": { "services": [{ "name": "a" }, { "name": "b" }] } }));
        let services = &mut file["http"]["services"];
        services["a"] = service(&own);
        services["b"] = service(&other);
        services["b"]["loadBalancer"]["servers"][0]["url"] = json!("http://other");
        assert_eq!(check_of(file).is_null(), other != own);
    }
}

#[test]
fn https_health_check_uses_transport_tls_settings() {
    for scheme in ["https", "http"] {
        let mut file = file(&service(&json!({ "scheme": scheme })));
        file["http"]["services"]["web"]["loadBalancer"]["serversTransport"] = json!("any");
        file["http"]["serversTransports"]["any"]["insecureSkipVerify"] = json!(true);
        assert_eq!(has(&import(&[file]).0[0], "targetTls"), scheme == "https");
    }
}

#[test]
fn traefik_tcp_service_gets_tcp_health_check() {
    for (check, expected) in [
        (json!({ "port": 81 }), json!({ "tcp": true, "port": 81 })),
        (
            json!({ "send": "PING\r\n", "expect": "PONG" }),
            json!({ "tcp": true, "scheme": "http", "send": "PING\r\n", "expect": "PONG" }),
        ),
    ] {
        let router = json!({ "rule": "HostSNI(`a.example`)", "tls": { "passthrough": true }, "service": "db" });
        let tcp = json!({ "routers": { "db": router }, "services": { "db": service(&check) } });
        assert_eq!(check_of(json!({ "tcp": tcp })), expected);
    }
}

#[test]
fn router_access_log_setting_overrides_entry_point() {
    for (of_entry_point, of_router, is_off) in [
        (true, None, false),
        (true, Some(false), true),
        (false, None, true),
        (false, Some(true), false),
    ] {
        let mut file = file(&service(&Value::Null));
        file["http"]["routers"]["web"]["observability"] = json!({ "accessLogs": of_router });
        file["entryPoints"]["web"] =
            json!({ "address": ":80", "observability": { "accessLogs": of_entry_point } });
        assert_eq!(has(&import(&[file]).0[0], "accessLog"), is_off);
    }
}

#[test]
fn traefik_forward_auth_keeps_sign_in_url() {
    let mut file = file(&service(&Value::Null));
    file["http"]["routers"]["web"]["middlewares"] = json!(["sso"]);
    file["http"]["middlewares"]["sso"]["forwardAuth"] =
        json!({ "address": "http://id/auth", "authSigninURL": "https://id/start" });
    let (rules, notes) = import(&[file]);
    assert!(json!(rules).to_string().contains(r#""signInUrl":"https://id/start""#), "{notes}");
}

/// A file whose service fails over from `a` to `b`, with these further settings of their load balancers.
fn failover(a: Value, b: Value) -> Value {
    let mut file = file(&json!({ "failover": { "service": "a", "fallback": "b" } }));
    for (name, mut balancer) in [("a", a), ("b", b)] {
        balancer["servers"] = json!([{ "url": format!("http://{name}") }]);
        file["http"]["services"][name]["loadBalancer"] = balancer;
    }
    file
}

#[test]
fn fallback_service_does_not_inherit_health_check_headers() {
    let main = json!({ "path": "/a", "headers": { "x-key": "a" } });
    for (own, expected) in
        [(json!({ "path": "/b" }), json!({ "path": "/b" })), (Value::Null, json!({ "tcp": true }))]
    {
        let (rules, notes) =
            import(&[failover(json!({ "healthCheck": main }), json!({ "healthCheck": own }))]);
        assert_eq!(rules[0]["health"], json!({ "active": main, "standby": expected }), "{notes}");
    }
}

#[test]
fn host_header_is_rewritten_only_if_all_services_agree() {
    for other_passes in [false, true] {
        let file =
            failover(json!({ "passHostHeader": false }), json!({ "passHostHeader": other_passes }));
        let (rules, notes) = import(&[file]);
        assert_eq!(rules[0]["hostHeader"] == "target", !other_passes);
        assert_eq!(notes.contains("passHostHeader"), other_passes, "{notes}");
    }
}

#[test]
fn tcp_router_to_postgres_port_enables_starttls() {
    for (address, is_postgres) in [("box:15432", true), ("box:443", false)] {
        let router = json!({ "rule": "HostSNI(`a.example`)", "tls": { "passthrough": true }, "service": "box" });
        let service = json!({ "loadBalancer": { "servers": [{ "address": address }] } });
        let (rules, _) = import(&[
            json!({ "tcp": { "routers": { "a": router }, "services": { "box": service } } }),
        ]);
        assert_eq!(rules[0]["filters"][0]["passthrough"]["startTls"] == "postgres", is_postgres);
    }
}

#[test]
fn nested_weighted_service_splits_its_parent_weight() {
    let outer = json!([{ "name": "inner" }, { "name": "c" }]);
    let inner = json!([{ "name": "a", "weight": 90 }, { "name": "b", "weight": 10 }]);
    let mut file = file(&json!({ "weighted": { "services": outer } }));
    let services = &mut file["http"]["services"];
    services["inner"] = json!({ "weighted": { "services": inner } });
    for name in ["a", "b", "c"] {
        let url = format!("http://{name}");
        services[name] = json!({ "loadBalancer": { "servers": [{ "url": url }] } });
    }

    let (rules, notes) = import(&[file]);
    let targets = rules[0]["targets"].as_array().unwrap();
    let weights: Vec<u64> = targets.iter().filter_map(|it| it["weight"].as_u64()).collect();
    assert_eq!(weights, [90, 10, 100], "{notes}");
}
