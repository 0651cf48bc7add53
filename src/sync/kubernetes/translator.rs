//! Keeps the translation of a cluster, and repeats only as much of it as the changes require.
//!
//! Translating 1,000 routes with 20 endpoints each takes a few hundred milliseconds. Nearly all
//! changes concern endpoints, and affect only the rules of one Service.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::Key;
use tradewind_import::kubernetes::{Cluster, Gateways, refresh_endpoints, translate};
use tradewind_import::translation::Translation;

use super::outcome::SyncOutcome;
use super::watch::ObjectChange;

#[derive(Default)]
pub(super) struct Translator {
    /// The last translation, or `None` once anything other than endpoints has changed.
    latest: Option<SyncOutcome>,
    /// The namespaces and names of the Services whose endpoints have changed since the last
    /// translation or refresh.
    services: BTreeSet<(String, String)>,
}

/// What has to be computed again after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Due {
    Nothing,
    /// The targets of some rules.
    Endpoints,
    Statuses,
    Everything,
}

impl Translator {
    /// Records a change, and returns what has to be recomputed. Call this before applying the
    /// change to the cluster.
    pub(super) fn note(&mut self, change: &ObjectChange, cluster: &Cluster) -> Due {
        let Some(latest) = &self.latest else { return Due::Everything };

        // Ignore a Service that no route uses. With pools there is none, because every Service has
        // a rule.
        let is_unused = |key: &Key| {
            key.0 == "Service"
                && !latest.gateways.choices.placement.has_pools()
                && !cluster.is_used_service(key)
        };
        if change.key().is_some_and(is_unused) {
            return Due::Nothing;
        }

        // Record the Service that a changed EndpointSlice belonged to.
        let previous =
            change.key().and_then(|(kind, namespace, name)| cluster.get(kind, namespace, name));
        self.services.extend(previous.and_then(|it| it.service_of_slice()));

        match change {
            ObjectChange::Put(slice) if slice.key.0 == "EndpointSlice" => {
                self.services.extend(slice.service_of_slice());
                Due::Endpoints
            }
            ObjectChange::Removed(key) if key.0 == "EndpointSlice" => Due::Endpoints,
            ObjectChange::Put(object) if previous.is_some_and(|it| it.has_same_input(object)) => {
                Due::Statuses
            }
            // Ignore the empty lists that a kind which is not installed keeps producing.
            ObjectChange::Listed(kind, objects)
                if objects.is_empty()
                    && cluster.of_kind(kind).next().is_none()
                    && !cluster.unreadable.contains(kind) =>
            {
                Due::Nothing
            }
            ObjectChange::Forbidden(kind) if cluster.unreadable.contains(kind) => Due::Nothing,
            ObjectChange::DutyDone => Due::Statuses,
            _ => {
                self.latest = None;
                Due::Everything
            }
        }
    }

    /// Updates the endpoints in the last translation. Returns `None` if a full translation is
    /// needed.
    pub(super) fn refresh(&mut self, cluster: &Cluster) -> Option<&mut SyncOutcome> {
        let services = std::mem::take(&mut self.services);
        let mut latest = self.latest.take()?;
        let placement = &latest.gateways.choices.placement;
        let changed = refresh_endpoints(&mut latest.import, &services, cluster, placement)?;
        if let Some(unwritten) = &mut latest.unwritten {
            unwritten.extend(changed);
        }
        Some(self.latest.insert(latest))
    }

    /// Returns an up-to-date translation, reusing the last translation if possible.
    pub(super) fn update(
        &mut self,
        cluster: &Cluster,
        choices: &Choices,
        ids: &str,
    ) -> &mut SyncOutcome {
        self.latest.take_if(|latest| latest.gateways.choices != *choices);
        if self.refresh(cluster).is_none() {
            cluster.forget_used_services();
        }
        self.latest.get_or_insert_with(|| outcome(cluster, choices, ids))
    }
}

