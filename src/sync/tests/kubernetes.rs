//! Lists, watches and statuses against a small server that answers as the documentation of the API
//! says: with bookmarks, lost connections and expired versions.

use std::assert_matches;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::AnyObject;
use tradewind_platform::http_client::dialer::HttpDialer;

use super::follower::{MAX_BATCH_DELAY, next_batch};
use super::patch::Patch;
use super::resources::{RESOURCES, SECRETS, plural};
use super::status::patches;
use super::translator::outcome;
use super::watch::{ObjectChange, watch};
use crate::api::{Api, TokenSource};
use crate::health::{SyncActivity, SyncHealth};

/// What the server answers, one after another, and what it was asked for.
#[derive(Default)]
pub(super) struct Script {
    answers: VecDeque<(StatusCode, String)>,
    pub(super) asked: Vec<String>,
    /// The `Authorization` header of each request.
    pub(super) credentials: Vec<String>,
    pub(super) headers: http::HeaderMap,
    connections: usize,
    pub(super) url: String,
}

pub(super) async fn serve(answers: Vec<(StatusCode, String)>) -> (Api, Arc<Mutex<Script>>) {
    let script = Arc::new(Mutex::new(Script { answers: answers.into(), ..Script::default() }));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let shared = script.clone();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            shared.lock().unwrap().connections += 1;
            let shared = shared.clone();
            let answer = move |request: Request<Incoming>| {
                let next = {
                    let mut script = shared.lock().unwrap();
                    script.asked.push(request.uri().to_string());
                    script.headers.clone_from(request.headers());
                    let credential = request.headers().get("authorization");
                    script
                        .credentials
                        .extend(credential.map(|one| one.to_str().unwrap().to_owned()));
                    script.answers.pop_front()
                };
                async move {
                    // Keep the watch open once the script is exhausted.
                    let Some((status, text)) = next else { return std::future::pending().await };
                    let mut response = Response::new(Full::new(Bytes::from(text)));
                    *response.status_mut() = status;
                    Ok::<_, !>(response)
                }
            };
            let served = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service_fn(answer));
            tokio::spawn(served);
        }
    });
    let base = format!("http://127.0.0.1:{port}");
    script.lock().unwrap().url.clone_from(&base);
    (Api::new(HttpDialer::default(), base, TokenSource::Text("secret".to_owned())), script)
}

/// A 403 that remains after the server has said that it is ready, and what follows it.
fn forbidden_and(next: (StatusCode, String)) -> Vec<(StatusCode, String)> {
    let forbidden = (StatusCode::FORBIDDEN, "{}".to_owned());
    vec![forbidden.clone(), (StatusCode::OK, "ok".to_owned()), forbidden, next]
}

fn service(name: &str, version: u32) -> Value {
    json!({ "metadata": { "name": name, "namespace": "shop", "resourceVersion": version.to_string() } })
}

fn list(names: &[&str], version: u32, next: &str) -> (StatusCode, String) {
    let items: Vec<Value> = names.iter().map(|name| service(name, 1)).collect();
    let metadata = json!({ "resourceVersion": version.to_string(), "continue": next });
    (
        StatusCode::OK,
        json!({ "kind": "ServiceList", "metadata": metadata, "items": items }).to_string(),
    )
}

fn events(events: &[(&str, Value)]) -> (StatusCode, String) {
    let line =
        |(kind, object): &(&str, Value)| format!("{}\n", json!({ "type": kind, "object": object }));
    (StatusCode::OK, events.iter().map(line).collect())
}

#[tokio::test]
async fn watch_survives_bookmarks_disconnects_and_expired_versions() {
    let gone = json!({ "kind": "Status", "code": 410, "message": "too old resource version" });
    let (api, script) = serve(vec![
        list(&["a", "b"], 10, "more"),
        list(&["c"], 10, ""),
        events(&[("ADDED", service("d", 11)), ("BOOKMARK", service("", 20))]),
        events(&[("DELETED", service("a", 21)), ("ERROR", gone)]),
        (StatusCode::GONE, json!({ "message": "expired" }).to_string()),
        list(&["z"], 40, ""),
    ])
    .await;

    let resource = *RESOURCES.iter().find(|resource| resource.kind == "Service").unwrap();
    let (sender, mut changes) = mpsc::channel(16);
    let task = tokio::spawn(watch(api, resource, sender, SyncHealth::starting()));

    let mut seen = Vec::new();
    while seen.len() < 4 {
        seen.push(match changes.recv().await.unwrap() {
            ObjectChange::Listed(_, objects) => {
                let names: Vec<&str> = objects.iter().map(|it| it.name()).collect();
                format!("listed {}", names.join(" "))
            }
            ObjectChange::Put(object) => format!("put {}", object.name()),
            ObjectChange::Removed(key) => format!("removed {}", key.2),
            other => panic!("{other:?}"),
        });
    }
    task.abort();

    assert_eq!(seen, ["listed a b c", "put d", "removed a", "listed z"]);
    let asked = script.lock().unwrap().asked.clone();
    assert!(asked[1].contains("continue=more"), "{asked:?}");
    assert!(asked[2].contains("resourceVersion=10") && asked[2].contains("watch=1"), "{asked:?}");
    assert!(asked[3].contains("resourceVersion=20"), "it goes on from the bookmark: {asked:?}");
}

