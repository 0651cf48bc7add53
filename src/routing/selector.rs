//! What one rule has learnt about its traffic as a whole; shared by the traffic threads.
//!
//! Counters are exact; the means may lose a sample when two threads write at once, which moves
//! them by less than one sample does. Per-target state is `cell`'s.

use std::num::NonZeroU16;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use tradewind_model::moment::Moment;

use super::estimate::Typical;
use super::estimate::by_rule::RuleKey;
use super::estimate::durations::{Durations, Moments, Profile, SharedProfile};
use super::estimate::shared::{Float, SharedMoment};

/// What one rule has learnt about its traffic as a whole. What every request reads is first.
#[derive(Debug)]
#[repr(C)]
pub struct Selector {
    profile: SharedProfile,
    /// When the last request began that is measured.
    pub(super) measured: SharedMoment,
    /// Exploration tokens in thousandths.
    tokens: AtomicU32,
    turn: AtomicU32,
    /// Allocated with the first request: most of very many rules have none.
    history: OnceLock<Box<History>>,
}

#[derive(Debug, Default)]
struct History {
    durations: Durations,
    mean_queue: Float,
    /// When the last request came.
    earned: SharedMoment,
    /// The mean time between requests, in ms.
    request_interval: Float,
    /// When the distances of the targets were checked last.
    surveyed: SharedMoment,
    /// One for each set that has a long list.
    short_lists: ArcSwapOption<Vec<Arc<ShortList>>>,
}

/// The targets worth looking at in a long list, for a short while.
#[derive(Debug)]
pub(super) struct ShortList {
    pub(super) made: Moment,
    pub(super) set: Option<SetNumber>,
    pub(super) of: usize,
    pub(super) indexes: Vec<usize>,
}

/// The number of a set of targets within its rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SetNumber(pub(super) NonZeroU16);

impl Default for Selector {
    fn default() -> Selector {
        Selector {
            profile: SharedProfile::default(),
            measured: SharedMoment::default(),
            tokens: AtomicU32::new(TOKEN + TRIAL_RESERVE),
            turn: AtomicU32::default(),
            history: OnceLock::new(),
        }
    }
}

impl Selector {
    /// The numbers now.
    pub fn typical(&self) -> Typical {
        let history = self.history.get();
        Typical {
            qbar: history.map_or(0.0, |history| history.mean_queue.load()),
            svcbar: self.profile().median(),
            cv2: history.map_or(0.5, |history| history.durations.moments().variance.exp_m1()),
        }
    }

    /// What its requests usually take.
    pub(super) fn profile(&self) -> Profile {
        // A selector stays where it is while its rule has requests.
        self.profile.load(RuleKey(std::ptr::from_ref(self).addr()))
    }

    pub(super) fn moments(&self) -> Moments {
        self.history().durations.moments()
    }

    /// A target was chosen with this queue.
    pub(super) fn chose(&self, q: f64) {
        self.history().mean_queue.blend(q, 0.02);
    }

    /// A request arrived: it earns a little of a token, and more if requests are rare.
    pub(super) fn earn(&self, now: Moment) {
        let History { earned, request_interval, .. } = self.history();
        let interval = earned.age_ms(now);
        earned.store(now);
        if interval.is_finite() {
            request_interval.blend(interval.min(TOKEN_INTERVAL_MS), 0.25);
        }
        let by_time = interval / TOKEN_INTERVAL_MS * f64::from(TOKEN);
        if self.tokens.load(Relaxed) < MAX_TOKENS {
            self.tokens.fetch_add((by_time as u32).clamp(MIN_EARNED, MAX_EARNED), Relaxed);
        }
    }

    /// The least time between a target's last request and its exploration, in ms: saved tokens must
    /// not let a target have more than the largest share of explorations.
    pub(super) fn exploration_pause_ms(&self) -> f64 {
        self.history().request_interval.load() * f64::from(TOKEN / MAX_EARNED)
    }

    pub(super) fn has_token(&self) -> bool {
        self.tokens.load(Relaxed) >= TOKEN + TRIAL_RESERVE
    }

