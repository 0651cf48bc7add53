//! The crate `tradewind` exports the released paths and no others, and embeds an orchestrator.

use std::collections::BTreeSet;

use tradewind::model::release::commit;
use tradewind::orchestrator::{Orchestrator, OrchestratorOptions, keeping};
use tradewind::wire::proto;
use tradewind::wire::proto::rule_service_client::RuleServiceClient;
#[expect(unused_imports, reason = "these released paths only have to exist")]
use tradewind::{cli::main, node, proxy, telemetry, wire::error::WireError};
use tradewind_test_support::repository_path;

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
fn exactly_the_released_paths_are_exported() {
    // A former name of `model::overrides`.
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
fn an_embedded_orchestrator_takes_rules_and_explains_them() {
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
