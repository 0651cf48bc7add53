//! Choosing targets by latency in a world of seeds and virtual time.
//!
//! `world` has regions and targets with queues, `node` chooses between them, and `traffic` describes
//! the requests. The other files hold what is promised of the latency policy: `steering` with
//! requests of one kind, `beside` in comparison with other proxies, `mixed` with real traffic,
//! `places` between regions of several pods, `groups` with many quiet rules, `changes` after deployments
//! and stalls, and `pods`, `regions` and `hangs` with random workloads. `sweep` compares with an oracle.

mod beside;
mod changes;
mod findings;
mod groups;
mod hangs;
mod mixed;
mod node;
mod places;
mod pods;
mod regions;
mod steering;
mod sweep;
mod target;
mod traffic;
mod world;