    /// Pays for an exploration; false without a token.
    pub(super) fn spend(&self) -> bool {
        self.take(TOKEN, TRIAL_RESERVE)
    }

    /// Pays for a failed trial of an ejected target; false without a token.
    pub(super) fn spend_on_trial(&self) -> bool {
        self.take(TOKEN, 0)
    }

    /// Pays for an exploration that nothing speaks for. It costs two tokens, and leaves one for a
    /// target that may have recovered.
    pub(super) fn spend_spare(&self) -> bool {
        self.take(2 * TOKEN, TOKEN + TRIAL_RESERVE)
    }

    fn take(&self, amount: u32, reserve: u32) -> bool {
        let left = |held: u32| held.checked_sub(amount).filter(|left| *left >= reserve);
        self.tokens.fetch_update(Relaxed, Relaxed, left).is_ok()
    }

    /// Whether it is time to look for targets whose distance is not known; then not for a while.
    pub(super) fn claim_survey(&self, now: Moment) -> bool {
        let last = &self.history().surveyed;
        let is_due = last.age_ms(now) >= SURVEY_INTERVAL_MS;
        if is_due {
            last.store(now);
        }
        is_due
    }

    /// The next turn of a round.
    pub(super) fn turn(&self) -> u64 {
        u64::from(self.turn.fetch_add(1, Relaxed))
    }

    /// Begins the turns of a new rule somewhere: nodes that all began at the same one would send
    /// their first requests to the same targets.
    pub fn start_at(&self, turn: u32) {
        // Fails where there are turns already, and they go on.
        let _ = self.turn.compare_exchange(0, turn, Relaxed, Relaxed);
    }

    /// A request took this service time at one of the targets.
    pub(super) fn sample(&self, service_ms: f64, now: Moment) {
        if let Some(profile) = self.history().durations.add(service_ms, now) {
            self.profile.store(profile);
        }
    }

    /// Begins with what peers found typical, in ms: the mean over the rule's targets.
    pub fn import(&self, svc: f64) {
        if !self.profile().is_known() {
            self.profile.store(Profile::guessed(svc));
        }
    }

    fn history(&self) -> &History {
        self.history.get_or_init(Box::default)
    }

    pub(super) fn short_list(
        &self,
        set: Option<SetNumber>,
        of: usize,
        now: Moment,
    ) -> Option<Arc<ShortList>> {
        let lists = self.history().short_lists.load();
        let list = lists.as_ref()?.iter().find(|list| list.set == set)?;
        (list.of == of && list.is_fresh(now)).then(|| list.clone())
    }

    pub(super) fn set_short_list(&self, list: ShortList) -> Arc<ShortList> {
        let list = Arc::new(list);
        let held = self.history().short_lists.load();
        let is_other = |other: &&Arc<ShortList>| other.set != list.set && other.is_fresh(list.made);
        let others = held.iter().flat_map(|lists| lists.iter()).filter(is_other);
        let lists = others.chain([&list]).cloned().collect();
        self.history().short_lists.store(Some(Arc::new(lists)));
        list
    }
}

impl ShortList {
    fn is_fresh(&self, now: Moment) -> bool {
        now.since(self.made) < SHORT_LIST_AGE
    }
}

/// What one exploration costs.
const TOKEN: u32 = 1_000;
/// What can be saved up.
const MAX_TOKENS: u32 = 4 * TOKEN;
/// What only trials may spend.
const TRIAL_RESERVE: u32 = TOKEN;
/// A rule earns a token in this time, so that a target that has recovered is found soon.
const TOKEN_INTERVAL_MS: f64 = 2_500.0;
/// What a request earns at least: with much traffic, exploration takes 0.5 %.
const MIN_EARNED: u32 = 5;
/// What a request earns at most: with little traffic, exploration takes 4 %.
const MAX_EARNED: u32 = 40;
/// Time between two looks at the distances of a rule's targets.
const SURVEY_INTERVAL_MS: f64 = 1_000.0;
/// How long a short list is good for.
const SHORT_LIST_AGE: std::time::Duration = std::time::Duration::from_millis(50);
