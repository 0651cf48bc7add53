//! Teams' permissions for hosts, and the index used to check them.

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use tradewind_control::port::caller::Caller;
use tradewind_control::port::host_permissions::refuse_changes;
use tradewind_identity::hosts::UNCLAIMED;
use tradewind_identity::name::Identity;
use tradewind_model::ids::{ClusterId, NodeId, RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::key::Signature;
use tradewind_model::ledger::overrides::Override;
use tradewind_model::ledger::record::Body;
use tradewind_model::ledger::writer::{WriterCertificate, WriterSignature};
use tradewind_model::moment::WallTime;
use tradewind_replication::commits::sequencer::Commits;
use tradewind_replication::commits::write::{Intent, Write};
use tradewind_rules::documents::document::rule_data_from_json;
use tradewind_test_support::seeds;

use super::fixtures::{node_key, start};
use super::protection::{app, site};
use crate::Orchestrator;
use crate::command::DriverError;
use crate::host_claim::{HostClaim, check_overrides};
use crate::rules_by_host::RulesByHost;
use crate::service::checked_write::{Provenance, write_and_warn};
use crate::service::permissions::CallerPermissions;

/// The permissions of a token with `--prefix NAME-`.
fn team(name: &str) -> WriterCertificate {
    WriterCertificate {
        cluster: ClusterId([0; 32]),
        name: name.to_owned(),
        writes: vec![format!("{name}-")],
        hosts: vec![UNCLAIMED.to_owned()],
        issued: WallTime(0),
        expires: WallTime(u64::MAX),
        key: node_key(1).public(),
        issuer: node_key(1).public(),
        signature: Signature([0; 64]),
    }
}

/// `null` deletes the rule.
fn intent(id: &str, data: &Value) -> Intent {
    let body = if data.is_null() {
        Body::Retired
    } else {
        Body::Live(rule_data_from_json(id, data).unwrap().data)
    };
    Intent { id: RuleId::parse(id).unwrap(), body, expected: None, version: None }
}

fn empty_ledger() -> Ledger {
    Ledger::genesis(node_key(1).public().cluster(), |head| head.sign(&node_key(1)))
}

/// Passes the first check of a team's permissions, and returns the write that has yet to take its
/// turn.
async fn claim(
    orchestrator: &Orchestrator,
    name: &str,
    number: u32,
) -> impl Future<Output = Result<(), DriverError>> {
    let shared = orchestrator.shared();
    let intents =
        vec![intent(&format!("{name}-{number}"), &app(&format!("h{number}.example"), name))];
    let permissions = CallerPermissions::new(Some(Caller::Known(Identity::from(&team(name)))));
    let claim = permissions.check_write(&shared.records, &intents).await.unwrap();
    let write = Write { intents, ..Write::default() };
    async move {
        write_and_warn(&shared.records, &shared.fleet, write, Provenance::Known, claim)
            .await
            .map(drop)
    }
}

/// Lets two teams claim the same hosts at these orchestrators.
pub(super) async fn race_for_hosts(one: &Orchestrator, other: &Orchestrator) {
    for number in 0..5 {
        let shop = claim(one, "shop", number).await;
        let blog = claim(other, "blog", number).await;
        match tokio::join!(shop, blog) {
            (Ok(_), Err(DriverError::Forbidden(_))) | (Err(DriverError::Forbidden(_)), Ok(_)) => {}
            results => panic!("{results:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_concurrent_host_claim_succeeds() {
    let home = tempfile::tempdir().unwrap();
    let orchestrator = start(home.path()).await;
    race_for_hosts(&orchestrator, &orchestrator).await;
}

#[test]
fn earlier_override_wins_host_conflict_between_teams() {
    let ledger = empty_ledger();
    let written = |name: &str, host: &str, at| {
        let Intent { id, body, .. } = intent(&format!("{name}-{at}"), &app(host, name));
        Override {
            cluster: ledger.head().cluster,
            id,
            version: Version::new(1).unwrap(),
            base: 0,
            body,
            node: NodeId::parse(name).unwrap(),
            written: WallTime(at),
            key: node_key(9).public(),
            signature: Signature([0; 64]),
            certificate: None,
            writer: Some(WriterSignature {
                certificate: team(name),
                signature: Signature([0; 64]),
            }),
            requires: Vec::new(),
        }
    };

    let offered = [
        written("blog", "a.test", 2),
        written("shop", "a.test", 1),
        written("shop", "a.test", 3),
        written("blog", "b.test", 4),
    ];

    let (allowed, refused) = check_overrides(&offered, &RulesByHost::of(&ledger));

    assert_eq!(allowed, offered[1..]);
    assert_eq!(Vec::from_iter(refused.into_iter().map(|it| it.mark)), [offered[0].mark()]);
}

#[test]
fn host_index_agrees_with_full_scan() {
    const HOSTS: [&str; 8] = [
        "a.test",
        "ab.test",
        "a-b.test",
        "x.a.test",
        "*.a.test",
        "*.x.a.test",
        "*.test",
        "b.example",
    ];
    let random_write = |rng: &mut ChaCha8Rng| {
        let name = *["shop", "blog"].choose(rng).unwrap();
        let host = HOSTS.choose(rng).unwrap();
        let data = match rng.random_range(0..10) {
            0..=2 => Value::Null,
            3 => site(host, "staff"),
            4 => json!({ "match": { "any": [{ "hostRegex": "a.*[.]test" }] }, "respond": {} }),
            _ => app(host, name),
        };
        (name, intent(&format!("{name}-{}", rng.random_range(0..3)), &data))
    };

    let mut answers = [0, 0];
    for seed in seeds(3, 100) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut commits = Commits::new(empty_ledger(), node_key(1).public(), None);
        let mut index = RulesByHost::of(commits.ledger());
        for _ in 0..100 {
            let (name, intent) = random_write(rng);
            let changes = vec![(intent.id.clone(), intent.body.data().cloned())];
            let claim = HostClaim { identity: Identity::from(&team(name)), changes };
            let all = commits
                .ledger()
                .records()
                .filter_map(|it| Some((it.id.clone(), it.body.data()?.clone())));
            let expected = refuse_changes(&claim.identity, &claim.changes, all);
            assert_eq!(claim.refusal(&index), expected, "seed {seed}");
            answers[usize::from(expected.is_some())] += 1;

            // An operator writes it in any case. Deleting a rule that does not exist fails.
            let _ =
                commits.decide(&Write { intents: vec![intent], ..Write::default() }, WallTime(1));
            index.follow(commits.ledger());
        }
    }
    assert!(answers.iter().all(|count| *count > 30), "{answers:?}");
}
