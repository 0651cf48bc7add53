//! Lists and watches the objects of a kind, as the API server's documentation describes it
//! ("Efficient detection of changes"): from the version of a list, with bookmarks, and anew when
//! that version is too old.

use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::mpsc::Sender;

use crate::import::kubernetes::{Key, Object};
use crate::sync::api::{Api, Refused};
use crate::sync::docker::encoded;

/// A kind, and the path of all its objects.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resource {
    pub(super) kind: &'static str,
    path: &'static str,
    /// Of the Gateway API, which a cluster may not have.
    is_optional: bool,
}

const GATEWAY: &str = "/apis/gateway.networking.k8s.io/v1";

/// Everything that rules are made from.
pub(super) const RESOURCES: [Resource; 9] = [
    Resource {
        kind: "GatewayClass",
        path: "/apis/gateway.networking.k8s.io/v1/gatewayclasses",
        is_optional: true,
    },
    Resource {
        kind: "Gateway",
        path: "/apis/gateway.networking.k8s.io/v1/gateways",
        is_optional: true,
    },
    Resource {
        kind: "HTTPRoute",
        path: "/apis/gateway.networking.k8s.io/v1/httproutes",
        is_optional: true,
    },
    Resource {
        kind: "GRPCRoute",
        path: "/apis/gateway.networking.k8s.io/v1/grpcroutes",
        is_optional: true,
    },
    Resource {
        kind: "ReferenceGrant",
        path: "/apis/gateway.networking.k8s.io/v1beta1/referencegrants",
        is_optional: true,
    },
    Resource { kind: "Ingress", path: "/apis/networking.k8s.io/v1/ingresses", is_optional: false },
    Resource {
        kind: "IngressClass",
        path: "/apis/networking.k8s.io/v1/ingressclasses",
        is_optional: false,
    },
    Resource { kind: "Service", path: "/api/v1/services", is_optional: false },
    Resource {
        kind: "EndpointSlice",
        path: "/apis/discovery.k8s.io/v1/endpointslices",
        is_optional: false,
    },
];

/// The path of the status of an object of the Gateway API.
pub(super) fn status_path(key: &Key) -> String {
    let (kind, namespace, name) = key;
    let plural =
        format!("{}{}", kind.to_ascii_lowercase(), if kind.ends_with('s') { "es" } else { "s" });
    match kind.as_str() {
        "GatewayClass" => format!("{GATEWAY}/{plural}/{name}/status"),
        _ => format!("{GATEWAY}/namespaces/{namespace}/{plural}/{name}/status"),
    }
}

/// What has become of the objects of a kind.
#[derive(Debug)]
pub(super) enum Change {
    /// These, and no others.
    Listed(&'static str, Vec<Object>),
    Put(Object),
    Removed(Key),
}

/// Sends all changes of a resource, until the receiver is dropped.
pub(super) async fn watch(api: Api, resource: Resource, changes: Sender<Change>) {
    let mut said = String::new();
    let mut version = None;
    while !changes.is_closed() {
        let followed = match version.take() {
            None => list(&api, resource, &changes).await,
            Some(from) => follow(&api, resource, from, &changes).await,
        };
        match followed {
            Ok(next) => version = Some(next),
            Err(refused) if refused.status == Some(StatusCode::GONE) => {}
            Err(refused)
                if refused.status == Some(StatusCode::NOT_FOUND) && resource.is_optional =>
            {
                // Until somebody installs the Gateway API.
                if changes.send(Change::Listed(resource.kind, Vec::new())).await.is_err() {
                    return;
                }
                tokio::time::sleep(MISSING_KIND_INTERVAL).await;
            }
            Err(refused) => {
                if refused.why != said {
                    let kind = resource.kind;
                    tracing::warn!(kind, why = refused.why, "objects cannot be watched");
                    said = refused.why;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

/// Reads all objects, in pages; returns the version to watch from.
async fn list(api: &Api, resource: Resource, changes: &Sender<Change>) -> Result<String, Refused> {
    let (mut objects, mut next) = (Vec::new(), String::new());
    loop {
        let path = format!("{}?limit={PAGE}&continue={}", resource.path, encoded(&next));
        let mut page = api.get(&path).await?;
        if let Value::Array(items) = page["items"].take() {
            objects
                .extend(items.into_iter().filter_map(|item| Object::of_kind(resource.kind, item)));
        }
        next = page["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
        if next.is_empty() {
            let version =
                page["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned();
            let _ = changes.send(Change::Listed(resource.kind, objects)).await;
            return Ok(version);
        }
    }
}

/// Follows changes until the server ends the watch, as it does every few minutes; returns the
/// version to go on from.
async fn follow(
    api: &Api,
    resource: Resource,
    mut version: String,
    changes: &Sender<Change>,
) -> Result<String, Refused> {
    let seconds = WATCH_TIMEOUT.as_secs();
    let query = format!("watch=1&allowWatchBookmarks=true&timeoutSeconds={seconds}");
    let path = format!("{}?{query}&resourceVersion={}", resource.path, encoded(&version));
    let mut events = api.lines(&path).await?;
    loop {
        // A connection can be dead without a sign.
        let Ok(next) =
            tokio::time::timeout(WATCH_TIMEOUT + RETRY_INTERVAL * 10, events.next()).await
        else {
            return Ok(version);
        };
        // One that ends or breaks goes on from the same version.
        let Ok(Some(mut event)) = next else {
            tokio::time::sleep(if next.is_ok() { RETRY_INTERVAL / 10 } else { RETRY_INTERVAL })
                .await;
            return Ok(version);
        };
        let object = event["object"].take();
        if event["type"] == json!("ERROR") {
            let code = object["code"].as_u64().and_then(|code| u16::try_from(code).ok());
            let status = code.and_then(|code| StatusCode::from_u16(code).ok());
            let why = object["message"].as_str().unwrap_or("the watch has failed").to_owned();
            return Err(Refused { status, why });
        }
        if let Some(newer) = object["metadata"]["resourceVersion"].as_str() {
            version = newer.to_owned();
        }
        let object = Object::of_kind(resource.kind, object);
        let change = match (event["type"].as_str(), object) {
            (Some("ADDED" | "MODIFIED"), Some(object)) => Change::Put(object),
            (Some("DELETED"), Some(object)) => Change::Removed(object.key),
            _ => continue,
        };
        if changes.send(change).await.is_err() {
            return Ok(version);
        }
    }
}

/// Objects in one answer.
const PAGE: usize = 500;
/// How long a watch lasts; the server may end it earlier.
const WATCH_TIMEOUT: Duration = Duration::from_secs(290);
/// The pause before a failed request is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a missing kind is looked for.
const MISSING_KIND_INTERVAL: Duration = Duration::from_secs(60);
