//! Manifests of the Gateway API: what is served, what is closed, and what is left out.

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_to_json;

use crate::choices::Choices;
use crate::documents::Documents;
use crate::draft::Draft;
use crate::translation::Translation;

fn object(kind: &str, name: &str, spec: Value) -> Value {
    let metadata = json!({ "name": name, "namespace": "shop" });
    let version = "gateway.networking.k8s.io/v1";
    json!({ "apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec })
}

/// A Gateway with the listeners `http` and `https`.
fn gateway(name: &str) -> Value {
    let listeners = json!([
        { "name": "http", "port": 80, "protocol": "HTTP" },
        { "name": "https", "port": 443, "protocol": "HTTPS", "tls": { "mode": "Terminate" } },
    ]);
    object("Gateway", name, json!({ "gatewayClassName": "edge", "listeners": listeners }))
}

/// A route whose host and Service have its name.
fn route(name: &str, parent: Value) -> Value {
    let rule = json!({ "backendRefs": [{ "name": name, "port": 80 }] });
    let hosts = [format!("{name}.example")];
    object(
        "HTTPRoute",
        name,
        json!({ "parentRefs": [parent], "hostnames": hosts, "rules": [rule] }),
    )
}

fn at(listener: &str) -> Value {
    json!({ "name": "edge", "sectionName": listener })
}

fn translate(objects: &[Value], gateways: &[&str]) -> Translation {
    let gateways = gateways.iter().map(ToString::to_string).collect();
    let mut documents = Documents::new(Choices { gateways, ..Choices::default() });
    documents.read("all.yaml", &json!(objects).to_string(), &|_| None).unwrap();
    documents.translate()
}

/// Each rule as `NAME: whole`, `NAME: changed` or `NAME: closed`.
fn states(all: &Translation) -> Vec<String> {
    let state = |draft: &Draft| {
        let mut state = "whole";
        if draft.notes.iter().any(|note| note.closes) {
            state = "closed";
        } else if draft.notes.iter().any(|note| !note.is_advice) {
            state = "changed";
        }
        format!("{}: {state}", draft.name.split('.').nth(1).unwrap())
    };
    all.drafts.iter().map(state).collect()
}

#[test]
fn gateway_route_with_unknown_field_fails_closed() {
    for (pointer, key, value) in [
        ("/spec", "authentication", json!({})),
        ("/spec", "hostnames", json!("a.example")),
        ("/spec", "rules", json!("all")),
        ("/spec/rules/0", "jwt", json!(true)),
        ("/spec/rules/0", "filters", json!({ "type": "ExternalAuth" })),
        ("/spec/rules/0", "filters", json!([{ "type": "ExtensionRef" }])),
        ("/spec/rules/0", "matches", json!([{ "sourceAddress": "10.0.0.0/8" }])),
        ("/spec/rules/0", "matches", json!([{ "path": { "type": "Glob", "value": "/a" } }])),
        ("/spec/rules/0", "matches", json!([{ "headers": [{ "name": "x-key" }] }])),
        ("/spec/rules/0/backendRefs/0", "token", json!("a")),
        ("/metadata", "annotations", json!({ "konghq.com/plugins": "key-auth" })),
    ] {
        for kind in ["HTTPRoute", "GRPCRoute"] {
            let mut route = route("a", at("https"));
            route["kind"] = json!(kind);
            assert_eq!(states(&translate(&[gateway("edge"), route.clone()], &[])), ["a: whole"]);

            route.pointer_mut(pointer).unwrap()[key] = value.clone();
            let all = translate(&[gateway("edge"), route], &[]);
            assert_eq!(states(&all), ["a: closed"], "{kind}: {key}: {value}");
            assert_eq!(all.drafts[0].hosts, ["a.example"]);
        }
    }
}

#[test]
fn unsupported_path_regex_blocks_its_literal_prefix() {
    let mut route = route("a", at("https"));
    let path = json!({ "type": "RegularExpression", "value": "/api/(?!internal).*" });
    route["spec"]["rules"][0]["matches"] = json!([{ "path": path }]);
    let all = translate(&[route], &[]);
    assert_eq!(states(&all), ["a: closed"]);
    assert_eq!(all.drafts[0].alternatives[0]["path"], json!({ "regex": "/api/.*" }));
}

#[test]
fn unsupported_listener_setting_blocks_only_attached_routes() {
    let validation = json!({ "validation": { "caCertificateRefs": [{ "name": "ca" }] } });
    let exempt = json!({ "default": validation, "perPort": [{ "port": 443, "tls": {} }] });
    let mutual = json!({ "gateway.istio.io/tls-terminate-mode": "MUTUAL" });
    for (pointer, key, value, expected) in [
        ("/spec", "tls", json!({ "frontend": { "default": validation } }), ["whole", "closed"]),
        ("/spec", "tls", json!({ "frontend": exempt }), ["whole", "whole"]),
        ("/spec/listeners/1/tls", "frontendValidation", json!({}), ["whole", "closed"]),
        ("/spec/listeners/1/tls", "options", mutual, ["whole", "closed"]),
        ("/spec", "firewall", json!("staff"), ["closed", "closed"]),
        ("/spec", "addresses", json!([{ "value": "192.0.2.1" }]), ["whole", "whole"]),
    ] {
        let mut edge = gateway("edge");
        edge.pointer_mut(pointer).unwrap()[key] = value.clone();
        let all = translate(&[edge, route("a", at("http")), route("b", at("https"))], &[]);
        let [a, b] = expected;
        assert_eq!(states(&all), [format!("a: {a}"), format!("b: {b}")], "{key}: {value}");
    }
}

#[test]
fn only_routes_of_selected_gateway_are_imported() {
    let routes = [route("a", json!({ "name": "edge" })), route("b", json!({ "name": "internal" }))];
    let with_gateways = [&routes[..], &[gateway("edge"), gateway("internal")]].concat();

    for objects in [&routes[..], &with_gateways] {
        let undecided = translate(objects, &[]);
        assert_eq!(states(&undecided), ["a: closed", "b: closed"]);
        assert_eq!(undecided.missing_choices.len(), 1);

        for flag in ["edge", "shop/edge"] {
            let chosen = translate(objects, &[flag]);
            assert_eq!(states(&chosen), ["a: whole"]);
            assert!(chosen.notes.iter().any(|(_, note)| note.what.contains("shop/b")));
        }

        let mistyped = translate(objects, &["other/edge"]);
        assert!(mistyped.drafts.is_empty());
        assert!(mistyped.notes.iter().any(|(location, _)| location == "--gateway other/edge"));
    }
}

#[test]
fn route_with_mesh_or_unknown_parent_is_not_exposed() {
    let mesh = route("a", json!({ "group": "", "kind": "Service", "name": "a" }));
    let unknown = route("b", json!({ "kind": "ListenerSet", "name": "b" }));
    assert_eq!(states(&translate(&[mesh, unknown], &[])), ["b: closed"]);
}

#[test]
fn gateway_policy_affects_only_routes_it_targets() {
    let named = |kind: &str, name: &str| json!({ "kind": kind, "name": name });
    let listener = json!({ "kind": "Gateway", "name": "edge", "sectionName": "https" });
    let elsewhere = json!({ "kind": "HTTPRoute", "name": "b", "namespace": "other" });
    let selector = json!({ "kind": "HTTPRoute", "matchLabels": { "staff": "yes" } });
    let b = named("HTTPRoute", "b");

    for (kind, spec, expected) in [
        ("SecurityPolicy", json!({ "targetRef": b, "jwt": {} }), ["whole", "closed"]),
        ("SecurityPolicy", json!({ "targetRef": b, "cors": {} }), ["whole", "changed"]),
        ("SecurityPolicy", json!({ "targetRef": elsewhere, "jwt": {} }), ["whole", "whole"]),
        (
            "SecurityPolicy",
            json!({ "targetSelectors": [selector], "jwt": {} }),
            ["whole", "closed"],
        ),
        ("NewPolicy", json!({ "targetRefs": [named("Gateway", "edge")] }), ["closed", "closed"]),
        ("NewPolicy", json!({ "targetRefs": [named("Service", "a")] }), ["closed", "whole"]),
        (
            "ClientTrafficPolicy",
            json!({ "targetRef": listener, "tls": { "clientValidation": {} } }),
            ["whole", "closed"],
        ),
        (
            "ClientTrafficPolicy",
            json!({ "targetRef": listener, "tls": { "minVersion": "1.3" } }),
            ["whole", "changed"],
        ),
    ] {
        let mut policy = object(kind, "policy", spec.clone());
        policy["apiVersion"] = json!("gateway.envoyproxy.io/v1alpha1");
        let mut labelled = route("b", at("https"));
        labelled["metadata"]["labels"] = json!({ "staff": "yes" });
        let objects = [policy, route("a", at("http")), labelled, gateway("edge")];

        let expected = [format!("a: {}", expected[0]), format!("b: {}", expected[1])];
        assert_eq!(states(&translate(&objects, &[])), expected, "{kind}: {spec}");
        assert_eq!(states(&translate(&objects[..3], &[])), expected, "no Gateway, {kind}: {spec}");
    }
}

#[test]
fn allowed_routes_selector_matches_namespace_labels() {
    let expression = |key: &str, operator: &str, value: &str| {
        let one = json!({ "key": key, "operator": operator, "values": [value] });
        json!({ "matchExpressions": [one] })
    };
    let cases: [(Value, bool, &[&str]); 8] = [
        (json!({ "matchLabels": { "tier": "public" } }), true, &["a: whole"]),
        (json!({ "matchLabels": { "tier": "staff" } }), true, &[]),
        (json!({ "matchLabels": { "tier": "public" } }), false, &["a: closed"]),
        (expression("kubernetes.io/metadata.name", "In", "shop"), false, &["a: whole"]),
        (expression("tier", "NotIn", "public"), true, &[]),
        (expression("team", "NotIn", "public"), true, &["a: whole"]),
        (expression("tier", "Like", "public"), true, &[]),
        (Value::Null, true, &[]),
    ];

    for (selector, has_namespace, expected) in cases {
        let mut edge = gateway("edge");
        edge["spec"]["listeners"][0]["allowedRoutes"] =
            json!({ "namespaces": { "from": "Selector", "selector": selector } });
        let mut objects = vec![edge, route("a", at("http"))];
        if has_namespace {
            let metadata = json!({ "name": "shop", "labels": { "tier": "public" } });
            objects.push(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata }));
        }

        assert_eq!(states(&translate(&objects, &[])), expected, "{selector}");
    }
}

