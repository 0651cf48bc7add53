//! The mirrors of ingress-nginx and Traefik.

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_to_json;

use crate::deny_all;
use crate::documents::Documents;

/// The settings of each `mirror` filter, with the rule that it names in place of its id.
fn mirrors(document: &Value) -> Vec<Value> {
    let mut documents = Documents::default();
    documents.read("all.yaml", &document.to_string(), &|_| None).unwrap();
    let import = documents.translate().finish("");
    assert!(import.all_notes().all(|(_, note)| !note.closes), "{document}");
    let data = |id: &str| {
        let one = import.rules.iter().find(|it| it.rule.id.as_str() == id).unwrap();
        rule_data_to_json(&one.rule.data).unwrap()
    };
    let lists = import
        .rules
        .iter()
        .filter_map(|it| data(it.rule.id.as_str())["filters"].as_array().cloned());
    let mut found: Vec<Value> =
        lists.flatten().filter_map(|it| it.get("mirror").cloned()).collect();
    for mirror in &mut found {
        mirror["rule"] = data(mirror["rule"].as_str().unwrap());
        let last = mirror["rule"]["filters"].as_array().unwrap().last().unwrap();
        assert_eq!(last["access"], deny_all(), "no client reaches it");
    }
    found
}

#[test]
fn mirror_target_annotation_sets_host_and_path() {
    for (target, rewrite) in [
        ("https://b.test$request_uri", Some(json!({ "host": "b.test" }))),
        ("http://b.test:81/$request_uri", Some(json!({ "host": "b.test" }))),
        (
            "http://b.test/c$request_uri",
            Some(json!({ "host": "b.test", "pathTemplate": "/c{path}" })),
        ),
        ("http://b.test/log", Some(json!({ "host": "b.test", "path": "/log" }))),
        ("http://$host.test/", None),
        ("ftp://b.test/", None),
    ] {
        let annotations = json!({
            "nginx.ingress.kubernetes.io/mirror-target": target,
            "nginx.ingress.kubernetes.io/mirror-request-body": "off",
        });

        let found = mirrors(&json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "Ingress",
            "metadata": { "name": "web", "annotations": annotations },
            "spec": { "defaultBackend": { "service": { "name": "web", "port": { "number": 80 } } } },
        }));

        assert_eq!(
            found.first().map(|it| &it["rule"]["filters"][0]["rewrite"]),
            rewrite.as_ref(),
            "{target}"
        );
        assert!(found.iter().all(|mirror| mirror["omitBody"] == true));
    }
}

#[test]
fn traefik_mirror_without_service_or_percentage_is_skipped() {
    let service = |url| json!({ "loadBalancer": { "servers": [{ "url": url }] } });
    let all =
        json!([{ "name": "b", "percent": 10 }, { "name": "a" }, { "name": "c", "percent": 5 }]);

    let found = mirrors(&json!({ "http": {
        "routers": { "web": { "rule": "Host(`a.example`)", "service": "both" } },
        "services": {
            "both": { "mirroring": { "service": "a", "maxBodySize": 2048, "mirrors": all } },
            "a": service("http://a:81"),
            "b": service("http://b:81"),
        },
    } }));

    let [only] = &found[..] else { panic!("{found:?}") };
    assert_eq!([&only["percent"], &only["maxBody"]], ["10%", "2KiB"]);
    assert_eq!(only["rule"]["targets"], json!([{ "url": "http://b:81" }]));
}