pub(super) fn outcome(cluster: &Cluster, choices: &Choices, ids: &str) -> SyncOutcome {
    let mut all = Translation::new(choices.clone());
    let routes = translate(cluster, &mut all);
    SyncOutcome {
        gateways: Gateways::of(cluster, choices),
        routes,
        import: all.finish(ids),
        tls_references: Vec::new(),
        secrets: None,
        unreachable: BTreeMap::new(),
        service_notes: BTreeMap::new(),
        refused: BTreeMap::new(),
        unwritten: None,
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom;
    use serde_json::{Value, json};
    use tradewind_import::kubernetes::api::object::AnyObject;
    use tradewind_import::placement::ZoneScope;

    use super::*;

    fn put(kind: &str, name: &str, mut body: Value) -> ObjectChange {
        body["metadata"]["name"] = json!(name);
        ObjectChange::Put(AnyObject::of_kind(kind, body).unwrap())
    }

    fn slice(name: &str, service: &str, address: &str) -> ObjectChange {
        let body = json!({
            "metadata": { "labels": { "kubernetes.io/service-name": service } },
            "ports": [{ "port": 8080 }],
            "endpoints": [{ "addresses": [address] }],
        });
        put("EndpointSlice", name, body)
    }

    fn service(name: &str) -> ObjectChange {
        put("Service", name, json!({ "spec": { "ports": [{ "port": 80 }] } }))
    }

    fn ingress(name: &str, service: &str, annotations: &Value, address: &str) -> ObjectChange {
        let backend = json!({ "service": { "name": service, "port": { "number": 80 } } });
        let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
        let body = json!({
            "metadata": { "annotations": annotations },
            "spec": { "ingressClassName": "edge", "rules": [{ "host": "a.test", "http": { "paths": paths } }] },
            "status": { "loadBalancer": { "ingress": [{ "ip": address }] } },
        });
        put("Ingress", name, body)
    }

    struct TestTranslator(Cluster, Translator, Choices);

    impl TestTranslator {
        fn new(has_pools: bool, has_region: bool) -> TestTranslator {
            let mut choices = Choices::default();
            choices.placement.pools = has_pools.then(|| "prod/eu".to_owned());
            choices.placement.region = has_region.then(|| "fra".to_owned());
            let mut fixture = TestTranslator(
                Cluster::for_controller(Some("ours".to_owned())),
                Translator::default(),
                choices,
            );
            fixture.change(put(
                "IngressClass",
                "edge",
                json!({ "spec": { "controller": "ours" } }),
            ));
            fixture
        }

        /// Checks that the rules are those of a whole translation, and that each changed one is written.
        fn change(&mut self, change: ObjectChange) -> (Due, String) {
            let TestTranslator(cluster, translator, choices) = self;
            let before = outcome(cluster, choices, "").import.rules;
            let due = translator.note(&change, cluster);
            change.apply(cluster);
            let SyncOutcome { import, unwritten, .. } = translator.update(cluster, choices, "");
            if let Some(unwritten) = unwritten.replace(BTreeSet::new()) {
                let differs =
                    |index: &usize| before[*index].rule.data != import.rules[*index].rule.data;
                assert_eq!(unwritten, (0..before.len()).filter(differs).collect());
            }
            let rules = import.to_yaml().unwrap();
            assert_eq!(rules, outcome(cluster, choices, "").import.to_yaml().unwrap());
            (due, rules)
        }
    }

    #[test]
    fn zones_follow_changes_of_services_and_slices() {
        let slice_in = |zone: &str| {
            let body = json!({
                "metadata": { "labels": { "kubernetes.io/service-name": "a" } },
                "ports": [{ "port": 8080 }],
                "endpoints": [{ "addresses": ["10.1.0.1"], "zone": zone }],
            });
            put("EndpointSlice", "one", body)
        };
        let spec = json!({ "ports": [{ "port": 80 }], "trafficDistribution": "PreferClose" });
        let annotated = json!({
            "metadata": { "annotations": { "service.kubernetes.io/topology-mode": "Auto" } },
            "spec": { "ports": [{ "port": 80 }] },
        });

        for has_pools in [false, true] {
            let mut fixture = TestTranslator::new(has_pools, true);
            fixture.2.placement.zones = Some(ZoneScope::Requested);
            fixture.change(ingress("web", "a", &json!({}), ""));
            fixture.change(slice_in("fra-a"));

            for (change, expected_due, expected_zone) in [
                (service("a"), Due::Everything, None),
                (put("Service", "a", json!({ "spec": spec })), Due::Everything, Some("fra-a")),
                (slice_in("fra-b"), Due::Endpoints, Some("fra-b")),
                (service("a"), Due::Everything, None),
                (put("Service", "a", annotated.clone()), Due::Everything, Some("fra-b")),
                (slice_in("not valid"), Due::Endpoints, None),
            ] {
                let (due, rules) = fixture.change(change);

                let zone = ["fra-a", "fra-b"].into_iter().find(|zone| rules.contains(zone));
                assert_eq!(due, expected_due);
                assert_eq!(zone, expected_zone, "{rules}");
            }
        }
    }

    #[test]
    fn retranslates_only_when_relevant_objects_change() {
        for (has_pools, of_unused) in [(false, Due::Nothing), (true, Due::Everything)] {
            let mut fixture = TestTranslator::new(has_pools, true);
            let grpc = json!({ "nginx.ingress.kubernetes.io/backend-protocol": "GRPC" });
            for (change, due) in [
                (ingress("web", "a", &json!({}), "10.0.0.1"), Due::Everything),
                (service("a"), Due::Everything),
                (service("b"), of_unused),
                (ingress("web", "a", &json!({}), "10.0.0.2"), Due::Statuses),
                (ingress("web", "a", &grpc, "10.0.0.2"), Due::Everything),
                (slice("one", "a", "10.1.0.1"), Due::Endpoints),
                (ObjectChange::Listed("Gateway", Vec::new()), Due::Nothing),
                (ObjectChange::Listed("EndpointSlice", Vec::new()), Due::Everything),
            ] {
                let shown = format!("{change:?}");
                assert_eq!(fixture.change(change).0, due, "{shown}");
            }
            assert!(
                fixture.change(slice("two", "a", "10.1.0.2")).1.contains("h2c://10.1.0.2:8080")
            );
        }
    }

    #[test]
    #[ignore = "slow"]
    fn incremental_endpoint_updates_match_full_translation() {
        let nginx = |key: &str| format!("nginx.ingress.kubernetes.io/{key}");
        let settings = [
            json!({ nginx("backend-protocol"): "HTTPS" }),
            json!({ nginx("affinity"): "cookie", "tradewind.dev/regions": "own" }),
            json!({ nginx("ssl-passthrough"): "true" }),
        ];

        let canary = json!({ nginx("canary"): "true", nginx("canary-weight"): "10" });
        let mut rng = SmallRng::seed_from_u64(1);

        for annotations in &settings {
            for (has_pools, has_region) in [(false, false), (false, true), (true, true)] {
                let mut fixture = TestTranslator::new(has_pools, has_region);
                for (name, annotations) in [("a", annotations), ("b", &canary)] {
                    fixture.change(service(name));
                    fixture.change(ingress(name, name, annotations, ""));
                }

                for _ in 0..25 {
                    let mut pick = |all: &[&'static str]| *all.choose(&mut rng).unwrap();
                    let name = pick(&["one", "two", "three"]);
                    let change = match pick(&["10.1.0.1", "10.1.0.2", "fd00::1", "no address", ""])
                    {
                        "" => ObjectChange::Removed((
                            "EndpointSlice".into(),
                            "default".into(),
                            name.into(),
                        )),
                        address => slice(name, pick(&["a", "a", "b", "unused"]), address),
                    };
                    assert_eq!(fixture.change(change).0, Due::Endpoints);
                }
            }
        }
    }
}
