//! Creates Warning Events for objects with a problem, in a task of its own.
//!
//! The name of an Event is made from its content and the time, so replicas create it only once.

use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::watch::Receiver;
use tradewind_client::output::time;
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::Object;
use tradewind_import::missing::Note;
use tradewind_model::moment::WallTime;

use super::backoff::ApiBackoff;
use super::resources::version_path;
use super::warnings::{Warnings, cause};
use crate::api::Api;

/// How often an Event is repeated. By default, Kubernetes deletes Events after an hour.
const REPEAT_INTERVAL_MS: u64 = 50 * 60_000;

/// The Events that should exist now, by their namespaces and names.
pub(super) type Events = BTreeMap<(String, String), Value>;

pub(super) fn events(cluster: &Cluster, warnings: &Warnings, now: WallTime) -> Events {
    let kinds = [
        "Ingress",
        "Gateway",
        "ListenerSet",
        "HTTPRoute",
        "GRPCRoute",
        "TLSRoute",
        "TCPRoute",
        "ConfigMap",
    ];

    let objects = kinds.iter().flat_map(|kind| cluster.of_kind(kind));
    let objects: BTreeMap<String, &Object> = objects.map(|it| (it.source(), &**it)).collect();

    let mut events = Events::new();
    for (note, sources) in &warnings.0 {
        events.extend(sources.iter().filter_map(|it| Some(event(objects.get(it)?, note, now))));
    }
    events
}

fn event(object: &Object, note: &Note, now: WallTime) -> ((String, String), Value) {
    let (kind, namespace, name) = &object.key;
    let version = version_path(kind).trim_start_matches("/apis/").trim_start_matches("/api/");
    let involved = json!({
        "apiVersion": version,
        "kind": kind,
        "namespace": namespace,
        "name": name,
        "uid": object.metadata.uid,
    });

    let reason = match note {
        Note { closes: true, .. } => "Closed",
        Note { is_fault: true, .. } => "Unresolved",
        _ => "NotTranslated",
    };
    let message = format!("{}. Next: {}", cause(note), note.instead);

    // Name the Event after its content and the current interval, so that it is created once in
    // each.
    let content = format!("{involved} {message} {}", now.0 / REPEAT_INTERVAL_MS);
    let event_name = format!("tradewind.{}", &blake3::hash(content.as_bytes()).to_hex()[..24]);
    let event = json!({
        "metadata": { "name": event_name, "namespace": namespace },
        "involvedObject": involved,
        "type": "Warning",
        "reason": reason,
        "message": message,
        "source": { "component": "tradewind" },
        "firstTimestamp": time(now.0),
        "lastTimestamp": time(now.0),
        "count": 1,
    });
    ((namespace.clone(), event_name), event)
}

/// Creates the Events that are new, until the sender is dropped.
pub(super) async fn create(api: Api, mut newest: Receiver<Events>) {
    let mut sent = BTreeSet::new();
    let mut has_logged = false;
    let mut backoff = ApiBackoff::default();

    while newest.changed().await.is_ok() {
        let mut events = newest.borrow_and_update().clone();
        sent.retain(|name| events.remove(name).is_some());

        for (name, event) in events {
            match api.post(&format!("/api/v1/namespaces/{}/events", name.0), &event).await {
                Err(refused) if refused.affects_all() => {
                    tokio::time::sleep(backoff.after(&refused)).await;
                    newest.mark_changed();
                    break;
                }
                // Log this only once, because every attempt fails if the RBAC role does not allow
                // Events.
                Err(refused) if refused.status != Some(StatusCode::CONFLICT) && !has_logged => {
                    tracing::warn!(why = refused.why, "failed to create a Kubernetes Event");
                    has_logged = true;
                }
                _ => backoff = ApiBackoff::default(),
            }
            sent.insert(name);
        }
    }
}