#[test]
fn gateway_cors_filter_allows_only_listed_origins_and_methods() {
    let filters = |cors: Value| {
        let mut route = route("a", at("https"));
        route["spec"]["rules"][0]["filters"] = json!([{ "type": "CORS", "cors": cors }]);
        let all = translate(&[route], &[]);
        let filters = json!(all.drafts[0].filters.0);
        assert_eq!(all.finish("").rules.len(), 1);
        filters
    };

    assert_eq!(filters(json!({ "allowMethods": ["PUT"] })), json!([]));

    let listed = filters(json!({ "allowOrigins": ["https://b.example"] }));
    assert_eq!(listed[0]["cors"]["methods"], json!(["GET", "HEAD", "POST"]));

    let any =
        filters(json!({ "allowOrigins": ["*"], "allowMethods": ["*"], "allowHeaders": ["*"] }));
    assert_eq!(any, json!([{ "cors": { "origins": ["*"] } }]));
}

#[test]
fn http_listener_route_does_not_capture_https_requests() {
    let scheme = |edge: Value| {
        let all = translate(&[edge, route("a", at("http"))], &[]);
        all.drafts[0].alternatives[0].get("scheme").cloned()
    };
    let mut edge = gateway("edge");
    assert_eq!(scheme(edge.clone()), Some(json!("http")));
    edge["spec"]["listeners"][1]["hostname"] = json!("other.example");
    assert_eq!(scheme(edge), None);
}

