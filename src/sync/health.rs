//! The current failures and warnings of a `sync` process. Its tasks record them, and its heartbeats
//! report them.
//!
//! Invariant: no message quotes a label, a file or a credential, because anyone with read access to
//! the fleet can see the messages.

use std::collections::BTreeMap;

use tokio::sync::watch;
use tradewind_client::failure::CommandFailure;
use tradewind_model::protocol::report_details::BalancerSettings;
use tradewind_model::protocol::sync_source::{MAX_WARNINGS, SyncFailure};

/// The failures and warnings of all activities; clones share them.
#[derive(Clone)]
pub(super) struct SyncHealth(watch::Sender<SyncHealthState>);

pub(super) struct SyncHealthState {
    failures: BTreeMap<SyncActivity, SyncFailure>,
    warnings: BTreeMap<SyncActivity, Vec<SyncFailure>>,
    balancer: BalancerSettings,
}

/// A part of `sync` that can fail independently. If several fail, the one that is listed first here
/// is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SyncActivity {
    /// The process as a whole, which is about to exit.
    Process,
    /// Listing the Kubernetes objects of a kind.
    Listing(&'static str),
    /// Reading the ConfigMaps and Secrets that rules are made from.
    Fetching,
    /// Removing the rules of a previous prefix.
    Moving,
    /// Making the rules and writing them.
    Updating,
    /// Reading TLS Secrets and uploading their certificates.
    Uploading,
    /// Writing the addresses of Ingresses and Gateways.
    Publishing,
    /// Reloading Traefik's files.
    Reloading,
    /// Writing rules that the token does not allow. This can fail while all other rules are
    /// written.
    Authorizing,
}

impl SyncHealth {
    /// Creates the initial state, in which `Updating` has failed. A process that never completes an
    /// update must not appear healthy.
    pub(super) fn starting() -> SyncHealth {
        let cause = "the initial sync has not completed yet".to_owned();
        let failure = SyncFailure { cause, next: SEE_LOG.to_owned() };
        let failures = BTreeMap::from([(SyncActivity::Updating, failure)]);
        SyncHealth(watch::Sender::new(SyncHealthState {
            failures,
            warnings: BTreeMap::new(),
            balancer: BalancerSettings::default(),
        }))
    }

    pub(super) fn record_failure(&self, activity: SyncActivity, failure: &CommandFailure) {
        let next = failure.next_step().unwrap_or(SEE_LOG).to_owned();
        let failure = SyncFailure { cause: failure.summary(), next };
        self.0.send_if_modified(|all| all.failures.insert(activity, failure).is_none());
    }

    pub(super) fn record_success(&self, activity: SyncActivity) {
        self.0.send_if_modified(|all| all.failures.remove(&activity).is_some());
    }

    /// The failure to report, if there is one.
    pub(super) fn failure(&self) -> Option<SyncFailure> {
        self.0.borrow().failures.values().next().cloned()
    }

    /// Records the load balancer flags that nodes need for the source's address lists to work.
    pub(super) fn rely_on(&self, balancer: BalancerSettings) {
        self.0.send_if_modified(|all| std::mem::replace(&mut all.balancer, balancer) != balancer);
    }

    pub(super) fn balancer(&self) -> BalancerSettings {
        self.0.borrow().balancer
    }

    /// Replaces the warnings of an activity.
    pub(super) fn warn(&self, activity: SyncActivity, warnings: Vec<SyncFailure>) {
        self.0.send_if_modified(|all| {
            all.warnings.insert(activity, warnings.clone()).unwrap_or_default() != warnings
        });
    }

    /// The warnings to report. A failure to list Kubernetes objects is repeated here so that it
    /// shows at once. As a failure, it would show only after the heartbeat timeout.
    pub(super) fn warnings(&self) -> Vec<SyncFailure> {
        let state = self.0.borrow();
        let listing = state.failures.iter().find(|(it, _)| matches!(it, SyncActivity::Listing(_)));
        let mut all = Vec::from_iter(listing.map(|(_, failure)| failure.clone()));
        all.extend(state.warnings.values().flatten().cloned());

        if all.len() > MAX_WARNINGS {
            let cause = format!("{} more warnings omitted", all.split_off(MAX_WARNINGS - 1).len());
            all.push(SyncFailure { cause, next: SEE_LOG.to_owned() });
        }
        all
    }

    /// Returns a receiver that is notified when an activity starts failing, recovers, or changes
    /// its warnings.
    pub(super) fn changes(&self) -> watch::Receiver<SyncHealthState> {
        self.0.subscribe()
    }
}

const SEE_LOG: &str = "fix the errors reported in the `sync` log";
