//! A cluster in memory, to which the plans and patches of `sync` are applied until nothing changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Value, json};
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::{AnyObject, Key};
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::table::{Route, Table};
use tradewind_model::moment::WallTime;
use tradewind_rules::documents::document::rule_data_to_json;

use crate::inherited::published;
use crate::kubernetes::certificates::CheckedSecrets;
use crate::kubernetes::entrances::Entrances;
use crate::kubernetes::gateway_services::GatewayServices;
use crate::kubernetes::gateway_services::plan::ServiceChange;
use crate::kubernetes::resources::object_path;
use crate::kubernetes::tests::state;
use crate::kubernetes::warnings::Warnings;
use crate::kubernetes::{PublishedAddress, gateway_verdicts, status, translator};

pub(super) const SHARED: &str = "203.0.113.7";

pub(super) struct SimulatedCluster {
    pub(super) cluster: Cluster,
    pub(super) flags: Choices,
    pub(super) secrets: Option<CheckedSecrets>,
    pub(super) now: WallTime,
    /// The Gateways that lack a port.
    pub(super) waiting: Vec<String>,
    /// What `check` says.
    pub(super) warnings: String,
    /// How many more writes succeed before the API server refuses them.
    pub(super) writes_left: usize,
    services: Option<GatewayServices>,
    pub(super) documents: BTreeMap<Key, Value>,
    created: usize,
    table: Table<Value>,
}

pub(super) fn listener(name: &str, port: u16, host: &str) -> Value {
    let protocol = if port == 443 { "HTTPS" } else { "HTTP" };
    json!({ "name": name, "port": port, "protocol": protocol, "hostname": host })
}

impl SimulatedCluster {
    pub(super) fn new() -> SimulatedCluster {
        let mut sim = SimulatedCluster {
            cluster: Cluster::for_controller(Some("ours".to_owned())),
            flags: Choices::default(),
            secrets: None,
            now: WallTime(1),
            waiting: Vec::new(),
            warnings: String::new(),
            writes_left: usize::MAX,
            services: None,
            documents: BTreeMap::new(),
            created: 0,
            table: Table::new(7),
        };
        sim.flags.placement.pools = Some("k".to_owned());
        sim.put("GatewayClass", "edge", json!({ "controllerName": "ours" }));
        sim.put("Service", "nodes", json!({}));
        sim
    }

    pub(super) fn with_ports(self, count: usize) -> SimulatedCluster {
        self.with_template(count, json!({}))
    }

    /// Gives Gateways Services with these further fields in their `spec`.
    pub(super) fn with_template(mut self, count: usize, mut spec: Value) -> SimulatedCluster {
        merge(&mut spec, &json!({ "type": "LoadBalancer", "selector": { "app": "nodes" } }));
        let template = json!({ "namespace": "default", "owner": "nodes", "spec": spec });
        let (template, ports) = (template.to_string().parse(), format!("spare:{count}").parse());
        self.services =
            Some(GatewayServices { template: template.unwrap(), ports: ports.unwrap() });
        self.flags.has_gateway_services = true;
        self
    }

    pub(super) fn without_services(self) -> SimulatedCluster {
        SimulatedCluster {
            services: None,
            flags: Choices { has_gateway_services: false, ..self.flags },
            ..self
        }
    }

    /// Changes an object in the namespace `default`, which is created if it does not exist.
    pub(super) fn edit(&mut self, kind: &str, name: &str, edit: impl FnOnce(&mut Value)) {
        self.created += 1;
        let number = format!("{:06}", self.created);
        let metadata = json!({ "name": name, "namespace": "default", "uid": number, "creationTimestamp": number });
        let document =
            self.documents.entry(key(kind, name)).or_insert(json!({ "metadata": metadata }));
        edit(document);
        self.cluster.put(AnyObject::of_kind(kind, document.clone()).unwrap());
    }

    pub(super) fn put(&mut self, kind: &str, name: &str, spec: Value) {
        self.edit(kind, name, |it| it["spec"] = spec);
    }

    /// Deletes an object, and then those that have no owner left.
    pub(super) fn delete(&mut self, kind: &str, name: &str) {
        self.documents.remove(&key(kind, name));
        self.cluster.remove(&key(kind, name));
        while let Some(orphan) = self.orphan() {
            self.documents.remove(&orphan);
            self.cluster.remove(&orphan);
        }
    }

