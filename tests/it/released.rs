//! A script written for the first release: its commands, flags and keys of JSON still work.

use std::process::Stdio;

use crate::harness::{Fleet, binary, isolated};

#[test]
fn script_for_first_release_runs_unchanged() {
    let fleet = Fleet::start(1);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/released/commands.sh");
    let expected = include_str!("../data/released/expected.txt");
    let home = tempfile::tempdir().unwrap();
    let mut command = isolated("sh");
    command.arg(script).current_dir(home.path()).stdin(Stdio::null());
    command.env("TRADEWIND", binary().get_program()).env("ORCHESTRATOR", fleet.url());
    let output = command.env("NODE", format!("http://{}", fleet.nodes[0].peer)).output().unwrap();
    let found = String::from_utf8(output.stdout).unwrap();

    assert_eq!(found.lines().count(), expected.lines().count(), "{found}");
    for (found, expected) in found.lines().zip(expected.lines()) {
        // Name and exit code are the same. There may be more keys than there were.
        let ((name, found), (same, expected)) =
            (found.split_once(": ").unwrap(), expected.split_once(": ").unwrap());
        assert_eq!(name, same);
        let [found, expected] =
            [found, expected].map(|line| line.split_whitespace().collect::<Vec<&str>>());
        assert_eq!(found[0], expected[0], "exit code of {name}");
        let missing: Vec<&&str> = expected.iter().filter(|key| !found.contains(key)).collect();
        assert!(missing.is_empty(), "{name} lacks {missing:?}");
    }
}
