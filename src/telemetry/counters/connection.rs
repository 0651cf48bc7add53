//! Counts the outcomes of client connections, for the node's summaries.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::lock::Locked;
use tradewind_model::reports::connections::{ConnectionFault, Connections};

/// The outcomes of client connections since the last call of `take`.
#[derive(Debug, Default)]
pub struct ConnectionCounters {
    usable: AtomicU64,
    refused: AtomicU64,
    failed: Mutex<(u64, Option<ConnectionFault>)>,
    names: Mutex<BTreeMap<String, Handshakes>>,
}

/// The handshake counts of a server name that has had failed handshakes recently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handshakes {
    pub all: u64,
    pub failed: u64,
    /// The number of summaries since the last failure.
    quiet: u32,
}

impl ConnectionCounters {
    /// Counts a connection that is ready for requests.
    pub fn usable(&self) {
        self.usable.fetch_add(1, Relaxed);
    }

    /// Counts a connection that was refused for lack of capacity or file descriptors.
    pub fn refused(&self) {
        self.refused.fetch_add(1, Relaxed);
    }

    /// Counts an accepted connection that failed before its first request.
    pub fn failed(&self, fault: ConnectionFault) {
        let mut failed = self.failed.locked();
        *failed = (failed.0 + 1, Some(fault));
    }

    /// Records whether a client that requested this server name has accepted the certificate.
    pub fn handshake(&self, name: &str, is_accepted: bool) {
        let mut names = self.names.locked();
        if !is_accepted && names.len() < MAX_NAMES {
            names.entry(name.to_owned()).or_default();
        }
        if let Some(counts) = names.get_mut(name) {
            counts.all += 1;
            counts.failed += u64::from(!is_accepted);
        }
    }

    /// Returns the connection counts since the last call, and the handshake counts by server name.
    pub fn take(&self) -> (Connections, BTreeMap<String, Handshakes>) {
        let (failed, fault) = std::mem::take(&mut *self.failed.locked());
        let usable = self.usable.swap(0, Relaxed);
        let refused = self.refused.swap(0, Relaxed);

        let mut names = self.names.locked();
        let taken = names.clone();
        names.retain(|_, counts| {
            let quiet = if counts.failed > 0 { 0 } else { counts.quiet + 1 };
            *counts = Handshakes { quiet, ..Handshakes::default() };
            quiet < QUIET_SUMMARIES
        });

        (Connections { usable, refused, failed, fault, ..Connections::default() }, taken)
    }

    /// Stops tracking a server name that no rule has, so that names from scanners do not fill the
    /// table.
    pub fn forget(&self, name: &str) {
        self.names.locked().remove(name);
    }
}

const MAX_NAMES: usize = 64;
/// The number of summaries without a failure after which a server name is no longer tracked.
const QUIET_SUMMARIES: u32 = 120;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successful_handshakes_are_tracked_only_after_recent_failure() {
        let counters = ConnectionCounters::default();
        let after = |is_accepted| {
            counters.handshake("shop", is_accepted);
            counters.take().1.get("shop").map(|it| (it.all, it.failed))
        };
        assert_eq!([after(true), after(false), after(true)], [None, Some((1, 1)), Some((1, 0))]);
        assert_eq!((0..200).filter(|_| after(true).is_some()).count(), 119);
    }
}
