//! Changes that take effect on a failing disk are reported as not stored, and are stored later.
//!
//! A write is made to fail by a directory in the place of its file.

use std::fs;
use std::time::Duration;

use tradewind_model::protocol::exchange::FromNode;
use tradewind_model::protocol::follow::Report;
use tradewind_model::samples;
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::fleet_service_client::FleetServiceClient;
use tradewind_proto::v1::problem_service_client::ProblemServiceClient;
use tradewind_proto::v1::purge_service_client::PurgeServiceClient;

use super::fixtures::{Node, channel, eventually, start};
use crate::Orchestrator;
use crate::on_call::state::OnCall;
use crate::service::status::is_not_stored;

/// Waits until `check` reports a disk problem that names `file`, or until it no longer does.
async fn wait_for_check(orchestrator: &Orchestrator, file: &str, is_reported: bool) {
    let mut fleet = FleetServiceClient::new(channel(orchestrator).await);
    let is_about_file = |problem: &proto::Problem| {
        problem.id.starts_with(ProblemKind::DiskFull.as_str()) && problem.text.contains(file)
    };

    eventually(async {
        loop {
            let listed = fleet.list_nodes(proto::ListNodesRequest::default()).await.unwrap();
            if listed.get_ref().problems.iter().any(is_about_file) == is_reported {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

fn silence(duration_ms: u64) -> proto::SetSilenceRequest {
    proto::SetSilenceRequest {
        scope: "problem".to_owned(),
        name: "clock".to_owned(),
        duration_ms,
        reason: "known".to_owned(),
        author: "anna".to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unstored_silence_applies_fails_and_is_stored_later() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = ProblemServiceClient::new(channel(&orchestrator).await);
    let obstacle = home.path().join("problems.json.new");
    let now = || orchestrator.shared().clock.wall().0;

    // Add the silence, and then remove it.
    for (duration_ms, count) in [(3_600_000, 1), (0, 0)] {
        eventually(async {
            // A periodic save may be using this name.
            while fs::create_dir(&obstacle).is_err() {
                tokio::task::yield_now().await;
            }
        })
        .await;

        let status = client.set_silence(silence(duration_ms)).await.unwrap_err();

        assert!(is_not_stored(&status), "{status}");
        assert_eq!(orchestrator.shared().on_call.silences(now()).len(), count);
        wait_for_check(&orchestrator, "problems.json", true).await;

        fs::remove_dir(&obstacle).unwrap();
        wait_for_check(&orchestrator, "problems.json", false).await;
        assert_eq!(OnCall::open(home.path(), None).silences(now()).len(), count);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unstored_purge_applies_fails_and_is_stored_later() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut client = PurgeServiceClient::new(channel(&orchestrator).await);
    let obstacle = home.path().join("purges.log");
    fs::create_dir(&obstacle).unwrap();

    let urls = vec!["http://shop.example.com/a".to_owned()];
    let request = proto::PurgeRequest { urls, ..proto::PurgeRequest::default() };
    let status = client.purge(request).await.unwrap_err();

    assert!(is_not_stored(&status), "{status}");
    assert_eq!(orchestrator.shared().purges.logs().recent(10).len(), 1);
    wait_for_check(&orchestrator, "purges.log", true).await;

    fs::remove_dir(&obstacle).unwrap();
    wait_for_check(&orchestrator, "purges.log", false).await;
    drop(client);
    orchestrator.shutdown().await;

    let restarted = start(home.path()).await;
    assert_eq!(restarted.shared().purges.logs().recent(10).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn undrain_fails_while_node_would_restart_drained() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let node = Node::join(&orchestrator, "fra1", None).await;
    let report = Report {
        accepted: None,
        active: None,
        draining: false,
        keeps_drain: Some(true),
        alarm: "read-only file system".to_owned(),
        ..samples::report(1)
    };
    node.say(&FromNode::Report(Box::new(report))).await;

    let request =
        proto::SetDrainingRequest { node: "fra1".to_owned(), draining: false, keep: false };
    let mut fleet = FleetServiceClient::new(channel(&orchestrator).await);
    let status = fleet.set_draining(request).await.unwrap_err();

    assert!(is_not_stored(&status), "{status}");
    assert!(status.message().contains("read-only file system"), "{status}");
}