#[test]
fn oldest_gateway_route_wins_precedence_tie() {
    let dated = |name: &str, year: u32, matches: &[Value]| {
        let mut route = route(name, at("https"));
        route["metadata"]["creationTimestamp"] = json!(format!("{year}-01-01T00:00:00Z"));
        route["spec"]["hostnames"] = json!(["shop.example"]);
        route["spec"]["rules"] = matches.iter().map(|all| json!({ "matches": all })).collect();
        route
    };
    let root = json!({ "path": { "value": "/" } });
    let post = json!({ "method": "POST" });
    let alone = json!([{ "path": { "value": "/a" } }, { "path": { "value": "/other" } }]);
    let objects = [
        dated("new", 2025, &[json!([root, post]), alone]),
        dated("old", 2023, &[json!([root]), json!([root])]),
    ];

    let mut drafts = translate(&objects, &[]).drafts;
    drafts.sort_by_key(|draft| draft.order.clone().map(|order| order.priority));

    let names: Vec<&str> = drafts.iter().rev().map(|draft| draft.name.as_str()).collect();
    let expected =
        ["shop.new.01", "shop.old.01", "shop.old.02", "shop.new.01.part2", "shop.new.02"];
    assert_eq!(names, expected);
    assert_eq!(drafts[0].order, None, "a rule without a competitor stays one rule");
}

