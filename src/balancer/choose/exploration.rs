//! Sends a few requests to avoided localities and targets, which may be better than their
//! estimates.

use std::sync::atomic::Ordering::Relaxed;

use rand::Rng;

use super::by_latency::Cheapest;
use super::by_load::MIN_CHANCE;
use super::draw::draw;
use super::eligible::Eligible;
use super::fitness::Fitness;
use super::localities::{Localities, LocalityOffer};
use crate::estimate::Estimate;
use crate::estimate::distance::is_nearby;
use crate::estimate::locality::Locality;
use crate::estimate::shared::SharedMoment;
use crate::state::selector::{QUIET_INTERVAL_MS, Selector};

impl Localities<'_> {
    /// Chooses an unused target that may be better than its estimate, if the exploration budget
    /// allows it.
    pub(super) fn explore(&self, cheapest: &Cheapest, rng: &mut impl Rng) -> Option<usize> {
        let Eligible { candidates, now, .. } = *self.eligible;
        let index = self
            .winner(cheapest)
            .or_else(|| self.promising_target(cheapest, rng))
            .or_else(|| self.target_to_warm_up(cheapest))
            .or_else(|| self.long_shot(cheapest));
        let Some(index) = index else { return self.slow_target(cheapest, rng) };

        let offer = self.offers.iter().find(|offer| offer.target == index);
        if let Some(offer) = offer {
            for (_, locality) in self.payers(offer) {
                locality.earned.begin(cheapest.head_start_of(&offer.estimate));
            }
        }

        let cell = candidates[index].cell;
        cell.explore(&offer.map_or_else(|| cell.own_estimate(now), |it| it.estimate), now);
        Some(index)
    }

    /// Chooses a locality that has earned another exploration by winning earlier ones.
    fn winner(&self, cheapest: &Cheapest) -> Option<usize> {
        let has_earned = |offer: &&LocalityOffer| {
            !offer.is_faulty()
                && cheapest.would_use(&offer.estimate, BEST_CASE_FRACTION)
                && self.source(offer).1.earned.claim(self.eligible.now)
        };
        self.unused(cheapest).find(has_earned).map(|offer| offer.target)
    }

    fn unused(&self, cheapest: &Cheapest) -> impl Iterator<Item = &LocalityOffer> + Clone {
        self.offers.iter().filter(|offer| !cheapest.includes(offer))
    }

    /// Returns the rule or group whose estimate an offer has, with its own record of the locality.
    fn source<'o>(&'o self, offer: &'o LocalityOffer) -> (&'o Selector, &'o Locality) {
        match (&self.group, &offer.of_group) {
            (Some(group), Some(locality)) => (&group.combined, locality),
            _ => (self.selector, &offer.locality),
        }
    }

    /// Whether the pause after the last request is over. Most faults are brief, so the pause starts
    /// short and grows.
    fn is_due(&self, rule: &Selector, [asked, worked]: [&SharedMoment; 2], most_ms: f64) -> bool {
        let now = self.eligible.now;
        let pause = (worked.age_ms(now) / 4.0).clamp(MIN_PAUSE_MS, most_ms);
        asked.age_ms(now) >= pause.max(rule.exploration_pause_ms())
    }

    fn is_locality_due(&self, rule: &Selector, locality: &Locality, most_ms: f64) -> bool {
        self.is_due(rule, [&locality.history.newest, &locality.worked], most_ms)
    }

    /// Chooses a target that would be in use if it were as fast as the rule's mean.
    fn promising_target(&self, cheapest: &Cheapest, rng: &mut impl Rng) -> Option<usize> {
        let of_localities = self.unused(cheapest).filter_map(|offer| {
            let (rule, locality) = self.source(offer);
            let is_spare_zone = self.selector.has_zones()
                && offer.is_faulty()
                && is_nearby(cheapest.net, offer.estimate.net);
            let most_ms = if is_spare_zone { MAX_SPARE_PAUSE_MS } else { MAX_PAUSE_MS };

            let is_due = cheapest.would_use(&offer.estimate, 1.0)
                && self.is_locality_due(rule, locality, most_ms);
            is_due.then_some((offer.target, rule))
        });
        let stuck = self.stuck(cheapest).filter(|index| {
            let cell = self.eligible.candidates[*index].cell;
            let is_missed = !is_nearby(cheapest.net, cell.net_ms());
            let most_ms = if is_missed { MAX_PAUSE_MS } else { MAX_SPARE_PAUSE_MS };
            self.is_due(self.selector, [&cell.health().asked, &cell.health().worked], most_ms)
        });

        // Leave enough budget for one trial of an ejected target.
        let due = of_localities.chain(stuck.map(|index| (index, self.selector)));
        let (index, payer) = draw(due.filter(|(_, payer)| payer.can_spend(1.0)), |_| 1.0, rng)?;
        payer.spend(1.0).then_some(index)
    }

    /// Chooses a target of a redeployed locality that is avoided only for being slow. Like a single
    /// new target, the locality keeps a part of its requests until it has had the chance to warm
    /// up.
    fn target_to_warm_up(&self, cheapest: &Cheapest) -> Option<usize> {
        let Eligible { candidates, now, .. } = *self.eligible;
        let is_due = |(at, offer): &(usize, &LocalityOffer)| {
            let (rule, locality) = self.source(offer);
            let members = self.members().filter(|(.., of)| of == at);
            let responses = members.map(|(index, ..)| {
                candidates[index]
                    .cell
                    .address
                    .responses_if_added(&offer.locality)
                    .unwrap_or(u32::MAX)
            });

            !cheapest.includes(offer)
                && cheapest.would_use(&offer.estimate, 1.0)
                && !offer.is_faulty()
                && locality.history.newest.age_ms(now) >= rule.request_interval_ms() / MIN_CHANCE
                && responses.fold(0, u32::saturating_add) < WARM_UP_RESPONSES
        };
        self.offers.iter().enumerate().find(is_due).map(|(_, offer)| offer.target)
    }

    /// Chooses a locality that could win only by being unusually fast, at growing intervals. Only a
    /// request can show whether its speed makes up for its distance.
    ///
    /// A member of a group also tries on its own, because its data may be nearer to that locality.
    /// Each try is charged to both, so that a group explores no more than its members would alone.
    fn long_shot(&self, cheapest: &Cheapest) -> Option<usize> {
        let could_win = |offer: &&LocalityOffer| {
            cheapest.would_use(&offer.estimate, BEST_CASE_FRACTION)
                && !cheapest.would_use(&offer.estimate, 1.0)
        };

        let mut possible = self.unused(cheapest).filter(could_win);
        let nearest = possible.clone().min_by(|a, b| a.estimate.net.total_cmp(&b.estimate.net))?;
        let mut next =
            possible.clone().filter(|it| is_nearby(it.estimate.net, nearest.estimate.net));
        if let Some(offer) = next.find(|offer| self.claim_early_shot(offer, cheapest)) {
            return Some(offer.target);
        }

        let offer = possible.find(|offer| {
            has_full_budget(self.source(offer).0)
                && self.payers(offer).any(|(rule, locality)| {
                    offer.estimate.net - cheapest.net < self.time_to_beat(rule)
                        && self.is_long_shot_due(rule, locality)
                })
        })?;

        for (rule, locality) in self.payers(offer) {
            rule.add_to_budget(-1.0);
            self.back_off(rule, locality);
        }
        Some(offer.target)
    }

    /// Lengthens the pause before the next long shot, unless the locality shows signs of being better.
    fn back_off(&self, rule: &Selector, locality: &Locality) {
        if !locality.may_be_fastest(self.time_to_beat(rule)) {
            let backoff_ms = 3.0 * locality.backoff_ms.load();
            locality.backoff_ms.store(backoff_ms.clamp(MIN_BACKOFF_MS, MAX_BACKOFF_MS));
        }
    }

    /// Pays for a young rule's long shot at the next nearest locality. It does not wait for a full
    /// budget, if the extra round trip is short compared with the rule's requests.
    fn claim_early_shot(&self, offer: &LocalityOffer, cheapest: &Cheapest) -> bool {
        let (rule, locality) = self.source(offer);
        let durations = rule.total_durations();

        let is_claimed = locality.earned.is_early_shot_due(durations)
            && 2.0 * (offer.estimate.net - cheapest.net) < durations.profile.load().median()
            && rule.spend(0.0);
        if is_claimed {
            locality.earned.early_shots.fetch_add(1, Relaxed);
            self.back_off(rule, locality);
        }
        is_claimed
    }

    /// The service time that a long shot of `payer` must be able to beat. A group uses its median,
    /// because its members differ in their shares of slow requests.
    fn time_to_beat(&self, payer: &Selector) -> f64 {
        if std::ptr::eq(payer, self.selector) {
            return payer.mean_ms();
        }
        payer.total_durations().profile.load().median().min(payer.mean_ms())
    }

    /// Returns the `source` of an offer, followed by this rule if the source is its group.
    fn payers<'o>(
        &'o self,
        offer: &'o LocalityOffer,
    ) -> impl Iterator<Item = (&'o Selector, &'o Locality)> {
        let own = offer.of_group.is_some().then_some((self.selector, &*offer.locality));
        std::iter::once(self.source(offer)).chain(own)
    }

    fn is_long_shot_due(&self, rule: &Selector, locality: &Locality) -> bool {
        // For a quiet rule, the pause is stretched so that it spans enough requests.
        let stretch = (rule.request_interval_ms() / QUIET_INTERVAL_MS).max(1.0);
        let pause_ms = stretch * locality.backoff_ms.load();
        let has_waited = locality.history.newest.age_ms(self.eligible.now) >= pause_ms;

        (has_waited || locality.may_be_fastest(self.time_to_beat(rule)))
            && self.is_locality_due(rule, locality, MAX_PAUSE_MS)
            && has_full_budget(rule)
    }

    /// Chooses a slow target of a locality in use, if it is due for a test.
    fn slow_target(&self, cheapest: &Cheapest, rng: &mut impl Rng) -> Option<usize> {
        let Eligible { candidates, now, .. } = *self.eligible;
        if self.factors.is_empty() {
            return None;
        }

        let slowness = |index: usize| &candidates[index].cell.address.slowness;
        let mut due = self.best_targets(|at| cheapest.includes(&self.offers[at]));
        due.retain(|index| self.factors.of(*index) > 1.0 && slowness(*index).pass_over(now));

        let index = draw(due.into_iter(), |_| 1.0, rng).filter(|_| self.selector.spend(1.0))?;
        slowness(index).begin_test(now);
        Some(index)
    }

    /// Returns the targets that are unused only because they have unanswered requests. Such a
    /// target either hangs while others of its locality work, or has a trial in progress.
    fn stuck(&self, cheapest: &Cheapest) -> impl Iterator<Item = usize> {
        let Eligible { candidates, on_trial, stays_near, .. } = self.eligible;
        let hanging = self.members().filter(|(_, fitness, at)| {
            *fitness == Fitness::Hanging && self.offers[*at].fitness < Fitness::Hanging
        });
        let on_trial: &[usize] = if *stays_near { &[] } else { on_trial };

        hanging.map(|(index, ..)| index).chain(on_trial.iter().copied()).filter(move |index| {
            let net = candidates[*index].cell.net_ms();
            let usual = self.selector.mean_ms();
            cheapest.would_use(&Estimate { net, usual, ..Estimate::default() }, 1.0)
                || is_nearby(net, cheapest.net)
        })
    }
}

/// Long shots wait for a full budget, because the other explorations are more useful.
fn has_full_budget(rule: &Selector) -> bool {
    rule.can_spend(3.0)
}

/// The shortest pause between the last request to a target or locality and its exploration.
const MIN_PAUSE_MS: f64 = 100.0;
/// The limit to which the pause before an exploration grows.
const MAX_PAUSE_MS: f64 = 2_000.0;
/// The longest pause before a stuck target or a faulty zone is explored, if equally near targets have
/// taken over its requests. It replaces `MAX_PAUSE_MS`.
const MAX_SPARE_PAUSE_MS: f64 = 15_000.0;
/// The best case for an unknown locality: its service time as a fraction of the rule's mean.
const BEST_CASE_FRACTION: f64 = 0.25;
/// The first pause between explorations of a locality that shows no sign of being better. The pause
/// triples each time, up to `MAX_BACKOFF_MS`.
const MIN_BACKOFF_MS: f64 = 10_000.0;
const MAX_BACKOFF_MS: f64 = 600_000.0;
/// The responses after which a locality with only new targets is considered warm.
const WARM_UP_RESPONSES: u32 = 256;
