//! A cluster that is shared with other controllers and other fleets.

use http::StatusCode;
use serde_json::{Value, json};
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::AnyObject;

use super::entrances::Entrances;
use super::patch::Patch;
use super::status::patches;
use super::status_writer::StatusWriter;
use super::tests::{serve, state};
use super::translator::outcome;
use super::warnings::Warnings;
use crate::fallbacks::RuleRefusal;
use crate::inherited::published;

const CONTROLLER: &str = "example.com/edge";

fn put(cluster: &mut Cluster, kind: &str, name: &str, mut body: Value) {
    body["metadata"]["name"] = json!(name);
    body["metadata"]["resourceVersion"] = json!("7");
    cluster.put(AnyObject::of_kind(kind, body).unwrap());
}

fn add_gateway(cluster: &mut Cluster, name: &str, namespaces: &Value) {
    let allowed = json!({ "namespaces": namespaces });
    let listener =
        json!({ "name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": allowed });
    let spec = json!({ "gatewayClassName": "edge", "listeners": [listener] });
    put(cluster, "Gateway", name, json!({ "metadata": { "namespace": "default" }, "spec": spec }));
}

/// A cluster with the Gateway `public` and the Service `web`.
fn cluster() -> Cluster {
    let mut cluster = Cluster::for_controller(Some(CONTROLLER.to_owned()));
    put(&mut cluster, "GatewayClass", "edge", json!({ "spec": { "controllerName": CONTROLLER } }));
    add_gateway(&mut cluster, "public", &Value::Null);
    put(&mut cluster, "Service", "web", json!({ "spec": { "ports": [{ "port": 80 }] } }));
    cluster
}

fn route(gateways: &[&str]) -> Value {
    let parents: Vec<Value> = gateways.iter().map(|name| json!({ "name": name })).collect();
    let rule = json!({ "backendRefs": [{ "name": "web", "port": 80 }] });
    json!({ "spec": { "parentRefs": parents, "rules": [rule] } })
}

/// Stores the route `web`, and returns the patch for it.
fn patch_for(route: &Value, cluster: &mut Cluster, choices: &Choices) -> Option<Value> {
    put(cluster, "HTTPRoute", "web", route.clone());
    let all = patches(cluster, &outcome(cluster, choices, ""), true, "2026-01-01T00:00:00Z");
    all.into_iter().find(|patch| patch.path.contains("/httproutes/")).map(
        |patch| json!({ "metadata": { "resourceVersion": patch.version }, "status": patch.status }),
    )
}

fn rules(cluster: &Cluster, choices: &Choices) -> String {
    outcome(cluster, choices, "").import.to_yaml().unwrap()
}

#[test]
fn status_patch_preserves_entries_of_other_controllers() {
    let mut cluster = cluster();
    let choices = Choices::default();
    assert_eq!(patch_for(&route(&["foreign"]), &mut cluster, &choices), None);

    let mut common = route(&["public", "foreign"]);
    let change = patch_for(&common, &mut cluster, &choices).unwrap();
    assert_eq!(change["metadata"]["resourceVersion"], "7");
    let mut ours = change["status"]["parents"][0].clone();
    ours["conditions"].as_array_mut().unwrap().insert(0, json!({ "type": "example.net/Affected" }));
    let theirs =
        json!({ "parentRef": { "name": "foreign" }, "controllerName": "example.net/other" });
    for parents in [json!([ours, theirs]), json!([theirs, ours])] {
        common["status"] = json!({ "parents": parents });
        assert_eq!(patch_for(&common, &mut cluster, &choices), None, "{parents}");
    }

    common["spec"]["parentRefs"] = json!([{ "name": "foreign" }]);
    let change = patch_for(&common, &mut cluster, &choices).unwrap();
    assert_eq!(change["status"]["parents"], json!([theirs]), "our stale entry is removed");
}

#[test]
fn syncs_for_different_gateways_do_not_overwrite_each_other() {
    let mut cluster = cluster();
    add_gateway(&mut cluster, "internal", &Value::Null);
    let syncs = ["public", "internal"]
        .map(|name| Choices { gateways: vec![name.to_owned()], ..Choices::default() });
    let mut common = route(&["public", "internal"]);
    for choices in &syncs {
        common["status"] = patch_for(&common, &mut cluster, choices).unwrap()["status"].take();
    }
    assert_eq!(common["status"]["parents"].as_array().unwrap().len(), 2);
    for choices in &syncs {
        assert_eq!(patch_for(&common, &mut cluster, choices), None);
    }
}

