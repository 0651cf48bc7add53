//! Scenarios as text: commands, and the trace that follows from them.
//!
//! Each file under tests/data/scenarios has blocks of a command, `----`, and what it shows.
//! `UPDATE_EXPECT=1` rewrites them; commit the difference only when you can explain it.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::record::Body;
use tradewind_replication::effects::{Event, Expected, OverrideWrite};
use tradewind_test_support::repository_path;

use super::simulation::{MS, Options, SimulatedFleet};

struct ScriptRunner {
    sim: SimulatedFleet,
    /// Events shown so far, per node.
    shown: Vec<usize>,
}

fn run_command(runner: &mut Option<ScriptRunner>, command: &str) -> String {
    let words: Vec<&str> = command.split_whitespace().collect();
    if let ["fleet", rest @ ..] = words.as_slice() {
        *runner = Some(begin(rest));
        return "ok\n".to_string();
    }
    let runner = runner.as_mut().expect("a scenario begins with `fleet`");
    let sim = &mut runner.sim;
    match words.as_slice() {
        ["put", id, body] => position(sim.put(id, body)),
        ["retire", id] => position(sim.retire(id)),
        ["run", ms] => {
            sim.run(MS * ms.parse::<u32>().unwrap());
            runner.events()
        }
        ["orchestrator", "down"] => {
            sim.set_authority(false);
            "ok\n".to_string()
        }
        ["orchestrator", "up"] => {
            sim.set_authority(true);
            "ok\n".to_string()
        }
        ["silence", node] => {
            sim.faults.black_holes.insert(number(node));
            "ok\n".to_string()
        }
        ["cut", a, b] => {
            sim.faults.cuts.insert((number(a), number(b)));
            sim.faults.cuts.insert((number(b), number(a)));
            "ok\n".to_string()
        }
        ["heal"] => {
            sim.faults = super::simulation::Faults::default();
            "ok\n".to_string()
        }
        ["crash", node] => {
            sim.crash(number(node));
            "ok\n".to_string()
        }
        ["wipe", node] => {
            sim.wipe(number(node));
            "ok\n".to_string()
        }
        ["start", node] => {
            sim.start(number(node));
            "ok\n".to_string()
        }
        ["write", node, id, body] => {
            let body = match *body {
                "-" => Body::Retired,
                text => Body::Live(bytes::Bytes::copy_from_slice(text.as_bytes())),
            };
            let id = RuleId::parse(id).unwrap();
            let write = OverrideWrite {
                id,
                body,
                version: None,
                expected: Expected::Anything,
                requires: Vec::new(),
            };
            let ticket = sim.write_at(number(node), vec![write]);
            sim.run(MS * 5);
            format!("{:?}\n", sim.answers.get(&ticket))
        }
        ["show"] => runner.table(),
        other => panic!("no such command: {other:?}"),
    }
}

fn begin(words: &[&str]) -> ScriptRunner {
    let mut options = Options { nodes: 3, cities: 1, ..Options::default() };
    for word in words {
        let (name, value) = word.split_once('=').unwrap();
        match name {
            "nodes" => options.nodes = value.parse().unwrap(),
            "cities" => options.cities = value.parse().unwrap(),
            "orchestrators" => options.orchestrators = value.parse().unwrap(),
            other => panic!("no such option: {other}"),
        }
    }
    let nodes = options.nodes;
    let mut sim = SimulatedFleet::new(options, 7);
    sim.start_all();
    ScriptRunner { sim, shown: vec![0; nodes] }
}

fn number(node: &str) -> usize {
    node.strip_prefix('n').unwrap().parse().unwrap()
}

fn position(at: tradewind_model::ledger::head::Position) -> String {
    format!("epoch {} revision {}\n", at.epoch, at.revision)
}

impl ScriptRunner {
    /// What the nodes had to tell, apart from who their neighbours are.
    fn events(&mut self) -> String {
        let mut out = String::new();
        for (index, node) in self.sim.nodes.iter().enumerate() {
            for (_, event) in &node.told[self.shown[index]..] {
                let line = match event {
                    Event::NeighbourUp(_) | Event::NeighbourDown(_) => continue,
                    Event::Applied { position, rules, path, replaced } => format!(
                        "applied revision {} by {}: {rules} rules{}",
                        position.revision,
                        path.as_str(),
                        if *replaced { ", whole" } else { "" }
                    ),
                    Event::Feed(state) => format!("feed {}", state.as_str()),
                    Event::OverrideTaken(id, version, node) => {
                        format!("override {id} {version} of {node}")
                    }
                    Event::OverrideVoid(id, version) => format!("void {id} {version}"),
                    Event::Refused { reason, .. } => format!("refused {reason}"),
                    Event::Alarm(_) => "alarm".to_string(),
                    Event::Trusted(_, source) => format!("trusts {source:?}"),
                };
                writeln!(out, "n{index} {line}").unwrap();
            }
            self.shown[index] = node.told.len();
        }
        if out.is_empty() { "quiet\n".to_string() } else { out }
    }

    fn table(&self) -> String {
        let mut out = String::new();
        for (index, node) in self.sim.nodes.iter().enumerate() {
            let Some(engine) = &node.engine else {
                writeln!(out, "n{index} down").unwrap();
                continue;
            };
            let status = engine.status(self.sim.now);
            let at = status.accepted.map_or("-".to_string(), |at| at.revision.to_string());
            write!(out, "n{index} {} revision {at}:", status.feed.as_str()).unwrap();
            for id in status.rule_set.ids() {
                let rule = status.rule_set.effective(&id).unwrap();
                let body = rule
                    .body
                    .data()
                    .map_or("retired".into(), |data| String::from_utf8_lossy(data).into_owned());
                write!(out, " {id}={}@{body}", rule.version).unwrap();
            }
            out.push('\n');
        }
        out
    }
}

fn play(path: &Path) {
    let text = std::fs::read_to_string(path).unwrap();
    let mut runner = None;
    let mut played = String::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        if line.trim().is_empty() || line.starts_with('#') {
            played.push_str(line);
            played.push('\n');
            continue;
        }
        played.push_str(line);
        played.push_str("\n----\n");
        if lines.peek() == Some(&"----") {
            lines.next();
            while lines.peek().is_some_and(|line| !line.is_empty()) {
                lines.next();
            }
        }
        played.push_str(&run_command(&mut runner, line));
    }
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(path, &played).unwrap();
    } else {
        assert_eq!(played, text, "{} (UPDATE_EXPECT=1 rewrites it)", path.display());
    }
}

#[test]
fn scripted_fleet_scenarios_match_expected_traces() {
    let root = repository_path("tests/data/scenarios");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 4, "the scenarios are there");
    for file in files {
        println!("{}", file.display());
        play(&file);
    }
}
