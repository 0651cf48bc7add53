//! Follows what a check shows about an exclusive role, from this node's probes and the reports of
//! relays.
//!
//! Each result is passed on to the [`ExclusiveRole`]s in which the target takes part.

use std::sync::{Arc, Weak};

use tokio::sync::Notify;
use tradewind_balancer::role::history::CheckResult::{Pass, Silent, Unknown};
use tradewind_balancer::role::history::{Observation, ResultHistory, RoleProbe, RoleReport};
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;

use super::TargetCheck;
use super::at_relays::VERDICT_TTL;
use super::exclusive::ExclusiveRole;
use crate::routes::probe_failure::ProbeFailure;

/// What the results of one check show about an exclusive role.
#[derive(Debug, Default)]
pub(super) struct RoleClaims {
    probed: ResultHistory,
    reported: ResultHistory,
    /// Since when no relay has reported on the target.
    unreported_since: Option<Moment>,
    /// Brings forward the next poll of the target's relays.
    poll: Option<Arc<Notify>>,
    /// The roles in which the target takes part, each with the identity of the target's member.
    roles: Vec<(Weak<ExclusiveRole>, u64)>,
}

impl RoleClaims {
    /// The state with which a similar check begins.
    pub(super) fn inherited(&self) -> RoleClaims {
        RoleClaims { poll: None, roles: Vec::new(), ..*self }
    }

    /// The time of the last result.
    pub(super) fn updated(&self) -> Moment {
        self.probed.updated().max(self.reported.updated())
    }
}

impl TargetCheck {
    /// The target's result in an election.
    pub(crate) fn role_result(&self) -> Observation {
        let claims = self.claims.locked();
        let probed = claims.probed.observation();
        let reported = claims.reported.observation();

        match probed.result {
            Unknown if self.endpoint.fallback.is_none() => reported,
            Silent if !matches!(reported.result, Unknown | Silent) => reported,
            _ => probed,
        }
    }

    /// What this node reports about the target as a relay. Promotions come from its elections, because
    /// those survive a hot restart.
    pub(crate) fn role_report(&self) -> RoleReport {
        let claims = self.claims.locked();
        let is_promoted = |(role, member): &(Weak<ExclusiveRole>, u64)| {
            role.upgrade().is_some_and(|role| role.has_promoted(*member))
        };

        match claims.probed.observation().result {
            Pass if claims.roles.iter().any(is_promoted) => RoleReport::Promoted,
            result => RoleReport::Shows(result),
        }
    }

    /// Records a probe that began at `asked`.
    pub(super) fn record_role(&self, result: Result<(), ProbeFailure>, asked: Moment, now: Moment) {
        let probe = result.map_or_else(ProbeFailure::for_election, |()| RoleProbe::Shows(Pass));

        // The probe of an unresolved name has reached any one of its addresses, which are about to
        // get checks of their own.
        let has_responded = !matches!(probe, RoleProbe::TimedOut | RoleProbe::Shows(Silent));
        if !self.health.options.has_election() || self.endpoint.is_unresolved() && has_responded {
            return;
        }

        self.claims.locked().probed.record_probe(probe, self.health.thresholds.fall, asked, now);
        self.review_roles();
    }

    /// Records the result of a round of polls that began at `asked`. A target on which no relay
    /// reports keeps its result for a while, and is then considered silent. `None` means that no
    /// relay has responded.
    pub(crate) fn record_reported_role(
        &self,
        report: Option<RoleReport>,
        asked: Moment,
        now: Moment,
    ) {
        // A relay may send no mark for a passing target unless the rule has `exclusive`. Taking that
        // for silence would make a role of several replicas look exclusive.
        if report == Some(RoleReport::Shows(Unknown)) && !self.health.options.is_exclusive() {
            return;
        }

        let mut report = report.unwrap_or(RoleReport::Shows(Unknown));
        let mut claims = self.claims.locked();
        if report != RoleReport::Shows(Unknown) {
            claims.unreported_since = None;
        } else if now.since(*claims.unreported_since.get_or_insert(now)) >= VERDICT_TTL {
            report = RoleReport::Shows(Silent);
        }

        // A relay reports a pass until `fall` further probes have failed.
        let lag = (self.health.thresholds.fall + 1) * (self.health.interval + self.health.timeout);
        claims.reported.record_report(report, lag, asked, now);

        drop(claims);
        self.review_roles();
    }

    /// Sets the signal that brings forward the next poll of the target's relays.
    pub(crate) fn set_poll(&self, poll: Arc<Notify>) {
        self.claims.locked().poll = Some(poll);
    }

    /// Asks for an early result, from a probe or from the relays.
    pub(super) fn hurry_role(&self) {
        self.hurry();
        if let Some(poll) = &self.claims.locked().poll {
            poll.notify_one();
        }
    }

    /// Makes `role` review its holder after each result of this check.
    pub(super) fn join_role(&self, role: &Arc<ExclusiveRole>, member: u64) {
        let roles = &mut self.claims.locked().roles;
        roles.retain(|(role, _)| role.strong_count() > 0);
        roles.push((Arc::downgrade(role), member));
    }

    /// The roles in which the target takes part, the oldest first.
    pub(crate) fn roles(&self) -> Vec<Arc<ExclusiveRole>> {
        self.claims.locked().roles.iter().filter_map(|(role, _)| role.upgrade()).collect()
    }

    fn review_roles(&self) {
        for role in self.roles() {
            role.review();
        }
    }
}
