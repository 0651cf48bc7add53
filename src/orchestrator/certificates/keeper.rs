//! Reconciles the certificates of the fleet: begins orders when they are due, asks the CA when
//! certificates should be renewed, and adds the hosts of rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use instant_acme::{Account, Error};
use tokio::task::{Id, JoinError, JoinSet};

use super::account::Authority;
use super::attempt::attempt;
use super::failed::Failed;
use super::issued::identifier;
use super::names::{RuleHosts, forget_unused};
use super::writing::{put, write};
use crate::model::certificate::{AcmeAccount, CertificateRecord, ManagedName};
use crate::model::commit_note::CommitNote;
use crate::model::moment::{WallTime, millis};
use crate::orchestrator::acme_settings::AcmeSettings;
use crate::orchestrator::fleet::state::FleetState;
use crate::orchestrator::identity::ClusterIdentity;
use crate::orchestrator::indexes::certificate_records::HeldName;
use crate::orchestrator::records::Records;
use crate::orchestrator::shared::Shared;

/// How many orders may run at one time.
const MAX_ATTEMPTS: usize = 4;
/// The longest sleep while no order is due.
const IDLE_INTERVAL: Duration = Duration::from_secs(3_600);
/// How long all names wait at most after the CA has reported a rate limit.
const MAX_RATE_LIMIT_PAUSE: Duration = Duration::from_secs(300);
/// The pause between two checks of what nodes have reported, and after a change of the ledger.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long nodes may take to activate a new name.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);
const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

/// The state of an orchestrator that orders certificates.
pub(crate) struct Keeper {
    pub(super) records: Arc<Records>,
    pub(super) fleet: Arc<FleetState>,
    pub(super) cluster: Arc<ClusterIdentity>,
    pub(super) authority: Authority,
    /// How the ledger names this orchestrator.
    pub(super) own: String,
}

/// Whether certificates can be ordered with these settings.
pub(crate) fn check(settings: &AcmeSettings) -> Result<(), String> {
    Authority::new(settings.clone()).map(drop)
}

/// Runs until the orchestrator ends; without ACME settings there is nothing to do.
pub(crate) async fn run(shared: Arc<Shared>) {
    let Some(settings) = shared.acme.clone() else { return };
    let authority = match Authority::new(settings) {
        Ok(authority) => authority,
        // The settings were checked before the start; the file has changed since.
        Err(why) => return tracing::error!(why, "no certificates are ordered"),
    };
    let own = shared.cluster.advertised.clone().unwrap_or_default();
    let keeper = Arc::new(Keeper {
        records: shared.records.clone(),
        fleet: shared.fleet.clone(),
        cluster: shared.cluster.clone(),
        authority,
        own,
    });
    tokio::select! {
        () = keeper.clone().order_all() => {}
        () = keeper.clone().follow_windows() => {}
        () = keeper.clone().follow_rules() => {}
        () = keeper.clone().offer_on_demand() => {}
        () = shared.stopping.cancelled() => {}
    }
}

