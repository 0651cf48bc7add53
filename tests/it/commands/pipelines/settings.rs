//! The settings of servers: their environment variables, and what `--check` refuses.

use std::path::Path;
use std::process::{Command, Output};
use std::{assert_matches, fs};

use crate::harness::{DEADLINE, Fleet, Process, binary, free_ports, ok};

fn check_with(role: &str, variables: &[(&str, &str)]) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let mut command = binary();
    command.args([role, "--check", "--data", "data"]).current_dir(directory.path());
    command.env("TRADEWIND_ID", "a").envs(variables.iter().copied()).output().unwrap()
}

#[test]
fn servers_warn_about_unknown_variable_without_its_value() {
    for role in ["node", "orchestrator", "serve"] {
        let output = check_with(role, &[("TRADEWIND_TOKEN", "hunter2")]);

        let log = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{role}: {log}");
        assert_eq!(log.matches("unknown variable").count(), 1, "{role}: {log}");
        assert!(log.contains("TRADEWIND_TOKEN") && !log.contains("hunter2"), "{role}: {log}");
    }
}

#[test]
fn port_variable_applies_unless_kubernetes_has_set_it() {
    let link = ("TRADEWIND_PORT", "tcp://10.96.0.7:80");
    let taken = "ssh=127.0.0.1:8080";
    for (variables, is_valid) in [
        (&[link][..], true),
        (&[("TRADEWIND_PORT", taken)], false),
        (&[link, ("TRADEWIND_PORTS", taken)], false),
    ] {
        let output = check_with("node", variables);

        let log = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.success(), is_valid, "{variables:?}: {log}");
        assert_eq!(log.contains("already used by another flag"), !is_valid, "{log}");
    }
}

/// A server on free ports. `flags` overrule its variables, and `PORT` in them is its last port.
fn server(role: &str, flags: &str, directory: &Path) -> Command {
    let names = ["LISTEN", "GRPC_LISTEN", "HTTP_LISTEN", "PEER_LISTEN"];
    let ports = free_ports(names.len());
    let mut command = binary();
    for (name, address) in names.iter().zip(&ports) {
        command.env(format!("TRADEWIND_{name}"), address.to_string());
    }

    let flags = flags.replace("PORT", &ports[3].port().to_string());
    command.env("TRADEWIND_ID", "a").env("TRADEWIND_DATA", "data").current_dir(directory);
    command.arg(role).args(flags.split_whitespace());
    command
}

#[test]
fn check_refuses_what_a_start_refuses() {
    const RESERVED: &str = "id: serve\ndata: { respond: {} }";
    for (role, flags, cause) in [
        ("node", "--data file/below", "file/below"),
        ("node", "--data other", "store.redb"),
        ("node", "--hot-restart missing/socket", "--hot-restart"),
        ("node", "--hot-restart file", "socket"),
        ("node", "--port ssh=127.0.0.1:PORT", "127.0.0.1"),
        ("node", "--port ssh=192.0.2.1:22", "192.0.2.1"),
        ("node", "--listen :PORT", "listen"),
        ("orchestrator", "--data file", "file"),
        ("orchestrator", "--data other", "cluster.key"),
        ("orchestrator", "--keys corrupt", "cluster.key"),
        ("orchestrator", "--grpc-listen 0.0.0.0:PORT", "requires authentication"),
        ("orchestrator", "--acme https://127.0.0.1:1/", "requires --advertise"),
        ("orchestrator", "--store etcds://127.0.0.1:1/a --etcd-ca missing.pem", "missing.pem"),
        ("serve", "--data other", "cluster.key"),
        ("serve", "--to :1 --rules file", "reserved"),
        ("serve", "--relay-advertise 127.0.0.1:1", "--relay-listen"),
        ("serve", "--target-ca missing.pem", "missing.pem"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        for file in ["file", "other/store.redb", "corrupt/cluster.key"] {
            let path = directory.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, RESERVED).unwrap();
        }

        let checked = server(role, flags, directory.path()).arg("--check").output().unwrap();
        assert!(!directory.path().join("data").exists(), "{role} {flags}");
        let mut started = Process::of(server(role, flags, directory.path()));

        let said = String::from_utf8(checked.stderr).unwrap();
        assert!(!checked.status.success() && said.contains(cause), "{role} {flags}: {said}");
        assert_matches!(started.ended(DEADLINE), Some(1..), "{role} {flags}");
    }
}

#[test]
fn check_passes_next_to_running_orchestrator() {
    let fleet = Fleet::start(0);
    let data = fleet.orchestrator_data();
    let address = fleet.url().replace("http://", "");

    ok(&["orchestrator", "--check", "--data", data.to_str().unwrap(), "--grpc-listen", &address]);

    ok(&["status", "--orchestrator", &fleet.url()]);
}
