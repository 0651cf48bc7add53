//! HSTS while the ConfigMap of ingress-nginx has never been read.

use http::StatusCode;
use serde_json::{Value, json};
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::AnyObject;
use tradewind_import::kubernetes::{Cluster, PublishedRules};
use tradewind_import::translation::{Import, Imported};
use tradewind_rules::documents::document::rule_data_to_json;

use super::objects::Objects;
use super::tests::serve;
use super::translator::outcome;
use super::watch::ObjectChange;
use crate::inherited::published;

const DEFAULT: &str = "max-age=31536000; includeSubDomains";

fn object(kind: &str, name: &str, mut body: Value) -> AnyObject {
    body["metadata"]["name"] = json!(name);
    AnyObject::of_kind(kind, body).unwrap()
}

fn config_map(data: &Value) -> AnyObject {
    let body = json!({ "metadata": { "namespace": "ingress-nginx" }, "data": data });
    object("ConfigMap", "ingress-nginx-controller", body)
}

/// A cluster without a ConfigMap. Each host has two paths, so that its HSTS moves to a site, where
/// stored rules may have it.
fn cluster(hosts: &[&str]) -> Cluster {
    let mut cluster = Cluster::for_controller(Some("ours".to_owned()));
    cluster.put(object("IngressClass", "nginx", json!({ "spec": { "controller": "ours" } })));
    cluster.put(object("Service", "web", json!({ "spec": { "ports": [{ "port": 80 }] } })));
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let path = |path| json!({ "path": path, "pathType": "Prefix", "backend": backend });
    for host in hosts {
        let rule = json!({ "host": host, "http": { "paths": [path("/"), path("/api")] } });
        let spec = json!({ "ingressClassName": "nginx", "rules": [rule] });
        cluster.put(object("Ingress", host, json!({ "spec": spec })));
    }
    cluster
}

fn in_fleet(import: &Import) -> PublishedRules {
    let document =
        |one: &Imported| (one.rule.id.to_string(), rule_data_to_json(&one.rule.data).unwrap());
    published("", import.rules.iter().map(document).collect())
}

#[test]
fn unreadable_config_map_preserves_hsts_of_published_hosts() {
    let name = ("ingress-nginx".to_owned(), "ingress-nginx-controller".to_owned());
    let named = Choices { nginx_config_map: Some(name), ..Choices::default() };
    for (data, sent) in [
        (json!({ "hsts": "false" }), None),
        (json!({ "hsts-max-age": "60" }), Some("max-age=60; includeSubDomains")),
        (json!({}), Some(DEFAULT)),
    ] {
        let mut before = cluster(&["old.test"]);
        before.put(config_map(&data));
        let mut missing = cluster(&["old.test", "new.test"]);
        missing.published = in_fleet(&outcome(&before, &Choices::default(), "").import);
        let mut forbidden = missing.clone();
        forbidden.unreadable.insert("ConfigMap");
        for (cluster, choices, of_new_host) in [
            (&forbidden, &Choices::default(), None),
            (&missing, &named, None),
            (&missing, &Choices::default(), Some(DEFAULT)),
        ] {
            let import = outcome(cluster, choices, "").import;
            assert!(import.input.is_incomplete && import.input.lacks_nginx_config_map);
            let hsts = in_fleet(&import).hsts;
            assert_eq!(hsts["old.test"].as_deref(), sent, "{data}");
            assert_eq!(hsts["new.test"].as_deref(), of_new_host, "{data}");
        }
    }
}

#[test]
fn config_map_changes_update_hsts_of_published_hosts() {
    let mut cluster = cluster(&["old.test"]);
    cluster.unreadable.insert("Secret");
    let off = json!({ "hsts": "false" });
    for (data, sent) in [(&off, None), (&json!({}), Some(DEFAULT)), (&off, None)] {
        cluster.put(config_map(data));
        cluster.published = in_fleet(&outcome(&cluster, &Choices::default(), "").import);
        assert_eq!(cluster.published.hsts["old.test"].as_deref(), sent);
    }
}

#[tokio::test]
async fn forbidden_config_map_does_not_enable_hsts() {
    let (api, _) = serve(vec![(StatusCode::FORBIDDEN, "{}".to_owned())]).await;
    let mut objects = Objects::new(cluster(&["new.test"]), &[]);
    objects.apply(ObjectChange::Listed("ConfigMap", vec![config_map(&Value::Null)]));
    assert!(objects.fetch(&api, &Choices::default()).await.is_some());
    let (_, outcome) = objects.translate(&Choices::default(), "").unwrap();
    assert_eq!(in_fleet(&outcome.import).hsts["new.test"], None);
}
