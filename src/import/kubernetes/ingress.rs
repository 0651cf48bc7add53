//! Ingress: a rule for each path, with what the annotations of ingress-nginx say.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::annotations::{Annotations, Canary};
use super::backends::{Backends, Reference};
use super::objects::{Cluster, Object, list};
use crate::import::draft::Draft;
use crate::import::missing::Note;
use crate::import::translation::Translation;

/// A path with the hosts that have it, until its canary is found.
struct Path {
    draft: Draft,
    backends: Backends,
    /// As the object says it: a canary has the same.
    written: (Vec<String>, String, Value),
    canary: Option<Canary>,
}

/// Adds the rules of all ingresses.
pub(super) fn translate(cluster: &Cluster, all: &mut Translation) {
    let mut paths = Vec::new();
    let mut over_tls = BTreeSet::new();
    for ingress in cluster.of_kind("Ingress").filter(|ingress| is_ours(ingress, cluster)) {
        let mut annotations = Annotations::read(&ingress.body["metadata"]["annotations"]);
        let tls_hosts = list(&ingress.spec()["tls"]).iter().flat_map(|tls| list(&tls["hosts"]));
        let tls_hosts: Vec<String> =
            tls_hosts.filter_map(Value::as_str).map(str::to_owned).collect();
        let has_tls = !list(&ingress.spec()["tls"]).is_empty();
        let template = annotations.draft(&ingress.id(), &ingress.source());
        let found = of_ingress(ingress, &annotations, &template, cluster);
        if annotations.redirects_to_https(has_tls) {
            let hosts = found.iter().flat_map(|path| &path.draft.hosts);
            over_tls.extend(
                hosts
                    .filter(|host| annotations.forces_https() || tls_hosts.contains(host))
                    .cloned(),
            );
        }
        all.drafts.extend(
            annotations
                .further_rules(&found.iter().flat_map(|one| one.draft.hosts.clone()).collect()),
        );
        paths.extend(found);
    }
    let (canaries, mut plain): (Vec<Path>, Vec<Path>) =
        paths.into_iter().partition(|path| path.canary.is_some());
    for canary in canaries {
        join_canary(canary, &mut plain, all);
    }
    for Path { mut draft, backends, .. } in plain {
        if !draft.data.contains_key("redirect") {
            backends.write(&mut draft);
        }
        all.drafts.push(draft);
    }
    for host in over_tls {
        let mut draft = Draft {
            name: format!("{host}-https"),
            source: format!("ssl-redirect for {host}"),
            hosts: vec![host],
            ..Draft::default()
        };
        draft.set("site", json!({}));
        let redirect = json!({ "scheme": "https", "status": 308 });
        draft.filters.add_when("redirect", redirect, json!([{ "scheme": "http" }]));
        all.drafts.push(draft);
    }
}

/// Of an API server only those count whose class names this controller.
fn is_ours(ingress: &Object, cluster: &Cluster) -> bool {
    let Some(controller) = &cluster.controller else { return true };
    let annotation = &ingress.body["metadata"]["annotations"]["kubernetes.io/ingress.class"];
    let class = ingress.spec()["ingressClassName"].as_str().or(annotation.as_str());
    let is_default = |one: &Object| {
        let annotations = &one.body["metadata"]["annotations"];
        annotations["ingressclass.kubernetes.io/is-default-class"] == json!("true")
    };
    cluster.of_kind("IngressClass").any(|one| {
        let is_named = class.map_or_else(|| is_default(one), |class| one.name() == class);
        is_named && one.spec()["controller"] == json!(controller)
    })
}

fn of_ingress(
    ingress: &Object,
    annotations: &Annotations,
    template: &Draft,
    cluster: &Cluster,
) -> Vec<Path> {
    // Hosts with the same path and service share a rule.
    let mut by_path: Vec<(Value, Vec<String>)> = Vec::new();
    for rule in list(&ingress.spec()["rules"]) {
        let host = rule["host"].as_str().map(str::to_ascii_lowercase);
        for path in list(&rule["http"]["paths"]) {
            let known = by_path
                .iter_mut()
                .find(|(known, hosts)| known == path && hosts.is_empty() == host.is_none());
            match known {
                Some((_, hosts)) => hosts.extend(host.clone()),
                None => by_path.push((path.clone(), host.clone().into_iter().collect())),
            }
        }
    }
    let default = &ingress.spec()["defaultBackend"];
    if !default.is_null() {
        by_path
            .push((json!({ "path": "/", "pathType": "Prefix", "backend": default }), Vec::new()));
    }
    let mut found = Vec::new();
    for (index, (path, mut hosts)) in by_path.into_iter().enumerate() {
        let mut draft = template.clone();
        draft.name = format!("{}.ingress.{:02}", ingress.id(), index + 1);
        draft.source =
            format!("{}, path {}", ingress.source(), path["path"].as_str().unwrap_or("/"));
        let written = (
            hosts.clone(),
            path["path"].as_str().unwrap_or("/").to_owned(),
            path["pathType"].clone(),
        );
        if !hosts.is_empty() {
            hosts.extend(annotations.aliases());
        }
        hosts.sort();
        hosts.dedup();
        draft.hosts = hosts;
        let path_condition = annotations.path(&written.1, &path["pathType"], &mut draft);
        draft.alternatives = vec![Map::from_iter([("path".to_owned(), path_condition)])];
        let mut backends = Backends::new();
        let service = &path["backend"]["service"];
        if let Some(name) = service["name"].as_str() {
            let port = &service["port"];
            let port = if port["number"].is_null() { &port["name"] } else { &port["number"] };
            let (namespace, scheme) = (ingress.namespace(), annotations.scheme());
            backends.add(&Reference { namespace, name, port, weight: 1, scheme }, cluster);
        } else if !draft.data.contains_key("redirect") {
            let what = "backend: it is no service";
            draft.note(Note::new(what, "write a rule with the address of that resource"));
        }
        found.push(Path { draft, backends, written, canary: annotations.canary() });
    }
    found
}

/// A canary with conditions is a rule of its own; one with a share joins the rule of the same path.
fn join_canary(canary: Path, plain: &mut [Path], all: &mut Translation) {
    let Path { mut draft, backends, written, canary: conditions } = canary;
    let Some(Canary { weight, total, conditions }) = conditions else { return };
    let main = plain.iter_mut().find(|path| path.written == written);
    let parts: BTreeMap<String, Vec<Value>> = conditions;
    if parts.is_empty() {
        match main {
            Some(main) => {
                main.backends.join(backends, weight.min(total), total);
                main.draft.notes.extend(draft.notes);
            }
            None => {
                let what = "canary-weight: there is no other Ingress for this path";
                all.note(&draft.source, Note::new(what, "import both together"));
            }
        }
        return;
    }
    if weight > 0 {
        let what = "canary-weight beside a header or a cookie: the weight is ignored";
        draft.note(Note::new(what, "give the targets of both rules weights"));
    }
    for alternative in &mut draft.alternatives {
        for (key, entries) in &parts {
            alternative.insert(key.clone(), json!(entries));
        }
    }
    backends.write(&mut draft);
    all.drafts.push(draft);
}
