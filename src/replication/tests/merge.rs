//! Claims about merged histories, over random ones that went different ways.

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tradewind_model::ledger::delta::Changes;
use tradewind_model::ledger::trust::Trust;

use super::*;
use crate::commits::sequencer::tests::{NOW, id, key, live};

fn genesis() -> Ledger {
    Ledger::genesis(key().public().cluster(), |head| head.sign(&key()))
}

fn put(ledger: &Ledger, rule: &str, body: Body, at: u64) -> Ledger {
    let version = ledger.next_version(&id(rule)).unwrap();
    let change = Change { id: id(rule), version, body };
    ledger.commit(&[change], WallTime(NOW.0 + at), |head| head.sign(&key())).unwrap()
}

fn write(ledger: &Ledger, rule: &str, text: &str, at: u64) -> Ledger {
    put(ledger, rule, live(text), at)
}

fn committed(merge: &Merge) -> Ledger {
    let epoch = Epoch(merge.base.head().epoch.0.max(merge.joined.head.epoch.0) + 1);
    let branch = |head: &Head| Branch::sign(head, epoch, &key());
    merge.commit(epoch, NOW, branch, |head| head.sign(&key())).unwrap()
}

/// Moves a history on at random; `side` makes bodies and times that no other side makes.
fn wander(mut ledger: Ledger, side: u64, steps: u64, rng: &mut ChaCha8Rng) -> Ledger {
    for step in 0..steps {
        let rule = format!("r{}", rng.random_range(0..9u8));
        let at = side * 1_000 + step;
        let held = ledger.record(&id(&rule)).is_some_and(|record| !record.body.is_retired());
        let body = match held && rng.random_bool(0.4) {
            true => Body::Retired,
            false => live(&format!("{side}/{step}")),
        };
        ledger = put(&ledger, &rule, body, at);
        if rng.random_bool(0.05) {
            let (epoch, key) = (Epoch(ledger.head().epoch.0 + 1), key());
            let branch = |head: &Head| Branch::sign(head, epoch, &key);
            ledger = ledger.open_epoch(epoch, branch, |head| head.sign(&key));
        }
    }
    ledger
}

/// Two histories that share a beginning.
fn diverged(rng: &mut ChaCha8Rng) -> [Ledger; 2] {
    let steps = rng.random_range(0..20);
    let shared = wander(genesis(), 1, steps, rng);
    [2, 3].map(|side| {
        let steps = rng.random_range(0..20);
        wander(shared.clone(), side, steps, rng)
    })
}

fn bodies(ledger: &Ledger) -> Vec<(RuleId, Version, Body, WallTime)> {
    let parts = |r: &Arc<Record>| (r.id.clone(), r.version, r.body.clone(), r.created);
    ledger.records().map(parts).collect()
}

/// Runs a claim over many random pairs; a failing seed is printed.
fn for_all(claim: impl Fn(&Ledger, &Ledger)) {
    for seed in 0..400 {
        println!("seed {seed}");
        let [one, other] = diverged(&mut ChaCha8Rng::seed_from_u64(seed));
        claim(&one, &other);
    }
}

#[test]
#[ignore = "slow"]
fn ledger_merge_is_commutative() {
    for_all(|one, other| {
        let (there, back) = (merge(one, other), merge(other, one));
        assert_eq!(there.archived, back.archived);
        assert_eq!(bodies(&committed(&there)), bodies(&committed(&back)));
    });
}

#[test]
#[ignore = "slow"]
fn ledger_merge_is_idempotent() {
    for_all(|one, other| {
        assert!(merge(one, one).is_settled());
        let merged = committed(&merge(one, other));
        for input in [one, other] {
            assert_eq!(merge(&merged, input).changes, []);
        }
    });
}

#[test]
#[ignore = "slow"]
fn merge_never_lowers_or_reuses_rule_versions() {
    for_all(|one, other| {
        let merged = committed(&merge(one, other));
        for record in one.records().chain(other.records()) {
            let Some(held) = merged.record(&record.id) else {
                assert!(record.version.get() <= merged.head().top);
                continue;
            };
            assert!(held.version >= record.version, "{} fell", record.id);
            assert!(held.version > record.version || held.body == record.body, "{}", record.id);
        }
        assert!(merged.is_intact() && merged.signed().holds());
    });
}

