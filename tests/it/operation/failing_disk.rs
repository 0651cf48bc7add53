//! Commands and HTTP endpoints report a change that could not be stored as an error.
//!
//! A write is made to fail by a directory in the place of its file, or by a file size limit.

use std::fs;

use crate::harness::{DEADLINE, Fleet, binary, eventually, http, isolated, run};

/// Runs a command, and asserts that it fails because its change was not stored.
fn assert_not_stored(line: &str) {
    let output = run(&Vec::from_iter(line.split(' ')));
    let error = String::from_utf8_lossy(&output.stderr);

    assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
    assert!(error.contains("has taken effect, but it was not stored"), "{line}: {error}");
}

#[test]
fn unstored_silence_is_error_for_command_and_dashboard() {
    let mut fleet = Fleet::prepare(0, None);
    fleet.start_orchestrator();
    let obstacle = fleet.orchestrator_data().join("problems.json.new");
    eventually(DEADLINE, "the orchestrator has started", || {
        http(fleet.http, "GET", "/readyz", None).filter(|it| it.status == 200)?;
        fs::create_dir(&obstacle).ok()
    });

    assert_not_stored(&format!("silence add clock -m known --orchestrator {}", fleet.url()));
    let removal = "/v1/silences?scope=problem&name=clock&durationMs=0";
    let response = http(fleet.http, "POST", removal, None).unwrap();

    assert_eq!(response.status, 507);
    assert_eq!(response.json()["code"], "applied_not_stored");
}

#[test]
fn purge_at_node_fails_only_if_no_disk_stores_it() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let journal = node.data.join("purges.log");
    let purge = format!("purge http://shop.example.com/a --node http://{}", node.peer);
    let succeeds = || run(&Vec::from_iter(purge.split(' '))).status.success();

    fs::create_dir(fleet.orchestrator_data().join("purges.log")).unwrap();
    eventually(DEADLINE, "the node stores the purge itself", || succeeds().then_some(()));
    fs::remove_file(&journal).unwrap();
    fs::create_dir(&journal).unwrap();

    assert_not_stored(&purge);
    assert_eq!(node.status().unwrap()["diskFailing"], true);

    fs::remove_dir(&journal).unwrap();
    eventually(DEADLINE, "it heals", || (node.status()?["diskFailing"] == false).then_some(()));
    assert!(fs::metadata(&journal).unwrap().len() > 0);
}

#[test]
fn drain_is_reported_as_kept_only_once_stored() {
    let fleet = Fleet::start(1);
    let node = &fleet.nodes[0];
    let obstacle = node.data.join("drained.new");
    fs::create_dir(&obstacle).unwrap();

    assert_not_stored(&format!("drain n1 --keep --node http://{}", node.peer));
    assert_not_stored(&format!("drain n1 --keep --orchestrator {}", fleet.url()));
    let status = node.status().unwrap();
    assert_eq!(status["draining"], true);
    assert_eq!(status["drainKept"], false);

    fs::remove_dir(&obstacle).unwrap();
    eventually(DEADLINE, "it is kept", || (node.status()?["drainKept"] == true).then_some(()));
    assert!(node.data.join("drained").exists());
}

#[test]
fn failed_token_write_leaves_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("token");
    let mut command = isolated("sh");
    command.arg("-c").arg("trap '' XFSZ; ulimit -f 0; exec \"$0\" token --out \"$1\"");

    let output = command.arg(binary().get_program()).arg(&path).output().unwrap();

    assert!(String::from_utf8_lossy(&output.stderr).contains("failed to write"), "{output:?}");
    assert!(!path.exists());
}
