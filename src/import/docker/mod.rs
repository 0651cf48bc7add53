//! Traefik on a Docker host: its container, its providers, and the labels of other containers.
//!
//! The containers come from Compose files or from a daemon.

pub mod containers;
pub mod instance;

pub(super) mod provider;
pub(super) mod setup;
