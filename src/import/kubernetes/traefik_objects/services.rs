//! References to Services and TraefikServices as services of the dynamic configuration.

use serde_json::{Value, json};

use super::dynamic::{Dynamic, reference, references, without};
use crate::kubernetes::objects::{Cluster, list};

/// Keys of a reference that select the Service, or the way to its pods.
const SELECTING: [&str; 9] =
    ["name", "namespace", "kind", "port", "scheme", "weight", "percent", "nativeLB", "nodePortLB"];

/// Adds the services that one object refers to.
pub(super) struct Services<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) namespace: &'a str,
    pub(super) dynamic: Dynamic,
}

impl Services<'_> {
    /// Returns the name of the service for a reference. A Service is added under `name`.
    pub(super) fn add(&mut self, name: &str, target: &Value) -> String {
        let service = target["name"].as_str().unwrap_or_default();
        if target["kind"] == "TraefikService" || service.contains('@') {
            return reference(target, self.namespace);
        }
        let mut balancer = without(target, &[&SELECTING[..], &["middlewares"]].concat());
        if balancer["strategy"] == "RoundRobin" {
            balancer["strategy"] = json!("wrr");
        }
        if !target["serversTransport"].is_null() {
            let transport = reference(&target["serversTransport"], self.namespace);
            balancer["serversTransport"] = json!(transport);
        }
        let namespace = target["namespace"].as_str().unwrap_or(self.namespace);
        let servers = self.url(namespace, service, target).map(|url| json!({ "url": url }));
        balancer["servers"] = servers.into_iter().collect();
        let mut settings = json!({ "loadBalancer": balancer });
        if !target["middlewares"].is_null() {
            settings["middlewares"] = references(&target["middlewares"], self.namespace);
        }
        self.dynamic.add("services", name, settings);
        name.to_owned()
    }

    /// Adds the services of a list, and returns their names with their weights.
    pub(super) fn add_weighted(&mut self, name: &str, targets: &Value) -> Value {
        let mut services = Vec::new();
        for (index, target) in list(targets).iter().enumerate() {
            let child = self.add(&format!("{name}.{}", index + 1), target);
            let weight =
                if target["weight"].is_null() { json!(1) } else { target["weight"].clone() };
            services.push(json!({ "name": child, "weight": weight }));
        }
        json!(services)
    }

    /// Adds the `spec` of a TraefikService.
    pub(super) fn add_traefik_service(&mut self, name: &str, spec: &Value) {
        let mut service = without(spec, &[]);
        for kind in ["weighted", "highestRandomWeight"] {
            if spec[kind].is_object() {
                service[kind]["services"] = self.add_weighted(name, &spec[kind]["services"]);
            }
        }
        if spec["mirroring"].is_object() {
            let main = without(&spec["mirroring"], &["mirrors", "mirrorBody", "maxBodySize"]);
            let main = self.add(&format!("{name}.main"), &main);
            let mirrors = self.add_weighted(name, &spec["mirroring"]["mirrors"]);
            service["mirroring"] = json!({ "service": main, "mirrors": mirrors });
        }
        if spec["failover"].is_object() {
            for role in ["service", "fallback"] {
                let child = self.add(&format!("{name}.{role}"), &spec["failover"][role]);
                service["failover"][role] = json!(child);
            }
        }
        self.dynamic.add("services", name, service);
    }

    /// None if the port has a name and the input lacks the Service. Traefik uses TLS for the port
    /// 443 and for ports whose name begins with `https`.
    fn url(&self, namespace: &str, name: &str, target: &Value) -> Option<String> {
        let port = &target["port"];
        let service = self.cluster.get("Service", namespace, name);
        let ports = service.map_or(&[][..], |service| list(&service.spec()["ports"]));
        let own = ports.iter().find(|own| own["port"] == *port || own["name"] == *port);
        let number = own.map_or(port, |own| &own["port"]).as_u64()?;
        let port_name = own.and_then(|own| own["name"].as_str()).unwrap_or_default();
        let has_tls = number == 443 || port_name.starts_with("https");
        let scheme = target["scheme"].as_str().unwrap_or(if has_tls { "https" } else { "http" });
        Some(match service.and_then(|service| service.spec()["externalName"].as_str()) {
            Some(host) => format!("{scheme}://{host}:{number}"),
            None => format!("{scheme}://{name}.{namespace}.svc.cluster.local:{number}"),
        })
    }
}
