//! Unsafe rules as users see them: `validate` on an export of 0.7.0, and writes with and without an
//! orchestrator.

use crate::harness::{Fleet, ok, run};

const EXPORT: &str = "tests/data/released/export-252f2f4c.yaml";
const BACKOFFICE: &str = "{ id: backoffice, data: { match: { hosts: ['*.shop.example'], any: [{ \
                          path: { prefix: /admin } }] }, filters: [{ basicAuth: { usersFile: a } \
                          }], respond: {} } }";
const ACME: &str = "{ id: acme, data: { match: { hosts: [acme.shop.example] }, targets: ['http://127.0.0.1:9'] } }";

/// The standard error of a command that must fail.
fn refusal(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(!output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn validate_lists_unsafe_and_changing_rules_of_export() {
    let said = refusal(&["validate", &format!("{}/{EXPORT}", env!("CARGO_MANIFEST_DIR"))]);

    let (warnings, errors) = said.split_once("error: ").unwrap();
    for expected in [
        "api: /data/filters/0/jwt: narrow_match: has no audience",
        "api: after the upgrade, it matches `onlyFor` against each item",
        "api-hooks: after the upgrade, it removes the client's header x-user",
        "news-team: after the upgrade, it applies `compression`",
    ] {
        assert!(warnings.contains(expected), "{expected}\n{said}");
    }
    for expected in [
        "has no issuer",
        "`match` of rule api-beta reads the header x-user",
        "sites news-platform and news-team both have `timeouts.request`",
        "rule acme serves /admin of acme.shop.example without the authentication of rule backoffice",
    ] {
        assert!(errors.contains(expected), "{expected}\n{said}");
    }
    assert!(!said.contains("plain"), "{said}");
}

#[test]
fn export_with_unsafe_rules_can_be_restored_only_to_empty_fleet() {
    let fleet = Fleet::start(0);
    let url = fleet.url();
    let export = format!("{}/{EXPORT}", env!("CARGO_MANIFEST_DIR"));
    let apply = ["apply", &export, "--orchestrator", &url];
    assert!(refusal(&apply).contains("has no issuer"));

    ok(&["rule", "delete", "demo", "--orchestrator", &url]);

    assert!(ok(&apply).contains("backoffice"));
}

#[test]
fn node_refuses_unsafe_write_with_and_without_orchestrator() {
    let mut fleet = Fleet::start(1);
    let node = format!("http://{}", fleet.nodes[0].peer);
    let acme = fleet.rules_file("acme.yaml", ACME);
    ok(&["apply", &fleet.rules_file("backoffice.yaml", BACKOFFICE), "--node", &node]);

    let forwarded = refusal(&["apply", &acme, "--node", &node]);
    fleet.orchestrator.take().unwrap().kill();
    let alone = refusal(&["apply", &acme, "--node", &node]);

    for said in [forwarded, alone] {
        assert!(said.contains("rule acme serves /admin"), "{said}");
    }
}

#[test]
fn rollback_and_rename_are_not_refused() {
    let fleet = Fleet::start(0);
    let url = fleet.url();
    let at_fleet = |arguments: &[&str]| ok(&[arguments, &["--orchestrator", &url]].concat());
    at_fleet(&["apply", &fleet.rules_file("acme.yaml", ACME)]);
    at_fleet(&["rule", "delete", "acme"]);
    at_fleet(&["apply", &fleet.rules_file("backoffice.yaml", BACKOFFICE)]);

    at_fleet(&["rule", "rollback", "acme"]);
    at_fleet(&["rule", "rename", "acme", "tenant"]);

    assert!(at_fleet(&["get", "tenant"]).contains("acme.shop.example"));
}
