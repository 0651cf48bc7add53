//! Random changes of classes, Gateways, routes and Services, while `sync` restarts and its writes fail.

use std::collections::{BTreeMap, BTreeSet};

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_import::kubernetes::api::object::Gateway;
use tradewind_test_support::seeds;

use super::simulation::{SHARED, SimulatedCluster, listener};
use crate::kubernetes::entrances::Entrances;

/// A flag keeps `named` at the shared address, and `leaving` begins in the changeover to its own.
const GATEWAYS: [&str; 4] = ["named", "leaving", "a", "b"];
const ROUTES: [&str; 3] = ["shop", "wiki", "payroll"];
const MINUTE: u64 = 60_000;

struct RandomScenario {
    seed: u64,
    rng: ChaCha8Rng,
    sim: SimulatedCluster,
    process: Entrances,
    parents: BTreeMap<&'static str, &'static str>,
    /// The uid of the Gateway in the changeover.
    leaving: String,
    /// The uid of the last Gateway whose Service led to each port, and when that was last seen.
    last_use: BTreeMap<String, (Value, u64)>,
    /// The Gateway and the route of everything that was ever served at a Gateway's dedicated
    /// address.
    served: BTreeSet<(&'static str, &'static str)>,
}

#[test]
fn random_gateway_changes_never_leak_routes_or_ports() {
    let mut served = BTreeSet::new();
    for seed in seeds(12, 500) {
        let mut scenario = RandomScenario::new(seed);
        for _ in 0..20 {
            for _ in 0..scenario.rng.random_range(1..5) {
                scenario.change();
                scenario.perhaps_write();
            }
            scenario.sim.writes_left = usize::MAX;
            scenario.sim.sync();
            scenario.check_ports();
            scenario.check_routes();
        }
        served.append(&mut scenario.served);
    }
    assert!(served.len() >= 6, "too little was served: {served:?}");
}

impl RandomScenario {
    fn new(seed: u64) -> RandomScenario {
        let mut sim = SimulatedCluster::new();
        sim.put("GatewayClass", "unlisted", json!({ "controllerName": "ours" }));
        sim.class_of_other_release("internal");
        sim.flags.gateway_classes = vec!["edge".to_owned()];
        sim.flags.gateways = vec!["default/named".to_owned(), "default/leaving".to_owned()];
        let parents = BTreeMap::from([("shop", "named"), ("wiki", "leaving")]);
        for (route, gateway) in &parents {
            sim.gateway(gateway, &[listener("http", 80, "")]);
            sim.attach(route, gateway);
        }
        sim.sync();

        sim.flags.gateways.pop();
        let mut sim = sim.with_ports(3);
        sim.sync();
        RandomScenario {
            seed,
            rng: ChaCha8Rng::seed_from_u64(seed),
            process: Entrances::new(sim.flags.clone()),
            leaving: sim.cluster.get("Gateway", "default", "leaving").unwrap().uid().to_owned(),
            sim,
            parents,
            last_use: BTreeMap::new(),
            served: BTreeSet::new(),
        }
    }

    fn change(&mut self) {
        let RandomScenario { rng, sim, parents, .. } = self;
        let gateway = *GATEWAYS.choose(rng).unwrap();
        let route = *ROUTES.choose(rng).unwrap();
        let exists = sim.cluster.get("Gateway", "default", gateway).is_some();
        let parameters = json!({ "kind": "ConfigMap", "name": "private" });

        match rng.random_range(0..22) {
            0 | 1 => sim.delete("Gateway", gateway),
            2 | 3 if exists => {
                let class = ["unlisted", "internal", "missing"].choose(rng);
                sim.change_gateway(gateway, json!({ "gatewayClassName": class }));
            }
            4 if exists => sim.change_gateway(
                gateway,
                json!({ "infrastructure": { "parametersRef": parameters } }),
            ),
            5 if rng.random() => sim.delete("GatewayClass", "edge"),
            5 => sim.put(
                "GatewayClass",
                "edge",
                json!({ "controllerName": "ours", "parametersRef": parameters }),
            ),
            6..=8 => sim.put("GatewayClass", "edge", json!({ "controllerName": "ours" })),
            9 => {
                if let Some(name) = sim.service_name(gateway) {
                    sim.delete("Service", &name);
                }
            }
            10 => {
                let target = format!("gateway-{}", rng.random_range(0..3));
                let ports = json!([{ "name": "edited", "port": 80, "targetPort": target }]);
                sim.change_service(gateway, json!({ "spec": { "ports": ports } }));
            }
            11 => {
                sim.delete("Service", "nodes");
                sim.put("Service", "nodes", json!({}));
            }
            12 => sim.now.0 += 3 * MINUTE,
            13 => {
                sim.delete("HTTPRoute", route);
                parents.remove(route);
            }
            14..=17 => {
                sim.attach(route, gateway);
                parents.insert(route, gateway);
            }
            _ => sim.gateway(gateway, &[listener("http", 80, "")]),
        }
    }

    /// `sync` may be down, restart, or get only some of its writes done.
    fn perhaps_write(&mut self) {
        if self.rng.random_bool(0.3) {
            self.process = Entrances::new(self.sim.flags.clone());
        }
        if self.rng.random() {
            self.sim.writes_left = self.rng.random_range(0..8);
            self.sim.round(&mut self.process);
        }
        self.check_ports();
    }

    /// Checks the ports that `sync` has written, even before it has settled.
    fn check_ports(&mut self) {
        let now = self.sim.now.0;
        for service in self.sim.documents.values() {
            let port = &service["spec"]["ports"][0];
            if port["name"] != "port-80" {
                continue;
            }
            let uid = &service["metadata"]["labels"]["tradewind.dev/gateway-uid"];
            if let Some((last, at)) =
                self.last_use.insert(port["targetPort"].to_string(), (uid.clone(), now))
            {
                assert!(last == *uid || at + 5 * MINUTE <= now, "seed {}: {port}", self.seed);
            }
        }
    }

    fn check_routes(&mut self) {
        let RandomScenario { sim, seed, .. } = self;
        for route in ROUTES {
            let parent =
                self.parents.get(route).and_then(|it| sim.cluster.find::<Gateway>("default", it));
            let is_shared =
                parent.is_some_and(|it| it.name() == "named" || it.uid() == self.leaving);
            assert!(is_shared || !sim.has_route(SHARED, route), "seed {seed}: {route} is public");

            for at in GATEWAYS.into_iter().filter(|at| sim.has_route(at, route)) {
                let is_right = parent
                    .is_some_and(|it| it.name() == at && it.spec.gateway_class_name != "internal");
                assert!(is_right, "seed {seed}: {route} is at {at}");
                self.served.insert((at, route));
            }

            // The other side: a valid Gateway with a port serves all its routes.
            if let Some(parent) = parent
                && parent.spec.infrastructure.parameters_ref.is_none()
                && let Some(class) = sim.cluster.class_of(parent)
                && class.name() == "edge"
                && class.spec.parameters_ref.is_none()
                && !sim.waiting.contains(&parent.full_name())
            {
                let at = if parent.name() == "named" { SHARED } else { parent.name() };
                assert!(sim.has_route(at, route), "seed {seed}: {route} is missing at {at}");
            }
        }
    }
}
