//! What `sync` writes while a ConfigMap or the ReferenceGrants cannot be read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_client::api::FetchedRule;
use tradewind_import::choices::Choices;
use tradewind_import::input_state::StoredInput;
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::AnyObject;
use tradewind_import::translation::Import;
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::table::{Route, Table};
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::sync_source::{SourceKind, SyncSource};
use tradewind_rules::documents::document::rule_data_to_json;
use tradewind_test_support::seeds;

use super::objects::Objects;
use super::translator::{Due, outcome};
use super::watch::ObjectChange;
use crate::fallbacks::route_or_site;
use crate::inherited::{InheritedRules, WantedRule, published};
use crate::prefix::SourceIdentity;
use crate::stored_input;

const OFFICE: &str = "192.0.2.0/24";
const PATHS: [&str; 4] = ["/", "/jobs", "/payroll", "/payroll/2026"];
const NAMES: [&str; 3] = ["hr", "shop", "wiki"];

/// A cluster, a `sync` that follows it, and the rules of the fleet.
struct SimulatedSync {
    cluster: Cluster,
    choices: Choices,
    inherited: InheritedRules,
    lacked_config_map: bool,
    has_fresh_rules: bool,
    rules: BTreeMap<RuleId, Bytes>,
}

fn source() -> SyncSource {
    let source =
        SourceIdentity { kind: SourceKind::Kubernetes, identity: "a".into(), name: "a".into() };
    source.with_timeout(Duration::from_mins(1))
}

fn object(kind: &str, namespace: &str, name: &str, mut body: Value) -> AnyObject {
    body["metadata"]["namespace"] = json!(namespace);
    body["metadata"]["name"] = json!(name);
    AnyObject::of_kind(kind, body).unwrap()
}

fn config_map(name: &str, data: &Value) -> AnyObject {
    object("ConfigMap", "ingress-nginx", name, json!({ "data": data }))
}

impl SimulatedSync {
    /// The ConfigMap allows only the office.
    fn new(is_named: bool) -> SimulatedSync {
        let name = ("ingress-nginx".to_owned(), "ingress-nginx-controller".to_owned());
        let choices = Choices { nginx_config_map: is_named.then_some(name), ..Choices::default() };
        let mut cluster = Cluster::for_controller(Some("ours".to_owned()));
        cluster.put(object(
            "IngressClass",
            "",
            "nginx",
            json!({ "spec": { "controller": "ours" } }),
        ));
        cluster.put(object(
            "Service",
            "default",
            "web",
            json!({ "spec": { "ports": [{ "port": 80 }] } }),
        ));
        cluster.put(config_map(
            "ingress-nginx-controller",
            &json!({ "whitelist-source-range": OFFICE }),
        ));
        SimulatedSync {
            cluster,
            choices,
            inherited: InheritedRules::default(),
            lacked_config_map: false,
            has_fresh_rules: false,
            rules: BTreeMap::new(),
        }
    }

    /// Gives the host of an Ingress these paths, or deletes the Ingress if there are none.
    fn set_paths(&mut self, name: &str, paths: &[&str]) {
        let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
        let path = |path| json!({ "path": path, "pathType": "Prefix", "backend": backend });
        let rule = json!({ "host": format!("{name}.test"), "http": { "paths": Vec::from_iter(paths.iter().map(path)) } });
        let spec = json!({ "ingressClassName": "nginx", "rules": [rule] });
        let ingress = object("Ingress", "default", name, json!({ "spec": spec }));
        if paths.is_empty() { self.cluster.remove(&ingress.key) } else { self.cluster.put(ingress) }
    }

    fn set_pod(&mut self, address: &str) {
        let labels = json!({ "kubernetes.io/service-name": "web" });
        let slice = json!({
            "metadata": { "labels": labels }, "ports": [{ "port": 80 }], "endpoints": [{ "addresses": [address] }],
        });
        self.cluster.put(object("EndpointSlice", "default", "web", slice));
    }

    fn lose_config_map(&mut self, is_forbidden: bool) {
        self.cluster.replace("ConfigMap", Vec::new());
        self.cluster.unreadable.extend(is_forbidden.then_some("ConfigMap"));
    }

    fn read_published(&mut self) {
        let document =
            |(id, data): (&RuleId, &Bytes)| (id.to_string(), rule_data_to_json(data).unwrap());
        self.cluster.published = published("k-", self.rules.iter().map(document).collect());
        self.has_fresh_rules = true;
    }

    fn restart(&mut self) {
        self.inherited = InheritedRules::default();
        self.read_published();
    }

