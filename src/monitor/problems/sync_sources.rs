//! Decides from the heartbeats of `sync` processes whether their sources are live, failing or silent.
//!
//! Processes are not tracked one by one: a source is live while any of its processes works, so
//! replicas, restarts and rolling updates need no special case. Only a source that is registered in
//! the ledger can be silent. An unregistered source is forgotten when its heartbeats end.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::moment::Moment;
use tradewind_model::protocol::report_details::BalancerSettings;
use tradewind_model::protocol::sync_source::{
    Heartbeat, Marker, Markers, SourceKind, SyncFailure, SyncReport, SyncSource,
};
use tradewind_model::words;

use crate::fleet::followers::Followers;
use crate::fleet::node_state::{Severity, span};
use crate::fleet::problem::{Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;

/// The heartbeats that one orchestrator has received, by prefix.
#[derive(Clone, Debug)]
pub struct SyncSources {
    /// When the orchestrator began to listen.
    started: Moment,
    heard: BTreeMap<String, LastHeartbeat>,
}

#[derive(Clone, Debug)]
struct LastHeartbeat {
    source: SyncSource,
    at: Moment,
    /// When the last heartbeat without a failure arrived, or the first heartbeat if all had
    /// failures.
    worked: Moment,
    failure: Option<SyncFailure>,
    warnings: Vec<SyncFailure>,
    balancer: BalancerSettings,
}

/// The orchestrator has no room for another source. Nothing was recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the orchestrator has reached its limit of `sync` sources")]
pub struct TooManySources;

words! {
    /// The state of a source, ordered from best to worst.
    pub enum SourceState {
        /// A process has worked within the timeout.
        Live = "live",
        /// The source's processes have reported only failures for the whole timeout.
        Failing = "failing",
        /// No process has reported within the timeout.
        Silent = "silent",
    }
}

/// The status of one source of `sync`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceStatus {
    /// The id prefix of the source's rules.
    pub prefix: String,
    /// The identity and the heartbeat timeout of the source.
    pub source: SyncSource,
    /// The state of the source.
    pub state: SourceState,
    /// When the last heartbeat arrived. `None` if none has arrived since this orchestrator started.
    pub last_heard: Option<Moment>,
    /// The time since which the rules may be out of date.
    pub since: Moment,
    /// The failure in the last heartbeat.
    pub failure: Option<SyncFailure>,
}

impl SyncSources {
    /// Creates an empty set of heartbeats. The timeouts of registered sources start at `now`.
    pub fn new(now: Moment) -> SyncSources {
        SyncSources { started: now, heard: BTreeMap::new() }
    }

    /// Records a heartbeat, unless `markers` show that another source owns its prefix.
    ///
    /// # Errors
    /// The source is new, and there is no room for it.
    pub fn reported(
        &mut self,
        report: &SyncReport,
        markers: &Markers,
        now: Moment,
    ) -> Result<(), TooManySources> {
        let SyncReport { heartbeat: Heartbeat { prefix, source, failure }, warnings, balancer } =
            report.clone();
        if markers.has_other_owner(&source) {
            return Ok(());
        }

        let limit = if markers.is_owned_by(&source) { MAX_SOURCES } else { MAX_WITHOUT_RULES };
        if !self.heard.contains_key(&prefix) && self.heard.len() >= limit {
            self.heard.retain(|_, heard| !heard.is_silent(now));
            if self.heard.len() >= limit {
                return Err(TooManySources);
            }
        }

        let worked = match self.heard.get(&prefix) {
            Some(before) if failure.is_some() && before.is_of(&source) => before.worked,
            _ => now,
        };
        self.heard
            .insert(prefix, LastHeartbeat { source, at: now, worked, failure, warnings, balancer });
        Ok(())
    }

    /// Returns the warnings of live sources. The warnings of other sources may be out of date.
    pub fn warnings(&self, statuses: &[SourceStatus]) -> Vec<Finding> {
        let mut findings = Vec::new();
        for status in statuses.iter().filter(|status| status.state == SourceState::Live) {
            let heard = self.heard.get(&status.prefix).filter(|heard| heard.is_of(&status.source));
            for SyncFailure { cause, next } in heard.into_iter().flat_map(|heard| &heard.warnings) {
                let text = format!("`sync` of {}*: {cause}", status.prefix);
                findings.push(
                    Finding::new(Severity::Warning, ProblemKind::SyncWarning, text, next.clone())
                        .about(&status.prefix),
                );
            }
        }
        findings
    }