    fn orphan(&self) -> Option<Key> {
        let exists =
            |owner: &Value| self.documents.values().any(|it| it["metadata"]["uid"] == owner["uid"]);
        let is_orphan = |document: &Value| {
            let owners = document["metadata"]["ownerReferences"].as_array();
            owners.is_some_and(|all| !all.is_empty() && !all.iter().any(exists))
        };
        self.documents.iter().find(|(_, it)| is_orphan(it)).map(|(key, _)| key.clone())
    }

    /// Adds a Gateway with a route of the same name.
    pub(super) fn add(&mut self, name: &str) {
        self.gateway(name, &[listener("http", 80, "")]);
        self.attach(name, name);
    }

    /// Adds a route of the host `a.example`, or moves it to this Gateway.
    pub(super) fn attach(&mut self, route: &str, gateway: &str) {
        self.route(route, json!({ "name": gateway }), &["a.example"]);
    }

    /// Whether such a route is served at the address of a Gateway, or at `SHARED`.
    pub(super) fn has_route(&self, at: &str, route: &str) -> bool {
        self.serves(at, &format!("http://a.example/{route}"))
    }

    /// Adds a GatewayClass as another release of the chart does.
    pub(super) fn class_of_other_release(&mut self, name: &str) {
        self.put("GatewayClass", name, json!({ "controllerName": "ours" }));
        let labels = json!({
            "app.kubernetes.io/name": "tradewind",
            "app.kubernetes.io/instance": "other",
            "app.kubernetes.io/component": "sync",
        });
        self.edit("GatewayClass", name, |it| it["metadata"]["labels"] = labels);
    }

    /// Merges fields into the `spec` of a Gateway.
    pub(super) fn change_gateway(&mut self, name: &str, spec: Value) {
        self.edit("Gateway", name, |it| merge(&mut it["spec"], &spec));
    }

    /// Merges fields into the Service of a Gateway, if it has one.
    pub(super) fn change_service(&mut self, gateway: &str, patch: Value) {
        if let Some(name) = self.service_name(gateway) {
            self.edit("Service", &name, |it| merge(it, &patch));
        }
    }

    pub(super) fn service_name(&self, gateway: &str) -> Option<String> {
        Some(self.service(gateway)?["metadata"]["name"].as_str()?.to_owned())
    }

    pub(super) fn gateway(&mut self, name: &str, listeners: &[Value]) {
        self.put("Gateway", name, json!({ "gatewayClassName": "edge", "listeners": listeners }));
    }

    /// Adds a route for the path `/NAME`, and its Service of the same name.
    pub(super) fn route(&mut self, name: &str, parent: Value, hosts: &[&str]) {
        self.put("Service", name, json!({ "ports": [{ "port": 80 }] }));
        let matches = json!([{ "path": { "value": format!("/{name}") } }]);
        let rules = json!([{ "matches": matches, "backendRefs": [{ "name": name, "port": 80 }] }]);
        self.put(
            "HTTPRoute",
            name,
            json!({ "parentRefs": [parent], "hostnames": hosts, "rules": rules }),
        );
    }

    /// Runs `sync` until it changes nothing. Each round is that of a new process.
    pub(super) fn sync(&mut self) {
        for _ in 0..8 {
            let before = self.documents.clone();
            self.round(&mut Entrances::new(self.flags.clone()));
            if self.documents == before {
                return;
            }
        }
        panic!("sync does not come to rest");
    }

    /// Lets the process with these entrances write once.
    pub(super) fn round(&mut self, entrances: &mut Entrances) {
        let mut choices = entrances.update(&self.cluster);
        let shared = [PublishedAddress::parse(SHARED).unwrap()];
        gateway_verdicts::decide(&mut choices, &self.cluster, self.services.as_ref(), &shared);
        self.write_rules_and_statuses(&choices);
        self.write_services(&choices);
    }

    fn may_write(&mut self) -> bool {
        let may_write = self.writes_left > 0;
        self.writes_left = self.writes_left.saturating_sub(1);
        may_write
    }

