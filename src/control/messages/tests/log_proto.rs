//! Claims about entries of the shared log as bytes.

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::commit_note::EditOrigin;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::ledger::record::Body;
use tradewind_model::moment::WallTime;
use tradewind_model::samples;
use tradewind_replication::commits::history_entry::HistoryKind;
use tradewind_replication::commits::sequencer::Commits;
use tradewind_replication::commits::write::{Intent, Write};

use super::*;

fn entry() -> LogEntry {
    let key = PrivateKey::from_seed([1; 32]);
    let ledger = Ledger::genesis(key.public().cluster(), |head| head.sign(&key));
    let before = Commits::new(ledger, key.public(), None);
    let (mut after, mut entry) = (before.clone(), LogEntry::default());
    for (number, rule) in ["a", "b", "a"].into_iter().enumerate() {
        let body = Body::Live(Bytes::from(number.to_string()));
        let id = RuleId::parse(rule).unwrap();
        let write = Write {
            intents: vec![Intent { id, body, expected: None, version: None }],
            write_id: WriteId::parse(&format!("w{number}")),
            note: CommitNote::new("anna@laptop", "why"),
            ..Write::default()
        };
        let decision = after.decide(&write, WallTime(7)).unwrap();
        entry.filed.extend(decision.filed);
        entry.answers.extend(decision.remembered);
    }
    after.seal(&key);
    let node = NodeId::parse("n1").unwrap();
    let kind = HistoryKind::Archived;
    let note = CommitNote::new("n1", "why")
        .with_origin(Some(EditOrigin { base: 2, written: WallTime(5) }));
    let lost = RuleHistoryEntry { kind, node: Some(node.clone()), note, ..entry.filed[0].clone() };
    LogEntry {
        links: vec![samples::link()],
        filed: entry.filed,
        answers: entry.answers,
        pinned: vec![(node.clone(), key.public())],
        known: Some(after.known().clone()),
        dismissed: vec![node],
        discarded: vec![lost],
        ..LogEntry::between(&before, &after)
    }
}

/// Known heads have no order of their own.
fn shown(entry: &LogEntry) -> String {
    format!("{entry:?}")
}

#[test]
fn log_entry_round_trips() {
    let entry = entry();
    let bytes = encode_entry(&entry);
    assert_eq!(shown(&decode_entry(bytes.clone().into()).unwrap()), shown(&entry));
    let both = decode_entries(join_entries(&[bytes.clone(), bytes.clone()]).into()).unwrap();
    assert_eq!(both.iter().map(shown).collect::<Vec<_>>(), [shown(&entry), shown(&entry)]);
    for end in 0..bytes.len() {
        // A cut is an error or a shorter entry, never a panic.
        drop(decode_entry(bytes[..end].to_vec().into()));
    }
}

#[test]
fn log_head_with_newer_format_is_rejected() {
    let key = PrivateKey::from_seed([1; 32]).public();
    let head = LogHead { log: [7; 16], number: 3, key };
    assert_eq!(LogHead::decode(&head.encode()), Ok(head));
    let newer = proto::LogHead { format: 2, ..proto::LogHead::decode(&head.encode()[..]).unwrap() };
    let refused = LogHead::decode(&newer.encode_to_vec());
    assert_eq!(refused, Err(WireError::TooLarge("format")));
}

#[test]
fn log_value_and_base_round_trip() {
    for content in [LogContent::Inline(Bytes::from_static(b"x")), LogContent::Parts(3)] {
        for hash in [None, Some(EntryHash([7; 32]))] {
            let value = LogValue { id: [1; 16], content: content.clone(), previous: hash };
            assert_eq!(LogValue::decode(value.encode().into()), Ok(value.clone()));
            let base = LogBase { number: 9, entries: value, hash };
            assert_eq!(LogBase::decode(base.encode().into()), Ok(base));
        }
    }
}
