//! Which target of its rule a request goes to, and what the node learns from the result.
//!
//! A node keeps a [`TargetCell`] for each target and a [`Selector`] for each rule, which its traffic
//! threads share without a lock. For each request, [`pick::pick`] reads them and chooses a target. The
//! caller then reports the course of its [`Attempt`], which updates both.
//!
//! # The steps of a choice
//!
//! Each step narrows the targets that the step before it has left. Targets that fail their health check
//! or are ejected are left out first, unless too few others would remain.
//!
//! 1. **Priority.** The lowest priority that has an available target takes the request ([`levels`]).
//! 2. **Set.** Weights divide the traffic among sets, such as a release and its canary ([`sets`]).
//! 3. **Region.** The first step of `balance.regions` that has an available target is used.
//! 4. **Place.** The latency policy takes the place with the lowest [`Cost`]. Places that are about as
//!    near and as cheap share the requests. Other policies skip this step.
//! 5. **Target.** The latency policy takes the target with the least load for its weight. Other policies
//!    go by turn, open requests, a [`hash`] or the order in the rule.
//!
//! The cost of a place is its round trip plus the median service time of the rule, so the nearest place
//! wins. It changes only with evidence that the place is slower or faster than the others, stalls, has a
//! queue, or has more errors.
//!
//! # Terms
//!
//! - A **cell** is what a node knows about one target: its distance, load and health. A failure to
//!   connect counts for all rules. After any other error, the rule has its own cell ([`RuleCells`]).
//! - A **place** is the targets of one set and region that are about equally far from the node. Evidence
//!   about speed belongs to a rule and a place, so it outlives single pods.
//! - A **profile** is the median and the upper quantiles of the times that a rule's targets take.
//! - A **stall** is a run of requests at a place that are all slow for the profile, whether they have
//!   ended or still wait. It multiplies the service time in the cost of the place.
//! - A **hang** is three overdue requests at one target, which has answered nothing since they began. A
//!   request is overdue once it has taken clearly longer than 95 % of its rule's, and at least 100 ms.
//! - An **exploration** is a client's request that goes to an avoided place or target, to find out whether
//!   it has become better. A rule spends 0.5 % to 4 % of its requests on that.
//! - A **trial** is the single request that decides whether a target returns after an ejection. Several
//!   failures in a row eject a target for a pause, which grows while its trials fail.
//!
//! # When a near target hangs
//!
//! Only the latency policy notices a hang, and it needs no timeout for that. Under other policies a
//! target loses its traffic only when timeouts eject it, or when its health check fails.
//!
//! 1. Each waiting request is load, so the other targets of its place take over from the first one on.
//!    With little traffic, that may be all that happens. From the third overdue request on, the target
//!    gets no ordinary requests while its place has another one.
//! 2. If all targets of the place hang, its cost grows with the duration of the hang. Requests move to a
//!    farther place as soon as that costs less.
//! 3. The requests that already wait stay there until their timeout, unless [`hedge`] sends a copy. The
//!    hang itself ejects nothing, but timeouts are failures, and several in a row do.
//! 4. Explorations still go to the target, and by default their clients wait for the rule's whole
//!    timeout. If the rule retries timeouts (`"504"` in `retry.on`), an exploration gets only the short
//!    time of [`TargetCell::trial`], and is then retried elsewhere.
//! 5. Any response ends the hang. The target returns with a slow start, which limits its requests at first.
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//!
//! use rand::SeedableRng;
//! use tradewind_model::moment::Moment;
//! use tradewind_model::reports::outcome::RequestOutcome;
//! use tradewind_model::rule::{Balance, Outlier};
//! use tradewind_routing::balance::pick::{Candidate, Criteria, Picked, Steering, pick};
//! use tradewind_routing::balance::{Selector, TargetCell};
//!
//! let ms = Duration::from_millis;
//! let (near, far) = (0, 1);
//! let targets = [ms(1), ms(80)].map(|round_trip| TargetCell::new(Some(round_trip)));
//! let rule = Selector::default();
//! let outlier = Outlier::default();
//! let criteria = Criteria { balance: &Balance::Latency, outlier: &outlier, key: None };
//! let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
//! let mut now = Moment::START + ms(1_000);
//!
//! // Sends one request and returns its target. A target that hangs never responds.
//! let mut request = |hanging: Option<usize>| {
//!     let cells = rule.cells();
//!     let candidates = targets.each_ref().map(|target| Candidate {
//!         cell: cells.of(target),
//!         weight: 1,
//!         set: None,
//!         identity: 0,
//!         down: false,
//!     });
//!     let picked = pick(criteria, Steering::default(), &candidates, &rule, now, &mut rng, &[]);
//!     let Picked::Target(index) = picked else { panic!("both targets are in service") };
//!
//!     let cell = candidates[index].cell;
//!     let mut attempt = cell.begin(&rule, None, now);
//!     now = now + [ms(21), ms(100)][index];
//!     if hanging != Some(index) {
//!         cell.respond(&mut attempt, now, &rule);
//!         cell.end(attempt, now, RequestOutcome::Good, &rule, &outlier, 0.5);
//!     }
//!     index
//! };
//!
//! assert!((0..100).all(|_| request(None) == near));
//! let moved = (0..100).filter(|_| request(Some(near)) == far).count();
//! assert!(moved >= 85, "{moved}");
//! ```

mod attempt;
mod choose;
pub(crate) mod estimate;
pub(crate) mod state;

pub mod budget;
pub mod distance_hints;
pub mod explain;
pub mod handicap;
pub mod hedge;
pub mod sticky;

#[cfg(test)]
mod tests;

pub use self::attempt::{Attempt, remaining_work};
pub use self::choose::{hash, levels, pick, sets};
pub use self::estimate::{Cost, TTL};
pub use self::state::cell::{Standing, TargetCell};
pub use self::state::ejection::Witness;
pub use self::state::prior;
pub use self::state::readings::Readings;
pub use self::state::rule_cells::RuleCells;
pub use self::state::selector::{Selector, SetNumber};
