//! Follows the containers of a Docker daemon, together with the configuration of the Traefik that
//! served them.

pub mod daemon;
pub mod files;

mod listing;
mod traefiks;

pub(super) use daemon::encoded;
