//! Claims about orchestrators that share a store. They need `etcd`, and run with
//! `cargo test etcd -- --ignored`. What happens when processes and links fail is in `tests/system/netns/etcd.py`.

use std::assert_matches;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;
use tonic::Code;
use tonic::transport::Channel;
use tradewind_control::messages::log_proto::join_entries;
use tradewind_control::messages::purges::request::PurgeRequest;
use tradewind_model::ledger::certificate::NameOrigin;
use tradewind_proto::v1::control_service_client::ControlServiceClient;
use tradewind_proto::v1::rule_service_client::RuleServiceClient;
use tradewind_proto::v1::rule_write::Kind;
use tradewind_proto::v1::{
    ApplyRulesRequest, GetRuleHistoryRequest, GetRuleRequest, PutRuleRequest, RecoverRequest,
    RuleWrite,
};

use super::fixtures::{Node, channel, eventually, put, rule, rules};
use crate::certificates::names::add;
use crate::certificates::tests::authority::Authority;
use crate::certificates::tests::{NAME, settings, until};
use crate::etcd::address::EtcdOptions;
use crate::etcd::log::{LogPosition, Newer, SharedLog};
use crate::offline_admin::{move_from_etcd, move_to_etcd};
use crate::{Orchestrator, OrchestratorOptions};

/// A single member of etcd, at free ports.
struct Etcd {
    process: Child,
    arguments: Vec<String>,
    address: EtcdOptions,
    home: TempDir,
}

impl Etcd {
    async fn start() -> Etcd {
        let home = tempfile::tempdir().unwrap();
        let free = || TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let (clients, peers) = (free(), free());
        let url = |at| format!("http://{at}");
        let arguments = [
            ("--log-level", "error".to_owned()),
            ("--data-dir", home.path().join("etcd").display().to_string()),
            ("--listen-client-urls", url(clients)),
            ("--advertise-client-urls", url(clients)),
            ("--listen-peer-urls", url(peers)),
            ("--initial-advertise-peer-urls", url(peers)),
            ("--initial-cluster", format!("default={}", url(peers))),
        ];
        let arguments = arguments.into_iter().flat_map(|(name, value)| [name.to_owned(), value]);
        let arguments: Vec<String> = arguments.collect();
        let process = run(&arguments);
        let address = EtcdOptions::parse(&format!("etcd://{clients}/test")).unwrap();
        let etcd = Etcd { process, arguments, address, home };
        etcd.answers().await;
        etcd
    }

    async fn answers(&self) {
        let log = self.log();
        eventually(async { while log.state().await.is_err() {} }).await;
    }

    /// Ends it, and keeps or puts back what it has on disk.
    async fn restart(&mut self, change_disk: impl FnOnce(&Path, &Path)) {
        drop(self.process.kill());
        drop(self.process.wait());
        change_disk(&self.home.path().join("etcd"), &self.home.path().join("snapshot"));
        self.process = run(&self.arguments);
        self.answers().await;
    }

    fn log(&self) -> SharedLog {
        SharedLog::new(&self.address).unwrap()
    }

    /// An orchestrator with a directory of its own and the common keys.
    fn options(&self, name: &str) -> OrchestratorOptions {
        OrchestratorOptions {
            keys: Some(self.home.path().join("keys")),
            store: Some(self.address.clone()),
            beacon_interval: Duration::from_millis(50),
            ..OrchestratorOptions::local(self.home.path().join(name))
        }
    }

    async fn orchestrator(&self, name: &str) -> Orchestrator {
        Orchestrator::start(self.options(name)).await.unwrap()
    }
}

fn run(arguments: &[String]) -> Child {
    let mut etcd = Command::new("etcd");
    etcd.args(arguments).stderr(Stdio::null()).spawn().expect("etcd is installed")
}

fn copy_directory(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(copied.success());
}

