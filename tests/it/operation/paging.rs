//! The journal, silences and `--notify` of a real orchestrator, and planned restarts of targets.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::SeqCst;

use serde_json::{Value, json};

use super::incident::OnCall;
use super::telemetry::export;
use crate::harness::{DEADLINE, Fleet, eventually, http, run};
use crate::target::{response, serve};

#[test]
fn webhook_retries_error_and_silence_survives_restart() {
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    receiver.set_nonblocking(true).unwrap();
    let hook = format!("http://{}/hooks/hush?key=hush", receiver.local_addr().unwrap());
    let mut fleet = Fleet::prepare(0, None);
    fleet.start_orchestrator_with(&["--notify", &hook]);
    let url = fleet.url();
    let command = |line: &str, code: i32| {
        let output = run(&Vec::from_iter(line.split(' ').chain(["--orchestrator", &url])));
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let rule = |id| json!({ "id": id, "data": { "match": { "hosts": [id] }, "targets": [{ "pool": id }] } });
    let file = fleet.rules_file("rules.json", &json!([rule("shop"), rule("blog")]).to_string());
    command(&format!("apply -f {file}"), 0);
    command("silence add --rule blog -m moving", 0);
    assert!(command("silence add --rule bolg -m moving", 1).contains("rule bolg not found"));
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(export(&receiver, 404).contains("\"test\":true")));
        assert!(command("notify test", 1).contains("responded with 404"));
    });

    export(&receiver, 500);
    let posted = export(&receiver, 200);
    assert!(posted.starts_with("POST /hooks/hush?key=hush "), "{posted}");
    assert!(posted.contains("\"id\":\"no_targets:shop\"") && !posted.contains("blog"), "{posted}");
    let orchestrator = fleet.orchestrator.take().unwrap();
    orchestrator.logs("responded with 500");
    assert!(orchestrator.log().contains("no_targets:shop") && !orchestrator.log().contains("hush"));

    command("rule delete shop", 0);
    orchestrator.terminate();
    fleet.start_orchestrator();
    assert!(command("check", 3).contains(": moving"));
    assert_eq!(command("check --rule shop", 0), "rule shop has no errors\n");
    let past = command("check --since 1h --rule shop", 3);
    assert!(past.contains("error no_targets:shop") && !past.contains("blog"), "{past}");
    command("silence remove --rule blog", 0);
    let left: Value = serde_json::from_str(&command("silence list -o json", 0)).unwrap();
    assert_eq!(left, json!({ "silences": [] }));
}

#[test]
#[ignore = "slow"]
fn check_warns_on_planned_restart_but_fails_on_crash() {
    let fleet = Fleet::start(1);
    let status = Arc::new(AtomicU16::new(503));
    let current = status.clone();
    let servers = [
        serve(move |_| response(current.load(SeqCst), &[], "")),
        serve(|_| response(200, &[], "")),
    ];
    let rule = json!({ "id": "shop", "data": {
        "match": { "hosts": ["shop"] },
        "targets": servers.map(|at| json!({ "url": format!("http://{at}") })),
        "health": { "active": { "path": "/ready", "interval": "1s", "timeout": "1s" } },
    } });
    let on_call =
        OnCall(|arguments: &[&str]| run(&[arguments, &["--orchestrator", &fleet.url()]].concat()));
    assert!(
        on_call.0(&["apply", "-f", &fleet.rules_file("shop.json", &rule.to_string())])
            .status
            .success()
    );
    assert_eq!(on_call.wait_for_problem("target_out_of_service", &[]).severity, "warning");
    status.store(200, SeqCst);
    on_call.wait_until_healthy();
    status.store(500, SeqCst);
    on_call.wait_for_problem("target_unreachable", &["status 500"]);
}

#[test]
fn check_reports_missing_role_for_rule_only() {
    let fleet = Fleet::start(1);
    let status = Arc::new(AtomicU16::new(500));
    let current = status.clone();
    let promoted = serve(move |_| response(current.load(SeqCst), &[], ""));
    let replica = serve(|_| response(500, &[], ""));

    let targets = [promoted, replica].map(|at| format!("http://{at}"));
    let check =
        json!({ "path": "/primary", "interval": "1s", "selectsRole": true, "exclusive": true });
    let rule = json!({ "id": "db", "data": {
        "match": { "hosts": ["db"] },
        "targets": targets,
        "health": { "active": check },
    } });
    let file = fleet.rules_file("db.json", &rule.to_string());
    let on_call =
        OnCall(|arguments: &[&str]| run(&[arguments, &["--orchestrator", &fleet.url()]].concat()));
    assert!(on_call.0(&["apply", "-f", &file]).status.success());
    on_call.wait_for_problem("role_vacant", &["db: no target has the role"]);
    assert_eq!(on_call.problems().len(), 1);

    status.store(200, SeqCst);
    on_call.wait_until_healthy();
    let targets = eventually(DEADLINE, "the node reports the holder", || {
        let targets = String::from_utf8(on_call.0(&["targets"]).stdout).unwrap();
        targets.contains("holds the role").then_some(targets)
    });
    let holders = Vec::from_iter(targets.lines().filter(|line| line.contains("holds the role")));
    assert_eq!(holders.len(), 1, "{targets}");
    assert!(holders[0].contains(&promoted.to_string()), "{targets}");

    let metrics = http(fleet.nodes[0].peer, "GET", "/metrics", None).unwrap().body;
    for (target, value) in [(promoted, 1), (replica, 0)] {
        let line =
            format!("tradewind_target_role{{rule=\"db\",target=\"http://{target}\"}} {value}");
        assert!(metrics.contains(&line), "{line}");
    }
}