#[test]
fn route_is_accepted_if_any_rule_is_valid() {
    let mut cluster = cluster();
    // Timeouts are only checked in a rule with targets.
    let slice = json!({
        "metadata": { "labels": { "kubernetes.io/service-name": "web" } },
        "ports": [{ "port": 8080 }],
        "endpoints": [{ "addresses": ["127.0.0.2"] }],
    });
    put(&mut cluster, "EndpointSlice", "web", slice);

    let mut web = route(&["public"]);
    let good = web["spec"]["rules"][0].clone();
    let mut bad = good.clone();
    bad["matches"] = json!([{ "path": { "value": "/slow" } }]);
    bad["timeouts"] = json!({ "request": "soon" });

    for (rules, accepted, is_partial) in [
        (json!([bad]), "False UnsupportedValue", false),
        (json!([good, bad]), "True Accepted", true),
        (json!([good, good]), "True Accepted", false),
    ] {
        web["spec"]["rules"] = rules;
        web["status"] =
            patch_for(&web, &mut cluster, &Choices::default()).unwrap()["status"].take();
        let entry = &web["status"]["parents"][0];
        assert_eq!(state(entry, "Accepted"), accepted);
        assert_eq!(entry.to_string().contains("PartiallyInvalid"), is_partial, "{entry}");
        assert_eq!(entry.to_string().contains("Dropped Rule 2"), is_partial, "{entry}");
    }
}

#[test]
fn namespace_selector_rejects_routes_until_labels_are_known() {
    let mut cluster = cluster();
    let selector = json!({ "matchLabels": { "public": "yes" } });
    add_gateway(&mut cluster, "public", &json!({ "from": "Selector", "selector": selector }));
    let choices = Choices::default();

    let change = patch_for(&route(&["public"]), &mut cluster, &choices).unwrap();
    assert_eq!(state(&change["status"]["parents"][0], "Accepted"), "False NotAllowedByListeners");
    assert!(change.to_string().contains("list and watch namespaces"), "{change}");
    assert!(!rules(&cluster, &choices).contains("id:"));

    let namespace = json!({ "metadata": { "labels": { "public": "yes" } } });
    put(&mut cluster, "Namespace", "default", namespace);
    assert!(rules(&cluster, &choices).contains("id: default.web.01"));
}

#[test]
fn running_sync_keeps_its_gateway_when_another_appears() {
    let mut cluster = cluster();
    put(&mut cluster, "HTTPRoute", "web", route(&["public"]));
    put(&mut cluster, "HTTPRoute", "admin", route(&["internal"]));
    let mut entrances = Entrances::new(Choices::default());
    entrances.update(&cluster);
    add_gateway(&mut cluster, "internal", &Value::Null);
    let running = outcome(&cluster, &entrances.update(&cluster), "").import;
    let ids: Vec<&str> = running.rules.iter().map(|one| one.rule.id.as_str()).collect();
    assert_eq!(ids, ["default.web.01"]);
    assert!(running.missing_choices.is_empty());
    assert_eq!(outcome(&cluster, &Choices::default(), "").import.missing_choices.len(), 1);

    cluster.remove(&("Gateway".to_owned(), "default".to_owned(), "public".to_owned()));
    assert!(outcome(&cluster, &entrances.update(&cluster), "").import.rules.is_empty());
}

#[test]
fn published_gateway_stays_selected_unless_flags_override_it() {
    let mut cluster = cluster();
    add_gateway(&mut cluster, "internal", &Value::Null);
    put(&mut cluster, "HTTPRoute", "web", route(&["public"]));
    put(&mut cluster, "HTTPRoute", "both", route(&["internal", "public"]));
    let chosen = |cluster: &Cluster, flags: &[&str]| {
        let gateways = flags.iter().map(|name| (*name).to_owned()).collect();
        Entrances::new(Choices { gateways, ..Choices::default() }).update(cluster)
    };

    assert!(!rules(&cluster, &chosen(&cluster, &[])).contains("id:"));
    cluster.published.rules =
        ["default.web.01", "default.both.01"].map(|id| (id.into(), vec![])).into();
    assert_eq!(chosen(&cluster, &[]).gateways, ["default/public"]);
    assert_eq!(chosen(&cluster, &["pubic"]).gateways, ["default/public", "pubic"]);
    assert_eq!(chosen(&cluster, &["internal"]).gateways, ["default/internal"]);

    let status = gateway_status(&cluster, &chosen(&cluster, &[]), "internal");
    assert_eq!(state(&status, "Accepted"), "False NotChosen");

    let spec = json!({ "gatewayClassName": "edge", "listeners": [{ "name": "http", "port": 80 }] });
    cluster.replace("Gateway", Vec::new());
    put(&mut cluster, "Gateway", "internal", json!({ "spec": spec, "status": status }));
    assert_eq!(chosen(&cluster, &[]).gateways, [""; 0], "deleting the other does not publish it");
}

