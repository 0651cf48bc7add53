//! Edits of a node's rules file, for rules that were also written through the API.

use std::path::Path;

use crate::fleet::outages::{command, problems};
use crate::harness::{DEADLINE, Fleet, NodeProcess, eventually, http};

fn rule(text: &str) -> String {
    format!("id: shop\ndata: {{ respond: {{ body: {text} }} }}\n")
}

fn serves(node: &NodeProcess, text: &str) {
    eventually(DEADLINE, text, || {
        http(node.traffic, "GET", "/", None).filter(|it| it.body == text)
    });
}

/// A fleet that has not started, and the rules file of its only node.
fn prepare() -> (Fleet, String) {
    let mut fleet = Fleet::prepare(1, None);
    let file = fleet.rules_file("rules.yaml", &rule("first"));
    fleet.nodes[0].arguments.extend(["--rules".to_owned(), file.clone()]);
    (fleet, file)
}

fn edit(file: impl AsRef<Path>, text: &str) {
    std::fs::write(file, rule(text)).unwrap();
}

#[test]
fn latest_edit_wins_at_node_without_orchestrator() {
    let (mut fleet, file) = prepare();
    let node = &mut fleet.nodes[0];
    let flag = node.arguments.iter().position(|word| word == "--orchestrator").unwrap();
    node.arguments.drain(flag..flag + 2);
    node.start();
    serves(node, "first");

    let applied = r#"{"data": {"respond": {"body": "applied"}}}"#;
    assert_eq!(
        http(node.peer, "POST", "/v1/configuration/shop", Some(applied)).unwrap().status,
        200
    );
    node.kill();
    node.start();
    serves(node, "applied");

    edit(&file, "second");
    serves(node, "second");

    node.kill();
    edit(&file, "third");
    node.start();
    serves(node, "third");
}

#[test]
fn check_warns_about_hidden_edit_until_it_is_applied() {
    let (mut fleet, file) = prepare();
    fleet.start_orchestrator();
    fleet.nodes[0].start();
    serves(&fleet.nodes[0], "first");
    command(&fleet, &["apply", &fleet.rules_file("applied.yaml", &rule("applied"))]);
    serves(&fleet.nodes[0], "applied");

    edit(&file, "second");
    let warning = eventually(DEADLINE, "a warning", || problems(&fleet, "rules_file_hidden").pop());
    assert!(warning["text"].as_str().unwrap().starts_with("n1: the change to shop"), "{warning}");
    serves(&fleet.nodes[0], "applied");

    command(&fleet, &["apply", &file]);
    eventually(DEADLINE, "the warning ends", || {
        problems(&fleet, "rules_file_hidden").is_empty().then_some(())
    });
}
