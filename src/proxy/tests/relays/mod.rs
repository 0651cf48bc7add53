//! Requests that go over another node: a relay, or a parent of the cache.

mod balancer;
mod confirmations;
pub(super) mod detours;
pub(super) mod health;
pub(super) mod parents;
mod paths;
mod probes;
pub(super) mod requests;
mod verdicts;
mod versions;
