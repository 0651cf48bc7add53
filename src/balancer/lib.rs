//! Load balancing: which target gets a request, over which path, and what happens after a failure.
//!
//! The crate only decides. It does no IO, reads no clock, and takes its randomness as an argument, so
//! the simulations run the same code as a node. It is internal and may change in any release.
//!
//! | module | decision |
//! |---|---|
//! | [`pick`], [`hedge`] | Which target gets a request, and whether it is hedged. |
//! | [`plan`] | Where it goes after a failure, or why it goes nowhere. |
//! | [`evidence`] | Whether a silence is reason enough to move users or to end connections. |
//! | [`path_health`] | Whether the direct path, a relay or a parent reaches a target. |
//! | [`relays`], [`parents`] | Which relay a request passes through, and which parent a cache miss goes to. |
//! | [`moves`], [`condition`], [`change_log`] | What operators are told about these decisions. |
//! | [`role`] | Which of several claimants holds an exclusive role. |
//!
//! A node keeps a [`TargetCell`] for each target and a [`Selector`] for each rule, which its
//! traffic threads share without a lock. For each request, [`pick::pick`] reads them and chooses a
//! target. The caller then reports the progress of its [`Attempt`], which updates both.
//!
//! # The steps of a choice
//!
//! Each step narrows the targets that remain after the previous step. Targets that fail their
//! health check or are ejected are excluded first, unless too few others would remain.
//!
//! 1. **Priority.** The lowest priority that has an available target takes the request ([`levels`]).
//! 2. **Set.** Weights divide the traffic among sets, such as a release and its canary ([`sets`]).
//! 3. **Region.** The first step of `balance.regions` that has an available target is used.
//! 4. **Locality.** The latency policy takes the locality with the lowest [`Cost`]. Localities that
//!    are about as near and as cheap share the requests. Other policies skip this step.
//! 5. **Target.** The latency policy takes the target with the least load for its weight and speed. Other
//!    policies go by turn, open requests, a [`hash`] or the order in the rule.
//! 6. **Replica.** A host name is one target, which is as available as its best replica. A turn or a hash
//!    chooses the name first and then the replica. For a choice by load, its usable replicas share its weight.
//!
//! Targets at their `capacity` are skipped in steps 3 to 5. If the whole set is full, the request
//! overflows to other sets or a later priority (`choose/capacity.rs`). The node's availability zone
//! is a locality of its own (`choose/zones.rs`).
//!
//! If a rule has more than 32 targets, most choices sample only eight of them, but at least two
//! from each locality ([`Shortlist`]).
//!
//! # How latency is estimated
//!
//! Latency is the network **round trip** plus the **service time**, which the target needs to
//! complete its response. The round trip is measured for each target, and the service time for each
//! locality.
//!
//! A **locality** consists of the targets of one set and region that are about equally far from the
//! node. It keeps its last 192 sampled requests, each with its start, its service time and the load
//! of its target. The rule keeps the distribution of the service times at its best locality.
//!
//! - **Window.** A log-rank test finds the newest samples that differ significantly from the rule's
//!   distribution. For an open request, it uses the age as a lower bound. If nothing has changed,
//!   the window contains all samples. A rule with few samples also tests whether its slowest ones
//!   all came last (`estimate/change.rs`).
//! - **Line.** A regression through the window yields the mean service time (the level), and the
//!   time that each further request at a target adds (the slope). A proven slope decays slowly.
//! - **Noise.** Level and slope each start from an assumption, and leave it only as far as the
//!   evidence exceeds the noise. The assumed level is the rule's mean, which is scaled by the
//!   window's median after a change. The assumed slope blames load for any time that the locality
//!   needs beyond the best other locality.
//! - **Cost.** The cost is the round trip, plus the line's time for the target that would receive
//!   the request. Time that is due to load has a surcharge, because a request delays the requests
//!   behind it. Errors cost extra, and each nearer locality adds 15 % of the service time.
//! - **Exploration.** A rule sends 0.5 % to 4 % of its requests to avoided localities and targets.
//!   Each exploration that beats the locality in use pays for two more (`estimate/earned.rs`).
//!   If a slow locality responds much faster than its window predicts, its history is cleared.
//!
//! A slow locality thus has a high line, and an overloaded locality has a steep line. If a shared
//! database slows down, all lines rise and the nearest locality wins.
//!
//! Within a locality, each target has a **slowness** that all rules share. A clearly slow target is
//! used only while the others are busy (`choose/speeds.rs`). Quiet rules with the same targets form
//! a [`RuleGroup`], which compares localities like one rule with their combined traffic.
//!
//! # How estimates decay
//!
//! - The samples of a locality expire after 30 s, or later for slow and quiet rules. A locality
//!   without samples is assumed to have the rule's mean service time (`estimate/locality.rs`).
//! - A slow target is tested again after a number of requests that grows with its slowness
//!   (`estimate/slowness.rs`).
//! - The round trip is the minimum of the last two one-minute windows that had a measurement
//!   (`estimate/distance.rs`).
//! - Error counts have a half-life of 30 s (`estimate/errors.rs`).
//! - The mean latency that a node reports is a moving average, which expires after ten minutes
//!   without a sample (`state/cell/address.rs`).
//!
//! # Initial estimates
//!
//! A node asks a few peers about each target that it has not measured, and combines their reports
//! into a **prior** (`state/prior.rs`). The node's own measurements soon replace the prior. Without
//! a prior, the node uses the target's latency hint. A target without either receives one request
//! at a time until it has answered, except that a rule's first page view stays in its region.
//! Distances come from connections, including those of health checks, so a far target needs no
//! request. A hot restart passes the estimates on (`state/saved.rs`).
//!
//! # Terms
//!
//! - A **cell** is what a node knows about one target: its distance, load and health. A failure to
//!   connect applies to all rules. After any other error, the rule has its own cell
//!   ([`RuleCells`]).
//! - A **profile** is the median and the longest usual time until a rule's response heads arrive.
//! - A request is **overdue** once it has taken clearly longer than 95 % of its rule's requests,
//!   and at least 100 ms.
//! - A target **hangs** if three of its requests are overdue, and it has answered nothing since
//!   they began. A target, host name or locality also hangs if twelve requests in a row exceed both
//!   twice the median and 500 ms.
//! - An **ejection** takes a target out of service for a pause, after several failures in a row.
//! - A **trial** is the single request that decides whether a target returns after an ejection. The
//!   pause grows while trials fail.
//!
//! # When a near target hangs
//!
//! A hang is detected without a timeout. The following steps describe the latency policy. Round
//! robin and the choice by open requests also avoid and explore a hanging target.
//!
//! 1. Each waiting request is load, so the other targets of its locality take over from the first
//!    one on. With little traffic, that may be all that happens. From the third overdue request on,
//!    the target gets no ordinary requests while its locality has another one.
//! 2. If all targets of the locality hang, its cost grows with the duration of the hang. Requests
//!    move to a farther locality as soon as that costs less.
//! 3. The requests that already wait stay there until their timeout, unless [`hedge`] sends a copy.
//!    If ordinary requests still go there after five seconds, a comparison probe tests the target.
//!    If it fails, they count as failures and eject it.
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
//! use tradewind_balancer::pick::{Candidate, Criteria, Picked, Steering, pick};
//! use tradewind_balancer::{Selector, TargetCell};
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

#![warn(missing_docs)]

mod attempt;
mod choose;
mod estimate;
mod state;

pub mod budget;
pub mod change_log;
pub mod condition;
pub mod distance_hints;
pub mod evidence;
pub mod explain;
pub mod hedge;
pub mod moves;
pub mod parents;
pub mod path_health;
pub mod penalty_reason;
pub mod plan;
pub mod relays;
pub mod role;
pub mod sticky;

#[doc(hidden)]
pub mod samples;

#[cfg(test)]
mod tests;

use self::attempt::LASTING_HANG;
pub use self::attempt::{Attempt, HangStep, RequestTraits, remaining_work};
pub use self::choose::shortlist::Shortlist;
pub use self::choose::{hash, levels, pick, sets};
pub use self::estimate::{Cost, TTL};
pub use self::state::affected_clients::{AffectedClient, FailoverCost, SECOND_CHANCE};
pub use self::state::cell::TargetCell;
pub use self::state::ejection::Ejected;
pub use self::state::group::RuleGroup;
pub use self::state::prior;
pub use self::state::readings::Readings;
pub use self::state::rule_cells::RuleCells;
pub use self::state::selector::Selector;
