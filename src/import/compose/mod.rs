//! Compose files, resolved as `docker compose config` resolves them, and read as containers.

pub(super) mod projects;
pub(super) mod services;

pub(super) mod loader;
pub(super) mod merge;

mod variables;