    /// Reports nodes that lack `--trusted-proxies` or `--proxy-protocol`, although the address
    /// lists of a source need that flag.
    ///
    /// Such a node mistakes the load balancer for the client. A list that allows the balancer's
    /// address then allows all clients.
    pub fn missing_node_flags(&self, statuses: &[SourceStatus], nodes: &Followers) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (flag, value, has) in BALANCER_FLAGS {
            // Skip a flag that no source needs.
            let needs_it =
                |it: &&SourceStatus| self.heard.get(&it.prefix).is_some_and(|it| has(it.balancer));
            let Some(SourceStatus { prefix, .. }) = statuses.iter().find(needs_it) else {
                continue;
            };

            // Find the nodes that lack the flag, or else those that have not reported it yet.
            let connected = || nodes.iter().filter(|it| it.stream.is_some());
            let names = |state| {
                let nodes = connected().filter(|it| it.balancer.map(has) == state);
                Vec::from_iter(nodes.map(|it| it.hello.node.as_str()))
            };
            let (severity, state, lacking) = match (names(Some(false)), names(None)) {
                (lacking, _) if !lacking.is_empty() => (Severity::Error, "is not set", lacking),
                (_, unknown) if unknown.is_empty() => continue,
                (_, unknown) => (Severity::Warning, "may be missing (not reported)", unknown),
            };

            let text = format!(
                "IP access lists in rules {prefix}* may allow all clients: ingress-nginx read the \
                 client address from a load balancer, but {flag} {state} at {}",
                named(&lacking, "nodes")
            );
            let next = format!(
                "start the nodes with {flag} and the balancer's network ({value} in the chart); \
                 if clients connect directly, use --nginx-config-map to pass `sync` a ConfigMap \
                 without that setting"
            );
            findings.push(
                Finding::new(severity, ProblemKind::BalancerNotTrusted, text, next).about(flag),
            );
        }

        findings
    }

    /// Returns the status of all sources, worst first.
    ///
    /// `registered` maps each prefix with a heartbeat marker to the time at which the marker was
    /// written, or to `None` if that was before the orchestrator started. `markers` reads the
    /// markers of a prefix.
    pub fn statuses(
        &self,
        registered: &BTreeMap<String, Option<Moment>>,
        markers: impl Fn(&str) -> Markers,
        now: Moment,
    ) -> Vec<SourceStatus> {
        let prefixes: BTreeSet<&String> = registered.keys().chain(self.heard.keys()).collect();
        let status = |prefix: &String| {
            let markers = markers(prefix);
            match self.heard.get(prefix).filter(|heard| !markers.has_other_owner(&heard.source)) {
                Some(heard) if heard.is_silent(now) && markers.registered.is_none() => None,
                Some(heard) => Some(heard.status(prefix, now)),
                None => {
                    let written = registered.get(prefix).copied().flatten();
                    let since = written.map_or(self.started, |at| at.max(self.started));
                    Some(not_heard(prefix, markers.registered?, since, now))
                }
            }
        };

        let mut statuses: Vec<SourceStatus> = prefixes.into_iter().filter_map(status).collect();
        statuses.sort_by_key(|status| std::cmp::Reverse(status.state));
        statuses
    }
}

impl LastHeartbeat {
    fn is_of(&self, source: &SyncSource) -> bool {
        self.source.fingerprint == source.fingerprint
    }

    fn is_silent(&self, now: Moment) -> bool {
        now.since(self.at) >= self.source.timeout
    }

    fn status(&self, prefix: &str, now: Moment) -> SourceStatus {
        let (state, since) = if self.is_silent(now) {
            (SourceState::Silent, self.at)
        } else if self.at.since(self.worked) >= self.source.timeout {
            (SourceState::Failing, self.worked)
        } else {
            (SourceState::Live, self.worked)
        };

        SourceStatus {
            prefix: prefix.to_owned(),
            source: self.source.clone(),
            state,
            last_heard: Some(self.at),
            since,
            failure: self.failure.clone(),
        }
    }
}

