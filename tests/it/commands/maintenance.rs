//! A host in maintenance, as operators put it there and its clients see it.

use serde_json::Value;

use crate::harness::{DEADLINE, Fleet, HttpResponse, eventually, http_with, ok, run};

const RULES: &str = "id: api
data:
  match: { hosts: [shop.example.com], any: [{ path: { exact: /api }, methods: [GET] }] }
  respond: { body: api }
---
id: shop
data: { match: { hosts: [shop.example.com] }, respond: { body: shop } }
---
id: blog
data: { match: { hosts: ['*.example.com'] }, respond: { body: blog } }
";

#[test]
fn maintenance_mode_overrides_all_rules_for_host() {
    let fleet = Fleet::start(1);
    let url = fleet.url();
    let with = |words: &[&str]| ok(&[words, &["--orchestrator", &url]].concat());
    let json = |words: &[&str]| -> Value {
        serde_json::from_str(&with(&[words, &["-o", "json"]].concat())).unwrap()
    };
    with(&["apply", "-f", &fleet.rules_file("rules.yaml", RULES), "--wait=all"]);
    let node = &fleet.nodes[0];
    let get = |host: &str, path: &str| -> HttpResponse {
        http_with(node.traffic, "GET", path, &[("host", host)], None).expect("an answer")
    };
    let bodies = || {
        [("shop.example.com", "/api"), ("shop.example.com", "/"), ("b.example.com", "/")]
            .map(|(host, path)| get(host, path).body)
    };
    assert_eq!(bodies(), ["api", "shop", "blog"]);

    let page = fleet.rules_file("down.html", "<p>back soon</p>");
    let on = ["maintenance", "on", "shop.example.com", "--body-file", &page];
    with(&[&on[..], &["--retry-after", "10m", "--author", "anna", "-m", "new disks"]].concat());
    // It waits for the nodes.
    assert_eq!(bodies(), ["<p>back soon</p>", "<p>back soon</p>", "blog"]);
    let answer = get("shop.example.com", "/api");
    assert_eq!(answer.status, 503);
    let head = answer.head.to_ascii_lowercase();
    assert!(head.contains("retry-after: 600\r\n") && head.contains("text/html"), "{head}");
    let listed = json(&["maintenance", "list"]);
    let row = &listed[0];
    assert_eq!((&row["host"], &row["author"]), (&"shop.example.com".into(), &"anna".into()));
    assert!(with(&["maintenance", "list"]).contains("new disks"));
    assert!(with(&["check"]).contains("notice: shop.example.com is in maintenance"));
    let peer = format!("http://{}", node.peer);
    let explained = ok(&["explain", "http://shop.example.com/api", "--node", &peer]);
    assert!(explained.contains("in maintenance") && explained.contains("503"), "{explained}");

    with(&["maintenance", "on", "*.example.com", "*", "--status", "500", "--body", "all"]);
    assert_eq!(bodies(), ["<p>back soon</p>", "<p>back soon</p>", "all"], "the exact host first");
    assert_eq!(get("elsewhere.org", "/").status, 500);
    with(&["maintenance", "off", "*", "Shop.example.com", "*.example.com"]);
    assert_eq!(bodies(), ["api", "shop", "blog"]);
    let again = run(&["maintenance", "off", "shop.example.com", "--orchestrator", &url]);
    let said = String::from_utf8_lossy(&again.stderr).into_owned();
    assert!(again.status.code() == Some(1) && said.contains("is not in maintenance"), "{said}");
    let wrong = run(&["maintenance", "on", "http://shop.example.com/", "--orchestrator", &url]);
    assert_eq!(wrong.status.code(), Some(78), "{wrong:?}");
}

#[test]
fn ending_maintenance_for_one_host_leaves_others_unchanged() {
    let fleet = Fleet::start(1);
    let url = fleet.url();
    let with = |words: &[&str]| ok(&[words, &["--orchestrator", &url]].concat());
    let rule = "{ id: night, data: { match: { hosts: [a.org, b.org] }, maintenance: {} } }";
    with(&["apply", "-f", &fleet.rules_file("night.yaml", rule), "--wait=all"]);
    with(&["maintenance", "off", "a.org"]);
    let status = |host| {
        let answer = http_with(fleet.nodes[0].traffic, "GET", "/", &[("host", host)], None)?;
        Some(answer.status)
    };
    eventually(DEADLINE, "a.org serves", || (status("a.org")? == 200).then_some(()));
    assert_eq!(status("b.org"), Some(503));
}
