//! Commands do not undo the changes of other users, and make none that `sync` would undo.

use serde_json::{Value, json};

use crate::harness::{DEADLINE, Fleet, eventually, http, ok, run};

#[test]
fn stale_copy_is_refused_in_every_format() {
    let fleet = Fleet::start(1);
    let orchestrator = Server::orchestrator(&fleet);
    let node = Server::node(&fleet);

    for server in [&orchestrator, &node] {
        for format in ["table", "yaml", "json"] {
            orchestrator.ok(&["apply", "--wait", &server.file(&rule("shop", "first"))]);
            let copy = server.ok(&["get", "shop", "-o", format]);
            orchestrator.ok(&["apply", "--wait", &server.file(&rule("shop", "colleague"))]);
            let edited = [copy.replace("first", "mine"), rule("blog", "new")].join("\n---\n");

            let (code, said) = server.run(&["apply", &server.file(&edited)]);

            assert_eq!(code, 1, "{format}: {said}");
            assert!(
                said.contains("expectedVersion") && said.contains("shop: expected v"),
                "{said}"
            );
            assert!(server.ok(&["get", "shop"]).contains("colleague"));
            assert_ne!(server.run(&["get", "blog"]).0, 0, "the commit is atomic");
        }
    }
}

#[test]
fn current_copy_can_be_applied_twice() {
    let fleet = Fleet::start(1);
    let orchestrator = Server::orchestrator(&fleet);

    for server in [&orchestrator, &Server::node(&fleet)] {
        orchestrator.ok(&["apply", "--wait", &server.file(&rule("shop", "first"))]);
        let edited = server.file(&server.ok(&["get", "shop"]).replace("first", "mine"));

        server.ok(&["apply", &edited]);
        server.ok(&["apply", &edited]);

        assert!(orchestrator.ok(&["get", "shop"]).contains("mine"));
    }
}

#[test]
fn exports_and_earlier_versions_have_no_precondition() {
    let fleet = Fleet::start(0);
    let server = Server::orchestrator(&fleet);

    assert!(server.ok(&["get", "demo"]).contains("\nexpectedVersion: 1\n"));
    assert!(!server.ok(&["get", "demo", "--version", "1"]).contains("expectedVersion"));
    assert!(!server.ok(&["rule", "list", "-o", "yaml"]).contains("expectedVersion"));
}

#[test]
fn if_version_takes_precedence_over_stale_copy() {
    let fleet = Fleet::start(0);
    let server = Server::orchestrator(&fleet);
    let copy = server.ok(&["get", "demo"]);
    server.ok(&["apply", &server.file(&rule("demo", "colleague"))]);
    let copy = server.file(&copy);

    let (code, said) = server.run(&["diff", &copy]);
    assert!(code == 3 && said.contains("`apply` would refuse"), "{said}");

    assert!(server.ok(&["apply", &copy, "--if-version", "2"]).contains("v2 -> v3"));
}

#[test]
fn copy_from_before_rollout_does_not_end_it() {
    let fleet = Fleet::start(2);
    let server = Server::orchestrator(&fleet);
    server.ok(&["apply", "--wait", &server.file(&rule("shop", "first"))]);
    let copy = server.ok(&["get", "shop"]);
    server.ok(&["apply", &server.file(&rule("shop", "colleague")), "--rollout"]);
    let copy = server.file(&copy);

    let (diff_code, shown) = server.run(&["diff", &copy]);
    let (apply_code, said) = server.run(&["apply", &copy]);

    assert!(diff_code == 3 && shown.contains("-   body: colleague"), "{shown}");
    assert!(apply_code == 1 && said.contains("expectedVersion"), "{said}");
}

#[test]
fn copy_made_during_rollout_does_not_end_it() {
    let fleet = Fleet::start(2);
    let server = Server::orchestrator(&fleet);
    server.ok(&["apply", "--wait", &server.file(&rule("shop", "first"))]);
    server.ok(&["apply", &server.file(&rule("shop", "colleague")), "--rollout"]);

    // Each step of the rollout is a new version, so a copy can already be stale when it is applied.
    eventually(DEADLINE, "a current copy is refused", || {
        let edited = server.file(&server.ok(&["get", "shop"]).replace("first", "mine"));
        let (code, said) = server.run(&["apply", &edited]);

        assert!(code == 1 && said.contains("expectedVersion"), "{said}");
        said.contains("is being rolled out").then_some(())
    });
}

#[test]
fn node_checks_expected_version_in_request_body() {
    let fleet = Fleet::start(1);
    let post = |expected: u64, body: &str| {
        let entry = json!({ "expectedVersion": expected, "data": { "respond": { "body": body } } });
        let path = "/v1/configuration/demo";
        http(fleet.nodes[0].peer, "POST", path, Some(&entry.to_string())).unwrap().status
    };

    assert_eq!(post(1, "colleague"), 200);
    assert_eq!(post(1, "mine"), 412);
}