fn gateway_status(cluster: &Cluster, choices: &Choices, name: &str) -> Value {
    let all = patches(cluster, &outcome(cluster, choices, ""), true, "2026-01-01T00:00:00Z");
    let patch = all.iter().find(|patch| patch.path.contains(&format!("/gateways/{name}/")));
    patch.unwrap().status.clone()
}

#[test]
fn invalid_listener_reports_reason_in_status() {
    let mut cluster = cluster();
    let other_kind = json!({ "kinds": [{ "kind": "OtherRoute" }, { "kind": "HTTPRoute" }] });
    for (key, value, condition, of_listener, of_gateway) in [
        (
            "protocol",
            json!("TCP"),
            "Accepted",
            "False UnsupportedProtocol",
            "False ListenersNotValid",
        ),
        ("port", json!(8080), "Programmed", "True Programmed", "True Accepted"),
        ("allowedRoutes", other_kind, "ResolvedRefs", "False InvalidRouteKinds", "True Accepted"),
        ("port", json!(443), "Programmed", "True Programmed", "True Accepted"),
    ] {
        let mut listener = json!({ "name": "a", "port": 80, "protocol": "HTTP" });
        listener[key] = value;
        let spec = json!({ "gatewayClassName": "edge", "listeners": [listener] });
        put(&mut cluster, "Gateway", "public", json!({ "spec": spec }));
        let status = gateway_status(&cluster, &Choices::default(), "public");
        assert_eq!(state(&status["listeners"][0], condition), of_listener);
        assert_eq!(state(&status, "Accepted"), of_gateway);
    }
}

/// Replaces the listeners and the status of the Gateway `public`.
fn listen_at(cluster: &mut Cluster, ports: &[u16], status: &Value) {
    let listener = |port| json!({ "name": format!("at-{port}"), "port": port, "protocol": "HTTP" });
    let listeners: Vec<Value> = ports.iter().map(listener).collect();
    let spec = json!({ "gatewayClassName": "edge", "listeners": listeners });
    put(cluster, "Gateway", "public", json!({ "spec": spec, "status": status }));
}

fn route_at(port: u16) -> Value {
    let mut route = route(&["public"]);
    route["spec"]["parentRefs"][0]["port"] = json!(port);
    route
}

#[test]
fn nonstandard_listener_ports_are_served_unless_flag_excludes_them() {
    let mut cluster = cluster();
    listen_at(&mut cluster, &[8000, 8443], &Value::Null);
    put(&mut cluster, "HTTPRoute", "web", route_at(8000));
    for (listener_ports, accepted) in [
        (vec![], "True Accepted"),
        (vec![8000], "True Accepted"),
        (vec![8443], "False PortUnavailable"),
        (vec![80, 443], "False PortUnavailable"),
    ] {
        let flags = Choices { listener_ports, ..Choices::default() };
        let choices = Entrances::new(flags).update(&cluster);
        let status = gateway_status(&cluster, &choices, "public");
        assert_eq!(state(&status["listeners"][0], "Accepted"), accepted, "{choices:?}");
        assert_eq!(rules(&cluster, &choices).contains("id:"), accepted == "True Accepted");
    }
}

#[test]
fn removing_port_80_listener_does_not_expose_other_listeners() {
    let mut cluster = cluster();
    listen_at(&mut cluster, &[80, 9000], &Value::Null);
    put(&mut cluster, "HTTPRoute", "admin", route_at(9000));
    // A published route keeps the listener accepted, so that condition cannot serve as the mark.
    put(&mut cluster, "HTTPRoute", "web", route_at(9000));
    cluster.published.rules.insert("default.web.01".into(), Vec::new());
    let serves_admin = |cluster: &Cluster, sync: &mut Entrances| {
        rules(cluster, &sync.update(cluster)).contains("id: default.admin.01")
    };
    let mut running = Entrances::new(Choices::default());
    assert!(!serves_admin(&cluster, &mut running));
    let status = gateway_status(&cluster, &running.update(&cluster), "public");

    listen_at(&mut cluster, &[9000], &Value::Null);
    assert!(!serves_admin(&cluster, &mut running), "even if it may not write statuses");
    listen_at(&mut cluster, &[9000], &status);
    let mut restarted = Entrances::new(Choices::default());
    assert!(!serves_admin(&cluster, &mut restarted));
    let status = gateway_status(&cluster, &restarted.update(&cluster), "public");
    listen_at(&mut cluster, &[9000], &status);
    assert!(!serves_admin(&cluster, &mut Entrances::new(Choices::default())), "the mark stays");
    let flags = Choices { listener_ports: vec![9000], ..Choices::default() };
    assert!(serves_admin(&cluster, &mut Entrances::new(flags)));
}

