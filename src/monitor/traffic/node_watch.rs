//! Watches the clients and connections of one node.

use std::collections::BTreeMap;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::connections::{ConnectionFault, Connections, TlsHost};
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_model::reports::roles::RuleRole;
use tradewind_model::reports::tunnels::Tunnels;
use tradewind_model::rule::ports::NamedPort;

use super::arrival::ReceivedSummary;
use super::window::{STEP, WINDOW};
use crate::detector::{Detector, Norm};

#[derive(Clone, Debug)]
pub(crate) struct NodeWatch {
    /// Detects a drop in the requests that the node's rules accept.
    pub(crate) request_rate: Detector,
    pub(crate) shed: Detector,
    /// Watches requests that are malformed, or are for hosts that no rule has had.
    pub(crate) unrouted: Detector,
    /// Whether most of the recent `unrouted` requests were malformed.
    pub(crate) are_malformed: bool,
    pub(crate) refused_connections: Detector,
    /// Watches connections that fail before their first request.
    pub(crate) unusable: Detector,
    /// Why the last unusable connection failed.
    pub(crate) fault: Option<ConnectionFault>,
    /// The TLS hosts in the last summary, each with a detector for its failed handshakes.
    pub(crate) hosts: Vec<(TlsHost, Detector)>,
    pub(crate) redirects: bool,
    /// The second of the last summary.
    heard: u64,
    /// The target URL and the reason of each failing health check.
    pub(super) failing_checks: Vec<(String, String)>,
    pub(super) lists_all_checks: bool,
    /// The node's named ports. The node runs no health checks for rules on ports that it lacks.
    pub(super) ports: Vec<NamedPort>,
    pub(super) fallbacks: Vec<String>,
    pub(super) tunnels: Vec<Tunnels>,
    /// The relays that reach none of the node's targets, each with the relay's region.
    pub(crate) cut_off_relays: Vec<(String, String)>,
    /// The roles in the last summary, each with the time since which it has had its state.
    pub(crate) roles: Vec<(RuleRole, Moment)>,
    pub(crate) rule_needing_zone: Option<RuleId>,
    pub(crate) forbidden_targets: Vec<(RuleId, String)>,
    pub(super) imminent_expiries: Vec<WallTime>,
    /// The last second in which the node lacked CPU time.
    starved: Option<u64>,
}

impl NodeWatch {
    pub(super) fn new() -> NodeWatch {
        NodeWatch {
            request_rate: Detector::new(Norm::Steady),
            shed: Detector::new(Norm::Rare),
            refused_connections: Detector::new(Norm::Rare),
            unrouted: Detector::default(),
            are_malformed: false,
            unusable: Detector::default(),
            fault: None,
            hosts: Vec::new(),
            redirects: false,
            heard: 0,
            failing_checks: Vec::new(),
            lists_all_checks: false,
            ports: Vec::new(),
            fallbacks: Vec::new(),
            tunnels: Vec::new(),
            cut_off_relays: Vec::new(),
            roles: Vec::new(),
            rule_needing_zone: None,
            forbidden_targets: Vec::new(),
            imminent_expiries: Vec::new(),
            starved: None,
        }
    }

    pub(super) fn add(&mut self, arrival: &ReceivedSummary<'_>) {
        let ReceivedSummary { summary, second, .. } = *arrival;
        let details = summary.details.as_ref();
        let total = summary.total_outcomes();

        // Count the requests that the node refused without a rule: shed, malformed, or for unknown
        // hosts.
        let refusals = || summary.refusals.iter();
        let [shed, malformed, unmatched] =
            [RefusalCause::Overload, RefusalCause::BadRequest, RefusalCause::NoRule].map(|cause| {
                let all =
                    refusals().flat_map(|it| &it.causes).filter(|it| it.reason.cause == cause);
                all.map(|it| it.requests).sum::<u64>()
            });
        let of_rules: u64 =
            summary.rules.iter().flat_map(|it| &it.refusals).map(|it| it.unmatched()).sum();
        let unknown = unmatched.saturating_sub(of_rules);

        // Feed the detectors for lost clients, overload and unrouted requests.
        let routed = details.map(|all| {
            all.accepted
                .unwrap_or_else(|| summary.outcomes().map(|(_, it)| it.outcomes.accepted()).sum())
        });
        self.count_clients(routed.unwrap_or(total.requests), summary.window, second);
        if malformed != unknown {
            self.are_malformed = malformed > unknown;
        }

        // Only accepted requests are counted, so that a scanner does not dilute the share.
        let wanted = total.accepted();
        self.shed.count(second, wanted, shed);
        self.unrouted.count(second, wanted + malformed + unknown, malformed + unknown);

        if let Some(details) = details {
            self.count_connections(&details.connections, second);
            self.fallbacks.clone_from(&details.fallbacks);
            self.tunnels.clone_from(&details.tunnels);
            self.cut_off_relays.clone_from(&details.cut_off_relays);
            self.rule_needing_zone.clone_from(&details.rule_needing_zone);
            self.forbidden_targets.clone_from(&details.forbidden_targets);
            self.imminent_expiries.clone_from(&details.imminent_expiries);
            self.set_roles(&details.roles, arrival.now);
            if details.lacks_cpu {
                self.starved = Some(second);
            }
        }

        self.heard = second;
        self.lists_all_checks = details.is_some_and(|it| it.lists_all_checks);
        self.failing_checks = details.map(|it| it.failing_checks.clone()).unwrap_or_default();
    }

    /// Whether the node's last summary is recent. `window` is the period that the summary covered.
    pub(crate) fn is_reporting(&self, window: Duration, second: u64) -> bool {
        second <= self.heard + 2 * window.as_secs() + 2
    }

    /// Whether the node has lacked CPU time in the period that the last medians cover.
    pub(crate) fn lacks_cpu(&self, second: u64) -> bool {
        self.starved.is_some_and(|at| second <= at + (WINDOW + STEP).as_secs())
    }

    fn set_roles(&mut self, roles: &[RuleRole], now: Moment) {
        let before = std::mem::take(&mut self.roles);
        let since = BTreeMap::from_iter(before.iter().map(|(it, at)| ((&it.rule, it.state), *at)));
        for role in roles {
            let since = since.get(&(&role.rule, role.state)).copied().unwrap_or(now);
            self.roles.push((role.clone(), since));
        }
    }

    fn count_clients(&mut self, requests: u64, window: Duration, second: u64) {
        if !self.is_reporting(window, second) {
            // The baseline restarts, so that lost summaries do not look like lost clients.
            self.request_rate = Detector::new(Norm::Steady);
        }
        self.request_rate.count(second, requests, 0);
    }

    fn count_connections(&mut self, connections: &Connections, second: u64) {
        let Connections { usable, refused, failed, fault, redirects, .. } = *connections;
        self.refused_connections.count(second, usable + refused, refused);
        self.unusable.count(second, usable + failed, failed);
        self.fault = fault.or(self.fault);
        self.redirects = redirects;

        let before = std::mem::take(&mut self.hosts);
        for host in &connections.hosts {
            let known = before.iter().find(|(known, _)| known.name == host.name);
            let mut detector = known.map_or(Detector::new(Norm::Rare), |(_, it)| it.clone());
            detector.count(second, host.handshakes, host.failed);
            self.hosts.push((host.clone(), detector));
        }
    }
}