impl Drop for Etcd {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

fn many(rules: impl Iterator<Item = String>, port: u16) -> ApplyRulesRequest {
    let put = |id: String| Some(Kind::Put(rule(&id, port)));
    let writes = rules.map(|id| RuleWrite { kind: put(id), ..RuleWrite::default() });
    ApplyRulesRequest { writes: writes.collect(), ..ApplyRulesRequest::default() }
}

async fn version(client: &mut RuleServiceClient<Channel>, id: &str) -> u64 {
    let found = client.get_rule(GetRuleRequest { id: id.to_owned() }).await;
    found.map_or(0, |found| found.into_inner().rule.unwrap().version)
}

async fn reaches(client: &mut RuleServiceClient<Channel>, id: &str, wanted: u64) {
    eventually(async { while version(client, id).await < wanted {} }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn purges_replicate_between_orchestrators_sharing_etcd() {
    let purge = async |orchestrator: &Orchestrator| {
        let request = PurgeRequest::from_json(br#"{"urls": ["http://a.example/"]}"#).unwrap();
        let shared = orchestrator.shared();
        shared.purges.issue(request, &shared.records, &shared.fleet).await.unwrap();
    };
    let etcd = Etcd::start().await;
    let one = etcd.orchestrator("one").await;
    purge(&one).await;
    let two = etcd.orchestrator("two").await;
    purge(&two).await;
    purge(&one).await;
    for orchestrator in [&one, &two] {
        let mut logs = orchestrator.shared().purges.subscribe();
        drop(eventually(logs.wait_for(|logs| logs.recent(10).len() == 3)).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn only_one_concurrent_host_claim_succeeds_with_etcd() {
    let etcd = Etcd::start().await;
    let one = etcd.orchestrator("one").await;
    let two = etcd.orchestrator("two").await;
    super::hosts::race_for_hosts(&one, &two).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn etcd_serialises_writes_from_all_orchestrators() {
    let etcd = Etcd::start().await;
    let one = etcd.orchestrator("one").await;
    let two = etcd.orchestrator("two").await;
    assert_eq!(one.cluster(), two.cluster());

    let mut writers = tokio::task::JoinSet::new();
    for orchestrator in [&one, &two, &one, &two] {
        let mut client = rules(orchestrator).await;
        // Each write is conditional on the version just read, so no update can be lost.
        writers.spawn(async move {
            let mut done = 0;
            while done < 25 {
                let expected_version = Some(version(&mut client, "shared").await);
                let write = proto_put(expected_version);
                match client.put_rule(write).await {
                    Ok(_) => done += 1,
                    Err(status) => assert_eq!(status.code(), Code::Aborted, "{status}"),
                }
            }
        });
    }
    while let Some(writer) = writers.join_next().await {
        writer.unwrap();
    }

    for orchestrator in [&one, &two] {
        let mut client = rules(orchestrator).await;
        reaches(&mut client, "shared", 100).await;
        assert_eq!(version(&mut client, "shared").await, 100);
        let request = GetRuleHistoryRequest { id: "shared".to_owned(), ..Default::default() };
        let history = client.get_rule_history(request).await.unwrap().into_inner().versions;
        let versions = history.iter().map(|entry| entry.rule.as_ref().unwrap().version);
        let versions: Vec<u64> = versions.collect();
        assert_eq!(versions, (81..=100).rev().collect::<Vec<u64>>(), "all have the same history");
    }

    // A retry gets the original response from any orchestrator.
    let write = || PutRuleRequest { write_id: "w1".to_owned(), ..put("once", 9001) };
    let first = rules(&one).await.put_rule(write()).await.unwrap().into_inner();
    let second = rules(&two).await.put_rule(write()).await.unwrap().into_inner();
    assert_eq!(first, second);
    one.shutdown().await;
    two.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn new_orchestrator_loads_ten_thousand_rules_from_etcd() {
    let etcd = Etcd::start().await;
    let one = etcd.orchestrator("one").await;
    let two = etcd.orchestrator("two").await;
    let mut client = rules(&one).await.max_encoding_message_size(64 << 20);
    let ids = || (0..10_000).map(|number| format!("r{number}"));

    client.apply_rules(many(ids(), 9001)).await.unwrap();
    client.apply_rules(many(ids(), 9002)).await.unwrap();
    reaches(&mut rules(&two).await, "r9999", 2).await;

    // Compact the log, so that a new orchestrator has to start from a snapshot.
    let log = etcd.log();
    let rebase = async || {
        let (position, entries) = one.shared().records.store.entries().unwrap();
        log.rebase(position.unwrap(), join_entries(&entries).into()).await.unwrap();
        position.unwrap()
    };
    rebase().await;
    client.put_rule(put("later", 9001)).await.unwrap();
    let begun = LogPosition::start(rebase().await.log);
    assert_matches!(log.newer(begun).await, Ok(Newer::Elsewhere));

    let three = etcd.orchestrator("three").await;
    let mut client = rules(&three).await;
    assert_eq!(version(&mut client, "r9999").await, 2, "it does not serve before it has all");
    assert_eq!(version(&mut client, "later").await, 1);
    let request = GetRuleHistoryRequest { id: "r1".to_owned(), ..Default::default() };
    let history = client.get_rule_history(request).await.unwrap().into_inner().versions;
    assert_eq!(history.len(), 2);

    client.put_rule(put("r1", 9003)).await.unwrap();
    reaches(&mut rules(&two).await, "r1", 3).await;
    for orchestrator in [one, two, three] {
        orchestrator.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn rules_migrate_to_etcd_and_back() {
    let etcd = Etcd::start().await;
    let home = etcd.home.path().join("single");
    let single = || OrchestratorOptions::local(&home);
    let orchestrator = Orchestrator::start(single()).await.unwrap();
    let mut client = rules(&orchestrator).await;
    for port in [9001, 9002] {
        client.put_rule(put("a", port)).await.unwrap();
    }
    let mut node = Node::join(&orchestrator, "n1", None).await;
    node.reach(2).await;
    orchestrator.shutdown().await;

    let shared = || OrchestratorOptions { store: Some(etcd.address.clone()), ..single() };
    let refused = async |options, why: &str| {
        let error = Orchestrator::start(options).await.err().expect("it is refused").to_string();
        assert!(error.contains(why), "{error}");
    };
    refused(shared(), "orchestrator move --to").await;

    move_to_etcd(&home, None, &etcd.address).await.unwrap();
    refused(single(), "start with --store").await;
    let moved = Orchestrator::start(shared()).await.unwrap();

    // The node resumes from its previous position.
    let mut node = Node::join(&moved, "n1", node.ledger).await;
    rules(&moved).await.put_rule(put("a", 9003)).await.unwrap();
    node.reach(3).await;

    copy_key(&home, &etcd.home.path().join("keys"));
    let other = etcd.orchestrator("other").await;
    assert_eq!(version(&mut rules(&other).await, "a").await, 3);
    other.shutdown().await;
    moved.shutdown().await;

    move_from_etcd(&home, None, &etcd.address).await.unwrap();
    let back = Orchestrator::start(single()).await.unwrap();
    assert_eq!(version(&mut rules(&back).await, "a").await, 3);
    rules(&back).await.put_rule(put("a", 9004)).await.unwrap();

    // Other orchestrators must not start a second history from their copies.
    let other = etcd.orchestrator("other").await;
    let refused = rules(&other).await.put_rule(put("a", 9005)).await.unwrap_err();
    assert!(refused.message().contains("missing from etcd"), "{refused}");
    other.shutdown().await;
    back.shutdown().await;

    // Move back to the same etcd prefix.
    move_to_etcd(&home, None, &etcd.address).await.unwrap();
    let moved = Orchestrator::start(shared()).await.unwrap();
    let other = etcd.orchestrator("other").await;
    reaches(&mut rules(&other).await, "a", 4).await;
    rules(&other).await.put_rule(put("a", 9005)).await.unwrap();
    reaches(&mut rules(&moved).await, "a", 5).await;
    other.shutdown().await;
    moved.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn lost_etcd_is_rebuilt_from_local_copy() {
    let (lost, new) = (Etcd::start().await, Etcd::start().await);
    let (one, two) = (lost.orchestrator("one").await, lost.orchestrator("two").await);
    for port in [9001, 9002] {
        rules(&one).await.put_rule(put("a", port)).await.unwrap();
    }
    reaches(&mut rules(&two).await, "a", 2).await;
    for orchestrator in [one, two] {
        orchestrator.shutdown().await;
    }

    let (home, keys) = (lost.home.path().join("two"), lost.home.path().join("keys"));
    move_to_etcd(&home, Some(&keys), &new.address).await.unwrap();
    let with_new =
        |name| OrchestratorOptions { store: Some(new.address.clone()), ..lost.options(name) };
    let two = Orchestrator::start(with_new("two")).await.unwrap();
    let empty = Orchestrator::start(with_new("empty")).await.unwrap();
    assert_eq!(version(&mut rules(&empty).await, "a").await, 2);
    rules(&empty).await.put_rule(put("a", 9003)).await.unwrap();
    reaches(&mut rules(&two).await, "a", 3).await;

    // An orchestrator with a copy of the lost log also catches up.
    let one = Orchestrator::start(with_new("one")).await.unwrap();
    reaches(&mut rules(&one).await, "a", 3).await;
    for orchestrator in [one, two, empty] {
        orchestrator.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn orchestrator_using_etcd_cannot_restart_standalone() {
    let etcd = Etcd::start().await;
    for name in ["one", "two"] {
        etcd.orchestrator(name).await.shutdown().await;
        // Without etcd, it would sign rules independently of its peers.
        let alone = OrchestratorOptions { store: None, ..etcd.options(name) };
        let error = Orchestrator::start(alone).await.err().expect("it is refused").to_string();
        assert!(error.contains("start with --store"), "{error}");
        etcd.orchestrator(name).await.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn acknowledged_writes_survive_etcd_snapshot_restore() {
    let mut etcd = Etcd::start().await;
    let (one, two) = (etcd.orchestrator("one").await, etcd.orchestrator("two").await);
    rules(&one).await.put_rule(put("a", 9001)).await.unwrap();
    reaches(&mut rules(&two).await, "a", 1).await;
    two.shutdown().await;
    etcd.restart(copy_directory).await;

    let mut client = rules(&one).await;
    let newest = async |client: &mut RuleServiceClient<Channel>, rule: &str, port| {
        let write = PutRuleRequest { write_id: format!("{rule}-{port}"), ..put(rule, port) };
        eventually(async { while client.put_rule(write.clone()).await.is_err() {} }).await;
    };
    for port in [9002, 9003] {
        newest(&mut client, "a", port).await;
    }
    newest(&mut client, "b", 9001).await;

    etcd.restart(|disk, snapshot| {
        std::fs::remove_dir_all(disk).unwrap();
        copy_directory(snapshot, disk);
    })
    .await;

    // This copy matches the snapshot, so it may write before its peer notices the restore.
    let two = etcd.orchestrator("two").await;
    newest(&mut rules(&two).await, "c", 9001).await;
    newest(&mut client, "d", 9001).await;

    for orchestrator in [&one, &two] {
        let mut client = rules(orchestrator).await;
        for (rule, version) in [("a", 3), ("b", 1), ("c", 1), ("d", 1)] {
            reaches(&mut client, rule, version).await;
        }
        let request = GetRuleHistoryRequest { id: "a".to_owned(), ..Default::default() };
        let history = client.get_rule_history(request).await.unwrap().into_inner().versions;
        let versions = history.iter().map(|entry| entry.rule.as_ref().unwrap().version);
        assert_eq!(versions.collect::<Vec<_>>(), [3, 2, 1], "every version that was in force");
    }
    one.shutdown().await;
    two.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn wiped_etcd_requires_explicit_recovery() {
    let etcd = Etcd::start().await;
    let (one, two) = (etcd.orchestrator("one").await, etcd.orchestrator("two").await);
    rules(&one).await.put_rule(put("a", 9001)).await.unwrap();
    reaches(&mut rules(&two).await, "a", 1).await;
    two.shutdown().await;

    etcd.log().remove("").await;
    // A key without a store indicates data loss.
    let empty = etcd.orchestrator("empty").await;
    assert!(empty.fenced().is_some_and(|why| why.contains("recover")), "{:?}", empty.fenced());

    let two = etcd.orchestrator("two").await;
    assert_eq!(version(&mut rules(&two).await, "a").await, 1, "it serves what it has");
    for orchestrator in [&one, &two, &empty] {
        rules(orchestrator).await.put_rule(put("b", 9001)).await.unwrap_err();
    }
    assert!(etcd.log().state().await.unwrap().end.is_none());

    recover(&two).await;
    for orchestrator in [&one, &two, &empty] {
        let mut client = rules(orchestrator).await;
        reaches(&mut client, "a", 1).await;
        eventually(async { while client.put_rule(put("b", 9001)).await.is_err() {} }).await;
        assert_eq!(orchestrator.fenced(), None);
    }

    // All orchestrators also register as members again.
    let log = etcd.log();
    eventually(async { while log.state().await.unwrap().members.len() < 3 {} }).await;
    for orchestrator in [one, two, empty] {
        orchestrator.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn corrupt_etcd_log_fences_new_orchestrator() {
    let etcd = Etcd::start().await;
    let one = etcd.orchestrator("one").await;
    let mut client = rules(&one).await.max_encoding_message_size(64 << 20);
    client.apply_rules(many((0..10_000).map(|number| format!("r{number}")), 9001)).await.unwrap();

    let (log, store) = (etcd.log(), &one.shared().records.store);
    let (position, entries) = store.entries().unwrap();
    log.rebase(position.unwrap(), join_entries(&entries).into()).await.unwrap();
    log.remove("log/").await;
    log.remove("base-part/").await;

    let two = etcd.orchestrator("two").await;
    assert!(two.fenced().is_some_and(|why| why.contains("not been read")), "{:?}", two.fenced());
    let refused = rules(&two).await.put_rule(put("b", 9001)).await.unwrap_err();
    assert!(refused.message().contains("recover"), "{refused}");
    eventually(two.shutdown()).await;

    // Recover as the error message suggests.
    log.remove("").await;
    let gone = async {
        while one.shared().records.store_error().is_none() {
            tokio::task::yield_now().await;
        }
    };
    eventually(gone).await;

    recover(&one).await;
    let two = etcd.orchestrator("two").await;
    reaches(&mut rules(&two).await, "r9999", 1).await;
    one.shutdown().await;
    two.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn undecodable_etcd_entry_blocks_writes() {
    let etcd = Etcd::start().await;
    let one = etcd.orchestrator("one").await;
    let mut client = rules(&one).await;
    client.put_rule(put("a", 9001)).await.unwrap();

    let log = etcd.log();
    let (position, key) = log.state().await.unwrap().end.unwrap();
    let unknown = Bytes::from_static(&[0xff; 3]);
    log.propose(position, key, ([7; 16], unknown)).await.unwrap();

    let refused = async {
        loop {
            let refused = client.put_rule(put("b", 9001)).await.unwrap_err();
            if refused.message().contains("failed to apply a log entry") {
                return;
            }
        }
    };
    eventually(refused).await;
    assert_eq!(version(&mut client, "a").await, 1, "nodes keep what they have");

    // Shutdown interrupts the retries.
    eventually(one.shutdown()).await;
}

/// As `tradewind orchestrator recover`.
async fn recover(orchestrator: &Orchestrator) {
    let mut client = ControlServiceClient::new(channel(orchestrator).await);
    client.recover(RecoverRequest::default()).await.unwrap();
}

fn copy_key(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    std::fs::copy(from.join("cluster.key"), to.join("cluster.key")).unwrap();
}

fn proto_put(expected_version: Option<u64>) -> PutRuleRequest {
    let port = 9_000 + expected_version.unwrap_or(0) as u16 % 2;
    PutRuleRequest { expected_version, ..put("shared", port) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs etcd"]
async fn peer_resumes_abandoned_certificate_order_via_etcd() {
    let (etcd, authority) = (Etcd::start().await, Authority::start());
    authority.state().holds = true;
    let start = async |name: &str| {
        let options = OrchestratorOptions {
            advertise: Some("127.0.0.1".to_owned()),
            acme: Some(settings(&authority)),
            ..etcd.options(name)
        };
        Orchestrator::start(options).await.unwrap()
    };

    let (one, two) = (start("one").await, start("two").await);
    add(&one.shared().records, &[NAME.to_owned()], NameOrigin::Operator, "").await.unwrap();

    let held = until(one.shared(), NAME, "the order", |state, _| {
        state.order.as_ref().is_some_and(|order| !order.url.is_empty())
    });
    let by = held.await.state.value.order.map(|order| order.by);
    let is_by_one = one.shared().cluster.advertised == by;
    let (orders, other) = if is_by_one { (one, two) } else { (two, one) };

    // Stop it without notifying its peer.
    drop(orders);
    authority.state().holds = false;
    until(other.shared(), NAME, "the certificate", |_, certificate| certificate.is_some()).await;

    let (orders, accounts) = {
        let state = authority.state();
        (state.orders.len(), state.accounts)
    };
    assert_eq!((orders, accounts), (1, 1));
    other.shutdown().await;
}
