//! Claims about merging what nodes hold into an orchestrator's history.

use std::assert_matches;

use tradewind_model::ledger::delta::Changes;
use tradewind_model::ledger::record::Body;

use super::*;
use crate::commits::sequencer::Commits;
use crate::commits::sequencer::tests::{NOW, commits, id, key, live, put, write};

/// A history of rule `a` with these texts.
fn history(texts: &[&str]) -> Commits {
    continued(commits(), texts)
}

fn continued(mut commits: Commits, texts: &[&str]) -> Commits {
    for text in texts {
        commits.decide(&write(vec![put("a", text)]), NOW).unwrap();
        commits.seal(&key());
    }
    commits
}

fn node(name: &str) -> NodeId {
    NodeId::parse(name).unwrap()
}

fn offer(commits: &Commits) -> OfferedLedger {
    OfferedLedger { from: Some(node("n1")), ledger: commits.ledger().clone() }
}

fn merge_into(commits: &mut Commits, other: &Commits) -> Vec<RuleHistoryEntry> {
    let filed = commits.merge(&offer(other), &key(), NOW).unwrap();
    commits.seal(&key());
    filed
}

fn archived(filed: &[RuleHistoryEntry]) -> Vec<Body> {
    let lost = filed.iter().filter(|filed| filed.kind == HistoryKind::Archived);
    lost.map(|filed| filed.record.body.clone()).collect()
}

fn lost_store() -> Commits {
    let mut commits = commits();
    commits.raise_fence(Fence::LostStore);
    commits
}

#[test]
fn lost_store_is_recovered_from_node() {
    let fleet = history(&["1", "2", "3"]);
    let mut lost = lost_store();
    assert!(lost.saw(&node("n1"), fleet.ledger().signed()));
    assert_eq!(lost.fence(), Some(&Fence::LostStore));

    let recovered =
        lost.recover(vec![offer(&fleet)], AcceptedLosses::default(), &key(), NOW).unwrap();

    assert_eq!(recovered.archived().count(), 0);
    assert_eq!(recovered.branch, fleet.ledger().position());
    assert!(lost.fence().is_none());
    assert_eq!(lost.ledger().head().epoch, Epoch(2));
    assert_eq!(lost.ledger().record(&id("a")).unwrap().version.get(), 3);
    assert!(lost.ledger().signed().holds() && lost.ledger().is_intact());

    // A node catches up with a delta and does not need a full snapshot.
    assert_eq!(lost.judge(fleet.ledger().signed()), HeadVerdict::Behind);
    let Changes::Delta(delta) = lost.ledger().changes_since(Some(fleet.ledger().position())) else {
        panic!("one epoch apart")
    };
    assert!(!delta.is_replace());
    assert!(fleet.ledger().apply(&delta, lost.trust()).is_ok());
}

#[test]
fn restored_backup_with_new_writes_converges_with_fleet() {
    let backup = history(&["1"]);
    let fleet = continued(backup.clone(), &["2", "3"]);
    let mut restored = backup;
    for (rule, text) in [("a", "x"), ("a", "y"), ("only-here", "1")] {
        restored.decide(&write(vec![put(rule, text)]), WallTime(NOW.0 + 9)).unwrap();
    }
    restored.seal(&key());

    assert!(restored.saw(&node("n1"), fleet.ledger().signed()));
    assert!(restored.fence().is_some_and(Fence::awaits_merge));

    let filed = merge_into(&mut restored, &fleet);
    assert!(restored.fence().is_none());

    // Both sides wrote v2 and v3. The winning body gets a new version, and the other is archived.
    let held = restored.ledger().record(&id("a")).unwrap();
    assert_eq!(held.version.get(), 4);
    let bodies = [held.body.clone(), archived(&filed).remove(0)];
    assert!(bodies.contains(&live("3")) && bodies.contains(&live("y")));
    assert!(restored.ledger().record(&id("only-here")).is_some());

    // The fleet accepts the merged ledger, and its old head triggers no further merge.
    let next = fleet.ledger().apply(&restored.ledger().replacement(), fleet.trust()).unwrap();
    assert_eq!(next.signed(), restored.ledger().signed());
    assert!(!restored.saw(&node("n2"), fleet.ledger().signed()));
}

#[test]
fn recovery_from_stale_node_is_repaired_by_later_merge() {
    let stale = history(&["1"]);
    let fleet = continued(stale.clone(), &["2", "3"]);
    let mut lost = lost_store();
    lost.recover(vec![offer(&stale)], AcceptedLosses::default(), &key(), NOW).unwrap();
    lost.decide(&write(vec![put("b", "1")]), NOW).unwrap();
    lost.seal(&key());
    // It lies beyond the point where the new epoch left the old one.
    assert_eq!(lost.judge(fleet.ledger().signed()), HeadVerdict::Forked);
    assert!(lost.saw(&node("n1"), fleet.ledger().signed()));
    let filed = merge_into(&mut lost, &fleet);
    assert_eq!(archived(&filed), []);
    assert_eq!(lost.ledger().record(&id("a")).unwrap().version.get(), 3);
    assert!(lost.ledger().record(&id("b")).is_some());
}

