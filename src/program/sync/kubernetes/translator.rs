//! Keeps the translation of a cluster, and repeats only as much of it as the changes require.
//!
//! Translating 1,000 routes with 20 endpoints each takes some hundred milliseconds, and nearly all
//! changes are those of endpoints. With `--pools`, they affect only the pools of their Services.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::Key;
use tradewind_import::kubernetes::{Cluster, Gateways, refresh_pools, translate};
use tradewind_import::translation::Translation;

use super::outcome::Outcome;
use super::watch::Change;

#[derive(Default)]
pub(super) struct Translator {
    /// None once anything but endpoints has changed.
    latest: Option<Outcome>,
    /// The namespaces and names of the Services whose endpoints have changed since.
    services: BTreeSet<(String, String)>,
}

impl Translator {
    /// Notes a change that has not been applied to the cluster yet.
    pub(super) fn note(&mut self, change: &Change, cluster: &Cluster) {
        let former_service = |(kind, namespace, name): &Key| {
            cluster.get(kind, namespace, name).and_then(|it| it.service_of_slice())
        };
        match change {
            Change::Put(slice) if slice.key.0 == "EndpointSlice" => {
                self.services.extend(former_service(&slice.key));
                self.services.extend(slice.service_of_slice());
            }
            Change::Removed(key) if key.0 == "EndpointSlice" => {
                self.services.extend(former_service(key));
            }
            // A kind that is not installed is listed again and again.
            Change::Listed(kind, objects)
                if objects.is_empty()
                    && cluster.of_kind(kind).next().is_none()
                    && !cluster.unreadable.contains(kind) => {}
            Change::Forbidden(kind) if cluster.unreadable.contains(kind) => {}
            Change::DutyDone => {}
            _ => self.latest = None,
        }
    }

    /// The translation of the cluster as it is now.
    pub(super) fn update(
        &mut self,
        cluster: &Cluster,
        choices: &Choices,
        ids: &str,
    ) -> &mut Outcome {
        let services = std::mem::take(&mut self.services);
        match &mut self.latest {
            Some(latest) if choices.placement.has_pools() => {
                refresh_pools(&mut latest.import, &services, cluster, &choices.placement);
            }
            latest => *latest = None,
        }
        self.latest.get_or_insert_with(|| outcome(cluster, choices, ids))
    }
}

pub(super) fn outcome(cluster: &Cluster, choices: &Choices, ids: &str) -> Outcome {
    let mut all = Translation::new(choices.clone());
    let routes = translate(cluster, &mut all);
    Outcome {
        gateways: Gateways::of(cluster, choices),
        routes,
        import: all.finish(ids),
        tls_references: Vec::new(),
        secrets: None,
        unreachable: BTreeMap::new(),
        refused: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tradewind_import::kubernetes::api::object::AnyObject;

    use super::*;

    fn put(kind: &str, name: &str, mut body: Value) -> Change {
        body["metadata"]["name"] = json!(name);
        Change::Put(AnyObject::of_kind(kind, body).unwrap())
    }

    fn slice(name: &str, service: &str, address: &str) -> Change {
        let body = json!({
            "metadata": { "labels": { "kubernetes.io/service-name": service } },
            "ports": [{ "port": 8080 }],
            "endpoints": [{ "addresses": [address] }],
        });
        put("EndpointSlice", name, body)
    }

    #[test]
    fn changed_endpoints_give_the_same_rules_as_a_whole_translation() {
        let service = || json!({ "spec": { "ports": [{ "port": 80 }] } });
        let backend = json!({ "service": { "name": "a", "port": { "number": 80 } } });
        let ingress = json!({
            "metadata": { "annotations": { "nginx.ingress.kubernetes.io/backend-protocol": "GRPC" } },
            "spec": { "ingressClassName": "edge", "defaultBackend": backend },
        });
        let key = ("EndpointSlice".to_owned(), "default".to_owned(), "one".to_owned());
        // Each change, and whether the former translation is kept.
        let changes = [
            (put("IngressClass", "edge", json!({ "spec": { "controller": "ours" } })), false),
            (put("Service", "a", service()), false),
            (put("Service", "b", service()), false),
            (put("Ingress", "web", ingress), false),
            (slice("one", "a", "10.1.0.1"), true),
            (slice("two", "a", "10.1.0.2"), true),
            (slice("one", "b", "10.1.0.3"), true),
            (Change::Removed(key), true),
            (Change::Listed("Gateway", Vec::new()), true),
            (Change::Listed("EndpointSlice", Vec::new()), false),
        ];
        let mut choices = Choices::default();
        choices.placement.pools = Some("prod/eu".to_owned());
        choices.placement.region = Some("fra".to_owned());
        let mut cluster = Cluster::for_controller(Some("ours".to_owned()));
        let mut translator = Translator::default();
        let mut has_used_h2c = false;
        for (step, (change, is_kept)) in changes.into_iter().enumerate() {
            translator.note(&change, &cluster);
            assert_eq!(translator.latest.is_some(), is_kept, "step {step}");
            change.apply(&mut cluster);
            let rules = translator.update(&cluster, &choices, "").import.to_yaml().unwrap();
            assert_eq!(rules, outcome(&cluster, &choices, "").import.to_yaml().unwrap());
            has_used_h2c |= rules.contains("h2c://10.1.0.2:8080");
        }
        assert!(has_used_h2c);
    }
}
