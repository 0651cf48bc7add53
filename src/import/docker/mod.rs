//! Traefik on a Docker host: its container, its providers, and the labels of other containers.
//!
//! The containers come from Compose files or from a daemon.

pub(crate) mod containers;
pub(crate) mod instance;

pub(super) mod provider;
pub(super) mod setup;
