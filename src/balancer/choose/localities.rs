//! Sorts the usable targets of one choice into localities, and estimates what each locality costs.
//!
//! The cost of a locality is the expected time of a request at the target that would receive it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use smallvec::SmallVec;
use tradewind_model::moment::Moment;

use super::candidate::Candidate;
use super::eligible::{Eligible, FEW_TARGETS, Targets};
use super::fitness::Fitness;
use super::speeds::SlowFactors;
use crate::estimate::distance::is_nearby;
use crate::estimate::durations::differs;
use crate::estimate::fit::{FEW_SAMPLES, QUEUE_SURCHARGE};
use crate::estimate::locality::Locality;
use crate::estimate::shared::ms_between;
use crate::estimate::{Estimate, MIN_MS};
use crate::state::cell::TargetCell;
use crate::state::group::RuleGroup;
use crate::state::selector::Selector;

/// What one locality offers for a request: its best target, and that target's cost.
pub(crate) struct LocalityOffer {
    pub(crate) locality: Arc<Locality>,
    /// The fitness of the locality's best targets. Its other targets receive no ordinary requests.
    pub(crate) fitness: Fitness,
    /// The target that would receive the request. `estimate` and `cost` refer to this target.
    pub(crate) target: usize,
    pub(crate) estimate: Estimate,
    pub(crate) cost: f64,
    /// Whether the locality takes requests beyond its slow start limit, because that limit is only
    /// due to a lack of traffic. A page's requests would otherwise spill over to a far region.
    pub(super) takes_burst: bool,
    /// The locality's record in the rule's group, unless the rule has evidence of its own.
    pub(super) of_group: Option<Arc<Locality>>,
}

impl LocalityOffer {
    /// Whether the locality is in a worse state than being slow.
    pub(super) fn is_faulty(&self) -> bool {
        self.fitness > Fitness::Full || self.estimate.hang.is_some() || self.estimate.errors > 0.0
    }
}

/// The eligible targets of one choice, grouped into localities by set, region and distance.
pub(crate) struct Localities<'a> {
    pub(crate) eligible: &'a Eligible<'a>,
    pub(crate) selector: &'a Selector,
    /// For each eligible target, the index of its offer.
    offer_of: SmallVec<usize, FEW_TARGETS>,
    pub(crate) offers: SmallVec<LocalityOffer, 6>,
    pub(crate) factors: SlowFactors,
    /// The group whose estimates the rule follows, if it has several localities.
    pub(super) group: Option<Arc<RuleGroup>>,
    /// Whether the node's zone is preferred to the rest of its region.
    pub(super) prefers_zone: bool,
}

impl<'a> Localities<'a> {
    /// Groups the eligible targets into localities, and estimates their costs. `choose` selects one
    /// of the best targets of a locality.
    pub(crate) fn survey(
        eligible: &'a Eligible<'a>,
        selector: &'a Selector,
        mut choose: impl FnMut(&[usize], &SlowFactors) -> Option<usize>,
    ) -> Localities<'a> {
        let mut localities = Localities {
            eligible,
            selector,
            offer_of: SmallVec::default(),
            offers: SmallVec::default(),
            factors: SlowFactors::default(),
            group: None,
            prefers_zone: false,
        };

        // Assign each target to its locality, and create the localities that are missing.
        let now = eligible.now;
        let mut known = selector.localities();
        for &(index, fitness) in &eligible.targets {
            let Candidate { cell, set, .. } = eligible.candidates[index];
            cell.address.joined.replace(Moment::START, now);
            cell.assume_distance_of_region(&known);
            let location = selector.locate(cell, set);
            if let Some(locality) =
                known.iter().find(|locality| locality.location.includes(&location))
            {
                localities.add(index, fitness, locality);
            } else {
                localities.add(index, fitness, &selector.add_locality(location, now));
                known = selector.localities();
            }
        }

        if known.len() > 1 {
            localities.group = selector.followed_group();
            localities.prefers_zone = localities.may_prefer_zone();
        }

