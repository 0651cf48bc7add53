//! Remembers the responses to recent writes, so that a retry receives the original response.
//!
//! The memory is bounded, and the orchestrator keeps the same answers on disk. Invariant: memory
//! and disk both evict the oldest answers first.

use imbl::{OrdMap, Vector};
use tradewind_model::ids::WriteId;
use tradewind_model::limits;

use super::write::{Intent, WriteResponse};

/// The responses to recent writes, by write id. The oldest are evicted first.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteMemory {
    answers: OrdMap<WriteId, Remembered>,
    // Invariant: exactly the keys of `answers`, oldest first.
    order: Vector<WriteId>,
    // Invariant: equals the total number of results in `answers`.
    results: usize,
}

/// The response to a write, with a hash of the requested changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remembered {
    /// The original response.
    pub answer: WriteResponse,
    /// The hash of the requested changes. A stored response may lack it.
    pub print: Option<WritePrint>,
}

/// A hash of the rule ids and bodies in a write.
///
/// Preconditions and requested versions are not hashed, because they may differ in a retry. A node
/// that retries a write for a client computes them again, possibly after it has received the result
/// of the first attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WritePrint(pub [u8; 32]);

impl WritePrint {
    /// Hashes `intents`, in their order.
    pub fn of(intents: &[Intent]) -> WritePrint {
        let mut hasher = blake3::Hasher::new();
        let mut part = |bytes: &[u8]| {
            hasher.update(&(bytes.len() as u64).to_le_bytes());
            hasher.update(bytes);
        };

        for intent in intents {
            part(intent.id.as_str().as_bytes());
            // A retired body must not have the same hash as an empty body.
            part(&[u8::from(intent.body.is_retired())]);
            part(intent.body.data().map_or(&[], |data| data));
        }
        WritePrint(*hasher.finalize().as_bytes())
    }
}

impl WriteMemory {
    pub(super) fn recall(&self, id: &WriteId) -> Option<&Remembered> {
        self.answers.get(id)
    }

    /// Iterates over the responses, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&WriteId, &Remembered)> {
        self.order.iter().filter_map(|id| self.answers.get_key_value(id))
    }

    /// Remembers a response. Returns how many old responses were evicted to make room.
    pub(super) fn insert(&mut self, id: WriteId, remembered: Remembered) -> usize {
        let results = remembered.answer.results.len();
        if let Some(old) = self.answers.insert(id.clone(), remembered) {
            self.results += results;
            self.results -= old.answer.results.len();
            return 0;
        }

        self.results += results;
        self.order.push_back(id);

        let mut forgotten = 0;
        while self.order.len() > limits::WRITE_IDS
            || (self.results > limits::WRITE_RESULTS && self.order.len() > 1)
        {
            let Some(oldest) = self.order.pop_front() else { break };
            let gone = self.answers.remove(&oldest);
            self.results -= gone.map_or(0, |gone| gone.answer.results.len());
            forgotten += 1;
        }
        forgotten
    }
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::RuleId;

    use super::*;
    use crate::commits::sequencer::Decision;
    use crate::commits::write::{IntentResult, Outcome};

    fn named(number: usize) -> WriteId {
        WriteId::parse(&format!("w{number}")).unwrap()
    }

    fn remembered(results: usize) -> Remembered {
        let id = RuleId::parse("a").unwrap();
        let result = IntentResult { id, version: 1, previous: 0, outcome: Outcome::Written };
        let answer = WriteResponse { results: vec![result; results], ..Decision::default().answer };
        Remembered { answer, print: None }
    }

    #[test]
    fn oldest_write_ids_are_evicted_first() {
        let mut memory = WriteMemory::default();
        for number in 0..limits::WRITE_IDS + 5 {
            let forgotten = memory.insert(named(number), remembered(0));
            assert_eq!(forgotten, usize::from(number >= limits::WRITE_IDS));
        }
        assert!(memory.recall(&named(4)).is_none());
        assert!(memory.recall(&named(5)).is_some());
    }

    #[test]
    fn write_id_cache_limits_size_of_stored_results() {
        let mut memory = WriteMemory::default();
        let large = remembered(limits::WRITE_RESULTS / 2);
        let forgotten: Vec<usize> =
            (0..4).map(|number| memory.insert(named(number), large.clone())).collect();
        assert_eq!(forgotten, [0, 0, 1, 1]);
        assert_eq!(memory.results, limits::WRITE_RESULTS);
    }
}
