//! Rollouts at the orchestrator, with nodes that only report: stages, settings, and other writes.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::{RuleId, Version};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Body;
use tradewind_model::protocol::exchange::FromNode;
use tradewind_model::protocol::follow::RejectedRule;
use tradewind_model::reports::latencies::Latencies;
use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::reports::summary::{RolloutStats, TrafficSummary};
use tradewind_model::reports::traffic::{RequestStats, Requests};
use tradewind_model::rule::rollout::Rollout;
use tradewind_proto::v1 as proto;
use tradewind_proto::v1::rollout_service_client::RolloutServiceClient;
use tradewind_proto::v1::rule_write;
use tradewind_rules::documents::rollout_proto::rollout_of;

use super::fixtures::{Node, TEST_TIMEOUT, channel, eventually, put, rule, rules, start};
use crate::indexes::staged_rules::RuleInRollout;
use crate::rollouts::controller::{old_body, write};
use crate::{Orchestrator, OrchestratorOptions};

type Client = RolloutServiceClient<tonic::transport::Channel>;

async fn client(orchestrator: &Orchestrator) -> Client {
    RolloutServiceClient::new(channel(orchestrator).await)
}

fn staged(id: &str, port: u16) -> proto::StageRulesRequest {
    let kind = Some(rule_write::Kind::Put(rule(id, port)));
    let write = proto::RuleWrite { kind, ..proto::RuleWrite::default() };
    let apply = proto::ApplyRulesRequest { writes: vec![write], ..Default::default() };
    proto::StageRulesRequest { apply: Some(apply), ..Default::default() }
}

/// So many requests, of which some failed.
fn stats(answered: u64, failed: u64) -> RequestStats {
    let mut latencies = Latencies::default();
    latencies.add(Latencies::bucket(Duration::from_millis(10)), answered);
    RequestStats { requests: Requests { answered, failed }, latencies, ..RequestStats::default() }
}

impl Node {
    fn staged(&self, id: &str) -> Option<(Version, Rollout)> {
        let record = self.ledger.as_ref()?.record(&RuleId::parse(id)?)?.clone();
        Some((record.version, rollout_of(record.body.data()?)?))
    }

    /// Reports a rule's stats as a node in the current stage would.
    async fn report_traffic(&self, id: &str, answered: u64, failed: u64) {
        let rollouts = self.staged(id).map(|(version, rollout)| RolloutStats {
            rule: RuleId::parse(id).unwrap(),
            version,
            uses_new: rollout.includes(&self.id, "eu"),
            now: ObservedTraffic { stats: stats(answered, failed), ..Default::default() },
            before: ObservedTraffic { stats: stats(5_000, 5), ..Default::default() },
            waiting: 0,
        });
        let total = Requests { answered: 100, failed: 0 };
        let rollouts = rollouts.into_iter().collect();
        let summary = TrafficSummary { total, rollouts, ..Default::default() };
        self.say(&FromNode::Traffic(Box::new(summary))).await;
    }
}

/// Nodes whose summaries have arrived.
async fn nodes(orchestrator: &Orchestrator, count: usize) -> Vec<Node> {
    let mut nodes = Vec::new();
    for number in 0..count {
        let node = Node::join(orchestrator, &format!("n{number}"), None).await;
        node.report_traffic("shop", 0, 0).await;
        nodes.push(node);
    }
    eventually(async {
        while orchestrator.shared().fleet.members(&[]).len() < count {
            tokio::task::yield_now().await;
        }
    })
    .await;
    nodes
}

