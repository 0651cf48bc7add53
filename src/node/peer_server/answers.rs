//! Responses to writes with an `Idempotency-Key`: a repeat gets the first one.
//!
//! Covers writes that go through an orchestrator, which keeps keys of its own, as well as those made
//! here. A key stands for what is written; conditions and named versions are not compared, because a
//! repeat may know the outcome of the first attempt.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use http::StatusCode;
use serde_json::Value;
use tradewind_engine::port::OverrideWrite;
use tradewind_model::ids::WriteId;
use tradewind_model::limits;
use tradewind_model::lock::Locked;

/// What is known of a write with a key.
pub(crate) struct Remembered {
    key: WriteId,
    write: blake3::Hash,
    state: State,
}

enum State {
    /// Another request makes it now.
    UnderWay,
    /// It may or may not have been made.
    Unknown,
    /// It was made.
    Done(StatusCode, Value),
}

/// What a request with a key finds.
pub(super) enum Lookup<'a> {
    /// Nothing that stands in the way: the write is to be made.
    New(Attempt<'a>),
    /// It was made before; this was the response.
    Done(StatusCode, Value),
    /// Another request with this key makes the same write now.
    UnderWay,
    /// The key was used for another write.
    OtherWrite,
}

/// A write that is being made. Dropped without a result, its outcome is unknown.
pub(super) struct Attempt<'a> {
    answers: &'a Mutex<VecDeque<Remembered>>,
    key: WriteId,
    /// Whether an earlier attempt may have made the write.
    repeats: bool,
    is_over: bool,
}

/// What is written, as a hash; `overlay` is the time to live of one.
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

/// Looks a key up, and notes that its write is being made where there is nothing yet.
pub(super) fn look_up<'a>(
    answers: &'a Mutex<VecDeque<Remembered>>,
    key: &WriteId,
    write: blake3::Hash,
) -> Lookup<'a> {
    let mut known = answers.locked();
    if let Some(before) = known.iter_mut().find(|before| before.key == *key) {
        return match &before.state {
            _ if before.write != write => Lookup::OtherWrite,
            State::UnderWay => Lookup::UnderWay,
            State::Done(status, body) => Lookup::Done(*status, body.clone()),
            State::Unknown => {
                before.state = State::UnderWay;
                Lookup::New(Attempt { answers, key: key.clone(), repeats: true, is_over: false })
            }
        };
    }
    if known.len() >= ANSWERS {
        known.pop_front();
    }
    known.push_back(Remembered { key: key.clone(), write, state: State::UnderWay });
    Lookup::New(Attempt { answers, key: key.clone(), repeats: false, is_over: false })
}

impl Attempt<'_> {
    /// The write was made, and this is the response.
    pub(super) fn made(mut self, status: StatusCode, body: &Value) {
        self.end(Some(State::Done(status, body.clone())));
    }

    /// The write was refused: the key may be used again, also for a corrected one.
    pub(super) fn refused(mut self) {
        self.end(self.repeats.then_some(State::Unknown));
    }

    /// Changes what is known of the key; with nothing, it is forgotten.
    fn end(&mut self, state: Option<State>) {
        self.is_over = true;
        let mut known = self.answers.locked();
        // Many later writes may have taken its place.
        let Some(at) = known.iter().position(|one| one.key == self.key) else { return };
        match state {
            Some(state) => known[at].state = state,
            None => drop(known.remove(at)),
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.end(Some(State::Unknown));
        }
    }
}

/// Responses that are kept.
const ANSWERS: usize = limits::WRITE_IDS / 10;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_stands_for_one_write() {
        let answers = Mutex::default();
        let key = WriteId::parse("k").unwrap();
        let [one, other] = [b"one", b"two"].map(|text| blake3::hash(text));
        let new = |write| match look_up(&answers, &key, write) {
            Lookup::New(attempt) => attempt,
            _ => panic!("it is not new"),
        };
        let first = new(one);
        assert!(matches!(look_up(&answers, &key, one), Lookup::UnderWay));
        assert!(matches!(look_up(&answers, &key, other), Lookup::OtherWrite));
        first.refused();
        drop(new(other));
        assert!(matches!(look_up(&answers, &key, one), Lookup::OtherWrite), "outcome unknown");
        new(other).refused();
        assert!(matches!(look_up(&answers, &key, one), Lookup::OtherWrite), "still unknown");
        let corrected = new(other);
        corrected.made(StatusCode::OK, &json!(1));
        let Lookup::Done(status, body) = look_up(&answers, &key, other) else { panic!() };
        assert_eq!((status, body), (StatusCode::OK, json!(1)));
        assert!(matches!(look_up(&answers, &key, one), Lookup::OtherWrite));
    }
}
