//! Deployments from CI: what `apply`, `rollback` and `--check` keep, show and refuse.

mod settings;

use crate::harness::{DEADLINE, Fleet, RulesNode, http, ok, run};

const SHOP: &str = "id: shop\ndata: { match: { hosts: [shop.test] }, respond: {} }\n";

fn stderr(arguments: &[&str]) -> String {
    String::from_utf8(run(arguments).stderr).unwrap()
}

#[test]
fn prune_and_rollback_leave_maintenance_alone() {
    let fleet = Fleet::start(1);
    let url = fleet.url();
    let with = |words: &[&str]| ok(&[words, &["--orchestrator", &url]].concat());
    let is_closed = || with(&["maintenance", "list"]).contains("shop.test");
    let file = fleet.rules_file("shop.yaml", SHOP);
    with(&["apply", &file]);
    with(&["maintenance", "on", "shop.test"]);

    with(&["apply", &file, "--prune", "--yes"]);
    with(&["rollback", "--to", "1", "--yes"]);
    assert!(is_closed());

    with(&["maintenance", "off", "shop.test"]);
    with(&["rollback", "--to", "2", "--yes"]);
    assert!(!is_closed(), "the rollback has revived the maintenance");
}

#[test]
fn diff_and_apply_show_new_traffic_shares() {
    let fleet = Fleet::start(0);
    let targets = "['http://127.0.0.1:1', { url: 'http://127.0.0.1:2', weight: 10 }]";
    let file = fleet.rules_file("a.yaml", &format!("id: a\ndata: {{ targets: {targets} }}"));
    let url = fleet.url();
    let share = "91 % to http://127.0.0.1:2";

    let diff = run(&["diff", &file, "--orchestrator", &url]).stdout;
    assert!(String::from_utf8(diff).unwrap().contains(share));
    assert!(stderr(&["apply", &file, "--orchestrator", &url]).contains(share));
    assert!(!stderr(&["apply", &file, "--orchestrator", &url]).contains(share), "nothing changes");
}

#[test]
fn check_validates_settings_without_starting() {
    let directory = tempfile::tempdir().unwrap();
    let (data, file) = (directory.path().join("data"), directory.path().join("settings.toml"));
    for (role, own) in [("node", "id = 'a'"), ("orchestrator", ""), ("serve", "to = ':3000'")] {
        let check = |more: &str| {
            std::fs::write(&file, format!("data = {data:?}\n{own}\n{more}")).unwrap();
            run(&[role, "--config", file.to_str().unwrap(), "--check"])
        };

        assert_eq!(check("").stdout, b"the settings are valid\n", "{role}");
        for wrong in [
            "lisen = 1",
            "token-file = '/missing'",
            "rules = '/missing'",
            "check = true",
            "target-ca = '/dev/null'",
            "listen = '192.0.2.1:80'",
            "grpc-listen = '127.0.0.1:7401'",
        ] {
            assert!(!check(wrong).status.success(), "{role}: {wrong}");
        }
        assert!(!data.exists(), "{role}");
    }
}

#[test]
fn explain_shows_the_last_error_of_a_target() {
    let node =
        RulesNode::serving("a", "id: a\ndata: { targets: ['http://127.0.0.1:1'] }", DEADLINE);
    assert_eq!(http(node.traffic, "GET", "/", None).unwrap().status, 502);

    let peer = format!("http://{}", node.peer);
    let text = ok(&["explain", "http://a.test/", "--node", &peer]);
    assert!(text.contains("last error of http://127.0.0.1:1: it refuses connections"), "{text}");
}
