//! Rule history records the author and reason of each change; rename, prune and rollback.

use serde_json::Value;

use crate::harness::{DEADLINE, Fleet, binary, eventually, http_with, ok, respond_rule, run};

/// Commands against the orchestrator of a fleet.
struct Commands(String);

impl Commands {
    fn of(fleet: &Fleet) -> Commands {
        Commands(fleet.url())
    }

    fn ok(&self, words: &[&str]) -> String {
        ok(&[words, &["--orchestrator", &self.0]].concat())
    }

    fn json(&self, words: &[&str]) -> Value {
        let text = self.ok(&[words, &["-o", "json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("not JSON ({error}): {text}"))
    }
}

fn rule(name: &str, body: &str) -> String {
    let data = respond_rule(name)
        .replace(&format!("\"body\":\"{name}\""), &format!("\"body\":\"{body}\""));
    format!("{{\"id\":\"{name}\",{}", &data[1..])
}

#[test]
fn rule_history_records_author_and_message() {
    let mut fleet = Fleet::start(1);
    let commands = Commands::of(&fleet);
    let file = fleet.rules_file("one.yaml", &rule("one", "first"));
    let message = "new pool in fra: 100 % „schneller“\n\nwith a body";
    commands.ok(&["apply", "-f", &file, "--author", "zoë@büro", "-m", message]);
    let node = &fleet.nodes[0];
    let headers = [("x-tradewind-author", "ci"), ("X-Tradewind-Message", "through a node")];
    let body = respond_rule("second");
    let written = http_with(node.peer, "POST", "/v1/configuration/one", &headers, Some(&body));
    assert_eq!(written.unwrap().json()["through"], "orchestrator");
    let by_variable = binary()
        .args(["rule", "delete", "one", "--message", "not used", "--orchestrator", &fleet.url()])
        .env("TRADEWIND_AUTHOR", "variable")
        .output()
        .unwrap();
    assert!(by_variable.status.success());
    commands.ok(&["rule", "rollback", "one", "-m", "still used"]);

    let said = |version: &Value| {
        let text = |key: &str| version[key].as_str().unwrap_or_default().to_string();
        (text("author"), text("message"))
    };
    let pair = |author: &str, message: &str| (author.to_string(), message.to_string());
    // The store keeps it.
    fleet.orchestrator.take().unwrap().terminate();
    fleet.start_orchestrator();
    let history = commands.json(&["rule", "history", "one"]);
    let history: Vec<_> = history.as_array().unwrap().iter().map(said).collect();
    assert_eq!(
        history[1..],
        [pair("variable", "not used"), pair("ci", "through a node"), pair("zoë@büro", message),]
    );
    assert_eq!(history[0].1, "still used");
    assert!(history[0].0.contains('@'), "the login and the machine: {history:?}");
    let table = commands.ok(&["rule", "history", "one"]);
    assert!(table.contains("new pool in fra: 100 % „schneller“\n"), "{table}");
}

#[test]
fn history_lists_changes_across_all_rules() {
    let mut fleet = Fleet::start(0);
    let commands = Commands::of(&fleet);
    let both = format!("{}\n---\n{}", rule("one", "1"), rule("two", "1"));
    let file = fleet.rules_file("rules.yaml", &both);
    commands.ok(&["apply", "-f", &file, "--author", "anna", "-m", "both"]);
    commands.ok(&["apply", "-f", &file, "-m", "changes nothing"]);
    commands.ok(&["rule", "delete", "one", "--author", "ben"]);

    let changes = commands.json(&["rule", "history"]);
    assert_eq!(changes.as_array().unwrap().len(), 3, "with the first rule: {changes}");
    assert_eq!(changes[0]["author"], "ben");
    assert_eq!(changes[0]["rules"], serde_json::json!([{ "id": "one", "from": 1, "to": null }]));
    assert_eq!((&changes[1]["message"], &changes[1]["rulesTotal"]), (&"both".into(), &2.into()));

    fleet.orchestrator.take().unwrap().terminate();
    fleet.start_orchestrator();
    assert_eq!(commands.json(&["rule", "history"]), changes, "also after a restart");
    let table = commands.ok(&["rule", "history"]);
    assert!(table.contains("one deleted") && table.contains("two v1 (new)"), "{table}");
}

#[test]
fn history_attributes_offline_write_to_node() {
    let mut fleet = Fleet::start(1);
    fleet.orchestrator.take().unwrap().terminate();
    let written = eventually(DEADLINE, "the node writes itself", || {
        let body = respond_rule("by-hand");
        let node = fleet.nodes[0].peer;
        let answer = http_with(node, "POST", "/v1/configuration/by-hand", &[], Some(&body))?;
        (answer.status == 200).then(|| answer.json())
    });
    assert_eq!(written["through"], "override");
    fleet.start_orchestrator();
    let commands = Commands::of(&fleet);
    let change = eventually(DEADLINE, "the rule is adopted", || {
        let changes = commands.json(&["rule", "history"]);
        changes.get(0).filter(|change| change["rules"][0]["id"] == "by-hand").cloned()
    });
    assert_eq!(change["author"], "n1", "{change}");
    assert_eq!(
        run(&["rule", "history", "none", "--orchestrator", &fleet.url()]).status.code(),
        Some(1)
    );
}

#[test]
fn renamed_rule_keeps_its_precedence() {
    let fleet = Fleet::start(1);
    let commands = Commands::of(&fleet);
    // Both match the same requests: the older one serves.
    let older = fleet.rules_file("older.yaml", &rule("one", "older"));
    let younger = fleet.rules_file(
        "younger.yaml",
        &rule("one", "younger").replace("{\"id\":\"one\"", "{\"id\":\"other\""),
    );
    commands.ok(&["apply", "-f", &older]);
    commands.ok(&["apply", "-f", &younger, "--wait=all"]);

    let renamed = commands.json(&["rule", "rename", "one", "shop-one"]);
    assert_eq!(renamed["rules"][0]["outcome"], "written");
    assert_eq!(renamed["rules"][1]["outcome"], "retired");

    let reached = || commands.json(&["propagation"])["reached"] == 1;
    eventually(DEADLINE, "it is in force", || reached().then_some(()));
    let served = http_with(fleet.nodes[0].traffic, "GET", "/one", &[], None).unwrap();
    assert_eq!(served.body, "older");
    let history = commands.json(&["rule", "history", "shop-one"]);
    assert_eq!(history[0]["message"], "renamed from one");

    let taken = run(&["rule", "rename", "other", "shop-one", "--orchestrator", &fleet.url()]);
    let said = String::from_utf8_lossy(&taken.stderr).into_owned();
    assert!(taken.status.code() == Some(1) && said.contains("the current version is v1"), "{said}");
    let kept = commands.json(&["get", "other"]);
    assert_eq!(kept["version"], 1, "all or nothing");
}

#[test]
fn prune_requires_confirmation_before_deleting_rules() {
    let fleet = Fleet::start(0);
    let commands = Commands::of(&fleet);
    let all = ["a-1", "a-2", "b-1"].map(|name| rule(name, "x")).join("\n---\n");
    commands.ok(&["apply", "-f", &fleet.rules_file("all.yaml", &all)]);
    let file = fleet.rules_file("some.yaml", &rule("a-1", "changed"));
    let url = fleet.url();
    let with = |command: &str, more: &[&str]| {
        let words = [command, "-f", &file, "--prune", "--orchestrator", &url];
        let output = run(&[&words, more].concat());
        let said = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&said).into_owned())
    };
    let ids = || {
        let rules = commands.json(&["rule", "list"]);
        let ids = rules.as_array().unwrap().iter().map(|rule| rule["id"].as_str().unwrap());
        ids.map(str::to_string).collect::<Vec<_>>()
    };

    let (code, said) = with("diff", &["--prefix", "a-"]);
    assert!(code == Some(3) && said.contains("- a-2 (v1, not in the rule files)"), "{said}");
    assert!(!said.contains("b-1"), "{said}");
    assert!(said.contains(&format!("tradewind apply -f {file} --prune --prefix a-")), "{said}");

    let (code, said) = with("apply", &[]);
    assert!(
        code == Some(2) && said.contains("Delete 3 rules?") && said.contains("--yes"),
        "{said}"
    );

    let (code, said) = with("apply", &["--dry-run"]);
    assert!(code == Some(0) && said.contains("would be deleted"), "{said}");
    assert!(said.contains("body: changed"), "{said}");
    assert_eq!(ids(), ["a-1", "a-2", "b-1", "demo"], "nothing has changed");

    let (code, said) = with("apply", &["--prefix", "a-", "--yes"]);
    assert!(code == Some(0) && said.contains("retired"), "{said}");
    assert_eq!(ids(), ["a-1", "b-1", "demo"]);
}

#[test]
fn prune_refuses_to_delete_rule_of_skipped_file() {
    let fleet = Fleet::start(0);
    let commands = Commands::of(&fleet);
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().to_str().unwrap();
    let moved = directory.path().join("shop/web.yaml");
    std::fs::create_dir(directory.path().join("shop")).unwrap();
    std::fs::write(directory.path().join("blog.yaml"), rule("blog", "first")).unwrap();
    std::fs::write(&moved, rule("shop", "first")).unwrap();
    commands.ok(&["apply", folder, "--recursive", "--prune", "--yes"]);
    std::fs::write(directory.path().join("blog.yaml"), rule("blog", "second")).unwrap();
    let prune = |words: &[&str]| {
        let output = run(&[words, &[folder, "--prune", "--orchestrator", &commands.0]].concat());
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };

    for words in [&["apply", "--yes"][..], &["apply", "--dry-run"], &["diff"]] {
        let (code, errors) = prune(words);

        assert_eq!(code, Some(78), "{errors}");
        assert!(errors.contains(moved.to_str().unwrap()), "{errors}");
    }
    assert_eq!(commands.json(&["get", "shop"])["version"], 1);
    assert_eq!(commands.json(&["get", "blog"])["version"], 1);

    // Once the rule is deleted deliberately, its file is only a warning.
    commands.ok(&["rule", "delete", "shop"]);
    let (code, errors) = prune(&["apply", "--yes"]);
    assert_eq!(code, Some(0), "{errors}");
    assert!(errors.contains("warning: skipped the rules in"), "{errors}");
}

#[test]
fn rollback_reverts_commit_or_restores_revision() {
    let fleet = Fleet::start(0);
    let commands = Commands::of(&fleet);
    let apply = |rules: &[(&str, &str)]| {
        let rules: Vec<String> = rules.iter().map(|(name, body)| rule(name, body)).collect();
        let file = fleet.rules_file("rules.yaml", &rules.join("\n---\n"));
        commands.json(&["apply", "-f", &file])["revision"].to_string()
    };
    let bodies = || {
        let rules = commands.json(&["rule", "list"]);
        let rules = rules.as_array().unwrap().iter().filter(|rule| rule["id"] != "demo");
        let body = |rule: &Value| format!("{}={}", rule["id"], rule["data"]["respond"]["body"]);
        rules.map(body).collect::<Vec<_>>().join(" ").replace('"', "")
    };

    let first = apply(&[("one", "1"), ("two", "1")]);
    let second = apply(&[("new", "1"), ("one", "2")]);
    let url = fleet.url();
    let rollback = |more: &[&str]| {
        let output = run(&[&["rollback", "--orchestrator", &url], more].concat());
        let said = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&said).into_owned())
    };

    let (code, said) = rollback(&[&second, "--dry-run"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("- new (v1") && said.contains("+   body: \"1\""), "{said}");

    let (code, said) = rollback(&[&second]);
    assert!(code == Some(2) && said.contains("--yes"), "{said}");
    assert_eq!(bodies(), "new=1 one=2 two=1", "nothing has changed");

    assert_eq!(rollback(&[&second, "--yes"]).0, Some(0));
    assert_eq!(bodies(), "one=1 two=1");

    let (code, said) = rollback(&[&second, "--yes"]);
    assert!(code == Some(1) && said.contains("have changed again"), "{said}");
    let (code, said) = rollback(&["--to", "99", "--yes"]);
    assert!(code == Some(1) && said.contains("the latest revision is"), "{said}");

    assert_eq!(rollback(&["--to", &second, "--prefix", "o", "--yes"]).0, Some(0));
    assert_eq!(bodies(), "one=2 two=1");

    apply(&[("two", "2")]);
    assert_eq!(rollback(&["--to", &first, "--yes"]).0, Some(0));
    assert_eq!(bodies(), "one=1 two=1");
}

