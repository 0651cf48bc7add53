//! Claims about copies of a log that was restored, emptied or moved.

use proptest::prelude::*;
use tradewind_model::ids::{NodeId, WriteId};
use tradewind_model::ledger::record::Body;

use super::*;
use crate::commits::fence::HeadVerdict;
use crate::commits::log_entry::LogEntry;
use crate::commits::sequencer::tests::{NOW, commits, id, key, live, put, write};
use crate::commits::write::Write;

fn written(mut commits: Commits, rules: &[(&str, &str)]) -> Commits {
    for (rule, text) in rules {
        commits.decide(&write(vec![put(rule, text)]), NOW).unwrap();
        commits.seal(&key());
    }
    commits
}

/// Adds a copy to a log; gives the entry for the others.
fn join(log: &Commits, copy: &Commits) -> (Commits, LogEntry) {
    let mut after = log.clone();
    let taken = after.merge_copy(copy, &key(), NOW).unwrap();
    after.seal(&key());
    let (filed, answers, known) = (taken.filed, taken.answers, Some(after.known().clone()));
    let entry = LogEntry { filed, answers, known, ..LogEntry::between(log, &after) };
    (after, entry)
}

fn text(commits: &Commits, rule: &str) -> Option<Body> {
    commits.ledger().record(&id(rule)).map(|record| record.body.clone())
}

#[test]
fn log_restored_from_snapshot_recovers_missing_writes() {
    let snapshot = written(commits(), &[("a", "1")]);
    let named = WriteId::parse("w1");
    let mut copy = written(snapshot.clone(), &[("a", "2"), ("b", "1")]);
    let last = Write { write_id: named.clone(), ..write(vec![put("a", "3")]) };
    let answer = copy.decide(&last, NOW).unwrap().answer;
    copy.seal(&key());
    assert!(!copy.is_contained_in(&snapshot));
    assert!(snapshot.is_contained_in(&copy));

    let (_, entry) = join(&snapshot, &copy);
    let mut other = snapshot.clone();
    other.take_entry(&entry).unwrap();

    assert_eq!([text(&other, "a"), text(&other, "b")], [Some(live("3")), Some(live("1"))]);
    let repeated = other.decide(&last, NOW).unwrap();
    assert!(repeated.repeated && repeated.answer == answer, "a repeated write is done once");

    // Nodes at any head of the copy can catch up with a delta, and need no further merge.
    for held in [&copy, &written(snapshot.clone(), &[("a", "2")])] {
        assert_eq!(other.judge(held.ledger().signed()), HeadVerdict::Behind);
        assert!(held.is_contained_in(&other));
    }
}

#[test]
fn shared_log_lifts_fence_unless_node_is_ahead() {
    let log = written(commits(), &[("a", "1")]);
    for fence in [Fence::LostStore, Fence::Unread] {
        let mut empty = commits();
        empty.raise_fence(fence);
        assert!(empty.is_contained_in(&log));
        assert_eq!(empty.go_on_from(log.clone()).fence(), None);
    }
    let (mut copy, ahead) = (commits(), written(log.clone(), &[("a", "2")]));
    assert!(copy.saw(&NodeId::parse("n1").unwrap(), ahead.ledger().signed()));
    assert!(copy.go_on_from(log).fence().is_some_and(Fence::awaits_merge));
    assert_eq!(copy.go_on_from(ahead).fence(), None);
}

fn changes() -> impl Strategy<Value = Vec<(u8, u8)>> {
    prop::collection::vec((0u8..4, 0u8..9), 0..8)
}

proptest! {
    #[test]
    fn merging_diverged_log_copies_loses_no_writes(
        common in changes(), in_log in changes(), in_copy in changes(),
    ) {
        let write_all = |mut commits: Commits, changes: &[(u8, u8)], way: &str| {
            for (rule, number) in changes {
                commits = written(commits, &[(&format!("r{rule}"), &format!("{way}{number}"))]);
            }
            commits
        };
        let common = write_all(commits(), &common, "both");
        let log = write_all(common.clone(), &in_log, "log");
        let copy = write_all(common, &in_copy, "copy");
        if copy.is_contained_in(&log) {
            return Ok(());
        }

        let (after, entry) = join(&log, &copy);
        let mut follower = log.clone();
        follower.take_entry(&entry).unwrap();

        prop_assert_eq!(follower.ledger().signed(), after.ledger().signed());
        prop_assert!(follower.ledger().is_intact());
        prop_assert!(copy.is_contained_in(&follower) && log.is_contained_in(&follower));

        for record in log.ledger().records().chain(copy.ledger().records()) {
            let now = follower.ledger().record(&record.id).unwrap();
            let is_archived = entry.filed.iter().any(|filed| filed.record == **record);
            let others = [&log, &copy].map(|commits| text(commits, record.id.as_str()));
            // If only one side changed the rule, its version replaces the other side's.
            let was_replaced = record.version < now.version && others.contains(&Some(now.body.clone()));
            prop_assert!(now.version >= record.version);
            prop_assert!(now.body == record.body || is_archived || was_replaced);
        }
    }
}
