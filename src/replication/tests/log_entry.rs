//! Claims about orchestrators that follow each other by entries of a log.

use std::assert_matches;

use proptest::prelude::*;
use tradewind_model::ids::WriteId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;

use super::*;
use crate::commits::fence::Fence;
use crate::commits::recovery::OfferedLedger;
use crate::commits::sequencer::tests::{NOW, commits, id, key, put, write};
use crate::commits::write::{Intent, Write};

/// Decides writes as one group; gives the entry for the others.
fn group(commits: &mut Commits, writes: &[Write]) -> LogEntry {
    let before = commits.clone();
    let mut entry = LogEntry::default();
    for write in writes {
        let decision = commits.decide(write, NOW).unwrap();
        entry.filed.extend(decision.filed);
        entry.answers.extend(decision.remembered);
    }
    commits.seal(&key());
    LogEntry { filed: entry.filed, answers: entry.answers, ..LogEntry::between(&before, commits) }
}

fn named(name: u32, intents: Vec<Intent>) -> Write {
    Write { write_id: WriteId::parse(&format!("w{name}")), ..write(intents) }
}

proptest! {
    #[test]
    fn replaying_log_entries_reproduces_rules_and_responses(
        groups in prop::collection::vec(prop::collection::vec((0u8..5, 0u8..4), 1..6), 1..12),
    ) {
        let (mut writer, mut follower) = (commits(), commits());
        let mut writes = Vec::new();

        for changes in groups {
            let group_of = changes.iter().enumerate().map(|(at, (rule, text))| {
                let mut intent = put(&format!("r{rule}"), &text.to_string());
                let lives = writer.ledger().record(&intent.id).is_some_and(|r| !r.body.is_retired());
                // The first of a group may retire a rule; the others don't know yet whether it lives.
                if at == 0 && *text == 0 && lives {
                    intent.body = Body::Retired;
                }
                named((writes.len() + at) as u32, vec![intent])
            });
            let group_of: Vec<Write> = group_of.collect();

            let entry = group(&mut writer, &group_of);
            writes.extend(group_of);
            follower.take_entry(&entry).unwrap();
            prop_assert_eq!(writer.ledger().signed(), follower.ledger().signed());
        }

        prop_assert!(follower.ledger().is_intact());
        for write in &writes {
            let answers = [&mut writer, &mut follower].map(|commits| commits.decide(write, NOW).unwrap());
            prop_assert!(answers[1].repeated);
            prop_assert_eq!(&answers[0].answer, &answers[1].answer);
        }
    }
}

#[test]
fn out_of_sequence_log_entry_is_rejected() {
    let (mut writer, mut follower) = (commits(), commits());
    group(&mut writer, &[write(vec![put("a", "1")])]);
    let mut second = group(&mut writer, &[write(vec![put("a", "2")])]);
    let delta = second.delta.as_mut().unwrap();
    delta.records.clear();
    assert!(follower.take_entry(&second).is_err());
    assert_eq!(follower.ledger().head().revision.0, 0);
}

#[test]
fn replicated_merge_lifts_fence_on_peer_orchestrators() {
    let (mut ahead, mut writer, mut follower) = (commits(), commits(), commits());
    group(&mut ahead, &[write(vec![put("a", "1")]), write(vec![put("b", "1")])]);
    let node = tradewind_model::ids::NodeId::parse("n1").unwrap();
    for commits in [&mut writer, &mut follower] {
        assert!(commits.saw(&node, ahead.ledger().signed()));
        assert_matches!(commits.fence(), Some(Fence::Ahead { .. }));
    }

    let before = writer.clone();
    let ledger: Ledger = ahead.ledger().clone();
    let filed = writer.merge(&OfferedLedger { from: Some(node), ledger }, &key(), NOW).unwrap();
    writer.seal(&key());
    let known = Some(writer.known().clone());
    let entry = LogEntry { filed, known, ..LogEntry::between(&before, &writer) };
    follower.take_entry(&entry).unwrap();

    assert_eq!(follower.fence(), None);
    assert_eq!(follower.ledger().signed(), writer.ledger().signed());
    assert!(follower.ledger().record(&id("b")).is_some());
    assert!(!follower.judge(ahead.ledger().signed()).is_news());
}
