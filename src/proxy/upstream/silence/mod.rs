//! Notices connections to targets and relays that have gone silent, and ends them when
//! `routing::evidence::Silence` says so.
//!
//! The kernel cannot do that. It retransmits for a quarter of an hour, `TCP_USER_TIMEOUT` would also end the
//! connection of a target that only pauses its reading, and neither knows whether another way works.

mod connection_watch;
mod watched;
mod watcher;

#[cfg(test)]
mod tests;

pub(crate) use self::connection_watch::{Comparing, ConnectionWatch, OtherWays, WaysKey};
pub(crate) use self::watched::Watched;
pub(crate) use self::watcher::Watcher;