async fn state(client: &mut Client, name: &str) -> proto::RolloutStatus {
    let request = proto::ListRolloutsRequest { name: name.to_owned() };
    let mut found = client.list_rollouts(request).await.unwrap().into_inner().rollouts;
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn rolls_back_version_that_fails_on_canary_node() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut nodes = nodes(&orchestrator, 4).await;
    let mut rules = rules(&orchestrator).await;
    rules.put_rule(put("shop", 1)).await.unwrap();
    let mut client = client(&orchestrator).await;

    let started = client.stage_rules(staged("shop", 2)).await.unwrap().into_inner();
    assert_eq!(started.rules, ["shop"]);

    let mut users = 0;
    for node in &mut nodes {
        node.reach(2).await;
        let (_, rollout) = node.staged("shop").unwrap();
        let uses_new = rollout.includes(&node.id, "eu");
        users += usize::from(uses_new);
        node.report_traffic("shop", 200, if uses_new { 20 } else { 0 }).await;
    }
    assert_eq!(users, 1, "the first stage is one node");

    nodes[0].reach(3).await;
    assert_eq!(nodes[0].staged("shop"), None, "the old version is all there is");
    let stored = rules.get_rule(proto::GetRuleRequest { id: "shop".into() }).await.unwrap();
    let stored = stored.into_inner().rule.unwrap();
    assert_eq!((stored.rule, stored.version), (Some(rule("shop", 1)), 3));

    let ended = state(&mut client, &started.rollout).await;
    assert_eq!((ended.state.as_str(), &ended.rules[..]), ("reverted", &["shop".to_owned()][..]));
    let why = "shop: 10.0 % of 200 requests failed at 1 node; 0.1 % of 5000 before the rollout";
    assert_eq!(ended.detail, why);
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_completes_after_orchestrator_restart() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let first = nodes(&orchestrator, 2).await;
    let mut rules_client = rules(&orchestrator).await;
    rules_client.put_rule(put("shop", 1)).await.unwrap();

    let request = proto::StageRulesRequest { stages: vec!["node".into()], ..staged("shop", 2) };
    let mut service = client(&orchestrator).await;
    let rollout = service.stage_rules(request).await.unwrap().into_inner().rollout;
    assert_eq!(state(&mut service, &rollout).await.state, "running");
    drop((first, service, rules_client));
    orchestrator.shutdown().await;

    // The restarted orchestrator resumes from its store and from the next reports.
    let orchestrator = start(home.path()).await;
    let mut nodes = nodes(&orchestrator, 2).await;
    let mut service = client(&orchestrator).await;
    assert_eq!(state(&mut service, "shop").await.id, rollout);

    let completed = async {
        while nodes[0].revision() < 3 {
            for node in &mut nodes {
                node.report_traffic("shop", 2_000, 2).await;
                node.next().await.unwrap();
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, completed).await.unwrap();

    let mut rules_client = rules(&orchestrator).await;
    let stored = rules_client.get_rule(proto::GetRuleRequest { id: "shop".into() }).await.unwrap();
    let stored = stored.into_inner().rule.unwrap();
    assert_eq!((stored.rule, stored.rollout), (Some(rule("shop", 2)), None));
    assert_eq!(state(&mut service, &rollout).await.state, "completed");
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_can_be_superseded_paused_or_aborted() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let _nodes = nodes(&orchestrator, 2).await;
    let mut rules = rules(&orchestrator).await;
    let mut service = client(&orchestrator).await;
    rules.put_rule(put("shop", 1)).await.unwrap();

    let started = service.stage_rules(staged("shop", 2)).await.unwrap().into_inner();
    let again = service.stage_rules(staged("shop", 2)).await.unwrap().into_inner();
    let outcome = |answer: &proto::StageRulesResponse| {
        let result = &answer.applied.as_ref().unwrap().results[0];
        (result.outcome.clone(), result.ended_rollout)
    };
    assert_eq!(outcome(&again), ("unchanged".to_owned(), false), "the same again");

    let other = service.stage_rules(staged("shop", 3)).await.unwrap().into_inner();
    assert_eq!(outcome(&other), ("written".to_owned(), true), "another version begins anew");
    assert_ne!(started.rollout, other.rollout);
    let stored = rules.get_rule(proto::GetRuleRequest { id: "shop".into() }).await.unwrap();
    assert_eq!(stored.into_inner().rule.unwrap().rule, Some(rule("shop", 1)), "still the old one");

    let plain = rules.put_rule(put("shop", 4)).await.unwrap().into_inner().result.unwrap();
    assert!(plain.ended_rollout && plain.outcome == "written");
    let none = service.list_rollouts(proto::ListRolloutsRequest::default()).await.unwrap();
    assert!(none.into_inner().rollouts.is_empty());

    service.stage_rules(staged("shop", 5)).await.unwrap();
    let act =
        |action: &str| proto::ControlRolloutRequest { name: "shop".into(), action: action.into() };
    service.control_rollout(act("pause")).await.unwrap();
    assert_eq!(state(&mut service, "shop").await.state, "paused");
    service.control_rollout(act("resume")).await.unwrap();
    assert_eq!(state(&mut service, "shop").await.state, "running");
    assert!(service.control_rollout(act("stop")).await.is_err());
    service.control_rollout(act("abort")).await.unwrap();
    let stored = rules.get_rule(proto::GetRuleRequest { id: "shop".into() }).await.unwrap();
    assert_eq!(stored.into_inner().rule.unwrap().rule, Some(rule("shop", 4)));

    // Stages do not push other versions out of the history.
    let history = proto::GetRuleHistoryRequest { id: "shop".into(), ..Default::default() };
    let versions = rules.get_rule_history(history).await.unwrap().into_inner().versions;
    let numbers: Vec<u64> = versions.iter().map(|one| one.rule.as_ref().unwrap().version).collect();
    assert_eq!(numbers, [8, 7, 4, 3, 2, 1]);

    // A new rule has no old version to return to.
    service.stage_rules(staged("new", 1)).await.unwrap();
    let name =
        |action: &str| proto::ControlRolloutRequest { name: "new".into(), action: action.into() };
    service.control_rollout(name("abort")).await.unwrap();
    assert!(rules.get_rule(proto::GetRuleRequest { id: "new".into() }).await.is_err());
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn prefix_settings_select_rules_for_automatic_rollout() {
    let home = tempfile::tempdir().unwrap();
    let rollouts = vec!["shop-=node,fra".parse().unwrap(), "shop-test-=now".parse().unwrap()];
    let options = OrchestratorOptions { rollouts, ..OrchestratorOptions::local(home.path()) };
    let orchestrator = Orchestrator::start(options).await.unwrap();
    let mut service = client(&orchestrator).await;

    let writes = ["shop-a", "shop-test-a", "blog"].map(|id| {
        let kind = Some(rule_write::Kind::Put(rule(id, 1)));
        proto::RuleWrite { kind, ..proto::RuleWrite::default() }
    });
    let apply = proto::ApplyRulesRequest { writes: writes.to_vec(), ..Default::default() };
    let request =
        proto::StageRulesRequest { apply: Some(apply), by_prefix: true, ..Default::default() };

    let started = service.stage_rules(request).await.unwrap().into_inner();
    assert_eq!(started.rules, ["shop-a"]);
    let state = state(&mut service, "shop-a").await;
    assert_eq!(state.stages, ["node", "fra"]);
    assert_eq!(state.detail, "no connected node participates in rollouts");

    let ledger = orchestrator.shared().records.view().ledger.clone();
    let in_stages: BTreeMap<&str, bool> = ledger
        .records()
        .map(|record| (record.id.as_str(), rollout_of(record.body.data().unwrap()).is_some()))
        .collect();
    assert_eq!(
        in_stages,
        BTreeMap::from([("blog", false), ("shop-a", true), ("shop-test-a", false)])
    );
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolls_back_version_rejected_by_canary_node() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut nodes = nodes(&orchestrator, 3).await;
    let mut service = client(&orchestrator).await;
    rules(&orchestrator).await.put_rule(put("shop", 1)).await.unwrap();

    let rollout = service.stage_rules(staged("shop", 2)).await.unwrap().into_inner().rollout;

    for node in &mut nodes {
        node.reach(2).await;
        let (version, rollout) = node.staged("shop").unwrap();
        let rejected = RejectedRule {
            id: RuleId::parse("shop").unwrap(),
            version,
            why: "no such target".to_owned(),
        };
        // Rejections by nodes that run the old version are ignored.
        let (is_first, other) = (rollout.includes(&node.id, "eu"), "anything".to_owned());
        let why = if is_first { rejected.why.clone() } else { other };
        node.report_rejecting(vec![RejectedRule { why, ..rejected }]).await;
    }
    nodes[0].reach(3).await;

    let ended = state(&mut service, &rollout).await;
    assert_eq!(ended.state, "reverted");
    assert!(ended.detail.starts_with("shop cannot be activated at n"), "{}", ended.detail);
    assert!(ended.detail.ends_with(": no such target"), "{}", ended.detail);
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_stages_use_only_nodes_selected_by_rule() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let _nodes = nodes(&orchestrator, 2).await;
    let mut service = client(&orchestrator).await;
    let within = |region: &str| {
        let mut request = staged("shop", 1);
        let write = &mut request.apply.as_mut().unwrap().writes[0];
        if let Some(rule_write::Kind::Put(rule)) = &mut write.kind {
            let regions = vec![region.to_owned()];
            let nodes = proto::NodeSelector { regions, ..Default::default() };
            rule.data.as_mut().unwrap().nodes = Some(nodes);
        }
        request
    };

    service.stage_rules(within("us")).await.unwrap();
    let waiting = state(&mut service, "shop").await;
    assert_eq!((waiting.stage_number, waiting.nodes_old), (0, 0), "{}", waiting.detail);

    service.stage_rules(within("eu")).await.unwrap();
    let running = state(&mut service, "shop").await;
    assert_eq!((running.stage_number, running.nodes_new, running.nodes_old), (1, 1, 1));

    // A rule that stays as it is does not widen the choice.
    rules(&orchestrator).await.put_rule(put("blog", 1)).await.unwrap();
    let mut both = within("us");
    let blog = staged("blog", 1).apply.unwrap().writes;
    both.apply.as_mut().unwrap().writes.extend(blog);
    let started = service.stage_rules(both).await.unwrap().into_inner();
    assert_eq!(started.rules, ["shop"]);
    assert_eq!(state(&mut service, "shop").await.stage_number, 0);

    let unknown = proto::StageRulesRequest { stages: vec!["su".into()], ..staged("shop", 2) };
    let refused = service.stage_rules(unknown).await.unwrap_err();
    assert_eq!(refused.message(), "no nodes found in region su; known regions: eu");
    orchestrator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_rollout_decisions_are_applied_once() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    let mut service = client(&orchestrator).await;
    rules(&orchestrator).await.put_rule(put("shop", 1)).await.unwrap();
    service.stage_rules(staged("shop", 2)).await.unwrap();
    let shared = orchestrator.shared();
    let group = shared.records.rollouts_under_way().remove(0);
    let next = |staged: &RuleInRollout| Body::Live(staged.data.rollout.next.clone());

    let [first, second] = [(), ()].map(|()| write(&group, CommitNote::default(), next));
    let reverted = write(&group, CommitNote::default(), old_body);
    assert_eq!(first.write_id, second.write_id);
    assert_ne!(first.write_id, reverted.write_id);

    let done = shared.records.write(first).await.unwrap();
    assert_eq!(
        shared.records.write(second).await.unwrap(),
        done,
        "the same decision is written once"
    );
    assert!(shared.records.write(reverted).await.is_err(), "another one comes too late");
    assert!(shared.records.rollouts_under_way().is_empty());
    orchestrator.shutdown().await;
}
