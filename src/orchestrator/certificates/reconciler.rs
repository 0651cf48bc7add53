//! Runs the tasks that reconcile the certificates of the fleet, and begins orders when they are due.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use instant_acme::Account;
use tokio::sync::Notify;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::Instant;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::backoff::Backoff;
use tradewind_model::ledger::certificate::{AcmeAccount, CertificateRecord};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::moment::{WallTime, millis};
use tradewind_monitor::fleet::followers::Follower;

use super::account::AccountManager;
use super::attempt::attempt;
use super::authority_client::AuthorityClient;
use super::failed::{AcmeFailure, AcmeRetry};
use super::renewal_info::follow_windows;
use super::revocation::revoke_replaced;
use super::rule_hosts::follow_rules;
use super::writing::{put, write};
use crate::acme_settings::{AcmePace, AcmeSettings};
use crate::acme_status::AcmeStatus;
use crate::fleet::state::FleetState;
use crate::identity::ClusterIdentity;
use crate::indexes::certificate_records::HeldName;
use crate::records::LedgerRecords;
use crate::shared::OrchestratorContext;

/// How many orders may run at one time.
const MAX_ATTEMPTS: usize = 4;
/// The longest sleep while no order is due.
const IDLE_INTERVAL: Duration = Duration::from_hours(1);
/// The longest pause of all orders after the account has hit a rate limit of the CA.
const MAX_RATE_LIMIT_PAUSE: Duration = Duration::from_mins(5);
/// The interval for polling a condition, such as whether nodes have the newest records. It also
/// debounces changes of the ledger.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait for nodes to activate new records, such as a new name.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause before a key change or a revocation is tried again.
const MAX_RETRY_DELAY: Duration = Duration::from_hours(1);

/// The state of an orchestrator that orders certificates.
pub(crate) struct CertificateReconciler {
    pub(super) records: ErasedArc<LedgerRecords>,
    pub(super) fleet: ErasedArc<FleetState>,
    pub(super) cluster: ErasedArc<ClusterIdentity>,
    pub(super) authority: AccountManager,
    /// The name of this orchestrator in the orders that the ledger records.
    pub(super) own: String,
    pub(super) status: Arc<AcmeStatus>,
    /// Notified when a certificate that has to be revoked was replaced.
    pub(super) replaced: Notify,
    started: Instant,
}

/// Checks that a client for the CA can be built from these settings.
pub(crate) fn check(settings: &AcmeSettings) -> Result<(), String> {
    AuthorityClient::new(settings.authorities.as_deref()).map(drop)
}

/// Runs the certificate tasks until the orchestrator stops. Returns at once without ACME settings.
pub(crate) async fn run(shared: ErasedArc<OrchestratorContext>) {
    let Some(settings) = shared.acme.clone() else { return };
    let OrchestratorContext { records, cluster, acme_status: status, .. } = &*shared;
    let authority = AccountManager::new(settings, records.clone(), cluster.clone(), status.clone());
    let authority = match authority {
        Ok(authority) => authority,
        // The settings were checked at startup, so the PEM file of trusted CAs has changed since.
        Err(why) => return tracing::error!(why, "certificate ordering is disabled"),
    };

    let own = shared.cluster.advertised.clone().unwrap_or_default();
    let reconciler = Arc::new(CertificateReconciler {
        records: shared.records.clone(),
        fleet: shared.fleet.clone(),
        cluster: shared.cluster.clone(),
        authority,
        own,
        status: status.clone(),
        replaced: Notify::new(),
        started: Instant::now(),
    });

    tokio::select! {
        () = reconciler.clone().order_all() => {}
        () = reconciler.update_account() => {}
        () = follow_windows(&reconciler) => {}
        () = follow_rules(&reconciler) => {}
        () = revoke_replaced(&reconciler) => {}
        () = reconciler.clone().offer_on_demand() => {}
        () = shared.stopping.cancelled() => {}
    }
}

