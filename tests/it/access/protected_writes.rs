//! Writes of protecting rules as users see them: a site in a rollout, and writes at a node.

use std::time::Duration;

use crate::harness::{Fleet, eventually, http, ok, run};

const SITE: &str = "id: office\ndata:\n  site: {}\n  filters:\n    - access: { deny: [{ path: { \
                    prefix: /admin } }] }\n";
const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
#[ignore = "slow"]
fn site_rollout_completes_despite_denied_requests() {
    let fleet = Fleet::start(2);
    let (file, url) = (fleet.rules_file("site.yaml", SITE), fleet.url());
    let stages = ["--rollout", "--stages", "node", "--stage-time", "1s"];
    ok(&[&["apply", "-f", &file, "--orchestrator", &url], &stages[..]].concat());
    eventually(TIMEOUT, "the site is in force at both nodes", || {
        let mut refusing = 0;
        for node in &fleet.nodes {
            http(node.traffic, "GET", "/", None)?;
            for _ in 0..3 {
                refusing += u32::from(http(node.traffic, "GET", "/admin", None)?.status == 403);
            }
        }
        (refusing == 6).then_some(())
    });
    let status = ok(&["rollout", "status", "--orchestrator", &url]);
    assert!(status.contains("completed"), "{status}");
}

#[test]
#[ignore = "slow"]
fn site_rollout_is_reverted_when_requests_fail() {
    let fleet = Fleet::start(2);
    let site =
        "id: broken\ndata: { site: {}, filters: [{ forwardAuth: { rule: absent, path: /a } }] }";
    let (file, url) = (fleet.rules_file("site.yaml", site), fleet.url());
    ok(&["apply", "-f", &file, "--orchestrator", &url, "--rollout", "--stages", "node"]);
    eventually(TIMEOUT, "the rollout is reverted", || {
        for node in fleet.nodes.iter().cycle().take(20) {
            http(node.traffic, "GET", "/", None)?;
        }
        let status = ok(&["rollout", "status", "--orchestrator", &url]);
        (status.contains("reverted") && status.contains("requests failed")).then_some(())
    });
}

#[test]
fn removing_access_control_warns_even_without_orchestrator() {
    let mut fleet = Fleet::start(1);
    let (file, node) =
        (fleet.rules_file("site.yaml", SITE), format!("http://{}", fleet.nodes[0].peer));
    let warnings = |arguments: &[&str]| {
        let output = run(&[arguments, &["--node", &node]].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let removed =
        "warning: office: this change removes access control from requests for every host";

    assert!(!warnings(&["apply", "-f", &file]).contains("warning: office"));
    assert!(warnings(&["rule", "delete", "office"]).contains(removed));

    fleet.orchestrator.take().unwrap().kill();
    assert!(!warnings(&["apply", "-f", &file]).contains("warning: office"));
    assert!(warnings(&["rule", "delete", "office"]).contains(removed));
}

#[test]
fn protection_with_new_field_warns_without_orchestrator() {
    let mut fleet = Fleet::start(1);
    let jwt = "jwt: { keysUrl: 'https://127.0.0.1:1', anyIssuer: true }";
    let site = format!("id: api\ndata: {{ site: {{}}, filters: [{{ {jwt} }}] }}");
    let file = fleet.rules_file("site.yaml", &site);
    let node = format!("http://{}", fleet.nodes[0].peer);
    fleet.orchestrator.take().unwrap().kill();

    let output = run(&["apply", "-f", &file, "--node", &node]);

    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8(output.stderr).unwrap().contains("no orchestrator has verified"));
}

#[test]
fn effective_config_inherits_settings_from_second_site() {
    let fleet = Fleet::start(1);
    let url = fleet.url();
    let second = format!("{SITE}    - compression: {{}}\n");
    for text in ["id: first\ndata: { site: {} }\n", &second] {
        ok(&["apply", "-f", &fleet.rules_file("site.yaml", text), "--orchestrator", &url]);
    }
    let shown = ok(&["rule", "get", "demo", "--effective", "--orchestrator", &url]);
    assert!(shown.contains("/admin") && shown.contains("office"), "{shown}");
    assert!(shown.contains("compression"), "{shown}");
}