#[test]
fn gateway_redirect_without_status_code_gets_302() {
    let filter = json!({ "type": "RequestRedirect", "requestRedirect": { "scheme": "https" } });
    let mut route = route("a", at("http"));
    route["spec"]["rules"][0] = json!({ "filters": [filter] });

    let all = translate(&[route], &[]);

    assert_eq!(all.drafts[0].data["redirect"]["status"], 302);
}

#[test]
fn cluster_routability_closes_routes_except_at_named_port() {
    let mut edge = gateway("edge");
    edge["spec"]["addresses"] = json!([{ "routability": "Cluster" }]);
    let text = json!([edge, route("a", at("http"))]).to_string();

    for (port, expected) in [(None, "a: closed"), (Some("internal".to_owned()), "a: whole")] {
        let mapped_listeners = [(("shop/edge".to_owned(), 80), port)].into();
        let mut documents = Documents::new(Choices { mapped_listeners, ..Choices::default() });
        documents.read("all.yaml", &text, &|_| None).unwrap();

        assert_eq!(states(&documents.translate()), [expected]);
    }
}

#[test]
fn gateway_class_with_unknown_settings_closes_routes() {
    for (spec, expected) in [
        (json!({ "parametersRef": { "kind": "EnvoyProxy", "name": "a" } }), "a: whole"),
        (json!({ "parametersRef": { "kind": "LoadBalancerConfiguration" } }), "a: closed"),
        (json!({ "scope": "Private" }), "a: closed"),
    ] {
        let mut class = object("GatewayClass", "edge", spec.clone());
        class["metadata"] = json!({ "name": "edge" });

        let all = translate(&[class, gateway("edge"), route("a", at("http"))], &[]);

        assert_eq!(states(&all), [expected], "{spec}");
    }
}

#[test]
fn listener_does_not_admit_kind_of_another_group() {
    let mut edge = gateway("edge");
    let kinds = json!([{ "group": "example.com", "kind": "HTTPRoute" }]);
    edge["spec"]["listeners"][0]["allowedRoutes"] = json!({ "kinds": kinds });

    let all = translate(&[edge, route("a", at("http"))], &[]);

    assert!(all.drafts.is_empty());
}

#[test]
fn empty_lists_of_route_mean_the_same_as_omitted_ones() {
    let rules = |route: &Value| translate(&[gateway("edge"), route.clone()], &[]).finish("");
    let mut omitted = route("a", at("https"));
    omitted["spec"].as_object_mut().unwrap().remove("hostnames");
    omitted["spec"]["rules"][0]["retry"] = json!({});
    let mut empty = omitted.clone();
    empty["spec"]["hostnames"] = json!([]);
    let rule = &mut empty["spec"]["rules"][0];
    rule["matches"] = json!([{ "headers": [], "queryParams": [] }]);
    rule["filters"] = json!([]);
    rule["retry"]["codes"] = json!([]);

    let import = rules(&empty);

    assert_eq!(import.rules[0].notes, []);
    assert_eq!(import.to_yaml().unwrap(), rules(&omitted).to_yaml().unwrap());
}

/// The rule of an HTTPRoute that has only this entry in `rules`.
fn only_rule(entry: &Value) -> Value {
    let route = json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute",
        "metadata": { "name": "web" }, "spec": { "rules": [entry] },
    });
    let mut documents = Documents::default();
    documents.read("web.json", &route.to_string(), &|_| None).unwrap();

    let import = documents.translate().finish("");
    let [one] = &import.rules[..] else { panic!("{import:?}") };
    assert!(one.notes.iter().all(|note| !note.closes), "{:?}", one.notes);
    rule_data_to_json(&one.rule.data).unwrap()
}

#[test]
fn redirect_to_another_host_keeps_port() {
    let filter =
        json!({ "type": "RequestRedirect", "requestRedirect": { "hostname": "b.example" } });

    let rule = only_rule(&json!({ "filters": [filter] }));

    assert_eq!(rule["redirect"]["keepPort"], true, "{rule}");
}

#[test]
fn header_modifier_of_one_backend_becomes_group_headers() {
    let filter =
        json!({ "type": "RequestHeaderModifier", "requestHeaderModifier": { "remove": ["a"] } });
    let plain = json!({ "name": "web", "port": 80 });
    let filtered = json!({ "name": "new", "port": 80, "filters": [filter] });

    let rule = only_rule(&json!({ "backendRefs": [plain, filtered] }));

    let filters = rule["filters"].as_array().unwrap();
    assert!(filters.iter().any(|it| it.get("groupHeaders").is_some()), "{rule}");
}