#[tokio::test]
async fn reports_required_resource_until_it_can_be_listed() {
    for (kind, is_needed) in [("Service", true), ("Secret", true), ("Namespace", false)] {
        let (api, _) = serve(forbidden_and(list(&[], 1, ""))).await;
        let resource =
            *RESOURCES.iter().chain([&SECRETS]).find(|resource| resource.kind == kind).unwrap();
        let ((sender, mut changes), health) = (mpsc::channel(16), SyncHealth::starting());
        health.record_success(SyncActivity::Updating);
        let mut health_changes = health.changes();
        let task = tokio::spawn(watch(api, resource, sender, health.clone()));
        if is_needed {
            health_changes.changed().await.unwrap();
            let failure = health.failure().unwrap();
            assert!(failure.cause.contains(&format!("failed to list {kind}")), "{failure:?}");
            assert!(failure.next.contains("#permissions"), "{failure:?}");
            health_changes.changed().await.unwrap();
        }
        changes.recv().await.unwrap();
        task.abort();
        assert_eq!(health.failure(), None, "{kind}");
    }
}

#[tokio::test]
async fn forbidden_resource_is_empty_only_if_not_installed() {
    let kinds =
        |kind: &str| (StatusCode::OK, json!({ "resources": [{ "kind": kind }] }).to_string());
    for (discovery, is_empty) in [
        (kinds("GRPCRoute"), false),
        (kinds("HTTPRoute"), true),
        ((StatusCode::NOT_FOUND, String::new()), true),
        ((StatusCode::FORBIDDEN, String::new()), false),
    ] {
        let (api, _) = serve(forbidden_and(discovery)).await;
        let resource = *RESOURCES.iter().find(|resource| resource.kind == "GRPCRoute").unwrap();
        let (sender, mut changes) = mpsc::channel(16);
        let task = tokio::spawn(watch(api, resource, sender, SyncHealth::starting()));
        let change = changes.recv().await.unwrap();
        task.abort();
        assert_eq!(matches!(change, ObjectChange::Listed(..)), is_empty, "{change:?}");
    }
}

#[tokio::test]
async fn retries_403_while_api_server_is_starting() {
    let answer = |code| (StatusCode::from_u16(code).unwrap(), "{}".to_owned());
    let (api, script) =
        serve(vec![answer(403), answer(403), answer(500), answer(200), list(&["a"], 1, "")]).await;
    let resource = *RESOURCES.iter().find(|resource| resource.kind == "Ingress").unwrap();
    let (sender, mut changes) = mpsc::channel(16);
    let task = tokio::spawn(watch(api, resource, sender, SyncHealth::starting()));
    let change = changes.recv().await.unwrap();
    task.abort();
    assert_matches!(change, ObjectChange::Listed(..));
    assert_eq!(script.lock().unwrap().asked[1..4], ["/readyz"; 3]);
}

#[tokio::test]
async fn api_client_reuses_connections_and_sets_user_agent() {
    let (api, script) = serve(vec![(StatusCode::OK, "{}".to_owned()); 20]).await;
    for _ in 0..20 {
        api.get::<Value>("/").await.unwrap();
    }
    let script = script.lock().unwrap();
    // A connection returns to the pool in a task of its own, which a request can overtake.
    assert!(script.connections < 5, "{}", script.connections);
    assert!(script.headers["user-agent"].to_str().unwrap().starts_with("tradewind/"));
}

#[tokio::test]
async fn warns_about_unresponsive_api_server() {
    let (api, _) = serve(vec![list(&[], 1, "")]).await;
    let (sender, mut changes) = mpsc::channel(16);
    let health = SyncHealth::starting();
    let task = tokio::spawn(watch(api, RESOURCES[0], sender, health.clone()));
    changes.recv().await.unwrap();
    assert_eq!(health.warnings(), []);
    tokio::time::pause();
    tokio::time::sleep(std::time::Duration::from_secs(20)).await;
    task.abort();
    assert!(health.warnings()[0].cause.contains("timed out"));
}

