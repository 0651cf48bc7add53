//! References to Services and TraefikServices as services of the dynamic configuration.

use serde_json::{Value, json};

use super::dynamic::{Dynamic, reference, references, with_unread};
use crate::kubernetes::api::checked::Checked;
use crate::kubernetes::api::object::Service;
use crate::kubernetes::api::traefik::{Backend, NameReference, TraefikServiceSpec};
use crate::kubernetes::cluster::Cluster;

/// Keys of a reference to a Service that are not copied into its `loadBalancer`. They choose how
/// pods are reached, or belong to `mirroring`.
const NOT_OF_SERVICE: [&str; 5] =
    ["nativeLB", "nodePortLB", "percent", "mirrorBody", "maxBodySize"];

/// Adds the services that one object refers to.
pub(super) struct Services<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) namespace: &'a str,
    pub(super) dynamic: Dynamic,
}

impl Services<'_> {
    /// Returns the name of the Traefik service for a reference. For a Kubernetes Service, it first
    /// adds a Traefik service called `name`.
    pub(super) fn add(&mut self, name: &str, target: &Backend) -> String {
        if target.kind == "TraefikService" || target.name.contains('@') {
            let service =
                NameReference { name: target.name.clone(), namespace: target.namespace.clone() };
            return reference(&service, self.namespace);
        }

        let mut balancer = target.rest.clone();
        balancer.retain(|key, _| !NOT_OF_SERVICE.contains(&key.as_str()));
        let mut balancer = Value::Object(balancer);
        if balancer["strategy"] == "RoundRobin" {
            balancer["strategy"] = json!("wrr");
        }
        if let Some(name) = target.servers_transport.clone() {
            let transport = reference(&NameReference { name, namespace: None }, self.namespace);
            balancer["serversTransport"] = json!(transport);
        }
        balancer["servers"] =
            self.url(target).map(|url| json!({ "url": url })).into_iter().collect();

        let mut settings = json!({ "loadBalancer": balancer });
        if let Some(middlewares) = &target.middlewares {
            settings["middlewares"] = references(middlewares, self.namespace);
        }
        self.dynamic.add("services", name, settings);
        name.to_owned()
    }

    /// Adds the services of a list, and returns their names with their weights.
    pub(super) fn add_weighted(&mut self, name: &str, targets: &[Backend]) -> Value {
        let mut services = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            let child = self.add(&format!("{name}.{}", index + 1), target);
            let weight = target.weight.clone().unwrap_or(json!(1));
            services.push(json!({ "name": child, "weight": weight }));
        }
        json!(services)
    }

    /// Adds the `spec` of a TraefikService.
    pub(super) fn add_traefik_service(&mut self, name: &str, spec: &Checked<TraefikServiceSpec>) {
        let mut service = with_unread(json!(spec.rest), spec);
        for (kind, weighted) in
            [("weighted", &spec.weighted), ("highestRandomWeight", &spec.highest_random_weight)]
        {
            if let Some(weighted) = weighted {
                service[kind] = json!(weighted.rest);
                service[kind]["services"] = self.add_weighted(name, &weighted.services);
            }
        }

        if let Some(mirroring) = &spec.mirroring {
            let main = self.add(&format!("{name}.main"), mirroring);
            let mut mirrors = self.add_weighted(name, &mirroring.mirrors);
            for (index, mirror) in mirroring.mirrors.iter().enumerate() {
                mirrors[index]["percent"] = mirror.rest.get("percent").cloned().unwrap_or(json!(0));
            }

            service["mirroring"] = json!({ "service": main, "mirrors": mirrors });
            for key in ["mirrorBody", "maxBodySize"] {
                if let Some(value) = mirroring.rest.get(key) {
                    service["mirroring"][key] = value.clone();
                }
            }
        }

        if let Some(failover) = &spec.failover {
            service["failover"] = json!(failover.rest);
            for (role, target) in [("service", &failover.service), ("fallback", &failover.fallback)]
            {
                service["failover"][role] = json!(self.add(&format!("{name}.{role}"), target));
            }
        }

        self.dynamic.add("services", name, service);
    }

    /// Returns the URL of a Service, or `None` if the port has a name and the input lacks the
    /// Service. Traefik uses TLS for port 443 and for ports whose name begins with `https`.
    fn url(&self, target: &Backend) -> Option<String> {
        let namespace = target.namespace.as_deref().unwrap_or(self.namespace);
        let name = &target.name;
        let service = self.cluster.find::<Service>(namespace, name);
        let own = service.and_then(|service| service.spec.port(&target.port));
        let number = own.map_or(target.port.number(), |own| own.port)?;

        let has_tls = number == 443 || own.is_some_and(|own| own.name.starts_with("https"));
        let scheme = target.scheme.as_deref().unwrap_or(if has_tls { "https" } else { "http" });
        Some(match service.and_then(|service| service.spec.external_name.as_ref()) {
            Some(host) => format!("{scheme}://{host}:{number}"),
            None => format!("{scheme}://{name}.{namespace}.svc.cluster.local:{number}"),
        })
    }
}
