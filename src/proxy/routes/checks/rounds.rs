//! Selects the hosts that a check probes in one interval, and interprets their results.
//!
//! A check probes its hosts in turn. If one host fails, probes of other hosts show whether the
//! whole target is down. A host that fails alone is probed separately until it has recovered.
//! Whatever the number of hosts, an interval takes one probe while all pass, and at most
//! `MAX_SHARED_PROBES + MAX_SEPARATE_PROBES`.

use std::sync::Arc;

use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_telemetry::clock::Clock;

use super::{CheckDowntime, HostCheck, TargetCheck};
use crate::routes::probe_failure::ProbeFailure;

/// How many hosts have to fail in one round before the failure applies to all hosts.
pub(super) const MAX_SHARED_PROBES: usize = 3;
/// The maximum number of separate probes in one round. If more hosts fail alone, they take turns.
pub(super) const MAX_SEPARATE_PROBES: usize = 8;

/// The result of a probe; `None` if this node could not send it.
pub(crate) type Probed = Option<Result<(), ProbeFailure>>;

/// One interval of a check.
#[derive(Clone)]
pub(crate) struct ProbeRound {
    pub(crate) check: Arc<TargetCheck>,
    /// The number of the round, counted from 1.
    pub(crate) number: u64,
    pub(crate) clock: Clock,
}

impl ProbeRound {
    /// Probes the target for the host whose turn it is.
    pub(crate) async fn run_shared(&self, probe: impl AsyncFn(&HostCheck) -> Probed) {
        let began = self.clock.now();
        let hosts = self.shared_hosts();
        let mut failure = None;
        for (at, host) in hosts.iter().enumerate() {
            let Some(result) = self.probe_host(host, &probe).await else { return };
            failure = result.err();
            if failure.is_none() {
                for failed in &hosts[..at] {
                    self.record_for_host(failed, false);
                }
                self.record_for_host(host, true);
                return self.record_for_all(Ok(()), began);
            }
        }

        if let Some(failure) = failure {
            CheckDowntime::record(&mut self.check.downtime.locked(), failure, self.clock.now());
            self.record_for_all(Err(failure), began);
        }
    }

    /// The hosts that have failed while others passed, and are due for their own probe. Hosts whose
    /// state the next result may change come first.
    pub(crate) fn separate_hosts(&self) -> Vec<Arc<HostCheck>> {
        let mut hosts = self.check.hosts();
        hosts.retain(|host| host.is_separate());
        hosts.sort_by_cached_key(|host| (host.is_steady(), host.last_probe.locked().round));
        hosts.truncate(MAX_SEPARATE_PROBES);
        hosts
    }

    /// Probes the target for one of the `separate_hosts`.
    pub(crate) async fn run_separate(
        &self,
        host: &HostCheck,
        probe: impl AsyncFn(&HostCheck) -> Probed,
    ) {
        if let Some(result) = self.probe_host(host, &probe).await {
            self.record_for_host(host, result.is_ok());
        }
    }

    /// The hosts to probe, in order, until one passes.
    ///
    /// The hosts that have waited longest come first. However, the host that passed most recently
    /// moves to second place, so that a few failing hosts in a row do not look like a failing
    /// target.
    fn shared_hosts(&self) -> Vec<Arc<HostCheck>> {
        let mut hosts = self.check.hosts();
        hosts.retain(|host| !host.is_separate());
        hosts.sort_by_cached_key(|host| host.last_probe.locked().round);
        if let Some(at @ 1..) = hosts.iter().rposition(|host| host.last_probe.locked().has_passed) {
            hosts[1..=at].rotate_right(1);
        }
        hosts.truncate(MAX_SHARED_PROBES);
        hosts
    }

    async fn probe_host(
        &self,
        host: &HostCheck,
        probe: &impl AsyncFn(&HostCheck) -> Probed,
    ) -> Probed {
        let result = probe(host).await?;

        let mut last = host.last_probe.locked();
        last.round = self.number;
        last.has_passed = result.is_ok();
        if !host.is_separate() {
            last.downtime = None;
        }
        if let Err(failure) = result {
            CheckDowntime::record(&mut last.downtime, failure, self.clock.now());
        }

        Some(result)
    }

    fn record_for_all(&self, result: Result<(), ProbeFailure>, began: Moment) {
        let healthy = result.is_ok();
        let changed = self.check.record(healthy);
        self.check.record_role(result, began, self.clock.now());
        if healthy {
            self.check.passed(changed, self.clock.now());
            if !self.check.is_down() {
                *self.check.downtime.locked() = None;
            }
        }

        if changed {
            self.log_change(None, healthy, self.check.failure());
        }

        // If the target seems to have changed its role, send the confirming probe early. Writes
        // fail until the change is confirmed.
        let has_answered = result.err().is_none_or(|it| it.shows_role(&self.check.health.options));
        if self.check.health.options.selects_role && has_answered && healthy == self.check.is_down()
        {
            self.check.hurry();
        }
    }

    fn record_for_host(&self, host: &HostCheck, healthy: bool) {
        let changed = host.own_results.record(healthy, self.check.health.thresholds);
        if !changed {
            return;
        }

        if healthy {
            self.check.passed(true, self.clock.now());
        }
        let failure = host.last_probe.locked().downtime.map(|it| it.last);
        self.log_change(host.host.as_deref(), healthy, failure);
    }

    fn log_change(&self, host: Option<&str>, healthy: bool, failure: Option<ProbeFailure>) {
        let url = &self.check.endpoint.address;
        let check = &self.check.health.probe;
        let ip = self.check.endpoint.ip().map(tracing::field::display);

        if healthy {
            tracing::info!(%url, ip, host, %check, "target passed its health check");
        } else if self.check.health.options.selects_role
            && failure.is_some_and(|it| it.shows_role(&self.check.health.options))
        {
            tracing::info!(
                %url, ip, host, %check,
                "health check reports that the target has a different role"
            );
        } else {
            let reason = failure.map(tracing::field::display);
            tracing::warn!(%url, ip, host, %check, reason, "target failed its health check");
        }
    }
}
