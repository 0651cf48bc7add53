//! A cluster that is shared with other controllers and other fleets.

use http::StatusCode;
use serde_json::{Value, json};
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::{Cluster, Object};

use super::entrances::Entrances;
use super::outcome;
use super::status::{Patch, patches};
use super::status_writer::StatusWriter;
use super::tests::{serve, state};

const CONTROLLER: &str = "example.com/edge";

fn put(cluster: &mut Cluster, kind: &str, name: &str, mut body: Value) {
    body["metadata"]["name"] = json!(name);
    body["metadata"]["resourceVersion"] = json!("7");
    cluster.put(Object::of_kind(kind, body).unwrap());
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
    all.into_iter().find(|patch| patch.path.contains("/httproutes/")).map(|patch| patch.change)
}

fn rules(cluster: &Cluster, choices: &Choices) -> String {
    outcome(cluster, choices, "").import.to_yaml().unwrap()
}

#[test]
fn only_our_own_entries_are_written_and_only_to_the_version_that_was_read() {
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
fn syncs_for_different_gateways_of_one_controller_keep_each_other_s_entries() {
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
fn a_route_is_accepted_only_while_one_of_its_rules_works() {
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
fn a_selector_accepts_no_route_until_the_labels_of_its_namespace_are_known() {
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
fn a_running_sync_stays_with_its_sole_gateway() {
    let mut cluster = cluster();
    put(&mut cluster, "HTTPRoute", "web", route(&["public"]));
    put(&mut cluster, "HTTPRoute", "admin", route(&["internal"]));
    let mut entrances = Entrances::new(Choices::default());
    entrances.update(&cluster);
    add_gateway(&mut cluster, "internal", &Value::Null);
    let running = outcome(&cluster, entrances.update(&cluster), "").import;
    let ids: Vec<&str> = running.rules.iter().map(|one| one.rule.id.as_str()).collect();
    assert_eq!(ids, ["default.web.01"]);
    assert!(running.missing_choices.is_empty());
    assert_eq!(outcome(&cluster, &Choices::default(), "").import.missing_choices.len(), 1);

    cluster.remove(&("Gateway".to_owned(), "default".to_owned(), "public".to_owned()));
    assert!(outcome(&cluster, entrances.update(&cluster), "").import.rules.is_empty());
}

#[test]
fn a_sync_does_not_start_with_a_misspelt_entrance_and_keeps_the_namespace_of_its_gateway() {
    let cluster = cluster();
    let gateway = |name: &str| Choices { gateways: vec![name.to_owned()], ..Choices::default() };
    let class = Choices { ingress_classes: vec!["absent".to_owned()], ..Choices::default() };
    for choices in [gateway("pubic"), class] {
        assert!(Entrances::new(choices).resolve(&cluster).is_err());
    }
    let mut entrances = Entrances::new(gateway("public"));
    assert!(entrances.resolve(&cluster).is_ok());
    assert_eq!(entrances.update(&cluster).gateways, ["default/public"]);
}

#[test]
fn terminating_endpoints_are_used_only_if_no_other_is_ready() {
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
async fn a_status_that_is_undone_again_and_again_is_not_written_forever() {
    let mut answers = vec![(StatusCode::OK, "{}".to_owned()); 8];
    answers[0].0 = StatusCode::CONFLICT;
    let (api, script) = serve(answers).await;
    let mut writer = StatusWriter::new(api);
    let steps = [(1, "a", 1), (2, "a", 2), (2, "a", 2), (3, "a", 3), (4, "a", 3), (5, "b", 4)];
    for (version, content, requests) in steps {
        let status = json!({ "message": content, "lastTransitionTime": version });
        let change = json!({ "metadata": { "resourceVersion": version }, "status": status });
        writer.write(&[Patch { path: "/a".to_owned(), uid: String::new(), change }]).await.unwrap();
        assert_eq!(script.lock().unwrap().asked.len(), requests, "version {version}");
    }
}
