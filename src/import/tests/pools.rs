//! `sync --pools`, `--region` and `--via`, and the annotation `tradewind.dev/regions`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_model::rule::pool::PoolName;
use tradewind_rules::documents::document::rule_data_to_json;

use super::ingress::ingress;
use crate::choices::Choices;
use crate::docker::containers::Container;
use crate::documents::Documents;
use crate::kubernetes::{Cluster, translate};
use crate::placement::TargetPlacement;
use crate::pools::segment;
use crate::translation::{Import, Translation};

const CONTROLLER: &str = "tradewind.dev/controller";
const REGIONS: &str = "tradewind.dev/regions";
const ROUTE: &str = "default.shop.ingress.01";

pub(super) fn placed(pools: Option<&str>, region: Option<&str>) -> Choices {
    let placement = TargetPlacement {
        pools: pools.map(str::to_owned),
        region: region.map(str::to_owned),
        is_relayed: region.is_some(),
        zones: None,
    };
    Choices { placement, ..Choices::default() }
}

fn pooled() -> Choices {
    placed(Some("prod"), Some("fra"))
}

/// A Service with the port 80 and its EndpointSlice. Each number is the end of an address.
pub(super) fn service(name: &str, ready: &[u8], terminating: &[u8]) -> [Value; 2] {
    let endpoint = |host: &u8, is_ready: bool| {
        let conditions = json!({ "ready": is_ready, "serving": true, "terminating": !is_ready });
        json!({ "addresses": [format!("10.1.0.{host}")], "conditions": conditions })
    };
    let ready = ready.iter().map(|host| endpoint(host, true));
    let endpoints: Vec<Value> =
        ready.chain(terminating.iter().map(|host| endpoint(host, false))).collect();
    let ports = json!([{ "name": "quic", "port": 80, "protocol": "UDP" }, { "port": 80 }]);
    let labels = json!({ "kubernetes.io/service-name": name });
    [
        json!({ "kind": "Service", "metadata": { "name": name }, "spec": { "ports": ports } }),
        json!({
            "kind": "EndpointSlice", "metadata": { "name": name, "labels": labels },
            "ports": [{ "port": 8080 }], "endpoints": endpoints,
        }),
    ]
}

/// What `sync kubernetes` makes of these Ingresses and Services.
pub(super) fn synced(choices: Choices, ingresses: &[Value], services: &[[Value; 2]]) -> Import {
    let mut cluster = Cluster::for_controller(Some(CONTROLLER.to_owned()));
    let mut all = Translation::new(choices);
    let spec = json!({ "controller": CONTROLLER });
    let class = json!({ "kind": "IngressClass", "metadata": { "name": "edge" }, "spec": spec });
    for mut ingress in ingresses.iter().cloned() {
        ingress["spec"]["ingressClassName"] = json!("edge");
        cluster.add(ingress, "", &mut all);
    }
    for object in services.iter().flatten().chain([&class]) {
        cluster.add(object.clone(), "", &mut all);
    }
    translate(&cluster, &mut all);
    all.finish("")
}

/// The data of each rule by its id.
pub(super) fn rules(import: &Import) -> BTreeMap<String, Value> {
    let rules = import.rules.iter().map(|one| &one.rule);
    rules.map(|rule| (rule.id.to_string(), rule_data_to_json(&rule.data).unwrap())).collect()
}

fn shop(choices: Choices, annotations: &[(&str, &str)], ready: &[u8]) -> Import {
    synced(choices, &[ingress("shop", "/", annotations)], &[service("shop", ready, &[])])
}

#[test]
fn route_using_pool_is_unchanged_when_pods_change() {
    let before = rules(&shop(pooled(), &[], &[1]));
    assert_eq!(before[ROUTE]["targets"], json!([{ "pool": "prod/default/shop/80" }]));
    assert_eq!(before[ROUTE]["home"], "fra");
    let target = json!({ "url": "http://10.1.0.1:8080", "region": "fra", "via": "region" });
    let name = json!({ "name": "prod/default/shop/80" });
    assert_eq!(before["pool.default.shop.80"], json!({ "pool": name, "targets": [target] }));

    assert_eq!(rules(&shop(pooled(), &[], &[2, 3]))[ROUTE], before[ROUTE]);

    let without_pods = rules(&shop(pooled(), &[], &[]));
    assert_eq!(without_pods[ROUTE], before[ROUTE]);
    assert_eq!(without_pods["pool.default.shop.80"], json!({ "pool": name }));
}

