//! What currently keeps a `sync` from updating its rules. Its tasks write this, and its heartbeats
//! report it.
//!
//! Invariant: no text quotes a label, a file or a credential, because every reader of the fleet
//! sees it.

use std::collections::BTreeMap;

use tokio::sync::watch;
use tradewind_model::protocol::report_details::BalancerSettings;
use tradewind_model::protocol::sync_source::{MAX_WARNINGS, SyncFailure};

use crate::console::failure::Failure;

/// The failures and warnings of all activities; clones share them.
#[derive(Clone)]
pub(super) struct Health(watch::Sender<State>);

pub(super) struct State {
    failures: BTreeMap<Activity, SyncFailure>,
    warnings: BTreeMap<Activity, Vec<SyncFailure>>,
    balancer: BalancerSettings,
}

/// Something that can fail by itself. Of several failures, the first in this order is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Activity {
    /// The process as a whole, which is about to exit.
    Process,
    /// Listing the Kubernetes objects of a kind.
    Listing(&'static str),
    /// Reading the ConfigMaps and Secrets that rules are made from.
    Fetching,
    /// Removing the rules of a former prefix.
    Moving,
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
    /// Writing rules that nodes of earlier releases understand.
    Adapting,
}

impl Health {
    /// The health of a process that has not updated its rules yet. A process that never gets that
    /// far must not look as if it worked.
    pub(super) fn starting() -> Health {
        let cause = "it has not finished reading its source since it started".to_owned();
        let failure = SyncFailure { cause, next: SEE_LOG.to_owned() };
        let failures = BTreeMap::from([(Activity::Updating, failure)]);
        Health(watch::Sender::new(State {
            failures,
            warnings: BTreeMap::new(),
            balancer: BalancerSettings::default(),
        }))
    }

    /// The last attempt at an activity has failed.
    pub(super) fn fails(&self, activity: Activity, failure: &Failure) {
        let next = failure.next_step().unwrap_or(SEE_LOG).to_owned();
        let failure = SyncFailure { cause: failure.summary(), next };
        self.0.send_if_modified(|all| all.failures.insert(activity, failure).is_none());
    }

    /// The last attempt at an activity has succeeded.
    pub(super) fn works(&self, activity: Activity) {
        self.0.send_if_modified(|all| all.failures.remove(&activity).is_some());
    }

    /// The failure to report, if there is one.
    pub(super) fn failure(&self) -> Option<SyncFailure> {
        self.0.borrow().failures.values().next().cloned()
    }

    /// Sets the flags of nodes that the address lists of the source need.
    pub(super) fn rely_on(&self, balancer: BalancerSettings) {
        self.0.send_if_modified(|all| std::mem::replace(&mut all.balancer, balancer) != balancer);
    }

    pub(super) fn balancer(&self) -> BalancerSettings {
        self.0.borrow().balancer
    }

    /// Replaces the warnings of an activity.
    pub(super) fn warn(&self, activity: Activity, warnings: Vec<SyncFailure>) {
        self.0.send_if_modified(|all| {
            all.warnings.insert(activity, warnings.clone()).unwrap_or_default() != warnings
        });
    }

    /// The warnings to report. A kind that cannot be listed is among them, because a failure is
    /// reported only after the heartbeat timeout.
    pub(super) fn warnings(&self) -> Vec<SyncFailure> {
        let state = self.0.borrow();
        let listing = state.failures.iter().find(|(it, _)| matches!(it, Activity::Listing(_)));
        let mut all = Vec::from_iter(listing.map(|(_, failure)| failure.clone()));
        all.extend(state.warnings.values().flatten().cloned());
        if all.len() > MAX_WARNINGS {
            let cause = format!("it has {} more warnings", all.split_off(MAX_WARNINGS - 1).len());
            all.push(SyncFailure { cause, next: SEE_LOG.to_owned() });
        }
        all
    }

    /// Signals each time that an activity begins to fail, works again, or has other warnings.
    pub(super) fn changes(&self) -> watch::Receiver<State> {
        self.0.subscribe()
    }
}

const SEE_LOG: &str = "correct what the log of `sync` reports";