impl Keeper {
    /// Begins attempts when they are due.
    async fn order_all(self: Arc<Keeper>) {
        let mut changed = self.records.published.subscribe();
        let mut attempts: JoinSet<Option<Duration>> = JoinSet::new();
        let mut running: BTreeMap<Id, String> = BTreeMap::new();
        let mut paused_until = WallTime(0);
        loop {
            changed.borrow_and_update();
            let now = self.records.clock.wall();
            let mut next = WallTime(now.0 + millis(IDLE_INTERVAL));
            for (name, held) in self.names() {
                let state = &held.state.value;
                // An operator who asks again has corrected the cause.
                let is_asked_for = state.failures > 0 && state.retry.0 == 0;
                let due =
                    self.due(state).max(if is_asked_for { WallTime(0) } else { paused_until });
                if running.values().any(|other| *other == name) {
                    continue;
                }
                if due > now || running.len() >= MAX_ATTEMPTS {
                    next = next.min(due.max(WallTime(now.0 + 1_000)));
                    continue;
                }
                let keeper = self.clone();
                let task = attempts.spawn({
                    let name = name.clone();
                    async move { attempt(&keeper, &name).await }
                });
                running.insert(task.id(), name);
            }
            let pause = Duration::from_millis(next.0.saturating_sub(now.0));
            tokio::select! {
                Some(done) = attempts.join_next_with_id() => {
                    let wait = finish_attempt(done, &mut running);
                    // A rate limit may apply to the account, so the other names wait, too.
                    if let Some(wait) = wait {
                        paused_until = WallTime(now.0 + millis(wait.min(MAX_RATE_LIMIT_PAUSE)));
                    }
                }
                // Rules may change many times a second.
                () = changed_and_settled(&mut changed) => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// The names with their certificates; none while nothing can be written.
    fn names(&self) -> BTreeMap<String, HeldName> {
        let can_write = self.records.view().fence.is_none() && self.records.trouble().is_none();
        if can_write { self.records.certificates().names } else { BTreeMap::new() }
    }

    /// When this orchestrator may order a certificate for a name.
    pub(super) fn due(&self, state: &ManagedName) -> WallTime {
        let others = state.order.as_ref().filter(|order| order.by != self.own);
        let until = others.map_or(WallTime(0), |order| order.until);
        state.renew.max(state.retry).max(until)
    }

    /// Waits until the connected nodes have the newest records; not for nodes that are stuck.
    pub(super) async fn reached_nodes(&self) {
        let position = self.records.view().ledger.position();
        let all_have_it = || {
            let followers = self.fleet.followers();
            let mut connected = followers.iter().filter(|follower| follower.stream.is_some());
            connected.all(|follower| {
                follower.report.as_ref().is_some_and(|report| report.active >= Some(position))
            })
        };
        let reached = async {
            while !all_have_it() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(PROPAGATION_TIMEOUT, reached).await.is_err() {
            // The rehearsal of the challenge fails if the name leads to one of these nodes.
            tracing::debug!("an order goes on although some nodes lack the newest records");
        }
    }

    /// Asks the CA once a day when each certificate should be renewed (RFC 9773).
    async fn follow_windows(self: Arc<Keeper>) {
        let mut next: BTreeMap<String, WallTime> = BTreeMap::new();
        loop {
            let mut names = self.names();
            names.retain(|_, held| held.certificate.is_some());
            next.retain(|name, _| names.contains_key(name));
            for (name, held) in names {
                let now = self.records.clock.wall();
                if next.get(&name).is_some_and(|at| *at > now) {
                    continue;
                }
                let again = self.ask_window(&name, &held).await.unwrap_or(DAY);
                next.insert(name, WallTime(now.0 + millis(again.clamp(HOUR, DAY))));
            }
            tokio::time::sleep(self.authority.settings.pace.look).await;
        }
    }

    /// Stores a renewal time within the window that the CA suggests; returns when to ask again.
    async fn ask_window(&self, name: &str, held: &HeldName) -> Option<Duration> {
        let leaf = held.certificate.as_ref()?.value.chain.first()?;
        let account = self.account_or_log().await?;
        let (window, again) = match account.renewal_info(&identifier(leaf)?).await {
            Ok((information, again)) => (information.suggested_window, again),
            Err(Error::Unsupported(_)) => return None,
            Err(error) => {
                tracing::debug!(name, %error, "the authority does not say when to renew");
                return Some(HOUR);
            }
        };
        let at = |time: i64| WallTime(u64::try_from(time).unwrap_or(0).saturating_mul(1_000));
        let (start, end) = (at(window.start.unix_timestamp()), at(window.end.unix_timestamp()));
        let state = &held.state.value;
        if end <= start || (start..=end).contains(&state.renew) || state.renew.0 == 0 {
            return Some(again);
        }
        let renew = WallTime(rand::random_range(start.0..=end.0));
        tracing::info!(name, "the authority has another time for the next certificate");
        let state = CertificateRecord::Name(ManagedName { renew, ..state.clone() });
        let note = CommitNote::new("", &format!("another time for the next certificate of {name}"));
        match write(&self.records, vec![put(&state, held.state.version)], note).await {
            Ok(true) => Some(again),
            // The record has changed meanwhile, so the CA is asked again soon.
            Ok(false) => Some(HOUR),
            Err(error) => {
                tracing::warn!(name, %error, "the time of the next certificate cannot be stored");
                Some(HOUR)
            }
        }
    }

    /// The ACME account, which is created if there is none.
    pub(super) async fn account(&self) -> Result<Account, Failed> {
        self.authority.account(&self.records, &self.cluster).await
    }

    /// The ACME account, for callers that have no name at which to record a failure.
    pub(super) async fn account_or_log(&self) -> Option<Account> {
        let log = |failed: &Failed| tracing::warn!(why = failed.why, "there is no ACME account");
        self.account().await.inspect_err(log).ok()
    }

    /// Records in the account whether nodes should ask for certificates on demand.
    async fn offer_on_demand(self: Arc<Keeper>) {
        let wanted = self.authority.settings.ask.is_some();
        loop {
            if wanted {
                // An account that is created now already has `on_demand` set.
                self.account_or_log().await;
            }
            let held = self.records.certificates().account;
            let Some(held) = held.filter(|held| held.value.on_demand != wanted) else {
                // The account is right, or there is none and the first order will create it.
                return std::future::pending().await;
            };
            let account = AcmeAccount { on_demand: wanted, ..held.value };
            let intent = put(&CertificateRecord::Account(account), held.version);
            let note = CommitNote::new("", "certificates on demand");
            if let Err(error) = write(&self.records, vec![intent], note).await {
                tracing::warn!(%error, "the setting for certificates on demand is not stored yet");
            }
            tokio::time::sleep(self.authority.settings.pace.look).await;
        }
    }

    /// Adds the hosts of rules that lead to the fleet, if the settings ask for that.
    async fn follow_rules(self: Arc<Keeper>) {
        if !self.authority.settings.from_rules {
            return std::future::pending().await;
        }
        let mut hosts = RuleHosts::default();
        loop {
            if self.records.view().fence.is_none() {
                let found = hosts.look(&self).await;
                forget_unused(&self, &found).await;
            }
            tokio::time::sleep(self.authority.settings.pace.look).await;
        }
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
            tracing::error!(name, %error, "the task of an order has failed");
            // The name is still due: without a pause, it would be ordered again at once.
            Some(MAX_RATE_LIMIT_PAUSE)
        }
    }
}

/// Returns `POLL_INTERVAL` after the next change of the ledger.
async fn changed_and_settled(changed: &mut tokio::sync::watch::Receiver<()>) {
    if changed.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
    tokio::time::sleep(POLL_INTERVAL).await;
}