    /// Starts a `sync` that finds published rules, but no stored input.
    fn restart_without_input(&mut self) {
        self.rules.retain(|id, _| id.as_str() != stored_input::id("k-"));
        self.restart();
    }

    /// Translates and writes, as `ClusterFollower` and `Prefix` do.
    fn update(&mut self) -> Import {
        let import = outcome(&self.cluster, &self.choices, "k-").import;
        let lacks = import.input.lacks_nginx_config_map;
        if import.input.closes_new_routes && !self.has_fresh_rules {
            self.read_published();
            return self.update();
        }
        if std::mem::replace(&mut self.lacked_config_map, lacks) != lacks {
            self.read_published();
            return self.update();
        }
        self.cluster.published.input.clone_from(&import.input.stored);
        let marker = stored_input::rule(&import.input.stored, "k-", &source()).unwrap();
        let rules = import.rules.iter().map(|one| &one.rule).chain(&marker);
        let mut wanted = Vec::from_iter(rules.map(|it| WantedRule {
            id: &it.id,
            rule: &it.rule,
            data: it.data.clone(),
        }));
        let stored = |(id, data): (&RuleId, &Bytes)| FetchedRule {
            id: id.to_string(),
            data: Some(data.clone()),
            ..FetchedRule::default()
        };
        let held: Vec<FetchedRule> = self.rules.iter().map(stored).collect();
        let kept = self.inherited.preserve(&import.input, &Vec::from_iter(&held), &mut wanted);
        self.rules = wanted.into_iter().map(|it| (it.id.clone(), it.data)).chain(kept).collect();
        self.has_fresh_rules = false;
        import
    }

    /// The JSON of the rule that takes a request; empty if there is none.
    fn rule_for(&self, name: &str, path: &str) -> String {
        let mut table = Table::new(7);
        for (id, data) in &self.rules {
            let rule = Arc::new(route_or_site(data).unwrap());
            table.insert(Arc::new(Route::compile(id.clone(), rule, WallTime(0), |_| ()).unwrap()));
        }
        let host = &format!("{name}.test");
        let request =
            MatchInput { scheme: "http", host, method: "GET", path, ..MatchInput::default() };
        let found = table.first_match(&request);
        found.map_or_else(String::new, |it| {
            rule_data_to_json(&self.rules[&it.route.id]).unwrap().to_string()
        })
    }
}

fn is_closed(rule: &str) -> bool {
    rule.contains(r#""deny""#)
}

fn random_paths(rng: &mut ChaCha8Rng) -> Vec<&'static str> {
    let count = rng.random_range(0..=3);
    PATHS.sample(rng, count).copied().collect()
}

#[test]
#[ignore = "slow"]
fn random_edits_never_expose_protected_or_deleted_paths() {
    for seed in seeds(24, 400) {
        let mut rng: ChaCha8Rng = rand::SeedableRng::seed_from_u64(seed);
        let (is_named, lacks_input) = (rng.random_bool(0.5), rng.random_bool(0.4));

        let mut sim = SimulatedSync::new(is_named);
        let mut paths = BTreeMap::from([("hr", vec!["/payroll"]), ("shop", vec!["/", "/jobs"])]);
        paths.iter().for_each(|(name, paths)| sim.set_paths(name, paths));
        sim.update();
        let config_maps: Vec<AnyObject> = sim.cluster.of_kind("ConfigMap").cloned().collect();

        // Without a stored copy or a name, only a host that is still published shows the list.
        let mut covered = NAMES.to_vec();
        let mut is_exact = !lacks_input;
        if lacks_input {
            sim.lose_config_map(rng.random_bool(0.5));
            sim.restart_without_input();
        }

        for step in 0..12 {
            covered.retain(|name| {
                is_exact || is_named || paths.get(name).is_some_and(|it| !it.is_empty())
            });
            match rng.random_range(0..8) {
                0 | 1 => sim.lose_config_map(rng.random_bool(0.5)),
                2 => {
                    ObjectChange::Listed("ConfigMap", config_maps.clone()).apply(&mut sim.cluster);
                    (is_exact, covered) = (true, NAMES.to_vec());
                }
                _ => {
                    let name = *NAMES.choose(&mut rng).unwrap();
                    paths.insert(name, random_paths(&mut rng));
                    sim.set_paths(name, &paths[name]);
                }
            }

            if rng.random_bool(0.4) {
                sim.restart();
            }

            let pod = format!("10.0.0.{step}:");
            sim.set_pod(pod.trim_end_matches(':'));
            sim.update();

            for (name, path) in NAMES.into_iter().flat_map(|name| PATHS.map(|path| (name, path))) {
                let rule = sim.rule_for(name, path);
                let context = format!("TEST_SEED={seed}, step {step}, {name}{path}: {rule}");
                let is_routed =
                    paths.get(name).into_iter().flatten().any(|own| path.starts_with(own));
                assert_eq!(rule.contains(&pod), is_routed, "{context}");
                assert_eq!(rule.is_empty(), !is_routed, "{context}");
                let is_protected = rule.contains(OFFICE) || is_closed(&rule);
                assert!(is_protected || !is_routed || !covered.contains(&name), "{context}");
                let is_forbidden = sim.cluster.unreadable.contains("ConfigMap");
                assert!(!is_closed(&rule) || is_forbidden || is_named && !is_exact, "{context}");
            }
        }
    }
}

