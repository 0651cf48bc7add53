//! Detects silent connections to targets and relays. `balancer::evidence::ConnectionSilence` decides when they
//! are closed.
//!
//! The kernel's timeouts are not suitable. Retransmission lasts a quarter of an hour, and
//! `TCP_USER_TIMEOUT` would also disconnect a target that has only paused reading. Neither
//! considers whether an alternative works.

mod connection_watch;
mod watched;
mod watcher;

#[cfg(test)]
mod tests;

pub(crate) use self::connection_watch::{Comparing, ConnectionWatch, OtherWays, WaysKey};
pub(crate) use self::watched::Watched;
pub(crate) use self::watcher::SilenceWatcher;
