//! The settings of servers: their environment variables, and what `--check` refuses.

use std::process::Output;

use crate::harness::binary;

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
