//! Counts consecutive unanswered requests at a target, a host name or a locality.
//!
//! A few requests show a hang only when they are older than nearly all requests of their rule. That
//! takes seconds if the rule has slow requests. However, at most half of any rule's requests take
//! twice the median. Twelve such requests in a row are therefore just as unlikely, and show a hang
//! much sooner.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};

use tradewind_model::moment::Moment;

use super::shared::SharedMoment;

/// The number of late responses that reset the count of unanswered requests. A few prove nothing,
/// because they may belong to slow requests that were accepted just before a hang.
const LATE_ANSWERS: u32 = 5;
/// How many different paths must be unanswered before long polls are an unlikely explanation.
const MANY_PATHS: u32 = 6;

/// A count of unanswered requests, and when the first `N` of them are all overdue.
#[derive(Debug, Default)]
pub(crate) struct UnansweredCount<const N: u32> {
    count: AtomicU32,
    overdue: SharedMoment,
}

/// The unanswered requests since the last prompt response.
#[derive(Debug, Default)]
pub(crate) struct RequestSilence {
    /// The requests that show a hang. If a fifth of all requests are slow, twelve slow requests in
    /// a row occur once in 240 million times.
    requests: UnansweredCount<12>,
    /// The requests that confirm a hang: they were sent after it had lasted a while, for paths with
    /// known response times.
    pub(crate) confirming: UnansweredCount<3>,
    /// A bit for each path that was asked for during the hang, chosen by its hash.
    paths: AtomicU32,
    ended: SharedMoment,
    /// The start of the latest request that was answered promptly.
    newest_prompt: SharedMoment,
    late_answers: AtomicU32,
    /// The key of the last request's target. It is set only in the record of a host name or a
    /// locality, which covers several targets.
    last_target: AtomicUsize,
}

/// Detects a time in which no locality of a rule answers, as during a pause of a shared database.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    /// The sampled requests since the last response.
    unanswered: UnansweredCount<3>,
    /// When the last stall ended, and when the one before it did.
    ended: [SharedMoment; 2],
}

impl Stall {
    /// Adds a request that becomes overdue at the given moment. Only the first request must be
    /// overdue, because a brief pause often ends before the others are.
    pub(crate) fn expect_answer(&self, overdue: Moment) {
        self.unanswered.add(if self.unanswered.is_empty() { overdue } else { Moment::START });
    }

    /// Records a response from any locality.
    pub(crate) fn answer(&self, now: Moment) {
        if self.unanswered.is_empty() {
            return;
        }

        if self.unanswered.overdue_since(now).is_some() {
            self.ended[1].store(self.ended[0].load());
            self.ended[0].store(now);
        }
        self.unanswered.clear();
    }

    /// Returns the end of the stall that explains why the request from `begun` was answered late. That
    /// end is at most `usual_ms` ago.
    ///
    /// A locality that has not `worked` since the previous stall is simply slow, and its requests
    /// come in bursts.
    pub(crate) fn excuse(
        &self,
        begun: Moment,
        usual_ms: f64,
        worked: Moment,
        now: Moment,
    ) -> Option<Moment> {
        let [last, previous] = &self.ended;
        let is_released = begun < last.load() && last.age_ms(now) <= usual_ms;
        (is_released && worked >= previous.load()).then(|| last.load())
    }
}

impl<const N: u32> UnansweredCount<N> {
    /// Adds a request that becomes overdue at the given moment.
    pub(crate) fn add(&self, overdue: Moment) {
        match self.count.fetch_add(1, Relaxed) {
            0 => self.overdue.store(overdue),
            before if before < N => self.overdue.advance(overdue),
            _ => {}
        }
    }

    pub(crate) fn remove(&self) {
        // The update fails harmlessly if a response has just reset the count.
        let _ = self.count.try_update(Relaxed, Relaxed, |count| count.checked_sub(1));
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

impl RequestSilence {
    /// Adds a request whose response is prompt if it arrives by `due`.
    pub(crate) fn expect_answer(&self, due: Moment) {
        self.requests.add(due);
    }

    /// Like `expect_answer`, for a host name or a locality. Consecutive requests to the same target
    /// are counted once, because they reveal nothing about the other targets.
    pub(crate) fn expect_answer_from(&self, target: usize, due: Moment) {
        if self.last_target.swap(target, Relaxed) != target {
            self.requests.add(due);
        }
    }

    /// Removes a request that ended too early to be evidence of a hang.
    pub(crate) fn excuse(&self, begun: Moment) {
        if begun >= self.ended.load() {
            self.requests.remove();
        }
    }

    /// Records the response to the request that began at `begun`, which may end the silence.
    ///
    /// A late response is ignored if newer requests have overtaken it: it belongs to a slow
    /// request, and does not show that the target still accepts work. Any response to a request
    /// that was sent during the hang ends the silence.
    pub(crate) fn answer(&self, begun: Moment, is_prompt: bool, now: Moment) {
        self.confirming.clear();

        if is_prompt {
            self.newest_prompt.advance(begun);
        } else if self.hangs_since(begun).is_none() {
            let is_overtaken = begun < self.newest_prompt.load();
            if is_overtaken {
                return;
            }

            let late_answers = self.late_answers.fetch_add(1, Relaxed) + 1;
            if late_answers < LATE_ANSWERS {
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

    /// Records the hash of a path that was requested during the hang.
    pub(crate) fn add_path(&self, key: u32) {
        self.paths.fetch_or(1 << (key % u32::BITS), Relaxed);
    }

    pub(crate) fn has_many_paths(&self) -> bool {
        self.paths.load(Relaxed).count_ones() >= MANY_PATHS
    }

    /// Whether further unanswered requests have confirmed the hang, so that neither long polls nor
    /// a brief pause can explain it.
    pub(crate) fn is_confirmed(&self, now: Moment) -> bool {
        self.hangs_since(now).is_some() && self.confirming.overdue_since(now).is_some()
    }
}
