//! Lists and watches the objects of a kind, as the API server's documentation describes it
//! ("Efficient detection of changes"): from the version of a list, with bookmarks, and anew when
//! that version is too old.

use std::time::Duration;

use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::mpsc::Sender;
use tradewind_import::kubernetes::{Key, Object};

use super::access;
use crate::sync::api::{Api, Refused};
use crate::sync::docker::encoded;
use crate::sync::health::{Activity, Health};

/// A kind, and the path of all its objects.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resource {
    pub(super) kind: &'static str,
    path: &'static str,
    need: Need,
}

/// Whether `sync` can work without a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    Always,
    /// A cluster may not have the Gateway API.
    IfInstalled,
    /// The roles of earlier releases do not allow it. Only namespace selectors depend on it.
    ForSelectors,
    /// A policy with which another controller protects a route. It may be neither installed nor
    /// allowed.
    ForPolicies,
}

impl Resource {
    const fn new(kind: &'static str, path: &'static str, need: Need) -> Resource {
        Resource { kind, path, need }
    }

    /// The path, and the beginning of a query that selects the objects.
    fn query(self) -> String {
        let selector =
            if self.kind == "Secret" { "fieldSelector=type%3Dkubernetes.io%2Ftls&" } else { "" };
        format!("{}?{selector}", self.path)
    }

    /// Whether the role does not allow this kind, and `sync` works without it.
    fn may_be_forbidden(self, refused: &Refused) -> bool {
        refused.status == Some(StatusCode::FORBIDDEN)
            && matches!(self.need, Need::ForSelectors | Need::ForPolicies)
    }

    /// Whether the cluster does not have this kind, and `sync` works without it.
    fn may_be_missing(self, refused: &Refused) -> bool {
        refused.status == Some(StatusCode::NOT_FOUND) && self.need != Need::Always
    }
}

const GATEWAY: &str = "/apis/gateway.networking.k8s.io/v1";

/// Everything that rules are made from.
pub(super) const RESOURCES: &[Resource] = &[
    Resource::new(
        "GatewayClass",
        "/apis/gateway.networking.k8s.io/v1/gatewayclasses",
        Need::IfInstalled,
    ),
    Resource::new("Gateway", "/apis/gateway.networking.k8s.io/v1/gateways", Need::IfInstalled),
    Resource::new("HTTPRoute", "/apis/gateway.networking.k8s.io/v1/httproutes", Need::IfInstalled),
    Resource::new("GRPCRoute", "/apis/gateway.networking.k8s.io/v1/grpcroutes", Need::IfInstalled),
    Resource::new(
        "ReferenceGrant",
        "/apis/gateway.networking.k8s.io/v1beta1/referencegrants",
        Need::IfInstalled,
    ),
    Resource::new("Ingress", "/apis/networking.k8s.io/v1/ingresses", Need::Always),
    Resource::new("IngressClass", "/apis/networking.k8s.io/v1/ingressclasses", Need::Always),
    Resource::new("Service", "/api/v1/services", Need::Always),
    Resource::new("EndpointSlice", "/apis/discovery.k8s.io/v1/endpointslices", Need::Always),
    Resource::new("Namespace", "/api/v1/namespaces", Need::ForSelectors),
    Resource::new(
        "SecurityPolicy",
        "/apis/gateway.envoyproxy.io/v1alpha1/securitypolicies",
        Need::ForPolicies,
    ),
    Resource::new(
        "EnvoyExtensionPolicy",
        "/apis/gateway.envoyproxy.io/v1alpha1/envoyextensionpolicies",
        Need::ForPolicies,
    ),
    Resource::new("AuthPolicy", "/apis/kuadrant.io/v1/authpolicies", Need::ForPolicies),
];

/// The Secrets of the type `kubernetes.io/tls`.
pub(super) const TLS_SECRETS: Resource = Resource::new("Secret", "/api/v1/secrets", Need::Always);

/// The path of the status of an Ingress, or of an object of the Gateway API.
pub(super) fn status_path(key: &Key) -> String {
    let (kind, namespace, name) = key;
    let plural =
        format!("{}{}", kind.to_ascii_lowercase(), if kind.ends_with('s') { "es" } else { "s" });
    match kind.as_str() {
        "Ingress" => {
            format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/{plural}/{name}/status")
        }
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
    /// No object has changed, but a status may have to: a Secret has become usable or unusable.
    SecretsChecked,
}

/// Sends all changes of a resource, until the receiver is dropped.
pub(super) async fn watch(api: Api, resource: Resource, changes: Sender<Change>, health: Health) {
    let mut said = String::new();
    let mut version = None;
    let mut is_listed = false;
    while !changes.is_closed() {
        let followed = match version.take() {
            None => {
                let listed = list(&api, resource, &changes).await;
                report(resource, listed.as_ref().err(), &health);
                listed
            }
            Some(from) => follow(&api, resource, from, &changes).await,
        };
        match followed {
            Ok(next) => {
                version = Some(next);
                is_listed = true;
            }
            Err(refused) if resource.may_be_forbidden(&refused) => {
                if let Some(missing) = missing_permission(&api, resource).await
                    && missing != said
                {
                    tracing::warn!("{missing}");
                    said = missing;
                }
                // Objects that were read stay valid: an API server also answers 403 while it
                // starts.
                if !is_listed {
                    let _ = changes.send(Change::Listed(resource.kind, Vec::new())).await;
                    is_listed = true;
                }
                tokio::time::sleep(FORBIDDEN_INTERVAL).await;
            }
            Err(refused) if refused.status == Some(StatusCode::GONE) => {}
            Err(refused) if resource.may_be_missing(&refused) => {
                // Until somebody installs the kind.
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

/// Records whether a kind could be listed. A watch that fails is followed by a list, so the rules are
/// out of date only if that fails too.
fn report(resource: Resource, refused: Option<&Refused>, health: &Health) {
    let activity = Activity::Listing(resource.kind);
    match refused {
        Some(refused)
            if !resource.may_be_forbidden(refused) && !resource.may_be_missing(refused) =>
        {
            let what = format!("objects of the kind {} cannot be listed", resource.kind);
            health.fails(activity, &access::failure(&what, refused));
        }
        _ => health.works(activity),
    }
}

/// Says which permission the role lacks, and what follows. None if the cluster has no such kind.
async fn missing_permission(api: &Api, resource: Resource) -> Option<String> {
    let (group, plural) = resource.path.rsplit_once('/')?;
    let mut effect = "listeners that select namespaces by their labels accept no routes";
    if resource.need == Need::ForPolicies {
        // The server checks permissions before it looks for the kind, but everybody may read a
        // group.
        api.get(group).await.ok()?;
        effect = "routes are served even if such a policy protects them";
    }
    Some(format!(
        "the account lacks the permission to list and watch {plural}, so {effect}: see \
         docs/guides/kubernetes.md#permissions"
    ))
}

/// Reads all objects, in pages; returns the version to watch from.
async fn list(api: &Api, resource: Resource, changes: &Sender<Change>) -> Result<String, Refused> {
    let (mut objects, mut next) = (Vec::new(), String::new());
    loop {
        let path = format!("{}limit={PAGE}&continue={}", resource.query(), encoded(&next));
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
    let path = format!("{}{query}&resourceVersion={}", resource.query(), encoded(&version));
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
            return Err(Refused { status, ..Refused::lost(why) });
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
/// How often a kind that the role does not allow is requested again.
const FORBIDDEN_INTERVAL: Duration = Duration::from_secs(15);
/// How often a missing kind is looked for.
const MISSING_KIND_INTERVAL: Duration = Duration::from_secs(60);