#[test]
#[ignore = "slow"]
fn merge_keeps_or_archives_every_diverged_write() {
    for_all(|one, other| {
        let merge = merge(one, other);
        let merged = committed(&merge);
        let archived: BTreeSet<_> = merge.archived.iter().map(|record| &record.id).collect();
        // Bodies of sides 2 and 3 were written after the histories parted.
        let written_apart =
            |record: &&Arc<Record>| record.body.data().is_some_and(|data| !data.starts_with(b"1/"));
        for record in one.records().chain(other.records()).filter(written_apart) {
            let held = merged.record(&record.id).unwrap();
            let kept = held.body == record.body || archived.contains(&record.id);
            assert!(kept, "{} v{} is lost", record.id, record.version);
        }
    });
}

#[test]
#[ignore = "slow"]
fn nodes_from_both_histories_accept_merged_ledger() {
    let trust = Trust::configured(vec![key().public()]);
    for_all(|one, other| {
        let merged = committed(&merge(one, other));
        let base = merge(one, other).base;
        for held in [one, other] {
            let next = held.apply(&merged.replacement(), &trust).unwrap();
            assert_eq!(next.signed(), merged.signed());
        }
        let Changes::Delta(delta) = merged.changes_since(Some(base.position())) else {
            panic!("a new epoch");
        };
        assert!(!delta.is_replace() || base.head().revision < merged.head().floor);
        assert_eq!(base.apply(&delta, &trust).unwrap().signed(), merged.signed());
    });
}

#[test]
fn merging_ancestor_ledger_changes_nothing() {
    for seed in 0..200 {
        println!("seed {seed}");
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        let older = wander(genesis(), 1, 15, rng);
        let newer = wander(older.clone(), 2, 15, rng);
        let merge = merge(&older, &newer);
        assert_eq!(merge.changes, []);
        assert_eq!(merge.base.signed(), newer.signed());
    }
}

#[test]
fn later_revision_wins_merge_when_versions_are_equal() {
    let shared = write(&genesis(), "a", "1", 0);
    let one = write(&shared, "a", "one", 1);
    let other = write(&write(&shared, "b", "1", 2), "a", "other", 3);
    let merge = merge(&one, &other);
    let merged = committed(&merge);
    let held = merged.record(&id("a")).unwrap();
    assert_eq!((held.version.get(), &held.body), (3, &live("other")));
    assert_eq!(merge.archived.iter().map(|r| &r.body).collect::<Vec<_>>(), [&live("one")]);
}

#[test]
#[ignore = "slow"]
fn merge_archives_rule_older_than_pruned_tombstones() {
    let shared = write(&genesis(), "a", "1", 0);
    let mut other = write(&shared, "mine", "kept", 1);
    let early = other.clone();

    // So many rules were retired that the older half of them is forgotten.
    for round in 0..2 {
        for body in [live("x"), Body::Retired] {
            let change = |number| {
                let id = id(&format!("gone-{round}-{number}"));
                let version = other.next_version(&id).unwrap();
                Change { id, version, body: body.clone() }
            };
            let changes: Vec<Change> = (0..limits::RETIRED * 3 / 4).map(change).collect();
            other = other.commit(&changes, NOW, |head| head.sign(&key())).unwrap();
        }
    }
    assert!(other.head().floor > early.head().revision && other.head().top > 0);

    let late = write(&shared, "theirs", "old", 2);
    let merge = merge(&late, &other);

    assert!(committed(&merge).record(&id("mine")).is_some_and(|r| r.body == live("kept")));
    assert_eq!(merge.archived.iter().map(|r| &r.id).collect::<Vec<_>>(), [&id("theirs")]);
}

#[test]
fn merge_keeps_later_of_two_revocations() {
    const ANNA: &str = "tradewind.revoked.person.anna";
    let revoke = |ledger: &Ledger, at| put(ledger, ANNA, Body::Retired, at);
    let restored = revoke(&genesis(), 50);
    let once = revoke(&genesis(), 10);
    for fleet in [revoke(&once, 20), once] {
        let fleet = write(&fleet, "shop", "a", 60);
        let merged = committed(&merge(&restored, &fleet));
        assert_eq!(merged.record(&id(ANNA)).unwrap().created, WallTime(NOW.0 + 50));
        assert!(merge(&merged, &fleet).is_settled() && merge(&merged, &restored).is_settled());
    }
}