impl CertificateReconciler {
    /// Starts an attempt to order a certificate for each name that is due, forever.
    async fn order_all(self: Arc<CertificateReconciler>) {
        let mut changed = self.records.published.subscribe();
        let mut attempts: JoinSet<Option<Duration>> = JoinSet::new();
        let mut running: BTreeMap<Id, String> = BTreeMap::new();
        let mut paused_until = WallTime(0);

        loop {
            changed.borrow_and_update();
            let now = self.records.clock.wall();
            let mut next = WallTime(now.0 + millis(IDLE_INTERVAL));

            // Start the attempts that are due, and find out when the next one is.
            for (name, held) in self.names() {
                let state = &held.state.value;
                // Exempt a failed name from the rate-limit pause if an operator has asked for a
                // retry. The operator is assumed to have fixed the cause.
                let is_asked_for = state.failures > 0 && state.retry.0 == 0;
                let due =
                    self.due(&held).max(if is_asked_for { WallTime(0) } else { paused_until });

                if running.values().any(|other| *other == name) {
                    continue;
                }
                if due > now || running.len() >= MAX_ATTEMPTS {
                    next = next.min(due.max(WallTime(now.0 + 1_000)));
                    continue;
                }

                let reconciler = self.clone();
                let task = attempts.spawn({
                    let name = name.clone();
                    async move { attempt(&reconciler, &name).await }
                });
                running.insert(task.id(), name);
            }

            // Wait until an attempt ends, the ledger changes or the next name is due.
            let pause = Duration::from_millis(next.0.saturating_sub(now.0));
            tokio::select! {
                Some(done) = attempts.join_next_with_id() => {
                    if let Some(wait) = finish_attempt(done, &mut running) {
                        let now = self.records.clock.wall();
                        paused_until = WallTime(now.0 + millis(wait.min(MAX_RATE_LIMIT_PAUSE)));
                    }
                }
                // Changes are debounced, because rules may change many times a second.
                () = changed_and_settled(&mut changed) => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Returns the managed names with their certificates. The map is empty while nothing can be
    /// written, or while the fleet uses the CA of another orchestrator.
    pub(super) fn names(&self) -> BTreeMap<String, HeldName> {
        let held = self.records.certificates();
        let is_superseded = held.account.is_some_and(|held| self.is_superseded(&held.value));
        if self.can_write() && !is_superseded { held.names } else { BTreeMap::new() }
    }

    fn can_write(&self) -> bool {
        self.records.view().fence.is_none() && self.records.store_error().is_none()
    }

    fn is_superseded(&self, account: &AcmeAccount) -> bool {
        self.status.is_superseded(&self.authority.settings, account)
    }

    /// When this orchestrator may order a certificate for a name.
    pub(super) fn due(&self, held: &HeldName) -> WallTime {
        let state = &held.state.value;
        let others = state.order.as_ref().filter(|order| order.by != self.own);
        let until = others.map_or(WallTime(0), |order| order.until);
        held.renewal().max(state.retry).max(until)
    }

    /// Waits until the connected nodes have activated the newest records, for at most
    /// `PROPAGATION_TIMEOUT`. Shortly after a start, also waits for known nodes that have not
    /// reconnected yet.
    pub(super) async fn wait_for_nodes(&self) {
        let position = self.records.view().ledger.position();
        let is_expected = |follower: &&Follower| {
            let may_return = follower.last_seen.is_none() && !follower.shut_down;
            follower.stream.is_some() || may_return && self.started.elapsed() < PROPAGATION_TIMEOUT
        };
        let all_have_it = || {
            self.fleet.followers().iter().filter(is_expected).all(|follower| {
                follower.report.as_ref().is_some_and(|report| report.active >= Some(position))
            })
        };

        let reached = async {
            while !all_have_it() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(PROPAGATION_TIMEOUT, reached).await.is_err() {
            // Carry on. If the name points to a lagging node, our own test of the challenge
            // (`rehearse`) detects that.
            tracing::debug!(
                "continuing with the certificate order although some nodes have not received the \
                 latest challenge data"
            );
        }
    }

    /// Moves the account to the CA of the settings, and gives it a new key after a rotation of the
    /// cluster key, without waiting for the next order.
    async fn update_account(&self) {
        let pace = self.authority.settings.pace;
        let mut failures = 0;
        loop {
            while !self.can_write() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }

            let is_outdated = self.records.certificates().account.is_some_and(|held| {
                !self.is_superseded(&held.value) && self.authority.is_outdated(&held.value)
            });
            let failed = if is_outdated { self.authority.update().await.err() } else { None };
            *self.status.account_failure() = failed.as_ref().map(|failed| failed.why.clone());

            let pause = match failed {
                None => {
                    failures = 0;
                    pace.look
                }
                Some(failed) => {
                    tracing::warn!(why = failed.why, "failed to update the ACME account");
                    failures += 1;
                    retry_delay(&failed, failures, pace)
                }
            };
            self.sleep_until_account_changes(pause).await;
        }
    }

    /// Sleeps for `pause`, but wakes early if the account changes. That happens if an order or
    /// another orchestrator updates the account first.
    async fn sleep_until_account_changes(&self, pause: Duration) {
        let version = || self.records.certificates().account.map(|held| held.version);
        let before = version();
        let end = Instant::now() + pause.min(IDLE_INTERVAL);

        let interval = self.authority.settings.pace.look;
        while Instant::now() < end && version() == before {
            tokio::time::sleep_until(end.min(Instant::now() + interval)).await;
        }
    }

    /// Returns the ACME account, or logs why there is none. This is for callers that have no
    /// managed name on which to record the failure.
    pub(super) async fn account_or_log(&self) -> Option<Account> {
        let log = |failed: &AcmeFailure| {
            tracing::warn!(why = failed.why, "failed to load or create the ACME account")
        };
        self.authority.account().await.inspect_err(log).ok()
    }

    /// Records in the account whether nodes should ask for certificates on demand.
    async fn offer_on_demand(self: Arc<CertificateReconciler>) {
        let wanted = self.authority.settings.ask.is_some();
        loop {
            if wanted {
                // An account that is created now already has `on_demand` set.
                self.account_or_log().await;
            }

            let held = self.records.certificates().account;
            let Some(held) = held.filter(|held| held.value.on_demand != wanted) else {
                // Nothing is left to do. Either the account has the wanted setting, or the first
                // order will create the account with it.
                return std::future::pending().await;
            };

            let account = AcmeAccount { on_demand: wanted, ..held.value };
            let intent = put(&CertificateRecord::Account(account), held.version);
            let note = CommitNote::new("", "certificates on demand");
            if let Err(error) = write(&self.records, vec![intent], note).await {
                tracing::warn!(%error, "failed to store the on-demand certificate setting");
            }

            tokio::time::sleep(self.authority.settings.pace.look).await;
        }
    }
}

/// Returns the delay before an account update or a revocation is retried. It starts at 5 s and
/// doubles with each failure.
pub(super) fn retry_delay(failed: &AcmeFailure, failures: u32, pace: AcmePace) -> Duration {
    let backoff = Backoff::new(pace.retry / 12, MAX_RETRY_DELAY);
    match failed.retry {
        AcmeRetry::After(wait) => wait.max(pace.retry),
        AcmeRetry::Soon | AcmeRetry::Later => backoff.pause(failures.saturating_sub(1)),
    }
}

/// Removes an attempt that has ended from `running`, and returns how long all names should wait.
fn finish_attempt(
    done: Result<(Id, Option<Duration>), JoinError>,
    running: &mut BTreeMap<Id, String>,
) -> Option<Duration> {
    match done {
        Ok((id, wait)) => {
            running.remove(&id);
            wait
        }
        Err(error) => {
            let name = running.remove(&error.id());
            tracing::error!(name, %error, "certificate order task failed");
            // The name is still due: without a pause, it would be ordered again at once.
            Some(MAX_RATE_LIMIT_PAUSE)
        }
    }
}

/// Waits for the next change of the ledger, and then for `POLL_INTERVAL`.
async fn changed_and_settled(changed: &mut tokio::sync::watch::Receiver<()>) {
    if changed.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
    tokio::time::sleep(POLL_INTERVAL).await;
}
