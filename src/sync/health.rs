//! What currently keeps a `sync` from updating its rules. Its tasks write this, and its heartbeats
//! report it.
//!
//! Invariant: no text quotes a label, a file or a credential, because every reader of the fleet
//! sees it.

use std::collections::BTreeMap;

use tokio::sync::watch;
use tradewind_model::sync_source::SyncFailure;

use crate::console::failure::Failure;

/// The failures of all activities; clones share them.
#[derive(Clone)]
pub(super) struct Health(watch::Sender<BTreeMap<Activity, SyncFailure>>);

/// Something that can fail by itself. Of several failures, the first in this order is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    /// The process as a whole, which is about to exit.
    Process,
    /// Listing the Kubernetes objects of a kind.
    Listing(&'static str),
    /// Making the rules and writing them.
    Updating,
    /// Reading TLS Secrets and uploading their certificates.
    Uploading,
    /// Writing the addresses of Ingresses and Gateways.
    Publishing,
    /// Reloading Traefik's files.
    Reloading,
    /// Writing the rules that the token does not allow, while the others are written.
    Authorizing,
}

impl Health {
    /// The health of a process that has not updated its rules yet. A process that never gets that
    /// far must not look as if it worked.
    pub(super) fn starting() -> Health {
        let cause = "it has not finished reading its source since it started".to_owned();
        let failure = SyncFailure { cause, next: SEE_LOG.to_owned() };
        Health(watch::Sender::new(BTreeMap::from([(Activity::Updating, failure)])))
    }

    /// The last attempt at an activity has failed.
    pub(super) fn fails(&self, activity: Activity, failure: &Failure) {
        let next = failure.next_step().unwrap_or(SEE_LOG).to_owned();
        let failure = SyncFailure { cause: failure.summary(), next };
        self.0.send_if_modified(|all| all.insert(activity, failure).is_none());
    }

    /// The last attempt at an activity has succeeded.
    pub(super) fn works(&self, activity: Activity) {
        self.0.send_if_modified(|all| all.remove(&activity).is_some());
    }

    /// The failure to report, if there is one.
    pub(super) fn failure(&self) -> Option<SyncFailure> {
        self.0.borrow().values().next().cloned()
    }

    /// Signals each time that an activity begins to fail or works again.
    pub(super) fn changes(&self) -> watch::Receiver<BTreeMap<Activity, SyncFailure>> {
        self.0.subscribe()
    }
}

const SEE_LOG: &str = "correct what the log of `sync` reports";
