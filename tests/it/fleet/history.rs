//! `rule history --since` and `/v1/changes` reach as far back as the stored versions do.

use serde_json::Value;

use crate::harness::{Fleet, http, ok};

#[test]
fn history_paginates_all_retained_commits() {
    let mut fleet = Fleet::start(1);
    // 21 versions of 11 rules, of which 20 each are stored.
    for commit in 0..21 * 11 {
        let (id, body) =
            (commit % 11, format!(r#"{{"data":{{"respond":{{"body":"{commit}"}}}}}}"#));
        let path = format!("/v1/configuration/rule-{id}");
        assert_eq!(http(fleet.nodes[0].peer, "POST", &path, Some(&body)).unwrap().status / 100, 2);
    }
    fleet.orchestrator.take().unwrap().terminate();
    fleet.start_orchestrator();
    let url = fleet.url();
    let history = |more: &[&str]| -> Vec<Value> {
        let command = ["rule", "history", "-o", "json", "--orchestrator", &url];
        serde_json::from_str(&ok(&[&command, more].concat())).unwrap()
    };
    let revisions = |all: &[Value]| -> Vec<u64> {
        all.iter().map(|commit| commit["revision"].as_u64().unwrap()).collect()
    };
    let all = history(&["--since", "all"]);
    assert_eq!(revisions(&all), (13..=232).rev().chain([1]).collect::<Vec<_>>());
    assert_eq!(
        (&all[219]["rules"][0]["from"], &all[220]["rules"][0]["from"]),
        (&1.into(), &0.into())
    );
    assert_eq!(history(&[]), all);
    assert_eq!(history(&["--since", "7d"]), all);
    assert!(history(&["--since", "2999-01-01"]).is_empty());
    assert!(history(&["rule-1", "--since", "2999-01-01"]).is_empty());
    assert_eq!(history(&["rule-1", "--since", "7d"]).len(), 20);

    let page =
        |query: &str| http(fleet.http, "GET", &format!("/v1/changes{query}"), None).unwrap().json();
    let last = page(&format!("?before={}", page("")["next"]));
    assert_eq!(revisions(last["changes"].as_array().unwrap()), revisions(&all[200..]));
    assert_eq!(last["next"], Value::Null);
}
