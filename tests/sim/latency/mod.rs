//! Choosing targets by latency in seeded simulations with virtual time.
//!
//! `simulation` has regions and targets with queues, `node` chooses between them, and `traffic`
//! describes the requests. The other files test the guarantees of the latency policy: `steering`
//! with requests of one kind, `comparison` against other proxies, `mixed` with real traffic,
//! `localities` between regions of several pods, `groups` with many quiet rules, `changes` after
//! deployments and stalls, and `pods`, `regions`, `zones` and `hangs` with random workloads.
//! `oracle` compares with the best possible choices.

mod changes;
mod comparison;
mod findings;
mod groups;
mod hangs;
mod localities;
mod mixed;
mod node;
mod oracle;
mod pods;
mod regions;
mod simulation;
mod steering;
mod target;
mod traffic;
mod zones;