#[test]
fn acme_solver_route_applies_to_all_regions() {
    let home = |path: &str, annotations: &[(&str, &str)]| {
        let ingresses = [ingress("shop", path, annotations)];
        rules(&synced(pooled(), &ingresses, &[service("shop", &[1], &[])]))[ROUTE]["home"].clone()
    };
    for annotations in [&[][..], &[("use-regex", "true")]] {
        assert!(home("/.well-known/acme-challenge/token", annotations).is_null());
        assert_eq!(home("/.well-known/security.txt", annotations), "fra");
    }
}

#[test]
fn sync_creates_one_pool_per_service_and_scheme() {
    let ingresses = [ingress("shop", "/", &[("backend-protocol", "GRPC")])];
    let services = [service("shop", &[1], &[]), service("next", &[2], &[3])];
    let rules = rules(&synced(pooled(), &ingresses, &services));
    assert_eq!(rules[ROUTE]["targets"][0]["pool"], "prod/default/shop/80/h2c");
    assert_eq!(rules["pool.default.shop.80.h2c"]["targets"][0]["url"], "h2c://10.1.0.1:8080");
    assert_eq!(rules["pool.default.shop.80"]["targets"][0]["url"], "http://10.1.0.1:8080");
    let next = &rules["pool.default.next.80"]["targets"];
    assert!(next[0]["leaving"].is_null() && next[1]["leaving"] == true, "{next}");
    assert_eq!(rules.len(), 4);
}

#[test]
fn sync_without_pools_puts_targets_directly_in_route() {
    let located = rules(&shop(placed(None, Some("fra")), &[], &[1]));

    assert_eq!(located.len(), 1);
    assert_eq!(located[ROUTE]["targets"][0]["via"], "region");
    assert!(located[ROUTE]["home"].is_null());
}

#[test]
fn service_without_endpoints_gets_placeholder_target() {
    for region in [None, Some("fra")] {
        let import = shop(placed(None, region), &[(REGIONS, "own-first")], &[]);

        let route = &rules(&import)[ROUTE];
        let target = json!({ "url": "http://no-endpoints.invalid:80", "weight": 0 });
        assert_eq!(route["targets"], json!([target]));
        assert!(route["respond"].is_null() && route["filters"].is_null(), "{route}");
    }
}

#[test]
fn canary_ingress_becomes_second_weighted_pool() {
    let main = ingress("shop", "/", &[("whitelist-source-range", "192.0.2.0/24")]);
    let settings = [("canary", "true"), ("canary-weight", "5"), ("canary-by-header", "x-next")];
    let ingresses = [main, ingress("next", "/", &settings)];
    let services = [service("shop", &[1, 2], &[]), service("next", &[], &[])];

    let rules = rules(&synced(pooled(), &ingresses, &services));

    let expected = json!([
        { "pool": "prod/default/next/80", "weight": 5 },
        { "pool": "prod/default/shop/80", "weight": 95 },
    ]);
    assert_eq!(rules[ROUTE]["targets"], expected);
    assert_eq!(
        rules["default.next.ingress.01"]["targets"],
        json!([{ "pool": "prod/default/next/80" }])
    );
    for route in rules.values().filter(|rule| rule["pool"].is_null()) {
        assert!(route["filters"][0]["access"].is_object() && route["home"] == "fra", "{route}");
    }
}

#[test]
fn filters_stay_per_route_when_pools_are_enabled() {
    let cors = [("enable-cors", "true")];
    let ingresses = [ingress("shop", "/", &cors), ingress("api", "/api", &cors)];
    let services = [service("shop", &[1], &[]), service("api", &[2], &[])];
    let has_site = |choices| {
        let rules = rules(&synced(choices, &ingresses, &services));
        assert!(rules.values().any(|rule| rule["filters"][0]["cors"].is_object()));
        rules.values().any(|rule| rule["site"].is_object())
    };
    assert!(has_site(Choices::default()));
    assert!(!has_site(pooled()));
}

