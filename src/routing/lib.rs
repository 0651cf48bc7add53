//! Which rule and which target a request goes to.
//!
//! The crate only decides. It does no IO, reads no clock, and takes its randomness as an argument, so
//! the simulations run the same code as a node. Begin with [`matching`], which finds the rule, and
//! [`balance`], which chooses the target. The two do not depend on each other.
//!
//! | module | decision |
//! |---|---|
//! | [`matching`] | Which rule takes a request, and which rules protect it. |
//! | [`balance`] | Which target gets it, and whether it is hedged. |
//! | [`plan`] | Where it goes after a failure, or why it goes nowhere. |
//! | [`evidence`] | Whether a silence is reason enough to move users or to end connections. |
//! | [`path_health`] | Whether the direct path, a relay or a parent reaches a target. |
//! | [`cache`] | What may be stored and reused, and which parent a miss goes to. |
//! | [`pools`] | Which targets a rule has once its pools are filled in. |
//! | [`role`] | Which of several claimants holds an exclusive role. |
//! | [`rate_limit`] | Whether a client may send another request. |
//! | [`readiness`] | Whether a node reports that it is ready. |
//!
//! This crate is internal and may change in any release.

#![warn(missing_docs)]

pub mod balance;
pub mod cache;
pub mod evidence;
pub mod matching;
pub mod path_health;
pub mod plan;
pub mod pools;
pub mod rate_limit;
pub mod readiness;
pub mod relays;
pub mod role;

#[doc(hidden)]
pub mod samples;
