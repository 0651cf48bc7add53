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
//! 6. **Replica.** A host name is one target, which is as available as its best replica. A turn or a hash
//!    chooses the name first and then the replica. For a choice by load, its usable replicas share its weight.
//!
//! Of more than 32 targets, most choices look only at eight, and at two of each place at least ([`Shortlist`]).
//!
//! # How long a place takes
//!
//! A place is the targets of one set and region that are about equally far from the node. It remembers
//! its last 192 sampled requests: when each began, how many requests its target had, and its service
//! time, which is the time to the end of the response less the round trip. The rule keeps the
//! distribution of the service times at its best place.
//!
//! 1. **Window.** A log-rank test finds the newest requests that differ from that distribution by more
//!    than chance. It counts open requests with their age. Without such a change, all requests count.
//! 2. **Line.** A regression through the window gives the mean time, and what each further request at a
//!    target adds. Both move away from an assumption only as far as they exceed their noise. The
//!    assumptions are the rule's mean, scaled by the window's median after a change, and that load causes
//!    whatever the place takes longer than the best other one. A proven slope fades slowly.
//! 3. **Cost.** The round trip, plus the line's time at the target that would get the request, plus a
//!    multiple of the part that is due to load, because a request delays those behind it. Errors cost
//!    extra, and each nearer place adds 15 % of the service time.
//! 4. **Exploration.** A rule sends 0.5 % to 4 % of its requests to avoided places and targets. A response
//!    that a slow place's window makes very unlikely clears its history. Otherwise requests expire after
//!    30 s or more, and a place without any is taken to be usual.
//!
//! So a slow place has a high line, and an overloaded one a steep line. If a shared database slows down,
//! all lines rise and the nearest place wins.
//!
//! # Terms
//!
//! - A **cell** is what a node knows about one target: its distance, load and health. A failure to
//!   connect counts for all rules. After any other error, the rule has its own cell ([`RuleCells`]).
//! - A **profile** is the median and the longest usual time of a rule's response heads.
//! - A **hang** is three overdue requests at one target, which has answered nothing since they began. A
//!   request is overdue once it has taken clearly longer than 95 % of its rule's, and at least 100 ms.
//!   It is also twelve requests in a row at a target, name or place that take twice the median and 500 ms.
//! - A **trial** is the single request that decides whether a target returns after an ejection. Several
//!   failures in a row eject a target for a pause, which grows while its trials fail.
//!
//! # When a near target hangs
//!
//! A hang is noticed without a timeout. Under the latency policy, that goes as follows. Choices by turn or by
//! open requests avoid and explore a hanging target too.
//!
//! 1. Each waiting request is load, so the other targets of its place take over from the first one on.
//!    With little traffic, that may be all that happens. From the third overdue request on, the target
//!    gets no ordinary requests while its place has another one.
//! 2. If all targets of the place hang, its cost grows with the duration of the hang. Requests move to a
//!    farther place as soon as that costs less.
//! 3. The requests that already wait stay there until their timeout, unless [`hedge`] sends a copy. If
//!    ordinary requests still go there after five seconds, the target is compared with others. If it loses,
//!    they count as failures and eject it.
//! 4. Explorations still go to the target, and by default their clients wait for the rule's whole
//!    timeout. If the rule retries timeouts (`"504"` in `retry.on`), an exploration gets only the short
//!    time of [`TargetCell::trial`], and is then retried elsewhere.
//! 5. A prompt response ends the hang. The target returns with a slow start, which limits its requests at first.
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
//!     let candidates = targets.each_ref().map(|target| Candidate::seen_by(&cells, target));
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
pub(crate) mod scaling;
pub(crate) mod state;

pub mod budget;
pub mod distance_hints;
pub mod explain;
pub mod handicap;
pub mod hedge;
pub mod sticky;

#[cfg(test)]
mod tests;

pub use self::attempt::{Attempt, HangStep, remaining_work};
pub use self::choose::shortlist::Shortlist;
pub use self::choose::{hash, levels, pick, sets};
pub use self::estimate::{Cost, TTL};
pub use self::state::cell::{Standing, TargetCell};
pub use self::state::ejection::Ejected;
pub use self::state::prior;
pub use self::state::readings::Readings;
pub use self::state::rule_cells::RuleCells;
pub use self::state::selector::{Selector, SetNumber};
pub use self::state::witnesses::{Stake, Witness};