#[test]
fn auth_service_pool_follows_region_policy_of_route() {
    let annotations = [("auth-url", "http://auth.default.svc:4180/check"), (REGIONS, "own")];
    let of = |region| {
        let rules = rules(&shop(placed(Some("prod"), Some(region)), &annotations, &[1]));
        let id = rules[ROUTE]["filters"][0]["forwardAuth"]["rule"].as_str().unwrap();
        let mut service = rules[id].clone();
        assert_eq!(service["home"].take(), region);
        let is_its = |rule: &&Value| rule["pool"]["name"] == service["targets"][0]["pool"];
        let target = &rules.values().find(is_its).unwrap()["targets"][0];
        assert_eq!(target["url"], "http://auth.default.svc:4180");
        assert_eq!(target["region"], region);
        service
    };
    assert_eq!(of("fra"), of("iad"));
    assert_eq!(of("fra")["balance"]["regions"], json!([{ "use": [["own"]] }]));
}

#[test]
fn regions_annotation_is_applied_or_fails_closed() {
    let cases = [
        (REGIONS, "own-first", Some("fra"), json!([["own"], ["any"]]), false),
        (REGIONS, "own", Some("fra"), json!([["own"]]), false),
        (REGIONS, "own-first", None, Value::Null, false),
        (REGIONS, "own", None, Value::Null, true),
        (REGIONS, "onw", Some("fra"), Value::Null, true),
        ("tradewind.dev/region", "own", Some("fra"), Value::Null, true),
    ];

    for (key, value, region, steps, is_closed) in cases {
        let route = &rules(&shop(placed(Some("prod"), region), &[(key, value)], &[1]))[ROUTE];
        assert_eq!(route["balance"]["regions"][0]["use"], steps, "{key}: {value}");
        assert_eq!(route["filters"][0]["access"].is_object(), is_closed, "{key}: {value}");
    }
}

#[test]
fn invalid_endpoint_address_is_omitted_from_pool() {
    let mut shop = service("shop", &[1, 2], &[]);
    shop[1]["endpoints"][0]["addresses"] = json!(["not an address"]);
    let import = synced(pooled(), &[], &[shop]);
    let [pool] = &import.rules[..] else { panic!("{import:?}") };
    assert!(pool.notes[0].what.contains("1 of the pool's 2 endpoints"), "{:?}", pool.notes);
    assert_eq!(rules(&import)["pool.default.shop.80"]["targets"][0]["url"], "http://10.1.0.2:8080");
}

#[test]
fn containers_of_same_service_share_one_pool() {
    let labels = [
        ("traefik.http.routers.web.rule", "Host(`shop.example`)"),
        ("traefik.http.services.shop.loadbalancer.server.port", "8080"),
        ("traefik.http.services.shop.loadbalancer.passhostheader", "false"),
    ];
    let of = |host: &str| {
        let container = Container {
            name: host.to_owned(),
            source: format!("container {host}"),
            labels: labels
                .iter()
                .map(|(key, value)| (key.to_string(), value.to_string()))
                .collect(),
            host: Some(host.to_owned()),
            ..Container::default()
        };
        let mut documents = Documents::new(pooled());
        documents.add_containers(vec![container], Vec::new());
        rules(&documents.translate().finish(""))
    };

    let (one, other) = (of("10.1.0.1"), of("10.1.0.2"));

    assert_eq!(one["web"]["targets"], json!([{ "pool": "prod/shop" }]));
    assert_eq!(one["web"], other["web"]);
    assert_eq!(other["pool.shop"]["targets"][0]["url"], "http://10.1.0.2:8080");
}

#[test]
fn distinct_service_names_map_to_distinct_valid_pool_names() {
    let long = "x".repeat(300);
    let names = ["web", "Web", "web_", "a/b", "a-b", "", "--", "\u{e4}", &long, &long[1..]];
    let segments: std::collections::BTreeSet<String> = names.into_iter().map(segment).collect();
    assert_eq!(segments.len(), names.len());
    assert!(segments.contains("web") && segments.contains("a-b"));
    for segment in segments {
        assert!(PoolName::parse(&segment).is_some() && !segment.contains('/'), "{segment}");
    }
}