#[test]
fn unread_config_map_blocks_only_new_paths() {
    let mut sim = SimulatedSync::new(true);
    sim.set_paths("hr", &["/payroll/"]);
    sim.update();
    sim.lose_config_map(false);
    sim.restart_without_input();
    sim.set_paths("hr", &["/jobs", "/payroll/"]);

    for _ in 0..2 {
        sim.update();
        assert!(is_closed(&sim.rule_for("hr", "/jobs")));
        let old = sim.rule_for("hr", "/payroll");
        assert!(old.contains(OFFICE) && !is_closed(&old), "{old}");
        sim.restart();
    }

    sim.cluster.put(config_map("ingress-nginx-controller", &json!({})));
    sim.update();
    assert!(["/jobs", "/payroll"].iter().all(|path| !sim.rule_for("hr", path).contains("access")));
}

#[test]
fn forbidden_config_map_closes_new_hosts_and_paths() {
    for has_copy in [false, true] {
        let mut sim = SimulatedSync::new(false);
        sim.set_paths("hr", &["/payroll"]);
        sim.update();
        let config_maps: Vec<AnyObject> = sim.cluster.of_kind("ConfigMap").cloned().collect();
        sim.lose_config_map(true);
        if !has_copy {
            sim.restart_without_input();
        }

        sim.set_paths("hr", &["/jobs", "/payroll"]);
        sim.set_paths("wiki", &["/"]);
        sim.set_pod("10.0.0.7");
        sim.update();

        assert!(is_closed(&sim.rule_for("hr", "/jobs")));
        assert!(is_closed(&sim.rule_for("wiki", "/")));
        let old = sim.rule_for("hr", "/payroll");
        assert!(old.contains(OFFICE) && old.contains("10.0.0.7") && !is_closed(&old), "{old}");

        ObjectChange::Listed("ConfigMap", config_maps).apply(&mut sim.cluster);
        sim.update();
        assert!(!is_closed(&sim.rule_for("wiki", "/")));
    }
}

#[test]
fn edited_allowlist_applies_after_restart_without_config_map() {
    let mut sim = SimulatedSync::new(false);
    sim.lose_config_map(false);
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
    let spec = json!({ "ingressClassName": "nginx", "rules": [{ "host": "hr.test", "http": { "paths": paths } }] });
    let lists = [OFFICE, "198.51.100.0/24", "203.0.113.0/24"];
    for list in lists {
        let annotations = json!({ "nginx.ingress.kubernetes.io/whitelist-source-range": list });
        let body = json!({ "metadata": { "annotations": annotations }, "spec": spec });
        sim.cluster.put(object("Ingress", "default", "hr", body));
        sim.restart();
        sim.update();
        let rule = sim.rule_for("hr", "/");
        assert_eq!(lists.map(|it| rule.contains(it)), lists.map(|it| it == list), "{rule}");
    }
}

#[test]
fn lost_config_map_falls_back_to_stored_copy() {
    let mut sim = SimulatedSync::new(false);
    let data = json!({
        "block-cidrs": OFFICE, "hsts": "false", "proxy-body-size": "9m", "worker-processes": "2",
        "global-auth-url": "http://auth.test/", "http-snippet": "set $key hunter2;",
        "global-auth-snippet": "proxy_set_header Authorization hunter2;",
    });
    let body =
        json!({ "metadata": { "annotations": { "tradewind.dev/filters": "[]" } }, "data": data });
    sim.cluster.put(object("ConfigMap", "ingress-nginx", "ingress-nginx-controller", body));
    sim.set_paths("hr", &["/"]);
    sim.update();
    let before = sim.rules.clone();

    sim.cluster.replace("ConfigMap", vec![config_map("public-nginx-controller", &json!({}))]);
    sim.restart();
    let import = sim.update();

    assert_eq!(sim.rules, before);
    let (_, note) = import.all_notes().find(|(_, note)| note.is_fault).unwrap();
    assert!(
        note.what.contains("using its stored copy")
            && note.what.contains("(block-cidrs, global-auth-snippet, global-auth-url, hsts"),
        "{note:?}"
    );
    let stored = json!(import.input.stored).to_string();
    assert!(!stored.contains("hunter2") && !stored.contains("worker"), "{stored}");
}