    fn write_rules_and_statuses(&mut self, choices: &Choices) {
        let mut outcome = translator::outcome(&self.cluster, choices, "");
        outcome.secrets.clone_from(&self.secrets);
        self.warnings = Warnings::of(&self.cluster, &outcome)
            .for_check()
            .into_iter()
            .map(|it| it.cause)
            .collect();
        for patch in status::patches(&self.cluster, &outcome, true, "2026-01-01T00:00:00Z") {
            self.patch(patch.path.trim_end_matches("/status"), &json!({ "status": patch.status }));
        }
        let mut rules = BTreeMap::new();
        self.table = Table::new(7);
        for one in outcome.import.rules {
            let data = rule_data_to_json(&one.rule.data).unwrap();
            rules.insert(one.rule.id.to_string(), data.clone());
            let route = Route::compile(one.rule.id, Arc::new(one.rule.rule), self.now, |_| data);
            self.table.insert(Arc::new(route.unwrap()));
        }
        self.cluster.published = published("", rules);
        self.cluster.published.input = outcome.import.input.stored;
    }

    fn write_services(&mut self, choices: &Choices) {
        let Some(services) = &self.services else { return };
        let plan = services.plan(&self.cluster, choices, self.now);
        self.waiting = plan.obstacles.into_keys().collect();
        self.warnings.extend(plan.notes.into_values().map(|it| it.what));

        for change in plan.leases.iter().chain(plan.writes.values()).chain(&plan.anchor) {
            match change {
                ServiceChange::Merge { path, patch } => self.patch(path, patch),
                ServiceChange::Apply { manifest, .. } => {
                    if self.may_write() {
                        let name = manifest["metadata"]["name"].as_str().unwrap();
                        self.edit("Service", name, |it| merge(it, manifest));
                    }
                }
            }
        }
        for removal in plan.removals {
            if self.may_write() {
                self.delete("Service", removal.path.rsplit('/').next().unwrap());
            }
        }
    }

    fn patch(&mut self, path: &str, patch: &Value) {
        if !self.may_write() {
            return;
        }
        let (kind, _, name) =
            self.documents.keys().find(|it| object_path(it) == path).unwrap().clone();
        self.edit(&kind, &name, |it| merge(it, patch));
    }

    /// The Service of a Gateway.
    pub(super) fn service(&self, gateway: &str) -> Option<&Value> {
        let label = "gateway.networking.k8s.io/gateway-name";
        self.documents.values().find(|it| it["metadata"]["labels"][label] == gateway)
    }

    /// The port of the nodes to which it leads.
    pub(super) fn port(&self, gateway: &str, number: u16) -> Option<String> {
        let ports = self.service(gateway)?["spec"]["ports"].as_array()?;
        let target = ports.iter().find(|it| it["port"] == number)?["targetPort"].as_str()?;
        Some(target.replace("gateway-", "spare-"))
    }

    /// The rule that takes a request at the address of a Gateway, or at `SHARED`.
    pub(super) fn rule(&self, at: &str, url: &str) -> Option<&Value> {
        let url: http::Uri = url.parse().unwrap();
        let (scheme, host, path) = (url.scheme_str()?, url.host()?, url.path());
        let number = url.port_u16().unwrap_or(if scheme == "https" { 443 } else { 80 });
        let port = if at == SHARED { None } else { Some(self.port(at, number)?) };
        let request =
            MatchInput { scheme, host, path, port: port.as_deref(), ..MatchInput::default() };
        self.table.first_match(&request).map(|found| &found.route.payload)
    }

    pub(super) fn serves(&self, at: &str, url: &str) -> bool {
        self.rule(at, url).is_some_and(|rule| !rule["filters"].to_string().contains("deny"))
    }

    pub(super) fn status(&self, kind: &str, name: &str) -> &Value {
        &self.documents[&key(kind, name)]["status"]
    }

    /// The state of a condition, which is given as a pointer such as `/listeners/0/Accepted`.
    pub(super) fn condition(&self, kind: &str, name: &str, pointer: &str) -> String {
        let (part, condition) = pointer.rsplit_once('/').unwrap();
        state(self.status(kind, name).pointer(part).unwrap(), condition)
    }
}

fn key(kind: &str, name: &str) -> Key {
    (kind.to_owned(), "default".to_owned(), name.to_owned())
}

fn merge(document: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(fields) => fields.iter().for_each(|(key, value)| merge(&mut document[key], value)),
        None => document.clone_from(patch),
    }
}
