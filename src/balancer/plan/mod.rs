//! Retries and failover: decides to which target and by which path a request goes next, or why it
//! stops.
//!
//! Each request has a [`Plan`]. The proxy sends the request as the plan says, and gives it each
//! [`SendFailure`]. The plan answers with a [`PlanStep`]: send, wait or stop. It reads the node's state through
//! an [`Environment`], so tests run it without sockets or clocks.
//!
//! A **send** uses one connection. An **attempt** consists of consecutive sends to one address of a
//! target. The plan replaces the smallest component that may have failed. If it cannot, the
//! [`Blame`] passes to the next larger component:
//!
//! | blame | remedy | uses a retry | file |
//! |---|---|---|---|
//! | connection | another connection on the same path | only if the target may have got the request | `paths`, `targets` |
//! | path | another parent, relay or detour, or the direct path | no | `paths`, `relays` |
//! | replica | another address of the same host name | no | `targets` |
//! | target | another target, if the request is unsent | only if the rule sets `retry.attempts` | `further_targets` |
//! | target | another target, or the same one after a pause | yes | `targets`, `retries` |
//! | all targets | a wait for a target (`waitForTarget`), after which all may be tried again | no | `request_plan` |
//!
//! If a connection is slow to open, the proxy first tests the target against its alternatives
//! ([`crate::evidence`]). The result sets the blame of the failure that it then reports.
//!
//! # Invariants
//!
//! `tests/sequences.rs` checks these for every sequence of up to four failures.
//!
//! - A request is sent at most `retry.attempts` + [`MAX_FREE_SENDS`] times, however often it waits.
//! - A request that may have been delivered is repeated only if its method or its rule allows that.
//! - A standby gets the request only after each primary has failed it.

mod environment;
mod failure;
mod further_targets;
mod paths;
mod relays;
mod request_plan;
mod retries;
mod step;
mod targets;

#[cfg(test)]
mod tests;

pub use self::environment::{
    Binding, Environment, PlanTiming, PlanVerdict, RelayCandidate, TargetReach,
};
pub use self::failure::{Blame, BodyState, FailureCause, Pushback, RequestDelivery, SendFailure};
pub use self::further_targets::{MAX_TARGETS, MAX_TARGETS_PER_LOCALITY};
pub use self::relays::MAX_FAILED_RELAYS;
pub use self::request_plan::Plan;
pub use self::retries::{MAX_FREE_SENDS, RequestKind, Retries, RetryRule};
pub use self::step::{ConnectionReuse, NextSend, PlanStep, Purpose, StopReason};
pub use self::targets::PlanScope;
