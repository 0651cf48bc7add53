//! The crate `tradewind` exports the released paths and no others. Programs that use only these paths
//! can embed an orchestrator and choose targets.

mod rules;
mod signatures;

use std::collections::BTreeSet;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use tradewind::model::moment::Moment;
use tradewind::model::release::commit;
use tradewind::model::rule::{Balance, Outlier};
use tradewind::orchestrator::{Orchestrator, OrchestratorOptions, keeping};
use tradewind::routing::cell::{Standing, TargetCell};
use tradewind::routing::outcome::Outcome;
use tradewind::routing::pick::{Candidate, Criteria, Picked, pick};
use tradewind::routing::selector::Selector;
use tradewind::wire::proto;
use tradewind::wire::proto::rule_service_client::RuleServiceClient;
#[expect(unused_imports, reason = "these released paths only have to exist")]
use tradewind::{cli::main, node, proxy, telemetry, wire::error::WireError};
use tradewind_test_support::{repository_path, seeded};

use crate::harness::http;
use crate::tidy::words::words;

/// The paths that a file of `src/program/released/` exports. The compiler has checked that they exist.
fn exported(module: &str) -> Vec<String> {
    let file = repository_path(format!("src/program/released/{module}.rs"));
    let words = words(&std::fs::read_to_string(file).unwrap());
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    // The word before each open brace; outside `use` trees and `impl` blocks, these are modules.
    let mut scope = vec![module];
    let mut paths = Vec::new();
    for at in 1..words.len() {
        let mut export = |name: &str| paths.push(format!("{}::{name}", scope.join("::")));
        match words[at - 1..] {
            ["pub", "mod" | "struct", name, ..] => export(name),
            ["pub", "use", ..] => {
                for pair in words[at..].windows(2).take_while(|pair| pair[0] != ";") {
                    if [",", "}", ";"].contains(&pair[1]) && ![",", "}"].contains(&pair[0]) {
                        export(pair[0]);
                    }
                }
            }
            [name, "{", ..] => scope.push(name),
            [_, "}", ..] => drop(scope.pop()),
            _ => {}
        }
    }
    paths
}

#[test]
fn crate_exports_exactly_released_api() {
    // An old name of `model::overrides`.
    let mut released = BTreeSet::from(["model::manual::*".to_owned()]);
    for line in include_str!("../data/released/paths.txt").lines() {
        let (module, names) = line.split_once(' ').unwrap();
        released.extend(names.split(' ').map(|name| format!("{module}::{name}")));
    }
    let today: BTreeSet<String> =
        ["model", "engine", "routing", "orchestrator"].into_iter().flat_map(exported).collect();
    assert!(released.is_subset(&today), "gone: {:?}", &released - &today);
    assert!(today.is_subset(&released), "new: {:?}", &today - &released);
}

#[test]
fn embedded_orchestrator_accepts_and_explains_rules() {
    let data = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let orchestrator =
        runtime.block_on(Orchestrator::start(OrchestratorOptions::local(data.path()))).unwrap();
    let target = proto::Target { url: "http://127.0.0.1:9".into(), ..Default::default() };
    let body = proto::RuleData { targets: vec![target], ..Default::default() };
    let rule = Some(proto::Rule { id: "shop".into(), data: Some(body) });

    runtime.block_on(async {
        let url = format!("http://{}", orchestrator.grpc_addr());
        let mut rules = RuleServiceClient::connect(url).await.unwrap();
        rules.put_rule(proto::PutRuleRequest { rule, ..Default::default() }).await.unwrap();
    });

    let get = |path| http(orchestrator.http_addr(), "GET", path, None).unwrap().json();
    assert_eq!(get("/v1/explain?url=http://shop.example/")["rule"], "shop");
    assert_eq!(get("/version")["commit"].as_str(), commit());

    let key = orchestrator.public_key();
    runtime.block_on(orchestrator.shutdown());
    assert_eq!(keeping::show_key(data.path()).unwrap(), key);
}

/// A program that balances its own requests between a far target and a near one.
struct Balancer {
    cells: [TargetCell; 2],
    selector: Selector,
    now: Moment,
    rng: ChaCha8Rng,
}

const FAR: usize = 0;
const NEAR: usize = 1;
const ROUND_TRIPS: [Duration; 2] = [Duration::from_millis(80), Duration::from_millis(1)];

impl Balancer {
    /// Sends 100 requests, which end like this at the near target. Returns how many went there.
    fn send(&mut self, near_outcome: Outcome) -> usize {
        (0..100).filter(|_| self.request(near_outcome) == NEAR).count()
    }

    fn request(&mut self, near_outcome: Outcome) -> usize {
        let outlier = Outlier::default();
        let criteria = Criteria { balance: &Balance::Latency, outlier: &outlier, key: None };
        let candidate = |cell| Candidate { cell, weight: 1, set: None, identity: 0, down: false };
        let candidates = self.cells.each_ref().map(candidate);
        let picked = pick(criteria, &candidates, &self.selector, self.now, &mut self.rng, &[]);
        let Picked::Target(index) = picked else { panic!("{picked:?}") };
        let cell = &self.cells[index];
        let attempt = cell.begin(self.now);
        cell.observe_connect(ROUND_TRIPS[index], self.now);
        self.now = self.now + ROUND_TRIPS[index] + Duration::from_millis(20);
        let outcome = if index == NEAR { near_outcome } else { Outcome::Success };
        cell.finish(attempt, self.now, outcome, &self.selector, &outlier, 0.5);
        index
    }
}

#[test]
fn balancer_prefers_near_target_unless_ejected() {
    let mut balancer = Balancer {
        cells: [None, None].map(TargetCell::new),
        selector: Selector::default(),
        now: Moment::START + Duration::from_secs(1),
        rng: seeded(),
    };
    let standing =
        |balancer: &Balancer, target: usize| balancer.cells[target].standing(balancer.now);
    assert_eq!(balancer.send(Outcome::Success), 99, "the far target gets only its first request");

    let failure = Outcome::ServerFailure { retry_after: None };
    let is_ejected = (0..1_000).any(|_| {
        balancer.request(failure);
        standing(&balancer, NEAR) == Standing::Ejected
    });
    assert!(is_ejected);
    assert!(balancer.send(failure) < 10, "it gets only trials");
    assert_eq!(standing(&balancer, FAR), Standing::Ready);

    // Its errors fade within some hundred requests.
    (0..5).for_each(|_| _ = balancer.send(Outcome::Success));
    assert_eq!(standing(&balancer, NEAR), Standing::Ready);
    assert_eq!(balancer.send(Outcome::Success), 100);
}
