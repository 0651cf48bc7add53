//! A fleet of real engines of nodes under one virtual clock.
//!
//! `simulation` moves messages, `authority` plays the orchestrator, `checks` watches every step, the
//! rest are scenarios. A failing run prints its seed; `TEST_SEED=n cargo test --test sim
//! NAME` replays it.

mod authority;
mod caches;
mod carrier;
mod checks;
mod purging;
mod simulation;

mod chaos;
mod convergence;
mod membership;
mod merging;
mod overlay;
mod pools;
mod protection;
mod purges;
mod scripted;

use tradewind_test_support::seed_or as seed;