#[test]
fn swapped_networks_appear_in_every_preview() {
    let fleet = Fleet::start(0);
    let commands = Commands::of(&fleet);
    let file = |name: &str, allowed: &str, denied: &str| {
        let access = format!(
            "{{ allow: [{{ clientAddress: [{allowed}] }}], deny: [{{ clientAddress: [{denied}] }}] }}"
        );
        let data =
            format!("match: {{ hosts: [a] }}, respond: {{}}, filters: [{{ access: {access} }}]");
        fleet.rules_file(name, &format!("id: admin\ndata: {{ {data} }}\n"))
    };
    let first = file("first.yaml", "10.1.0.0/16", "10.2.0.0/16");
    let swapped = file("swapped.yaml", "10.2.0.0/16", "10.1.0.0/16");
    commands.ok(&["apply", &first]);

    let diff = run(&["diff", &swapped, "--orchestrator", &fleet.url()]).stdout;
    let dry_run = commands.ok(&["apply", &swapped, "--dry-run"]);
    let revision = commands.json(&["apply", &swapped])["revision"].to_string();
    let rollback = commands.ok(&["rollback", &revision, "--dry-run"]);

    for preview in [String::from_utf8(diff).unwrap(), dry_run, rollback] {
        let has_network = |mark: &str| {
            let mut changed = preview.lines().filter(|line| line.starts_with(mark));
            changed.any(|line| line.contains("/16"))
        };
        assert!(has_network("  - "), "{preview}");
        assert!(has_network("  + "), "{preview}");
        assert!(preview.contains("allow:") && preview.contains("deny:"), "{preview}");
    }
}
