//! Claims about what followers are sent.

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::ledger::record::Body;
use tradewind_model::moment::WallTime;
use tradewind_replication::commits::sequencer::{Intent, Write};

use super::*;

fn key() -> PrivateKey {
    PrivateKey::from_seed([1; 32])
}

fn commit(commits: &mut Commits, text: &[u8]) {
    let id = RuleId::parse("a").unwrap();
    let body = Body::Live(Bytes::copy_from_slice(text));
    let intents = vec![Intent { id, body, expected: None, version: None }];
    let write = Write { intents, ..Write::default() };
    commits.decide(&write, WallTime(1)).unwrap();
    commits.seal(&key());
}

fn frame(next: NextFrame) -> Arc<DeltaFrame> {
    match next {
        NextFrame::Frame(frame) => frame,
        _ => panic!("a frame was due"),
    }
}

#[test]
fn followers_at_same_position_share_encoded_delta() {
    let ledger = Ledger::genesis(key().public().cluster(), |head| head.sign(&key()));
    let mut commits = Commits::new(ledger, key().public(), None);
    let mut view = LedgerView::new(&commits, &RulesByHost::of(commits.ledger()));
    let mut positions = vec![view.ledger.position()];
    for number in 0..10u8 {
        commit(&mut commits, &[number; 50]);
        let (next, bytes) = view.advance(&commits, &view.hosts, None);
        assert!(bytes > 50);
        view = next;
        positions.push(view.ledger.position());
    }
    // `None` is a new follower; the first is far behind; the last but one is one commit behind.
    for cursor in [None, Some(positions[0]), Some(positions[9])] {
        let (one, other) = (frame(view.next(cursor)), frame(view.next(cursor)));
        assert!(Arc::ptr_eq(&one, &other));
        assert_eq!(one.to.position(), positions[10]);
    }
    assert_eq!(frame(view.next(Some(positions[8]))).to.position(), positions[9]);
    assert!(matches!(view.next(Some(positions[10])), NextFrame::Current));
}

#[test]
fn delta_cache_size_is_bounded() {
    let ledger = Ledger::genesis(key().public().cluster(), |head| head.sign(&key()));
    let mut commits = Commits::new(ledger, key().public(), None);
    let mut view = LedgerView::new(&commits, &RulesByHost::of(commits.ledger()));
    for number in 0..40 {
        commit(&mut commits, &vec![number; 600 << 10]);
        view = view.advance(&commits, &view.hosts, None).0;
    }
    assert!(view.frame_bytes <= MAX_TOTAL_FRAME_BYTES && view.frames.len() > 10);
    let before = view.ledger.position();
    commit(&mut commits, &[1; 20]);
    view = view.advance(&commits, &view.hosts, None).0;
    assert_eq!(frame(view.next(Some(before))).to.position(), view.ledger.position());
}
