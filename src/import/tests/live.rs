//! The objects of an API server are translated like manifests.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tradewind_rules::documents::text::parse_text;
use tradewind_test_support::repository_path;

use super::ingress::{choose, class, cluster, config_map, filter, ingress, with};
use super::ordinary_ingresses::CA;
use crate::draft::Draft;
use crate::kubernetes::api::object::AnyObject;
use crate::kubernetes::{Cluster, needed_contents};

/// Checks that `sync` makes the same routes of these manifests as `import`, apart from addresses.
pub(super) fn assert_alike(manifests: &[Value]) {
    let objects = installed(manifests);
    let mut live = cluster(Some("us"), &objects);
    let index = live.clone();
    let needed = needed_contents(&live, &index, &Default::default());
    let contents = index.of_kind("ConfigMap").chain(index.of_kind("Secret"));
    contents.filter(|it| !needed.contains(&it.key)).for_each(|it| live.remove(&it.key));
    let routes =
        |cluster: &Cluster| Vec::from_iter(choose(cluster, &[]).drafts.into_iter().map(essence));
    assert_eq!(routes(&live), routes(&cluster(None, &objects)));
}

fn essence(mut draft: Draft) -> String {
    draft.data.remove("targets");
    draft.sets.iter_mut().for_each(|set| set.origin = None);
    draft.sets.iter_mut().for_each(|set| set.targets.clear());
    draft.notes.iter_mut().for_each(|note| note.instead.clear());
    format!("{draft:?}")
}

/// The manifests with the classes and Services that a cluster would have beside them.
fn installed(manifests: &[Value]) -> Vec<Value> {
    let mut objects = manifests.to_vec();
    let mut further = Vec::new();
    for object in &mut objects {
        let namespace = object["metadata"]["namespace"].clone();
        for name in names_in(&object["spec"]) {
            further.push(
                json!({ "kind": "Service", "metadata": { "name": name, "namespace": namespace } }),
            );
        }
        if object["kind"] == "Ingress" {
            let name = object["spec"]["ingressClassName"].as_str().unwrap_or("nginx").to_owned();
            further.push(class(&name, "us"));
            object["spec"]["ingressClassName"] = json!(name);
        } else if object["kind"] == "Gateway" {
            let metadata = json!({ "name": object["spec"]["gatewayClassName"] });
            further.push(json!({ "kind": "GatewayClass", "metadata": metadata, "spec": { "controllerName": "us" } }));
        } else if object["metadata"]["name"] == "ingress-nginx-controller" {
            object["metadata"]["namespace"] = json!("ingress-nginx");
        }
    }
    [objects, further].concat()
}

fn names_in(value: &Value) -> BTreeSet<&str> {
    match value {
        Value::Array(items) => items.iter().flat_map(names_in).collect(),
        Value::Object(fields) => {
            fields.values().flat_map(names_in).chain(value["name"].as_str()).collect()
        }
        _ => BTreeSet::new(),
    }
}

fn parsed(text: &str) -> Vec<Value> {
    let items = |one: Value| one["items"].as_array().cloned().unwrap_or_else(|| vec![one]);
    parse_text(text).unwrap().into_iter().map(Value::from).flat_map(items).collect()
}

#[test]
fn live_sync_and_file_import_produce_same_routes() {
    for file in ["import/ingress.yaml", "import/gateway.yaml", "sites/ingress.yaml"] {
        let path = repository_path("tests/data").join(file);
        assert_alike(&parsed(&std::fs::read_to_string(path).unwrap()));
    }
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    assert_alike(&[with(ingress("web", "/a", &[]), "spec", "defaultBackend", backend)]);
}

#[test]
fn nginx_config_map_in_other_namespace_is_ignored() {
    for (namespace, applies) in [("ingress-nginx", true), ("team", false)] {
        let mut objects = installed(&[ingress("web", "/", &[])]);
        let map = config_map(&json!({ "global-auth-url": "http://auth.example/" }));
        objects.push(with(map, "metadata", "namespace", json!(namespace)));
        let all = choose(&cluster(Some("us"), &objects), &[]);
        assert_eq!(filter(&all.drafts[0], "forwardAuth").is_object(), applies);
        assert_eq!(all.finish("").input.lacks_nginx_config_map, !applies);
    }
}

#[test]
fn external_name_service_requires_opt_in() {
    let mut live = cluster(Some("us"), &installed(&[ingress("web", "/", &[])]));
    let spec = json!({ "type": "ExternalName", "externalName": "cdn.example" });
    live.put(
        AnyObject::of_kind("Service", json!({ "metadata": { "name": "web" }, "spec": spec }))
            .unwrap(),
    );
    assert!(choose(&live, &[]).drafts[0].notes[0].what.contains("--external-names"));
    live.allows_external_names = true;
    assert_eq!(choose(&live, &[]).drafts[0].data["targets"][0]["url"], "http://cdn.example:80");
}

#[test]
fn backend_tls_policy_never_falls_back_to_plaintext() {
    let mut objects = parsed(
        "kind: HTTPRoute\nmetadata: { name: web }\n\
         spec: { rules: [{ backendRefs: [{ name: web, port: 443 }] }] }\n---\n\
         kind: BackendTLSPolicy\nmetadata: { name: web }\n\
         spec: { targetRefs: [{ kind: Service, name: web }], validation: \
         { hostname: web.internal, caCertificateRefs: [{ kind: ConfigMap, name: ca }] } }",
    );
    let draft = |objects: &[Value]| choose(&cluster(None, objects), &[]).drafts.remove(0);

    assert_eq!(draft(&objects).data["respond"]["status"], 500);

    objects.push(
        json!({ "kind": "ConfigMap", "metadata": { "name": "ca" }, "data": { "ca.crt": CA } }),
    );
    let target =
        json!({ "url": "https://web.default.svc.cluster.local:443", "serverName": "web.internal" });
    assert_eq!(draft(&objects).data["targets"], json!([target]));
    assert_eq!(filter(&draft(&objects), "targetTls")["ca"], CA);
}
