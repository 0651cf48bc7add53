//! Which ledgers are being fetched from followers: each head from one of them.
//!
//! Decides nothing about heads. Invariant: a claim ends with its stream, and others are notified.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use tokio::sync::watch;
use tradewind_engine::fleet::followers::StreamId;
use tradewind_model::ledger::fingerprint::Fingerprint;
use tradewind_model::ledger::head::{Head, Position};
use tradewind_model::lock::Locked;

/// Which ledgers are being fetched from followers.
#[derive(Default)]
pub(crate) struct Fetches {
    // By head: the stream that it is fetched over; none once it has come.
    claimed: Mutex<BTreeMap<(Position, Fingerprint), Option<StreamId>>>,
    freed: watch::Sender<()>,
}

impl Fetches {
    fn claimed(&self) -> MutexGuard<'_, BTreeMap<(Position, Fingerprint), Option<StreamId>>> {
        self.claimed.locked()
    }

    /// Whether this stream is to fetch the ledger with this head.
    pub(crate) fn claim(&self, head: &Head, stream: StreamId) -> bool {
        let mut claimed = self.claimed();
        let key = (head.position(), head.fingerprint);
        if claimed.contains_key(&key) {
            return false;
        }
        claimed.insert(key, Some(stream));
        true
    }

    /// The ledger has come: nobody else needs to fetch it until `clear`.
    pub(crate) fn arrived(&self, head: &Head) {
        self.claimed().insert((head.position(), head.fingerprint), None);
        self.freed.send_replace(());
    }

    /// A stream ended: what it had not fetched yet is free.
    pub(crate) fn release(&self, stream: StreamId) {
        let mut claimed = self.claimed();
        let before = claimed.len();
        claimed.retain(|_, by| *by != Some(stream));
        let freed = claimed.len() < before;
        drop(claimed);
        if freed {
            self.freed.send_replace(());
        }
    }

    /// What came was merged or given up: whatever is still lacking may be fetched again.
    pub(crate) fn clear(&self) {
        self.claimed().retain(|_, by| by.is_some());
        self.freed.send_replace(());
    }

    /// Whether no ledger is under way.
    pub(crate) fn is_idle(&self) -> bool {
        self.claimed().values().all(Option::is_none)
    }

    /// Wakes when a ledger arrived or is free to be fetched.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }
}
