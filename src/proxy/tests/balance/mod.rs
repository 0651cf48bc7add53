//! Which target gets a request, and what follows from its faults.

mod comparisons;
mod distances;
mod faults;
mod hedging;
mod idle_sessions;
mod levels;
mod limits;
mod policies;
mod queue;
pub(crate) mod replicas;
mod retried_calls;
mod retries;
mod shares;
mod steering;
mod sticky_cookies;
mod target_outcomes;
mod timing;