#[tokio::test(start_paused = true)]
async fn continuous_changes_do_not_delay_batch_indefinitely() {
    let (sender, mut changes) = mpsc::channel(16);
    tokio::spawn(async move {
        while sender.send(ObjectChange::Listed("Service", Vec::new())).await.is_ok() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    });
    let start = tokio::time::Instant::now();
    let batch = next_batch(&mut changes, MAX_BATCH_DELAY).await;
    assert!(batch.len() > 1, "changes that follow each other closely are applied together");
    assert!(start.elapsed() < MAX_BATCH_DELAY * 2, "{:?}", start.elapsed());
}

fn manifests() -> [(&'static str, Value); 4] {
    [
        (
            "GatewayClass",
            json!({ "metadata": { "name": "edge" }, "spec": { "controllerName": "example.com/edge" } }),
        ),
        (
            "Gateway",
            json!({
                "metadata": { "name": "edge", "namespace": "shop", "generation": 3 },
                "spec": {
                    "gatewayClassName": "edge",
                    "listeners": [{ "name": "http", "port": 80, "protocol": "HTTP", "hostname": "*.example" }],
                },
            }),
        ),
        (
            "HTTPRoute",
            json!({
                "metadata": { "name": "web", "namespace": "shop", "generation": 1 },
                "spec": {
                    "parentRefs": [{ "name": "edge" }],
                    "hostnames": ["web.example"],
                    "rules": [{ "backendRefs": [{ "name": "nobody", "port": 80 }] }],
                },
                "status": { "parents": [{ "controllerName": "another", "parentRef": { "name": "x" } }] },
            }),
        ),
        (
            "HTTPRoute",
            json!({
                "metadata": { "name": "elsewhere", "namespace": "shop" },
                "spec": { "parentRefs": [{ "name": "edge" }], "hostnames": ["a.test"], "rules": [{}] },
            }),
        ),
    ]
}

fn patches_of(cluster: &Cluster, is_active: bool, now: &str) -> Vec<Patch> {
    patches(cluster, &outcome(cluster, &Choices::default(), ""), is_active, now)
}

/// Status and reason of a condition.
pub(super) fn state(status: &Value, kind: &str) -> String {
    let conditions = status["conditions"].as_array().unwrap();
    let one = conditions.iter().find(|one| one["type"] == json!(kind)).unwrap();
    format!("{} {}", one["status"].as_str().unwrap(), one["reason"].as_str().unwrap())
}

#[test]
fn gateway_and_route_statuses_are_written_only_when_changed() {
    let mut cluster = Cluster::for_controller(Some("example.com/edge".to_owned()));
    for (kind, body) in manifests() {
        cluster.put(AnyObject::of_kind(kind, body).unwrap());
    }
    let first = patches_of(&cluster, false, "2026-01-01T00:00:00Z");
    let status = |patches: &[Patch], end: &str| {
        let own = patches.iter().filter(|patch| patch.path.ends_with(end));
        Value::from_iter(own.flat_map(|patch| patch.status.as_object().cloned().unwrap()))
    };
    let gateway = status(&first, "/namespaces/shop/gateways/edge/status");
    assert_eq!(state(&gateway, "Accepted"), "True Accepted");
    assert_eq!(state(&gateway, "Programmed"), "False Pending");
    assert_eq!(gateway["listeners"][0]["attachedRoutes"], json!(1));
    let web = status(&first, "/httproutes/web/status");
    assert_eq!(web["parents"][0]["controllerName"], json!("another"), "others keep theirs");
    assert_eq!(state(&web["parents"][1], "Accepted"), "True Accepted");
    assert_eq!(state(&web["parents"][1], "ResolvedRefs"), "False BackendNotFound");
    let elsewhere = status(&first, "/httproutes/elsewhere/status");
    assert_eq!(state(&elsewhere["parents"][0], "Accepted"), "False NoMatchingListenerHostname");
    assert!(first.iter().any(|patch| patch.path.ends_with("/gatewayclasses/edge/status")));

    // The server has them now.
    for (kind, mut body) in manifests() {
        let name = body["metadata"]["name"].as_str().unwrap();
        body["status"] = status(&first, &format!("/{}/{name}/status", plural(kind)));
        cluster.put(AnyObject::of_kind(kind, body).unwrap());
    }
    assert_eq!(patches_of(&cluster, false, "2026-01-01T00:00:05Z"), []);
    let later = patches_of(&cluster, true, "2026-01-01T00:00:07Z");
    let [patch] = &later[..] else { panic!("{later:?}") };
    assert_eq!(state(&patch.status, "Programmed"), "True Programmed");
    let conditions = &patch.status["conditions"];
    assert_eq!(
        conditions[0]["lastTransitionTime"],
        json!("2026-01-01T00:00:00Z"),
        "Accepted is as before"
    );
    assert_eq!(conditions[1]["lastTransitionTime"], json!("2026-01-01T00:00:07Z"));
}
