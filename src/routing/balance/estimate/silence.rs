//! Requests in a row without an answer, at a target, a name or a place.
//!
//! A few requests are a hang once they are older than nearly all of their rule, which takes seconds if the
//! rule has reports. But at most half of any rule's requests take twice the median, so twelve such in a row
//! are as unlikely, and show a hang much sooner.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};

use tradewind_model::moment::Moment;

use super::shared::SharedMoment;

/// So many late answers end a silence. Fewer may be reports that were accepted just before a hang.
const LATE_ANSWERS: u32 = 5;
/// Long polls have fewer different paths than this.
const MANY_PATHS: u32 = 6;

/// A count of unanswered requests, and when the first `N` of them are all overdue.
#[derive(Debug, Default)]
pub(crate) struct Unanswered<const N: u32> {
    count: AtomicU32,
    overdue: SharedMoment,
}

/// The requests since the last prompt answer.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    /// If a fifth of the requests are reports, twelve in a row are so once in 240 million times.
    requests: Unanswered<12>,
    /// Those that were sent into a lasting hang, for paths whose times are known.
    pub(crate) confirming: Unanswered<3>,
    /// A bit for each path that was asked for during the hang, chosen by its hash.
    paths: AtomicU32,
    ended: SharedMoment,
    /// When the newest request began that was answered promptly.
    newest_prompt: SharedMoment,
    late_answers: AtomicU32,
    /// For a name or a place: the key of the target of the last request.
    last_target: AtomicUsize,
}

impl<const N: u32> Unanswered<N> {
    /// A request will be overdue at this moment.
    pub(crate) fn add(&self, overdue: Moment) {
        match self.count.fetch_add(1, Relaxed) {
            0 => self.overdue.store(overdue),
            before if before < N => self.overdue.advance(overdue),
            _ => {}
        }
    }

    pub(crate) fn remove(&self) {
        // Fails where a response has just reset the count.
        let _ = self.count.fetch_update(Relaxed, Relaxed, |count| count.checked_sub(1));
    }

    pub(crate) fn clear(&self) {
        self.count.store(0, Relaxed);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Relaxed) == 0
    }

    pub(crate) fn overdue_since(&self, now: Moment) -> Option<Moment> {
        let overdue = self.overdue.load();
        (self.count.load(Relaxed) >= N && overdue < now).then_some(overdue)
    }
}

impl Silence {
    /// The answer to a request is prompt until this moment.
    pub(crate) fn expect_answer(&self, due: Moment) {
        self.requests.add(due);
    }

    /// The same for a name or a place. Requests in a row at one of its targets count once, because they
    /// say nothing about the others.
    pub(crate) fn expect_answer_from(&self, target: usize, due: Moment) {
        if self.last_target.swap(target, Relaxed) != target {
            self.requests.add(due);
        }
    }

    /// The request that began then has ended too early to say anything about a hang.
    pub(crate) fn excuse(&self, begun: Moment) {
        if begun >= self.ended.load() {
            self.requests.remove();
        }
    }

    /// The request that began then was answered. A late answer that newer requests have overtaken is a
    /// report, and does not show that the target still takes on work. Any answer to a request that was sent
    /// into the hang does.
    pub(crate) fn answer(&self, begun: Moment, is_prompt: bool, now: Moment) {
        self.confirming.clear();
        if is_prompt {
            self.newest_prompt.advance(begun);
        } else if self.hangs_since(begun).is_none() {
            let is_overtaken = begun < self.newest_prompt.load();
            if is_overtaken || self.late_answers.fetch_add(1, Relaxed) + 1 < LATE_ANSWERS {
                return;
            }
        }
        self.requests.clear();
        self.late_answers.store(0, Relaxed);
        self.paths.store(0, Relaxed);
        self.ended.store(now);
    }

    pub(crate) fn hangs_since(&self, now: Moment) -> Option<Moment> {
        self.requests.overdue_since(now)
    }

    /// A path with this hash was asked for during the hang.
    pub(crate) fn add_path(&self, key: u32) {
        self.paths.fetch_or(1 << (key % u32::BITS), Relaxed);
    }

    pub(crate) fn has_many_paths(&self) -> bool {
        self.paths.load(Relaxed).count_ones() >= MANY_PATHS
    }

    /// Whether neither long polls nor a pause can explain the hang.
    pub(crate) fn is_confirmed(&self, now: Moment) -> bool {
        self.hangs_since(now).is_some() && self.confirming.overdue_since(now).is_some()
    }
}
