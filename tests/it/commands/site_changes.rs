//! What `diff`, `apply` and `rule rollback` say about sites and protection before and after a change.

use std::slice;

use serde_json::{Value, json};

use crate::harness::{Fleet, run};

/// An orchestrator without nodes.
struct Rules(Fleet);

impl Rules {
    fn start() -> Rules {
        let mut fleet = Fleet::prepare(1, None);
        fleet.start_orchestrator();
        Rules(fleet)
    }

    /// The exit code and all output of a command.
    fn run(&self, arguments: &[&str]) -> (i32, String) {
        let output = run(&[arguments, &["--orchestrator", &self.0.url()]].concat());
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    fn with_file(&self, arguments: &[&str], rules: &[Value]) -> (i32, String) {
        let file = self.0.rules_file("rules.json", &json!(rules).to_string());
        self.run(&[arguments, &["-f", &file]].concat())
    }

    fn apply(&self, rules: &[Value]) -> String {
        let (code, text) = self.with_file(&["apply"], rules);
        assert_eq!(code, 0, "{text}");
        text
    }
}

fn rule(id: &str, hosts: &[&str]) -> Value {
    let mut data = json!({ "targets": [{ "url": "http://127.0.0.1:9" }] });
    if !hosts.is_empty() {
        data["match"] = json!({ "hosts": hosts });
    }
    json!({ "id": id, "data": data })
}

fn protected(mut rule: Value) -> Value {
    rule["data"]["filters"] =
        json!([{ "access": { "allow": [{ "clientAddress": ["10.0.0.0/8"] }] } }]);
    rule
}

fn site(hosts: &[&str]) -> Value {
    let mut site = protected(rule("office", hosts));
    site["data"].as_object_mut().unwrap().remove("targets");
    site["data"]["site"] = json!({});
    site
}

#[test]
fn diff_and_apply_list_rules_affected_by_site() {
    let rules = Rules::start();
    rules.apply(&[rule("blog", &["blog.example"]), rule("shop", &["shop.example"])]);

    for (hosts, said) in [
        (
            &[][..],
            "site office has no hosts, so it affects every host and all 2 rules (blog, shop)\n",
        ),
        (
            &["shop.example"],
            "site office affects shop.example and 1 of 2 rules (shop); previously every",
        ),
        (
            &["shop.exmaple"],
            "site office affects shop.exmaple and no rules; previously shop.example",
        ),
    ] {
        for command in [&["diff"][..], &["apply", "--dry-run"], &["apply"]] {
            let (_, text) = rules.with_file(command, &[site(hosts)]);
            assert!(text.contains(said), "{command:?}: {text}");
            let is_warned = text.contains("warning: office: this site does not apply to any rule");
            assert_eq!(is_warned, hosts == ["shop.exmaple"], "{command:?}: {text}");
        }
        assert!(!rules.apply(&[site(hosts)]).contains("affect"), "it is unchanged");
    }

    let together = [site(&["wiki.example"]), rule("wiki", &["wiki.example"])];
    let (_, text) = rules.with_file(&["diff", "-o", "json"], &together);
    let shown: Value =
        serde_json::Deserializer::from_str(&text).into_iter().next().unwrap().unwrap();
    let affects = json!({ "hosts": ["wiki.example"], "rules": ["wiki"] });
    assert_eq!(shown["differences"][0]["affects"], affects, "{text}");

    rules.apply(&together);
    let (_, text) = rules.with_file(&["diff", "--prune"], &together[1..]);
    assert!(text.contains("site office no longer affects wiki.example and 1 of 3 rules"), "{text}");
}

#[test]
#[ignore = "slow"]
fn diff_and_apply_both_warn_about_removed_protection() {
    let open = rule("shop", &["shop.example"]);
    let locked = protected(open.clone());
    let mut passing = rule("tls", &["shop.example"]);
    passing["data"]["targets"] = json!(["https://127.0.0.1:9"]);
    passing["data"]["filters"] = json!([{ "passthrough": {} }]);
    for (before, after, count) in [
        (&locked, &passing, 1),
        (&passing, &locked, 1),
        (&locked, &open, 1),
        (&open, &locked, 0),
        (&open, &passing, 0),
    ] {
        let rules = Rules::start();
        rules.apply(slice::from_ref(before));
        let [of_diff, of_apply] = ["diff", "apply"].map(|command| {
            let (_, text) = rules.with_file(&[command], slice::from_ref(after));
            let warnings =
                text.lines().filter(|it| it.starts_with("warning") && it.contains("access"));
            Vec::from_iter(warnings.map(str::to_owned))
        });
        assert_eq!((of_diff.len(), of_diff), (count, of_apply), "{before} {after}");
    }
}

#[test]
fn diff_reports_port_conflicts_between_tcp_rules() {
    let tcp = |id: &str, port: &str| {
        let data = json!({
            "match": { "ports": [port] },
            "filters": [{ "tcp": {} }],
            "targets": ["tcp://127.0.0.1:9"],
        });
        json!({ "id": id, "data": data })
    };
    let rules = Rules::start();
    rules.apply(&[tcp("git", "ssh")]);

    let first = rules.0.rules_file("first.json", &tcp("orders", "db").to_string());
    for (port, conflicts) in [("ssh", true), ("db", true), ("smtp", false)] {
        let (_, text) = rules.with_file(&["diff", "-f", &first], &[tcp("other", port)]);
        assert_eq!(text.contains("cannot share port"), conflicts, "{text}");
    }

    for hosts in [&[][..], &["shop.example"]] {
        let (_, text) = rules.with_file(&["diff"], &[site(hosts)]);
        assert_eq!(text.contains("(git)"), hosts.is_empty(), "{text}");
    }
}

#[test]
fn removing_host_from_site_warns_only_if_still_served() {
    let rules = Rules::start();
    let (both, one) = (&["a.example", "b.example"], &["a.example"]);
    rules.apply(&[site(both), rule("shop", both)]);
    let (_, alone) = rules.with_file(&["apply", "--dry-run"], &[site(one)]);
    assert!(alone.contains("removes access control from requests for b.example"), "{alone}");
    let with_fallback = [site(one), rule("shop", one), rule("fallback", &[])];
    assert!(rules.with_file(&["apply", "--dry-run"], &with_fallback).1.contains("removes"));
    let together = rules.apply(&[site(one), rule("shop", one)]);
    assert!(!together.contains("warning"), "{together}");
}

#[test]
fn shadowing_protected_rule_is_reported_as_error() {
    let rules = Rules::start();
    let hosts = &["shop.example"];
    rules.apply(&[rule("old", hosts)]);
    assert!(rules.apply(&[rule("new", hosts)]).contains("never matches"));
    let problems = || rules.run(&["check"]).1;
    assert!(problems().contains("warning: rule new never matches"), "{}", problems());

    let (code, text) = rules.with_file(&["apply"], &[protected(rule("new", hosts))]);
    assert_eq!(code, 3, "{text}");
    assert!(
        text.contains("new: shadowed by rule old, which does not enforce access control"),
        "{text}"
    );
    let (code, text) = rules.run(&["check"]);
    assert_eq!(code, 3, "{text}");
    assert!(
        text.contains("without its access control") && !text.contains("warning: rule new"),
        "{text}"
    );

    rules.apply(&[protected(rule("old", hosts)), protected(rule("new", hosts))]);
    assert!(problems().contains("warning: rule new never matches"), "{}", problems());
}

#[test]
fn rollback_of_new_rule_suggests_delete_command() {
    let rules = Rules::start();
    rules.apply(&[site(&[])]);
    let (code, text) = rules.run(&["rule", "rollback", "office"]);
    assert_eq!((code, rules.run(&["get", "office"]).0), (1, 0), "{text}");
    let command = text.split_once("next: tradewind ").unwrap().1;
    let deleted = run(&command.split_whitespace().collect::<Vec<_>>());
    assert!(deleted.status.success(), "{deleted:?}");
    assert_ne!(rules.run(&["get", "office"]).0, 0);
}

#[test]
fn non_interactive_rollback_deletes_recreated_rule() {
    let rules = Rules::start();
    rules.apply(&[rule("shop", &["shop.example"])]);
    assert_eq!(rules.run(&["rule", "delete", "shop"]).0, 0);
    rules.apply(&[rule("shop", &["store.example"])]);
    let (code, text) = rules.run(&["rule", "rollback", "shop"]);
    assert_eq!(code, 0, "{text}");
    assert_ne!(rules.run(&["get", "shop"]).0, 0);
    let (code, text) = rules.run(&["rule", "rollback", "shop", "--to", "1"]);
    assert!(code == 0 && !text.contains("affect"), "{text}");
}

#[test]
fn rollback_lists_rules_affected_by_restored_site() {
    let rules = Rules::start();
    rules.apply(&[site(&[]), rule("shop", &["shop.example"])]);
    assert_eq!(rules.run(&["rule", "delete", "office"]).0, 0);
    let (code, text) = rules.run(&["rule", "rollback", "office"]);
    let said = "site office has no hosts, so it affects every host and 1 of 1 rule (shop)";
    assert!(code == 0 && text.contains(said), "{text}");
}

#[test]
fn empty_retry_list_is_rejected_with_its_remedy() {
    let rules = Rules::start();
    for (key, remedy) in [("methods", "methods: [GET]"), ("grpcStatuses", "attempts: 1")] {
        let mut payments = rule("pay", &["shop.example"]);
        payments["data"]["retry"] = json!({ key: [] });

        let (code, text) = rules.with_file(&["apply"], &[payments]);

        assert_ne!(code, 0, "{text}");
        assert!(text.contains(remedy), "{text}");
    }
}
