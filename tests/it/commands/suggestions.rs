//! Suggested commands work in a real shell whose current fleet is another one.

use std::path::Path;

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::{DEADLINE, Fleet, eventually, isolated, ok, run};

/// A file name with characters that a shell interprets.
const AWKWARD_FILE: &str = "-it's $HOME; *.yaml";

#[test]
fn apply_suggested_by_diff_reaches_compared_fleet() {
    let staging = Fleet::start(1);
    let production = Fleet::start(0);
    let shell = Shell::with_current_fleet(&production.url());
    shell.write(AWKWARD_FILE, "id: shop\ndata: { respond: {} }\n");
    let url = staging.url();

    for diff in [
        format!("tradewind diff --orchestrator {url}"),
        format!("TRADEWIND_ORCHESTRATOR={url} tradewind diff"),
        format!("tradewind diff --node http://{}", staging.nodes[0].peer),
        format!("tradewind diff --node {} --orchestrator {url}", staging.nodes[0].name),
    ] {
        let apply = shell.suggestion(&format!("{diff} -- *.yaml"));
        let said = shell.run(&apply);

        assert!(has_rule(&staging, "shop"), "{apply}: {said}");
        assert!(!has_rule(&production, "shop"), "{apply}");
        ok(&["rule", "delete", "shop", "--wait", "--orchestrator", &url]);
    }
}

#[test]
fn suggestion_survives_switch_to_another_saved_fleet() {
    let staging = Fleet::start(0);
    let production = Fleet::start(0);
    let shell = Shell::with_current_fleet("");
    shell.write("shop.yaml", "id: shop\ndata: { respond: {} }\n");
    shell.run(&format!("tradewind fleet add staging --orchestrator {}", staging.url()));
    shell.run(&format!("tradewind fleet add production --orchestrator {}", production.url()));

    let apply =
        shell.suggestion("tradewind fleet use staging >/dev/null; tradewind diff shop.yaml");
    shell.run(&format!("tradewind fleet use production; {apply}"));

    assert!(has_rule(&staging, "shop"), "{apply}");
    assert!(!has_rule(&production, "shop"), "{apply}");
}

#[test]
fn next_step_of_problem_reaches_checked_fleet() {
    let staging = Fleet::start(1);
    let production = Fleet::start(1);
    let shell = Shell::with_current_fleet(&production.url());
    let region = staging.nodes[0].status().unwrap()["region"].as_str().unwrap().to_owned();
    let drain = format!("tradewind.drain.{region}");
    for fleet in [&staging, &production] {
        ok(&["drain", "--region", &region, "--force", "--orchestrator", &fleet.url()]);
    }
    let check = format!("tradewind check --orchestrator {}", staging.url());

    let undrain = eventually(DEADLINE, "the drain is reported", || {
        let report: Value =
            serde_json::from_str(&shell.run(&format!("{check} -o json 2>/dev/null"))).ok()?;
        let problem =
            report["details"].as_array()?.iter().find(|it| it["kind"] == "region_drained")?;
        Some(problem["command"].as_str()?.to_owned())
    });
    assert!(shell.run(&check).contains(&undrain), "the text suggests the same command");
    shell.run(&undrain);

    assert!(!has_rule(&staging, &drain), "{undrain}");
    assert!(has_rule(&production, &drain), "{undrain}");
}

#[test]
fn suggested_import_overwrites_no_file() {
    let shell = Shell::with_current_fleet("");
    let traefik = "http:\n  routers:\n    shop: { rule: 'Host(`shop.example`)', service: shop }\n  \
                   services:\n    shop: { loadBalancer: { servers: [{ url: 'http://127.0.0.1:9' }] } }\n";
    let existing = ["rules.yaml", "rules-2.yaml", "my proxy.yaml"];
    for name in existing {
        shell.write(name, traefik);
    }

    let advice = shell.suggestion("tradewind validate 'my proxy.yaml'");
    shell.run(advice.split_once("run: ").unwrap().1);

    for name in existing {
        assert_eq!(std::fs::read_to_string(shell.directory.path().join(name)).unwrap(), traefik);
    }
    assert!(shell.run("tradewind validate rules-3.yaml").contains("valid"), "{advice}");
}

fn has_rule(fleet: &Fleet, id: &str) -> bool {
    run(&["get", id, "--orchestrator", &fleet.url()]).status.success()
}

/// A shell with its own working and home directory.
struct Shell {
    directory: TempDir,
    fleet: String,
}

impl Shell {
    fn with_current_fleet(url: &str) -> Shell {
        Shell { directory: tempfile::tempdir().unwrap(), fleet: url.to_owned() }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.directory.path().join(name), text).unwrap();
    }

    /// Runs a line, and returns its standard output and standard error.
    fn run(&self, line: &str) -> String {
        let programs = Path::new(env!("CARGO_BIN_EXE_tradewind")).parent().unwrap();
        let mut shell = isolated("/bin/sh");
        shell.args(["-c", line]).current_dir(self.directory.path());
        shell.env("PATH", programs).env("HOME", self.directory.path());

        let output = shell.env("TRADEWIND_ORCHESTRATOR", &self.fleet).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// Runs a line that fails, and returns its next step.
    fn suggestion(&self, line: &str) -> String {
        let said = self.run(line);
        let next = said.lines().find_map(|line| line.strip_prefix("next: "));
        next.unwrap_or_else(|| panic!("{line}: {said}")).to_owned()
    }
}
