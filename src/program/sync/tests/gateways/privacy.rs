//! Random changes of classes, Gateways, routes and Services, while `sync` restarts and its writes fail.

use std::collections::{BTreeMap, BTreeSet};

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_import::kubernetes::api::object::Gateway;
use tradewind_test_support::seeds;

use super::world::{SHARED, World, listener};
use crate::sync::kubernetes::entrances::Entrances;

/// A flag keeps `named` at the shared address, and `leaving` begins in the changeover to its own.
const GATEWAYS: [&str; 4] = ["named", "leaving", "a", "b"];
const ROUTES: [&str; 3] = ["shop", "wiki", "payroll"];
const MINUTE: u64 = 60_000;

struct Trial {
    seed: u64,
    rng: ChaCha8Rng,
    world: World,
    process: Entrances,
    parents: BTreeMap<&'static str, &'static str>,
    /// The uid of the Gateway in the changeover.
    leaving: String,
    /// The uid of the last Gateway whose Service led to each port, and when that was last seen.
    last_use: BTreeMap<String, (Value, u64)>,
    /// The Gateway and the route of everything that was ever served at an own address.
    served: BTreeSet<(&'static str, &'static str)>,
}

#[test]
fn random_gateway_changes_never_leak_routes_or_ports() {
    let mut served = BTreeSet::new();
    for seed in seeds(12, 500) {
        let mut trial = Trial::new(seed);
        for _ in 0..20 {
            for _ in 0..trial.rng.random_range(1..5) {
                trial.change();
                trial.perhaps_write();
            }
            trial.world.writes_left = usize::MAX;
            trial.world.sync();
            trial.check_ports();
            trial.check_routes();
        }
        served.append(&mut trial.served);
    }
    assert!(served.len() >= 6, "too little was served: {served:?}");
}

impl Trial {
    fn new(seed: u64) -> Trial {
        let mut world = World::new();
        world.put("GatewayClass", "unlisted", json!({ "controllerName": "ours" }));
        world.class_of_other_release("internal");
        world.flags.gateway_classes = vec!["edge".to_owned()];
        world.flags.gateways = vec!["default/named".to_owned(), "default/leaving".to_owned()];
        let parents = BTreeMap::from([("shop", "named"), ("wiki", "leaving")]);
        for (route, gateway) in &parents {
            world.gateway(gateway, &[listener("http", 80, "")]);
            world.attach(route, gateway);
        }
        world.sync();

        world.flags.gateways.pop();
        let mut world = world.with_ports(3);
        world.sync();
        Trial {
            seed,
            rng: ChaCha8Rng::seed_from_u64(seed),
            process: Entrances::new(world.flags.clone()),
            leaving: world.cluster.get("Gateway", "default", "leaving").unwrap().uid().to_owned(),
            world,
            parents,
            last_use: BTreeMap::new(),
            served: BTreeSet::new(),
        }
    }

    fn change(&mut self) {
        let Trial { rng, world, parents, .. } = self;
        let gateway = *GATEWAYS.choose(rng).unwrap();
        let route = *ROUTES.choose(rng).unwrap();
        let exists = world.cluster.get("Gateway", "default", gateway).is_some();
        let parameters = json!({ "kind": "ConfigMap", "name": "private" });

        match rng.random_range(0..22) {
            0 | 1 => world.delete("Gateway", gateway),
            2 | 3 if exists => {
                let class = ["unlisted", "internal", "missing"].choose(rng);
                world.change_gateway(gateway, json!({ "gatewayClassName": class }));
            }
            4 if exists => world.change_gateway(
                gateway,
                json!({ "infrastructure": { "parametersRef": parameters } }),
            ),
            5 if rng.random() => world.delete("GatewayClass", "edge"),
            5 => world.put(
                "GatewayClass",
                "edge",
                json!({ "controllerName": "ours", "parametersRef": parameters }),
            ),
            6..=8 => world.put("GatewayClass", "edge", json!({ "controllerName": "ours" })),
            9 => {
                if let Some(name) = world.service_name(gateway) {
                    world.delete("Service", &name);
                }
            }
            10 => {
                let target = format!("gateway-{}", rng.random_range(0..3));
                let ports = json!([{ "name": "edited", "port": 80, "targetPort": target }]);
                world.change_service(gateway, json!({ "spec": { "ports": ports } }));
            }
            11 => {
                world.delete("Service", "nodes");
                world.put("Service", "nodes", json!({}));
            }
            12 => world.now.0 += 3 * MINUTE,
            13 => {
                world.delete("HTTPRoute", route);
                parents.remove(route);
            }
            14..=17 => {
                world.attach(route, gateway);
                parents.insert(route, gateway);
            }
            _ => world.gateway(gateway, &[listener("http", 80, "")]),
        }
    }

    /// `sync` may be down, restart, or get only some of its writes done.
    fn perhaps_write(&mut self) {
        if self.rng.random_bool(0.3) {
            self.process = Entrances::new(self.world.flags.clone());
        }
        if self.rng.random() {
            self.world.writes_left = self.rng.random_range(0..8);
            self.world.round(&mut self.process);
        }
        self.check_ports();
    }

    /// Checks the ports that `sync` has written, also before it has settled.
    fn check_ports(&mut self) {
        let now = self.world.now.0;
        for service in self.world.documents.values() {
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
        let Trial { world, seed, .. } = self;
        for route in ROUTES {
            let parent =
                self.parents.get(route).and_then(|it| world.cluster.find::<Gateway>("default", it));
            let is_shared =
                parent.is_some_and(|it| it.name() == "named" || it.uid() == self.leaving);
            assert!(is_shared || !world.has_route(SHARED, route), "seed {seed}: {route} is public");

            for at in GATEWAYS.into_iter().filter(|at| world.has_route(at, route)) {
                let is_right = parent
                    .is_some_and(|it| it.name() == at && it.spec.gateway_class_name != "internal");
                assert!(is_right, "seed {seed}: {route} is at {at}");
                self.served.insert((at, route));
            }

            // The other side: a valid Gateway with a port serves all its routes.
            if let Some(parent) = parent
                && parent.spec.infrastructure.parameters_ref.is_none()
                && let Some(class) = world.cluster.class_of(parent)
                && class.name() == "edge"
                && class.spec.parameters_ref.is_none()
                && !world.waiting.contains(&parent.full_name())
            {
                let at = if parent.name() == "named" { SHARED } else { parent.name() };
                assert!(world.has_route(at, route), "seed {seed}: {route} is missing at {at}");
            }
        }
    }
}
