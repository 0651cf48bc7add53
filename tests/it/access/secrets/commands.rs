//! Runs each command that asks a fleet; `--help` says which commands there are.

use std::io::Read;
use std::process::Stdio;

use serde_json::json;

use super::Searcher;
use super::planted::Planted;
use crate::harness::{Running, ok};

/// `FILE` has the rule `wiki` without its password, and `NODE` is the peer port of a node. Writes get
/// arguments with which they fail or change nothing, because the secrets have to stay in place.
const COMMANDS: &[&str] = &[
    "apply -f FILE --dry-run",
    "apply -f FILE --dry-run --prune --yes",
    "apply -f FILE --dry-run --node NODE",
    "diff -f FILE --prune",
    "diff -f FILE --node NODE",
    "explain http://wiki.wiki.example/",
    "explain http://overlay.wiki.example/ --node NODE",
    "get site",
    "rule get wiki",
    "rule get wiki --version 1",
    "rule get wiki --effective",
    "rule get wiki --node NODE",
    "rule list",
    "rule list --node NODE",
    "rule delete wiki --if-version 99",
    "rule rename wiki site",
    "rule history",
    "rule history wiki",
    "rule history deleted",
    "rule rollback wiki --to 99",
    "rule archived",
    "rule restore merged --number 99",
    "rule discard merged --number 99",
    "rule conflicts",
    "rollback --to 3 --dry-run",
    "rollout status",
    "rollout pause absent",
    "rollout resume absent",
    "rollout abort absent",
    "maintenance on absent.example",
    "maintenance off absent.example",
    "maintenance list",
    "certificate add absent.example",
    "certificate list",
    "certificate put absent.pem",
    "certificate renew absent.example",
    "certificate remove absent.example",
    "purge --list",
    "purge --list --node NODE",
    "status",
    "status --node NODE",
    "propagation wiki",
    "latency --node NODE",
    "neighbours fra2",
    "check",
    "check --node NODE",
    "check --since 1h",
    "silence add --rule absent -m why",
    "silence remove absent",
    "silence list",
    "notify test",
    "targets",
    "top",
    "top --node NODE",
    "drain absent",
    "undrain absent",
    "forget absent",
    "revoke absent",
    "tokens",
    "keys",
    "keys retire --yes",
];

/// Commands that keep running, each with a string that it must print.
const STREAMS: [(&str, &str); 2] =
    [("rule watch", "watched.wiki.example"), ("tap --node NODE", "wiki.wiki.example")];

/// Servers, whose logs are searched; commands that read nothing of a fleet's rules and clients; and
/// `sync`, which reads them like `rule list` and prints only their ids.
const OTHERS: &[&str] = &[
    "demo",
    "serve",
    "orchestrator",
    "node",
    "bench",
    "validate",
    "schema",
    "import",
    "sync",
    "token",
    "join-token",
    "login",
    "logout",
    "fleet",
    "keys rotate",
    "password",
    "healthcheck",
    "completion",
    "version",
];

/// Fails for a command that is in none of the lists above.
pub fn assert_all_are_listed() {
    let mut commands = subcommands(&[]);
    assert!(commands.len() > 30, "the commands were not found: {commands:?}");
    while let Some(command) = commands.pop() {
        if OTHERS.contains(&command.as_str()) {
            continue;
        }
        let words: Vec<&str> = command.split(' ').collect();
        let below = subcommands(&words);
        let mut lines = COMMANDS.iter().chain(STREAMS.iter().map(|(line, _)| line));
        let is_listed = lines.any(|line| format!("{line} ").starts_with(&format!("{command} ")));
        assert!(
            is_listed,
            "say here how `tradewind {command}` is run, so that it shows what it has"
        );
        commands.extend(below.iter().map(|name| format!("{command} {name}")));
    }
}

fn subcommands(command: &[&str]) -> Vec<String> {
    let help = ok(&[command, &["-h"]].concat());
    let rows = help.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  "));
    let is_name = |name: &str| name.starts_with(char::is_lowercase) && !name.contains(' ');
    rows.filter(|(name, _)| is_name(name)).map(|(name, _)| name.to_owned()).collect()
}

/// Runs every command, even if the role is not allowed to. Returns those that keep running.
pub fn run_all(fleet: &Planted, searcher: &Searcher) -> Vec<Running> {
    let cluster = &fleet.cluster;
    let token = cluster.file(searcher.name, searcher.token.as_deref().unwrap());
    let data = json!({ "match": { "hosts": ["wiki.wiki.example"] }, "respond": {} });
    let file = cluster.file("open.json", &json!({ "id": "wiki", "data": data }).to_string());
    let command = |line: &str, format: &str| {
        let line = line.replace("FILE", &file).replace("NODE", &format!("http://{}", fleet.peer));
        let words = line.split(' ').chain(["--token-file", &token, "-o", format]);
        cluster.command(&words.collect::<Vec<_>>())
    };
    // A table shows a part of what JSON shows, so one role is enough for it.
    let formats = if searcher.name == "reader" { &["json", "table"][..] } else { &["json"] };
    for (line, format) in COMMANDS.iter().flat_map(|line| formats.iter().map(move |it| (line, it)))
    {
        let printed = command(line, format).output().unwrap();
        let said = String::from_utf8_lossy(&printed.stderr);
        assert!(!said.contains("Usage:"), "{line}: {said}");
        let output = searcher.output(format!("{line} -o {format}"), "");
        output.add(&printed.stdout);
        output.add(&printed.stderr);
    }
    let start = |(line, awaited): &(&str, &'static str)| {
        let mut command = command(line, "json");
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut stdout = child.stdout.take().unwrap();
        let output = searcher.output((*line).to_owned(), awaited);
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(read @ 1..) = stdout.read(&mut bytes) {
                output.add(&bytes[..read]);
            }
        });
        Running(child)
    };
    STREAMS.iter().map(start).collect()
}