#[test]
fn recovery_with_data_loss_requires_confirmation() {
    let fleet = history(&["1", "2", "3"]);
    let stale = history(&["1", "2"]);
    let mut lost = lost_store();
    let consent = AcceptedLosses::default();

    let refused = lost.recover(Vec::new(), consent, &key(), NOW).unwrap_err();
    assert_eq!(refused, RecoverError::NothingFound);

    lost.saw(&node("n1"), fleet.ledger().signed());
    for new_fleet in [false, true] {
        let consent = AcceptedLosses { new_fleet, ..consent };
        let refused = lost.recover(vec![offer(&stale)], consent, &key(), NOW).unwrap_err();
        assert_matches!(refused, RecoverError::Less { .. }, "{refused}");
        assert!(lost.fence().is_some() && lost.ledger().head().revision.0 == 0);
    }

    let consent = AcceptedLosses { loss: true, ..consent };
    let recovered = lost.recover(vec![offer(&stale)], consent, &key(), NOW).unwrap();
    assert_eq!(recovered.lacking, [(node("n1"), fleet.ledger().position())]);
    assert!(lost.fence().is_none());

    // When the node returns, its rules are merged without blocking writes.
    assert!(lost.saw(&node("n1"), fleet.ledger().signed()) && lost.fence().is_none());
    merge_into(&mut lost, &fleet);
    assert_eq!(lost.ledger().record(&id("a")).unwrap().version.get(), 3);
}

#[test]
fn recovery_starts_new_fleet_when_confirmed() {
    let mut lost = lost_store();
    let consent = AcceptedLosses { new_fleet: true, loss: false };
    let own = lost.ledger().position();
    assert_eq!(lost.recover(Vec::new(), consent, &key(), NOW).unwrap().branch, own);
    assert!(lost.fence().is_none() && lost.ledger().position() == own);
}

#[test]
fn recovery_of_healthy_orchestrator_is_noop() {
    let mut well = history(&["1"]);
    let before = *well.ledger().signed();
    let recovered = well.recover(Vec::new(), AcceptedLosses::default(), &key(), NOW).unwrap();
    assert_eq!((recovered.branch, recovered.filed.len()), (before.position(), 0));
    assert_eq!(*well.ledger().signed(), before);
}

#[test]
fn merge_lifts_fence_restored_after_restart() {
    let fleet = history(&["1", "2", "3"]);
    let own = history(&["1"]);
    let position = fleet.ledger().position();
    let fence = Fence::Ahead { node: node("n1"), position };
    let mut restarted = Commits::new(own.ledger().clone(), key().public(), Some(fence));
    assert!(restarted.saw(&node("n1"), fleet.ledger().signed()));
    merge_into(&mut restarted, &fleet);
    assert_eq!(restarted.fence(), None);
}

#[test]
fn split_brain_orchestrators_do_not_merge_forever() {
    let shared = history(&["1"]);
    let (mut one, mut other) =
        (continued(shared.clone(), &["one"]), continued(shared, &["other", "o"]));
    merge_into(&mut one, &other);
    merge_into(&mut other, &one);
    let position = other.ledger().position();
    merge_into(&mut one, &other);
    let fence = Fence::Twin { node: Some(node("n1")), position };
    assert_eq!(one.fence(), Some(&fence));
    // After one is stopped, the other continues with the writes of both.
    let recovered = one.recover(vec![offer(&other)], AcceptedLosses::default(), &key(), NOW);
    assert!(recovered.is_ok() && one.fence().is_none());
    assert!(one.ledger().position() > position);
}

#[test]
fn ledger_signed_by_old_key_is_archived_not_merged() {
    let key = PrivateKey::from_seed([8; 32]);
    let genesis = Ledger::genesis(key.public().cluster(), |head| head.sign(&key));
    let mut old = Commits::new(genesis, key.public(), None);
    old.decide(&write(vec![put("a", "old"), put("b", "old")]), NOW).unwrap();
    old.seal(&key);
    let named = named_ledger(&old.ledger().replacement()).unwrap();
    let offers = vec![OfferedLedger { from: Some(node("n1")), ledger: named }];

    let mut lost = lost_store();
    let own = crate::commits::sequencer::tests::key();
    let refused = lost.recover(offers.clone(), AcceptedLosses::default(), &own, NOW);
    assert_eq!(refused.unwrap_err(), RecoverError::NothingFound);

    let mut well = history(&["1"]);
    let before = *well.ledger().signed();
    let recovered = well.recover(offers, AcceptedLosses::default(), &own, NOW).unwrap();
    assert_eq!(archived(&recovered.filed), [live("old"), live("old")]);
    assert_eq!(*well.ledger().signed(), before);
}

#[test]
fn recovery_rejects_foreign_or_tampered_ledger() {
    let fleet = history(&["1", "2"]);
    let (cluster, trust) = (fleet.ledger().head().cluster, fleet.trust());
    let mut altered = fleet.ledger().replacement();
    altered.records.clear();
    assert!(offered_ledger(&altered, cluster, trust).is_err());
    let other = PrivateKey::from_seed([8; 32]);
    let foreign = Ledger::genesis(other.public().cluster(), |head| head.sign(&other));
    assert!(offered_ledger(&foreign.replacement(), cluster, trust).is_err());
}

#[test]
fn classifies_ledger_head_as_ahead_behind_or_forked() {
    let ours = history(&["1", "2"]);
    let judge = |signed| ours.judge(&signed);
    let ahead = *history(&["1", "2", "3"]).ledger().signed();
    assert_eq!(judge(ahead), HeadVerdict::Ahead);
    assert_eq!(judge(*history(&["1", "x"]).ledger().signed()), HeadVerdict::Forked);
    assert_eq!(judge(*history(&["1"]).ledger().signed()), HeadVerdict::Behind);
    assert_eq!(judge(*history(&["y"]).ledger().signed()), HeadVerdict::Forked);
    assert_eq!(judge(*ours.ledger().signed()), HeadVerdict::Behind);
    let mut forged = ahead;
    forged.signature.0[5] ^= 1;
    assert_eq!(judge(forged), HeadVerdict::Unfounded);
}