#[test]
fn rules_of_sync_cannot_be_created_changed_or_renamed() {
    let fleet = Fleet::start(1);
    let orchestrator = Server::with_synced_rules(&fleet);

    for server in [&orchestrator, &Server::node(&fleet)] {
        for id in ["docker-login", "docker-web"] {
            let (code, said) = server.run(&["apply", &server.file(&rule(id, "mine"))]);
            assert_eq!(code, 78, "{said}");
            assert!(said.contains(&format!("{id}: `sync` owns the prefix docker-")), "{said}");
        }
        server.ok(&["apply", &server.file(&rule("docker-web", "synced"))]);
        server.ok(&["apply", &server.file(&rule("docker", "mine"))]);
    }
    assert_eq!(orchestrator.run(&["rule", "rename", "demo", "docker-demo"]).0, 78);
    assert_eq!(orchestrator.run(&["rule", "rename", "docker-web", "web"]).0, 78);
}

#[test]
fn deleting_marker_releases_prefix() {
    let fleet = Fleet::start(0);
    let server = Server::with_synced_rules(&fleet);

    server.ok(&["rule", "delete", "docker-sync.owner"]);

    server.ok(&["apply", &server.file(&rule("docker-web", "mine"))]);
}

#[test]
fn prune_deletes_rules_of_sync_only_with_its_prefix() {
    let fleet = Fleet::start(0);
    let server = Server::with_synced_rules(&fleet);
    let file = server.file(&rule("shop", "mine"));

    server.ok(&["apply", &file, "--prune", "--yes"]);
    server.ok(&["apply", &file, "--prune", "--yes", "--prefix", "docker"]);
    assert_eq!(server.ids(), ["docker-sync.owner", "docker-web", "shop"]);

    server.ok(&["apply", &file, "--prune", "--yes", "--prefix", "docker-"]);
    assert_eq!(server.ids(), ["shop"]);
}

#[test]
fn export_with_marker_is_restored_with_warning() {
    let fleet = Fleet::start(0);
    let server = Server::with_synced_rules(&fleet);
    let export = server.file(&server.ok(&["rule", "list", "-o", "yaml"]));
    server.ok(&["rule", "delete", "docker-web"]);

    let (code, said) = server.run(&["apply", &export]);

    assert!(code == 0 && said.contains("warning: docker-web: `sync` owns"), "{said}");
    assert_eq!(server.ids(), ["demo", "docker-sync.owner", "docker-web"]);
}

#[test]
fn rollback_warns_that_sync_will_undo_it() {
    let fleet = Fleet::start(0);
    let server = Server::with_synced_rules(&fleet);
    server.ok(&["rule", "delete", "docker-web"]);

    for words in [&["rollback", "3", "--dry-run"][..], &["rule", "rollback", "docker-web"]] {
        let (code, said) = server.run(words);

        assert!(code == 0 && said.contains("warning: docker-web: `sync` owns"), "{said}");
    }
}

fn rule(id: &str, body: &str) -> String {
    let hosts = [format!("{id}.example")];
    json!({ "id": id, "data": { "match": { "hosts": hosts }, "respond": { "body": body } } })
        .to_string()
}

/// Runs commands at the orchestrator or at a node of a fleet.
struct Server<'f> {
    fleet: &'f Fleet,
    flag: String,
}

impl Server<'_> {
    fn orchestrator(fleet: &Fleet) -> Server<'_> {
        Server { fleet, flag: format!("--orchestrator={}", fleet.url()) }
    }

    fn node(fleet: &Fleet) -> Server<'_> {
        Server { fleet, flag: format!("--node=http://{}", fleet.nodes[0].peer) }
    }

    /// The orchestrator, with the rules that `sync docker` would write for one container.
    fn with_synced_rules(fleet: &Fleet) -> Server<'_> {
        let server = Server::orchestrator(fleet);
        let hosts = [format!("{}.docker.owner.invalid", "a".repeat(32))];
        let marker = json!({ "id": "docker-sync.owner", "data": { "site": {}, "match": { "hosts": hosts } } });
        server.ok(&[
            "apply",
            &server.file(&format!("{marker}\n---\n{}", rule("docker-web", "synced"))),
        ]);

        if !fleet.nodes.is_empty() {
            fleet.all_equal(DEADLINE);
        }
        server
    }

    fn file(&self, text: &str) -> String {
        self.fleet.rules_file("input.yaml", text)
    }

    /// Returns the exit code, and all that the command prints.
    fn run(&self, words: &[&str]) -> (i32, String) {
        let output = run(&[words, &[&self.flag]].concat());
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), said)
    }

    fn ok(&self, words: &[&str]) -> String {
        ok(&[words, &[&self.flag]].concat())
    }

    fn ids(&self) -> Vec<String> {
        let rules: Vec<Value> =
            serde_json::from_str(&self.ok(&["rule", "list", "-o", "json"])).unwrap();
        rules.iter().map(|rule| rule["id"].as_str().unwrap().to_owned()).collect()
    }
}
