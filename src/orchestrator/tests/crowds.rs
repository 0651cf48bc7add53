//! Claims about much at once: ten thousand rules in a write, a thousand who watch.

use tonic::Code;
use tonic_types::StatusExt;
use tradewind_model::ledger::Ledger;
use tradewind_proto::v1::rule_service_client::RuleServiceClient;
use tradewind_proto::v1::rule_write::Kind;
use tradewind_proto::v1::{ApplyRulesRequest, RuleWrite, WatchRulesRequest};
use tradewind_test_support::sized;

use super::fixtures::{Node, channel, eventually, put, rule, rules, start};

#[tokio::test]
async fn applies_thousands_of_rules_in_one_commit() {
    let count = sized(2_000, 10_000);
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = rules(&orchestrator).await;
    let mut node = Node::join(&orchestrator, "n1", None).await;
    let write = |number: usize, expected_version| RuleWrite {
        kind: Some(Kind::Put(rule(&format!("rule-{number}"), 9001))),
        expected_version,
        version: None,
        ..Default::default()
    };

    let writes: Vec<RuleWrite> = (0..count).map(|number| write(number, None)).collect();
    let request = ApplyRulesRequest { writes, write_id: "all".into(), dry_run: false };
    let answer = client.apply_rules(request.clone()).await.unwrap().into_inner();
    assert_eq!((answer.results.len(), answer.position.unwrap().revision), (count, 1));

    node.reach(1).await;
    assert_eq!(node.ledger.as_ref().map(Ledger::live_count), Some(count));

    let again = client.apply_rules(request).await.unwrap().into_inner();
    assert_eq!(again, answer);

    let writes = (0..count).map(|number| write(number, Some(7))).collect();
    let stale = ApplyRulesRequest { writes, ..ApplyRulesRequest::default() };
    let refused = client.apply_rules(stale).await.unwrap_err();
    assert_eq!(refused.code(), Code::Aborted);
    assert!(refused.message().starts_with(&format!("{count} problems")), "{refused}");
    let shown = refused.get_error_details().bad_request().unwrap().field_violations.len();
    assert!(shown > 20 && refused.details().len() < 12 << 10, "{shown} shown");
    orchestrator.shutdown().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn thousand_slow_watchers_all_receive_latest_change() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut writer = rules(&orchestrator).await;

    let mut watchers = Vec::new();
    for _ in 0..8 {
        let mut client = RuleServiceClient::new(channel(&orchestrator).await);
        for _ in 0..128 {
            let watch = client.watch_rules(WatchRulesRequest::default()).await.unwrap();
            watchers.push(watch.into_inner());
        }
    }

    let mut late = rules(&orchestrator).await;
    let one_more = late.watch_rules(WatchRulesRequest::default()).await;
    assert_eq!(one_more.err().unwrap().code(), Code::ResourceExhausted);

    // Writes must not block, although no watcher is reading.
    let writes = sized(5, 50);
    for port in 9_000..9_000 + writes {
        writer.put_rule(put("a", port)).await.unwrap();
    }

    for watch in &mut watchers {
        let mut revision = 0;
        while revision < u64::from(writes) {
            let heard = eventually(watch.message()).await.unwrap().unwrap();
            let position = heard.position.unwrap().revision;
            assert!(position > revision, "what is heard only rises");
            revision = position;
        }
    }

    watchers.clear();
    let another = eventually(async {
        loop {
            if let Ok(watch) = late.watch_rules(WatchRulesRequest::default()).await {
                return watch;
            }
            tokio::task::yield_now().await;
        }
    });
    drop(another.await);
    orchestrator.shutdown().await;
}