#[test]
fn stored_config_map_protects_ingress_of_new_class() {
    let mut sim = SimulatedSync::new(false);
    sim.set_paths("hr", &["/"]);
    sim.update();
    sim.lose_config_map(false);
    let class =
        object("IngressClass", "", "new-nginx", json!({ "spec": { "controller": "ours" } }));
    sim.cluster.replace("IngressClass", vec![class]);
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
    let rules = json!([{ "host": "wiki.test", "http": { "paths": paths } }]);
    let spec = json!({ "ingressClassName": "new-nginx", "rules": rules });
    sim.cluster.put(object("Ingress", "default", "wiki", json!({ "spec": spec })));
    sim.restart();
    sim.update();
    assert!(sim.rule_for("wiki", "/").contains(OFFICE), "{}", sim.rule_for("wiki", "/"));
}

#[test]
fn large_stored_input_round_trips() {
    for filler in ["10.0.0.0/8,", "ü"] {
        let config_maps =
            BTreeMap::from([("nginx".to_owned(), json!(filler.repeat(200_000 / filler.len())))]);
        let input = StoredInput { config_maps, ..StoredInput::default() };
        let rule = stored_input::rule(&input, "k-", &source()).unwrap().unwrap();
        assert_eq!(stored_input::read(&rule_data_to_json(&rule.data).unwrap()), Some(input));
    }
    assert!(stored_input::rule(&StoredInput::default(), "k-", &source()).unwrap().is_none());
}

#[test]
fn unreadable_reference_grants_allow_only_existing_backends() {
    let mut sim = SimulatedSync::new(false);
    let listeners = [json!({ "name": "http", "port": 80 })];
    let from =
        json!({ "group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "team" });
    let grant = json!({ "from": [from], "to": [{ "kind": "Service" }] });
    for (kind, namespace, spec) in [
        ("GatewayClass", "", json!({ "controllerName": "ours" })),
        ("Gateway", "team", json!({ "gatewayClassName": "web", "listeners": listeners })),
        ("ReferenceGrant", "default", grant),
        ("Service", "vault", json!({ "ports": [{ "port": 80 }] })),
    ] {
        sim.cluster.put(object(kind, namespace, "web", json!({ "spec": spec })));
    }

    let refused = |sim: &mut SimulatedSync, namespaces: &[&str]| {
        let backend = |it| json!({ "name": "web", "namespace": it, "port": 80 });
        let rule = json!({ "backendRefs": Vec::from_iter(namespaces.iter().map(backend)) });
        let spec = json!({ "parentRefs": [{ "name": "web" }], "rules": [rule] });
        sim.cluster.put(object("HTTPRoute", "team", "web", json!({ "spec": spec })));
        let import = sim.update();
        import.all_notes().find_map(|(_, note)| {
            let (_, rest) = note.what.split_once("reference to Service ")?;
            rest.split_once(" is not permitted").map(|(service, _)| service.to_owned())
        })
    };

    assert_eq!(refused(&mut sim, &["default"]), None);

    sim.cluster.replace("ReferenceGrant", Vec::new());
    sim.cluster.unreadable.insert("ReferenceGrant");
    sim.restart_without_input();
    assert_eq!(refused(&mut sim, &["default"]), None);
    for _ in 0..2 {
        assert_eq!(refused(&mut sim, &["default", "vault"]).as_deref(), Some("vault/web"));
        sim.restart();
    }

    sim.cluster.unreadable.clear();
    assert_eq!(refused(&mut sim, &["default"]).as_deref(), Some("default/web"));
}

#[test]
fn unrelated_config_maps_and_secrets_do_not_trigger_translation() {
    let mut objects = Objects::new(SimulatedSync::new(false).cluster, &[]);
    let of_team = |kind| object(kind, "team", "settings", json!({}));
    assert_eq!(objects.apply(ObjectChange::Put(of_team("Secret"))), Due::Nothing);
    assert_eq!(objects.apply(ObjectChange::Put(of_team("ConfigMap"))), Due::Nothing);
    assert_eq!(
        objects.apply(ObjectChange::Removed(of_team("ConfigMap").key.clone())),
        Due::Nothing
    );
    assert_eq!(
        objects.apply(ObjectChange::Put(config_map("ingress-nginx-controller", &Value::Null))),
        Due::Everything
    );
    assert_eq!(objects.apply(ObjectChange::Put(of_team("Service"))), Due::Everything);
}
