//! The task that owns the engine, and the clients with which it carries out the engine's effects.

pub(super) mod control_clients;
pub(super) mod follow;
pub(super) mod follow_report;
pub(super) mod purges;
pub(super) mod task;