        // Choose one target in each locality, and use its cost as that of the locality.
        for at in 0..localities.offers.len() {
            let best = localities.best_targets(|offer| offer == at);
            let locality = &localities.offers[at].locality;
            localities.factors.compare(eligible, &best, locality);
            if known.len() > 1 {
                let is_new =
                    |at: &usize| eligible.candidates[*at].cell.address.is_new(locality, now);
                locality.has_only_new_targets.store(best.iter().all(is_new), Relaxed);
            }

            let target = choose(&best, &localities.factors).unwrap_or(localities.offers[at].target);
            localities.price(at, target);
        }
        localities.adjust_for_zones();

        localities
    }

    /// Completes the offer at `at` for the target that would receive the request.
    fn price(&mut self, at: usize, target: usize) {
        let estimate = self.estimate(target, at);
        self.offers[at].target = target;
        self.offers[at].estimate = estimate;

        // Without a profile, a hang would go unnoticed, so only the very first burst is trusted.
        let is_first = || self.offers[at].locality.created.age_ms(self.eligible.now) < BURST_MS;
        self.offers[at].takes_burst = self.offers[at].fitness == Fitness::Full
            && (self.selector.profile().is_known() || is_first())
            && !self.eligible.candidates[target].cell.was_unhealthy(self.eligible.now);

        let is_unusual = differs(estimate.service, estimate.usual);
        if let Some(group) = &self.group {
            let offer = &self.offers[at];
            let has_own_evidence = offer.is_faulty() || is_unusual && offer.locality.has_samples();
            let of_group =
                (!has_own_evidence).then(|| group.locality(&offer.locality, self.eligible.now));
            self.offers[at].of_group = of_group;
            self.offers[at].estimate = self.with_group(estimate, at);
        }

        self.offers[at].cost = self.offers[at].estimate.cost().total;
    }

    fn add(&mut self, index: usize, fitness: Fitness, locality: &Arc<Locality>) {
        let found = self.offers.iter().position(|offer| Arc::ptr_eq(&offer.locality, locality));
        let at = found.unwrap_or_else(|| {
            locality.seen.store(self.eligible.now);
            self.offers.push(LocalityOffer {
                locality: locality.clone(),
                fitness,
                target: index,
                estimate: Estimate::default(),
                cost: 0.0,
                takes_burst: false,
                of_group: None,
            });
            self.offers.len() - 1
        });

        self.offers[at].fitness = fitness.min(self.offers[at].fitness);
        self.offer_of.push(at);
    }

    /// Each eligible target with its fitness and the index of its offer.
    pub(crate) fn members(&self) -> impl Iterator<Item = (usize, Fitness, usize)> + Clone {
        let members = self.eligible.targets.iter().zip(&self.offer_of);
        members.map(|((index, fitness), offer)| (*index, *fitness, *offer))
    }

    /// Returns the fittest targets of each offer whose index `is_wanted`. They receive the ordinary
    /// requests.
    pub(crate) fn best_targets(&self, is_wanted: impl Fn(usize) -> bool) -> Targets {
        let best = self.members().filter(|(_, fitness, at)| *fitness == self.offers[*at].fitness);
        best.filter(|(.., at)| is_wanted(*at)).map(|(index, ..)| index).collect()
    }

    /// Estimates the target at `index`, which belongs to the offer at `offer`.
    pub(crate) fn estimate(&self, index: usize, offer: usize) -> Estimate {
        let cell = self.eligible.candidates[index].cell;
        let now = self.eligible.now;
        let locality = &self.offers[offer].locality;
        let mut estimate = cell.estimate(locality, self.selector, now);

        // Cap the target's error rate at that of its whole locality, so that one failing target
        // does not drive traffic away from the healthy targets beside it.
        let own = cell.errors(now).likely;
        if own > 0.0 {
            estimate.errors = own.min(self.excess_errors(locality));
        }

        estimate.leaves_zone = self.prefers_zone && !locality.location.is_own_zone;
        estimate.nearer = self.count_nearer(&locality.location);
        self.with_group(estimate, offer)
    }

    /// Scales the rule's usual time by the group's estimate, if the offer at `offer` follows that.
    fn with_group(&self, own: Estimate, offer: usize) -> Estimate {
        let Some((group, locality)) = self.group.as_ref().zip(self.offers[offer].of_group.as_ref())
        else {
            return own;
        };

        // A rule without samples starts from the group's usual time.
        let usual = if own.usual > 0.0 { own.usual } else { group.combined.mean_ms() };
        let Some(times) = group.estimate(locality, own.in_flight, self.eligible.now) else {
            let service = if own.service > 0.0 { own.service } else { usual };
            return Estimate { usual, service, ..own };
        };

        let (service, queue) = (usual * times.service, usual * times.queue);
        Estimate { usual, service, queue, is_assumed: false, ..own }
    }

    /// The share of a locality's requests that end in errors which another locality would avoid.
    /// Clients can cause refusals, so refusals never send traffic farther away.
    fn excess_errors(&self, locality: &Locality) -> f64 {
        let now = self.eligible.now;

        // The locality with the fewest errors determines how many are tolerated.
        let mut failures = 1.0f64;
        let mut refusals = 1.0f64;
        for other in self.offers.iter().map(|offer| &offer.locality) {
            failures = failures.min(2.0 * other.failures.share(now).likely + TOLERATED_FAILURES);
            if is_nearby(other.location.net.into(), locality.location.net.into()) {
                refusals = refusals.min(other.refusals.share(now).likely + TOLERATED_REFUSALS);
            }
        }

        (locality.failures.share(now).certain - failures).max(0.0)
            + (locality.refusals.share(now).certain - refusals).max(0.0)
    }
}