#[test]
fn gateway_moved_from_port_80_accepts_new_routes() {
    let mut cluster = cluster();
    put(&mut cluster, "HTTPRoute", "web", route_at(8000));
    let mut running = Entrances::new(Choices::default());
    let status = gateway_status(&cluster, &running.update(&cluster), "public");
    listen_at(&mut cluster, &[8000], &status);
    assert!(rules(&cluster, &running.update(&cluster)).contains("id: default.web.01"));
}

#[test]
fn listener_on_extra_port_keeps_only_published_hosts() {
    let mut cluster = cluster();
    listen_at(&mut cluster, &[80, 8080], &Value::Null);
    let mut web = route_at(8080);
    web["spec"]["hostnames"] = json!(["old.example", "new.example"]);
    put(&mut cluster, "HTTPRoute", "web", web);
    assert!(!rules(&cluster, &Choices::default()).contains("id:"));
    cluster.published.rules.insert("default.web.01".into(), vec!["old.example".into()]);
    let kept = rules(&cluster, &Choices::default());
    assert!(kept.contains("old.example") && !kept.contains("new.example"), "{kept}");
    let named = Choices { listener_ports: vec![8080], ..Choices::default() };
    assert!(rules(&cluster, &named).contains("new.example"));
}

#[test]
fn warns_about_route_still_public_on_excluded_port() {
    let mut cluster = cluster();
    listen_at(&mut cluster, &[80, 9000], &Value::Null);
    cluster.published.rules.insert("default.web.01".into(), Vec::new());
    for (web, listener_ports, is_named) in [
        (route_at(9000), vec![80, 443], true),
        (route_at(9000), vec![80, 9000], false),
        (route_at(9000), vec![], false),
        (route(&["public"]), vec![80], false),
    ] {
        put(&mut cluster, "HTTPRoute", "web", web);
        let choices = Choices { listener_ports, ..Choices::default() };
        assert!(rules(&cluster, &choices).contains("id: default.web.01"));
        let warnings = Warnings::of(&cluster, &outcome(&cluster, &choices, "")).for_check();
        let is_about_port = |cause: &str| cause.contains("still public") && cause.contains("9000");
        assert_eq!(warnings.iter().any(|it| is_about_port(&it.cause)), is_named, "{choices:?}");
    }
}

fn mapping(gateway: &str, number: u16) -> Choices {
    let mapped_listeners = [((format!("default/{gateway}"), number), Some("in".to_owned()))].into();
    Choices { mapped_listeners, gateways: vec!["public".to_owned()], ..Choices::default() }
}

#[test]
fn removing_port_mapping_does_not_make_route_public() {
    let mut cluster = cluster();
    listen_at(&mut cluster, &[9000], &Value::Null);
    put(&mut cluster, "HTTPRoute", "web", route_at(9000));
    let choices = Entrances::new(mapping("public", 9000)).update(&cluster);
    assert!(rules(&cluster, &choices).contains("id: default.web.01.at-in"));
    let status = gateway_status(&cluster, &choices, "public");
    listen_at(&mut cluster, &[9000], &status);
    let rule = ("default.web.01.at-in".to_owned(), json!({ "match": { "ports": ["in"] } }));
    cluster.published = published("", [rule].into());
    assert!(!rules(&cluster, &Entrances::new(Choices::default()).update(&cluster)).contains("id:"));
}

#[test]
fn refused_port_affects_only_its_listener_and_parent_status() {
    let mut cluster = cluster();
    add_gateway(&mut cluster, "internal", &Value::Null);
    put(&mut cluster, "HTTPRoute", "web", route(&["public", "internal"]));
    let mut outcome = outcome(&cluster, &mapping("internal", 80), "");
    outcome
        .refused
        .insert(outcome.import.rules[1].source_at_port(), RuleRefusal::skipped("no node"));
    let all = patches(&cluster, &outcome, true, "2026-01-01T00:00:00Z");
    for (path, pointer, expected) in [
        ("/public/", "/listeners/0", "True Accepted"),
        ("/internal/", "/listeners/0", "False PortUnavailable"),
        ("/web/", "/parents/0", "True Accepted"),
        ("/web/", "/parents/1", "False UnsupportedValue"),
    ] {
        let status = &all.iter().find(|it| it.path.contains(path)).unwrap().status;
        assert_eq!(state(status.pointer(pointer).unwrap(), "Accepted"), expected, "{status}");
    }
}