/// The status of a registered source that has sent no heartbeat yet. Its timeout starts at `since`.
fn not_heard(prefix: &str, source: SyncSource, since: Moment, now: Moment) -> SourceStatus {
    let is_overdue = now.since(since) >= source.timeout;
    let state = if is_overdue { SourceState::Silent } else { SourceState::Live };
    SourceStatus {
        prefix: prefix.to_owned(),
        source,
        state,
        last_heard: None,
        since,
        failure: None,
    }
}

impl SourceStatus {
    /// Describes the source's problem for operators. Empty if nothing is wrong.
    pub fn detail(&self, now: Moment) -> String {
        let time = span(now.since(self.since));
        match (self.state, &self.failure) {
            (SourceState::Silent, Some(SyncFailure { cause, .. })) => {
                format!("no heartbeat for {time}; last error: {cause}")
            }
            (SourceState::Silent, None) if self.last_heard.is_none() => {
                format!("no heartbeat for at least {time}")
            }
            (SourceState::Silent, None) => format!("no heartbeat for {time}"),
            (_, Some(failure)) => failure.cause.clone(),
            (_, None) if self.last_heard.is_none() => "waiting for the next heartbeat".to_owned(),
            (_, None) => String::new(),
        }
    }

    fn problem(&self, now: Moment) -> Option<Finding> {
        let SourceStatus { prefix, source, .. } = self;
        let command = format!("`sync {}`", source.kind.as_str());
        let correction = self.failure.as_ref().map(|failure| failure.next.as_str());

        let (kind, what, next) = match self.state {
            SourceState::Live => return None,
            SourceState::Failing => {
                let what = format!("has been failing for {}", span(now.since(self.since)));
                (ProblemKind::SyncFailing, what, correction.unwrap_or_default().into())
            }
            SourceState::Silent => {
                let start = match correction {
                    Some(correction) => format!("{correction}; then restart {command}"),
                    None => format!(
                        "restart {command}; if it is still running, check its log for orchestrator \
                         connection errors"
                    ),
                };
                let marker = Marker::Heartbeat.as_str();
                let dismiss = NextStep::run(format!("tradewind rule delete {prefix}{marker}"));
                let next =
                    dismiss.within(&format!("{start}; if it was stopped intentionally: "), "");
                (ProblemKind::SyncSilent, "has stopped or lost its connection".to_owned(), next)
            }
        };

        // Mention certificates and addresses for Kubernetes, where a failure may concern only the
        // TLS Secrets or the published addresses.
        let is_partial =
            source.kind == SourceKind::Kubernetes && self.state == SourceState::Failing;
        let others = if is_partial { ", or their certificates or addresses," } else { "" };
        let text = format!(
            "{command} for {} {what}, so the rules {prefix}*{others} are not being updated: {}",
            source.description(),
            self.detail(now)
        );
        Some(Finding::new(Severity::Error, kind, text, next).about(prefix).with_since(self.since))
    }
}

/// A problem for each source that is failing or silent.
pub fn source_problems(statuses: &[SourceStatus], now: Moment) -> Vec<Finding> {
    statuses.iter().filter_map(|one| one.problem(now)).collect()
}

/// A flag of nodes, its key in the Helm chart, and a function that tests whether the flag is set.
type BalancerFlag = (&'static str, &'static str, fn(BalancerSettings) -> bool);

const BALANCER_FLAGS: [BalancerFlag; 2] = [
    ("--trusted-proxies", "nodes.trustedProxies", |it| it.trusted_proxies),
    ("--proxy-protocol", "nodes.proxyProtocol", |it| it.proxy_protocol),
];
/// The number of sources whose heartbeats are kept; each takes at most 2.5 KiB, and 2 KiB for each
/// warning.
const MAX_SOURCES: usize = 10_000;
/// A source that has written no rule yet is refused above this number, so that heartbeats for
/// invented prefixes cannot displace real sources.
const MAX_WITHOUT_RULES: usize = 1_000;

#[cfg(test)]
#[path = "../tests/sync_sources.rs"]
mod tests;
