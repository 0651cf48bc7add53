//! Ensures that the ledger with a given head is fetched from only one follower.
//!
//! A stream claims a head before it fetches the ledger. This module does not decide which heads are
//! needed.
//!
//! Invariant: a claim ends with its stream, and the other streams are then notified.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use tokio::sync::watch;
use tradewind_model::ledger::fingerprint::Fingerprint;
use tradewind_model::ledger::head::{Head, Position};
use tradewind_model::lock::Locked;
use tradewind_monitor::fleet::followers::StreamId;

/// Which ledgers are being fetched from followers.
#[derive(Default)]
pub(crate) struct LedgerFetches {
    // Maps each head to the stream that fetches its ledger, or to `None` once the ledger has
    // arrived.
    claimed: Mutex<BTreeMap<(Position, Fingerprint), Option<StreamId>>>,
    freed: watch::Sender<()>,
}

impl LedgerFetches {
    fn claimed(&self) -> MutexGuard<'_, BTreeMap<(Position, Fingerprint), Option<StreamId>>> {
        self.claimed.locked()
    }

    /// Claims the fetch of the ledger with this head for a stream. Returns `false` if it is already
    /// claimed.
    pub(crate) fn claim(&self, head: &Head, stream: StreamId) -> bool {
        let mut claimed = self.claimed();
        let key = (head.position(), head.fingerprint);
        if claimed.contains_key(&key) {
            return false;
        }
        claimed.insert(key, Some(stream));
        true
    }

    /// Records that a ledger has arrived, so that no stream fetches it again until `clear`.
    pub(crate) fn arrived(&self, head: &Head) {
        self.claimed().insert((head.position(), head.fingerprint), None);
        self.freed.send_replace(());
    }

    /// Releases the unfinished claims of a stream that has ended.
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

    /// Forgets the ledgers that have arrived, once they are merged or abandoned. Any that are still
    /// needed can then be fetched again.
    pub(crate) fn clear(&self) {
        self.claimed().retain(|_, by| by.is_some());
        self.freed.send_replace(());
    }

    /// Whether no ledger is being fetched.
    pub(crate) fn is_idle(&self) -> bool {
        self.claimed().values().all(Option::is_none)
    }

    /// Returns a receiver that is notified when a ledger arrives or a claim is released.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.freed.subscribe()
    }
}