#[test]
fn mapped_tcp_listener_serves_one_route_without_exposing_others() {
    let mut cluster = cluster();
    let listeners =
        json!([{ "name": "ssh", "port": 22, "protocol": "TCP" }, { "name": "http", "port": 80 }]);
    let spec = json!({ "gatewayClassName": "edge", "listeners": listeners });
    put(&mut cluster, "Gateway", "internal", json!({ "spec": spec }));
    for (kind, name) in [("TCPRoute", "a"), ("TCPRoute", "b"), ("HTTPRoute", "c")] {
        put(&mut cluster, kind, name, route(&["internal"]));
    }

    let choices = mapping("internal", 22);
    let translated = outcome(&cluster, &choices, "");
    assert_eq!(translated.import.rules.len(), 1);
    let all = patches(&cluster, &translated, true, "2026-01-01T00:00:00Z");

    for (path, pointer, expected) in [
        ("/internal/", "/listeners/0", "True Accepted"),
        ("/internal/", "/listeners/1", "False NotChosen"),
        ("/tcproutes/a/", "/parents/0", "True Accepted"),
        ("/tcproutes/b/", "/parents/0", "True Accepted"),
        ("/httproutes/c/", "/parents/0", "False NoMatchingParent"),
    ] {
        let status = &all.iter().find(|it| it.path.contains(path)).unwrap().status;
        assert_eq!(state(status.pointer(pointer).unwrap(), "Accepted"), expected, "{status}");
    }

    assert!(rules(&cluster, &choices).contains("port in exclusively"));
    cluster.unreadable.insert("TCPRoute");
    let unreadable = "TCPRoute objects: the service account is not allowed to list";
    assert!(rules(&cluster, &choices).contains(unreadable));
    assert!(!outcome(&cluster, &mapping("internal", 80), "").import.input.is_incomplete);
}

#[test]
fn terminating_endpoints_are_used_only_when_none_are_ready() {
    let mut cluster = cluster();
    put(&mut cluster, "HTTPRoute", "web", route(&["public"]));

    let mut with_slice = |name: &str, address: &str, conditions: Value| {
        let slice = json!({
            "metadata": { "labels": { "kubernetes.io/service-name": "web" } },
            "ports": [{ "port": 8080 }],
            "endpoints": [{ "addresses": [address], "conditions": conditions }],
        });
        put(&mut cluster, "EndpointSlice", name, slice);
        rules(&cluster, &Choices::default())
    };

    let terminating = |serving| json!({ "ready": false, "terminating": true, "serving": serving });
    assert!(with_slice("old", "127.0.0.2", terminating(false)).contains("no-endpoints.invalid"));
    assert!(with_slice("old", "127.0.0.2", terminating(true)).contains("127.0.0.2"));
    let both = with_slice("new", "127.0.0.3", json!({ "ready": true }));
    assert!(both.contains("127.0.0.3") && !both.contains("127.0.0.2"), "{both}");
}

#[tokio::test]
async fn stops_rewriting_status_that_keeps_being_reverted() {
    let mut answers = vec![(StatusCode::OK, "{}".to_owned()); 8];
    answers[0].0 = StatusCode::CONFLICT;
    answers[5].0 = StatusCode::CONFLICT;
    let (api, script) = serve(answers).await;
    let mut writer = StatusWriter::new(api);
    let undone =
        [(1, "a", 1), (2, "a", 2), (2, "a", 2), (3, "a", 3), (4, "a", 4), (5, "a", 5), (6, "a", 5)];
    // Another replica is the first to write "b", which undoes nothing.
    let changed = [(7, "b", 6), (8, "a", 7), (9, "b", 8)];
    for (version, content, requests) in undone.into_iter().chain(changed) {
        let status = json!({ "message": content, "lastTransitionTime": version });
        let held = Some(version.to_string());
        writer
            .write(&[Patch { path: "/a".to_owned(), uid: String::new(), version: held, status }])
            .await
            .unwrap();
        assert_eq!(script.lock().unwrap().asked.len(), requests, "version {version}");
    }
}
