//! Remembers the responses to writes with an `Idempotency-Key`, and replays them for retries.
//!
//! This covers local writes as well as writes through an orchestrator, which also remembers keys
//! itself. A retry must have the same content. Its preconditions and explicit versions are not
//! compared, because the client may have updated them after the first attempt.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use http::StatusCode;
use serde_json::Value;
use tradewind_model::ids::WriteId;
use tradewind_model::limits;
use tradewind_model::lock::Locked;
use tradewind_replication::effects::OverrideWrite;

/// An idempotency key, with the hash and the state of its write.
pub(crate) struct RememberedWrite {
    key: WriteId,
    write: blake3::Hash,
    state: WriteState,
}

enum WriteState {
    /// A request is performing the write.
    UnderWay,
    /// The write may or may not have been applied.
    Unknown,
    /// The write was applied, and this was the response.
    Done(StatusCode, Value),
}

/// The result of looking up an idempotency key.
pub(super) enum IdempotencyLookup<'a> {
    /// The caller should perform the write, because the key is new or its last outcome is unknown.
    New(WriteAttempt<'a>),
    /// The write was already applied, and this was the response.
    Done(StatusCode, Value),
    /// Another request with this key is performing the same write.
    UnderWay,
    /// The key was used for another write.
    OtherWrite,
}

/// A write in progress. Dropping it without a result records the outcome as unknown.
pub(super) struct WriteAttempt<'a> {
    answers: &'a Mutex<VecDeque<RememberedWrite>>,
    key: WriteId,
    /// Whether an earlier attempt may have applied the write.
    repeats: bool,
    is_over: bool,
}

/// Hashes the content of a write. `overlay` is the time to live, if the write sets overlays.
pub(super) fn hash(writes: &[OverrideWrite], overlay: Option<Duration>) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    let mut part = |bytes: &[u8]| {
        hasher.update(&(bytes.len() as u64).to_le_bytes());
        hasher.update(bytes);
    };

    part(&overlay.map_or(0, |ttl| ttl.as_millis()).to_le_bytes());
    for write in writes {
        part(write.id.as_str().as_bytes());
        part(&[u8::from(write.body.is_retired())]);
        part(write.body.data().map_or(&[], |data| data));
    }
    hasher.finalize()
}

/// Looks up an idempotency key. If the result is `IdempotencyLookup::New`, the write is marked as in progress.
pub(super) fn look_up<'a>(
    answers: &'a Mutex<VecDeque<RememberedWrite>>,
    key: &WriteId,
    write: blake3::Hash,
) -> IdempotencyLookup<'a> {
    let mut known = answers.locked();
    if let Some(before) = known.iter_mut().find(|before| before.key == *key) {
        return match &before.state {
            _ if before.write != write => IdempotencyLookup::OtherWrite,
            WriteState::UnderWay => IdempotencyLookup::UnderWay,
            WriteState::Done(status, body) => IdempotencyLookup::Done(*status, body.clone()),
            WriteState::Unknown => {
                before.state = WriteState::UnderWay;
                IdempotencyLookup::New(WriteAttempt {
                    answers,
                    key: key.clone(),
                    repeats: true,
                    is_over: false,
                })
            }
        };
    }

    // Remember the new key, and evict the oldest if there is no room.
    if known.len() >= MAX_REMEMBERED_WRITES {
        known.pop_front();
    }
    known.push_back(RememberedWrite { key: key.clone(), write, state: WriteState::UnderWay });
    IdempotencyLookup::New(WriteAttempt {
        answers,
        key: key.clone(),
        repeats: false,
        is_over: false,
    })
}

impl WriteAttempt<'_> {
    /// Records that the write was applied, and keeps its response for retries.
    pub(super) fn applied(mut self, status: StatusCode, body: &Value) {
        self.end(Some(WriteState::Done(status, body.clone())));
    }

    /// Records that the write was refused. The key is then free for a corrected write, unless an
    /// earlier attempt has an unknown outcome.
    pub(super) fn refused(mut self) {
        self.end(self.repeats.then_some(WriteState::Unknown));
    }

    /// Sets the state of the key, or forgets the key if `state` is `None`.
    fn end(&mut self, state: Option<WriteState>) {
        self.is_over = true;

        let mut known = self.answers.locked();
        // Later writes may have evicted the entry.
        let Some(at) = known.iter().position(|one| one.key == self.key) else { return };
        match state {
            Some(state) => known[at].state = state,
            None => drop(known.remove(at)),
        }
    }
}

impl Drop for WriteAttempt<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.end(Some(WriteState::Unknown));
        }
    }
}

/// How many idempotency keys are remembered. The oldest key is evicted first.
const MAX_REMEMBERED_WRITES: usize = limits::WRITE_IDS / 10;

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;

    #[test]
    fn idempotency_key_is_bound_to_one_write() {
        let answers = Mutex::default();
        let key = WriteId::parse("k").unwrap();
        let [one, other] = [b"one", b"two"].map(|text| blake3::hash(text));
        let new = |write| match look_up(&answers, &key, write) {
            IdempotencyLookup::New(attempt) => attempt,
            _ => panic!("it is not new"),
        };

        let first = new(one);
        assert!(matches!(look_up(&answers, &key, one), IdempotencyLookup::UnderWay));
        assert!(matches!(look_up(&answers, &key, other), IdempotencyLookup::OtherWrite));

        first.refused();
        drop(new(other));
        assert!(
            matches!(look_up(&answers, &key, one), IdempotencyLookup::OtherWrite),
            "outcome unknown"
        );

        new(other).refused();
        assert!(
            matches!(look_up(&answers, &key, one), IdempotencyLookup::OtherWrite),
            "still unknown"
        );

        let corrected = new(other);
        corrected.applied(StatusCode::OK, &json!(1));
        let IdempotencyLookup::Done(status, body) = look_up(&answers, &key, other) else {
            panic!()
        };
        assert_eq!((status, body), (StatusCode::OK, json!(1)));
        assert!(matches!(look_up(&answers, &key, one), IdempotencyLookup::OtherWrite));
    }
}