impl TargetCell {
    /// Estimates how long a request of `rule` would take at this target. Errors are not included.
    pub(crate) fn estimate(&self, locality: &Locality, rule: &Selector, now: Moment) -> Estimate {
        let usual = rule.mean_ms();
        let in_flight = self.concurrency(rule);
        let fit = locality.fit(rule.by_latency(), rule.memory_ms(), now);
        let own = self.own_estimate(now);

        let (service, queue) = if fit.samples > 0 {
            (fit.time(in_flight), fit.delay_of_others(in_flight))
        } else if self.address.imported.load(Relaxed) && locality.worked.load() == Moment::START {
            // Use the mean that peers reported only until the locality has answered this rule,
            // because that mean may describe other kinds of requests.
            (usual.max(own.service), 0.0)
        } else {
            (if fit.level > 0.0 { fit.level.min(usual) } else { usual }, 0.0)
        };

        let is_compared = usual == 0.0 || rule.localities().len() > 1;
        let is_assumed =
            is_compared && fit.samples < FEW_SAMPLES && (service - usual).abs() < MIN_MS;

        let hang = self.hang_in(Some(locality), now).map(|since| ms_between(since, now));
        // Add the surcharge for queues to a hang too. A hanging locality would otherwise look
        // cheaper than the locality that takes over its load and builds up a queue.
        let queue = queue.max(QUEUE_SURCHARGE * hang.unwrap_or(0.0));

        Estimate { usual, service, is_assumed, queue, in_flight, hang, ..own }
    }

    /// Assumes that an unmeasured target is as far away as the other targets of its region. It would
    /// otherwise look nearest, and receive a request however far it is.
    fn assume_distance_of_region(&self, localities: &[Arc<Locality>]) {
        let region = self.address.region.load(Relaxed);
        if region != 0
            && self.net_ms() == 0.0
            && let Some(locality) =
                localities.iter().rfind(|locality| locality.location.region == region)
            && !is_nearby(locality.location.net.into(), 0.0)
        {
            self.hint(Duration::from_secs_f32(locality.location.net / 1e3));
        }
    }

    /// The number of requests that the target is working on. Open bodies are included only for a
    /// rule that streams, because many idle tunnels would hide a queue of ordinary requests.
    pub(crate) fn concurrency(&self, rule: &Selector) -> u32 {
        let bodies = if rule.streams() { self.address.bodies.load(Relaxed) } else { 0 };
        self.address.health.waiting().saturating_add(bodies)
    }
}

/// The requests of one page view arrive within this time.
const BURST_MS: f64 = 25.0;
/// A locality is not penalised for up to twice the failure rate of the best locality, plus this
/// margin.
const TOLERATED_FAILURES: f64 = 0.03;
/// A locality is not penalised for a refusal rate that exceeds that of a nearer locality by up to
/// this margin.
const TOLERATED_REFUSALS: f64 = 0.2;
