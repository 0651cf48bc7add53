//! Counts what becomes of the connections of clients, for the node's summaries.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tradewind_model::lock::Locked;
use tradewind_model::reports::connections::{ConnectionFault, Connections};

/// The counters. Each is reset when it is taken.
#[derive(Debug, Default)]
pub struct ConnectionCounters {
    usable: AtomicU64,
    refused: AtomicU64,
    failed: Mutex<(u64, Option<ConnectionFault>)>,
    names: Mutex<BTreeMap<String, Handshakes>>,
}

/// The handshakes for a name at which some have failed lately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Handshakes {
    pub all: u64,
    pub failed: u64,
    /// The summaries since the last failure.
    quiet: u32,
}

impl ConnectionCounters {
    /// A connection can carry requests.
    pub fn usable(&self) {
        self.usable.fetch_add(1, Relaxed);
    }

    /// There is no room or no file descriptor for a connection.
    pub fn refused(&self) {
        self.refused.fetch_add(1, Relaxed);
    }

    /// An accepted connection has failed before its first request.
    pub fn failed(&self, fault: ConnectionFault) {
        let mut failed = self.failed.locked();
        *failed = (failed.0 + 1, Some(fault));
    }

    /// A client that asked for this name has accepted the certificate, or has not.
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

    /// The counts since the last call, and the handshakes by name.
    pub fn take(&self) -> (Connections, BTreeMap<String, Handshakes>) {
        let (failed, fault) = std::mem::take(&mut *self.failed.locked());
        let [usable, refused] = [&self.usable, &self.refused].map(|it| it.swap(0, Relaxed));
        let mut names = self.names.locked();
        let taken = names.clone();
        names.retain(|_, counts| {
            let quiet = if counts.failed > 0 { 0 } else { counts.quiet + 1 };
            *counts = Handshakes { quiet, ..Handshakes::default() };
            quiet < QUIET_SUMMARIES
        });
        (Connections { usable, refused, failed, fault, ..Connections::default() }, taken)
    }

    /// Stops counting for a name that no rule has, so that scanners leave room for others.
    pub fn forget(&self, name: &str) {
        self.names.locked().remove(name);
    }
}

const MAX_NAMES: usize = 64;
/// For this long after a failure, the good handshakes for a name are counted too.
const QUIET_SUMMARIES: u32 = 120;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn good_handshakes_count_only_for_a_while_after_a_failure() {
        let counters = ConnectionCounters::default();
        let after = |is_accepted| {
            counters.handshake("shop", is_accepted);
            counters.take().1.get("shop").map(|it| (it.all, it.failed))
        };
        assert_eq!([after(true), after(false), after(true)], [None, Some((1, 1)), Some((1, 0))]);
        assert_eq!((0..200).filter(|_| after(true).is_some()).count(), 119);
    }
}
