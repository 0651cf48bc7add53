//! Edits of the rules file, interleaved with writes and restarts.

use std::sync::Arc;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::samples::{id, override_of, version};
use tradewind_rules::documents::document::rules_from_yaml_or_json;
use tradewind_test_support::seeds;

use super::*;

/// A node whose file has at most the rule `shop`.
struct TestNode {
    data: TempDir,
    edits: FileEdits,
    set: RuleSet,
    file: Option<String>,
}

impl TestNode {
    fn new() -> TestNode {
        let data = tempfile::tempdir().unwrap();
        TestNode { edits: FileEdits::read(data.path()), data, set: RuleSet::default(), file: None }
    }

    fn load(&mut self, text: Option<&str>) {
        self.file = text.map(str::to_owned);
        let rules = self.file.iter().map(|text| (id("shop"), Bytes::from(text.clone())));
        self.edits.compare(&rules.collect(), &self.set);
    }

    fn restart(&mut self) {
        self.edits = FileEdits::read(self.data.path());
    }

    fn write(&mut self, body: Body) {
        let last = self.set.overrides.of(&id("shop")).map_or(0, |held| held.version.get());
        let next =
            Override { id: id("shop"), version: version(last + 1), body, ..override_of(None) };
        self.set.overrides.merge(Arc::new(next));
        self.edits.resolve(&self.set);
    }

    fn apply(&mut self, text: &str) {
        self.write(Body::Live(text.to_owned().into()));
    }

    fn write_hidden_edits(&mut self) {
        for write in self.edits.writes(&self.set) {
            self.write(write.body);
        }
    }

    fn active(&self) -> Option<String> {
        let Some(active) = self.set.effective(&id("shop")) else { return self.file.clone() };
        Some(String::from_utf8(active.body.data()?.to_vec()).unwrap())
    }
}

#[test]
fn latest_edit_wins_across_restarts() {
    for seed in seeds(10, 100) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut node = TestNode::new();
        let mut latest = "first".to_owned();
        node.load(Some(&latest));

        for step in 0..12 {
            if rng.random_bool(0.3) {
                node.restart();
            }
            let mut file = node.file.clone();
            let action = rng.random_range(0..3);
            if action == 0 {
                latest = format!("edit {step}");
                file = Some(latest.clone());
            }

            node.load(file.as_deref());
            node.write_hidden_edits();
            if action == 1 {
                latest = format!("write {step}");
                node.apply(&latest);
            }

            assert_eq!(node.active().as_ref(), Some(&latest), "seed {seed}, step {step}");
            assert!(!node.edits.has_hidden(), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn edit_removes_only_protection_that_came_from_file() {
    let rule = |filters: &str, status: u16| {
        let data = format!("{{ filters: [{filters}], respond: {{ status: {status} }} }}");
        rules_from_yaml_or_json(&format!("{{ id: shop, data: {data} }}")).unwrap().remove(0).data
    };
    let password = "{ basicAuth: { usersFile: staff } }";
    let edit = |node: &mut TestNode, data: Bytes| {
        node.edits.compare(&[(id("shop"), data)].into(), &node.set);
        node.write_hidden_edits();
        node.edits.has_hidden()
    };
    let mut node = TestNode::new();
    edit(&mut node, rule("", 200));
    node.write(Body::Live(rule(password, 200)));

    assert!(edit(&mut node, rule("", 201)), "the edit lacks the applied password");
    assert!(!edit(&mut node, rule(password, 201)));
    assert!(!edit(&mut node, rule("", 201)), "the password is now the file's own");
}

#[test]
fn first_load_after_upgrade_keeps_override() {
    let mut node = TestNode::new();
    node.apply("applied");

    node.load(Some("file"));

    assert!(!node.edits.has_hidden());
}

#[test]
fn removing_rule_deletes_only_override_from_file() {
    let mut node = TestNode::new();
    node.load(Some("first"));
    node.apply("first");
    node.load(None);
    assert!(!node.edits.has_hidden(), "the operator has moved the rule out of the file");

    node.load(Some("second"));
    node.write_hidden_edits();
    assert_eq!(node.active().as_deref(), Some("second"));

    node.restart();
    node.load(None);
    node.write_hidden_edits();
    assert_eq!(node.active(), None);
}

#[test]
fn edit_stays_hidden_until_undone_or_replaced() {
    let mut node = TestNode::new();
    node.load(Some("first"));
    node.apply("applied");

    node.load(Some("second"));
    node.restart();
    node.load(Some("second"));
    assert_eq!(node.edits.hidden(), [id("shop")]);

    node.load(Some("first"));
    assert!(!node.edits.has_hidden(), "the edit was undone");

    node.load(Some("second"));
    node.apply("later");
    node.load(Some("second"));
    assert!(!node.edits.has_hidden(), "a later write has replaced the edit");
}
