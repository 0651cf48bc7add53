//! The health checks of all active rules, and which rules share one.
//!
//! Rules that check a target in the same way and with the same `Host` share a check. The number of
//! probes must not grow with the number of hosts. Therefore only the first `SEPARATE_HOSTS` hosts,
//! and those named in `health.active.host`, have their own check. All further hosts share one
//! check, which probes them in turn (see `rounds`).
//!
//! A new check starts with the state of a similar one, so that editing a rule does not reset it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::Notify;
use tradewind_balancer::TargetCell;
use tradewind_model::hash;
use tradewind_model::lock::Locked;
use tradewind_model::moment::millis;
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{
    ActiveHealth, CheckOptions, Filter, HostPattern, NAME_OF_HOST, Probe, Rule, Thresholds,
};

use super::{HostCheck, PendingChecks, ProbeResults, RoleClaims, TargetCheck};
use crate::upstream::endpoint::{Endpoint, TargetKey};

/// The checks of all active rules.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    all: BTreeMap<CheckKey, Weak<TargetCheck>>,
    /// Checks that the prober has not taken yet.
    new: Vec<Weak<TargetCheck>>,
    /// Notified of each new check.
    added: Arc<Notify>,
    sweep_at: usize,
}

/// How a rule checks a target.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CheckSettings {
    /// The probe settings, with `host` set to the `Host` that probes send.
    health: ActiveHealth,
    /// Whether a probe starts with a PROXY header.
    announces: bool,
    is_host_given: bool,
    /// Whether the `Host` defaults to the target's own name, as it does in the rule's requests.
    sends_target_host: bool,
}

/// Identifies a check that rules can share. Similar checks, which have the same `question`, sort
/// next to each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CheckKey {
    question: (TargetKey, Probe, CheckOptions, bool),
    timeout: Duration,
    interval: Duration,
    thresholds: Thresholds,
    hosts: CheckedHosts,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CheckedHosts {
    Further,
    Only(Option<String>),
}

impl Checks {
    /// Finds or starts the check of one of a rule's targets, if the rule has active checks.
    /// `is_here` means that this node probes the target itself.
    pub(crate) fn of_rule(
        &mut self,
        rule: &Rule,
        priority: u8,
        endpoint: &Endpoint,
        cell: &TargetCell,
        is_here: bool,
    ) -> Option<Arc<HostCheck>> {
        let mut settings = settings(rule, priority, endpoint.server_name.as_deref())?;
        let host = &mut settings.health.host;
        if settings.sends_target_host {
            host.get_or_insert_with(|| endpoint.authority());
        }
        *host = host.take().map(|host| endpoint.without_default_port(host));

        let check = self.find_or_start(endpoint, &settings, is_here);
        check.cell.store(Some(Arc::new(cell.share())));
        Some(check)
    }

    fn find_or_start(
        &mut self,
        endpoint: &Endpoint,
        settings: &CheckSettings,
        is_here: bool,
    ) -> Arc<HostCheck> {
        let ActiveHealth { probe, interval, timeout, host, options, thresholds } =
            settings.health.clone();
        let question = (endpoint.key(), probe, options, settings.announces);
        let mut key = CheckKey {
            question,
            timeout,
            interval,
            thresholds,
            hosts: CheckedHosts::Only(host.clone()),
        };
        // Let further hosts share one check, to save probes. This does not apply if relays probe
        // the target: they may judge each host separately, and their reports cost no probes here.
        if is_here
            && !settings.is_host_given
            && self.get(&key).is_none()
            && self.uses_shared_check(&key, &host)
        {
            key.hosts = CheckedHosts::Further;
        }

        // Find or start the check, and then the host's entry in it.
        let own_results = self.initial_host_results(&key, &host);
        let check = self.get(&key).unwrap_or_else(|| self.start(key, endpoint, settings));

        let mut hosts = check.hosts.locked();
        let known = hosts.entry(host.clone()).or_default();
        known.upgrade().unwrap_or_else(|| {
            let id = check_id(endpoint, settings);
            let new = Arc::new(HostCheck {
                id,
                host,
                check: check.clone(),
                own_results,
                last_probe: Mutex::default(),
            });
            *known = Arc::downgrade(&new);
            new
        })
    }

    fn get(&self, key: &CheckKey) -> Option<Arc<TargetCheck>> {
        self.all.get(key)?.upgrade()
    }

    /// The checks with the same target, probe and options as `key`.
    fn similar(&self, key: &CheckKey) -> impl Iterator<Item = (&CheckKey, Arc<TargetCheck>)> {
        let least = CheckKey {
            question: key.question.clone(),
            timeout: Duration::ZERO,
            interval: Duration::ZERO,
            thresholds: Thresholds::default(),
            hosts: CheckedHosts::Further,
        };
        let similar =
            self.all.range(least..).take_while(|(other, _)| other.question == key.question);
        similar.filter_map(|(other, check)| Some((other, check.upgrade()?)))
    }

    /// Whether the same check fails at all other replicas of the target's name.
    fn is_name_down(&self, key: &CheckKey) -> bool {
        let at = |ip: Option<IpAddr>| {
            let mut key = key.clone();
            let ((.., replica), ..) = &mut key.question;
            *replica = ip;
            key
        };

        let of_name = self.all.range(at(None)..=at(Some([u8::MAX; 16].into())));
        let checks = of_name.filter_map(|(other, check)| Some((other, check.upgrade()?)));
        let mut same =
            checks.filter(|(other, check)| **other == at(check.endpoint.ip())).peekable();
        same.peek().is_some() && same.all(|(_, check)| check.is_down())
    }

    /// Whether a host belongs to the shared check: either it already uses that check, or all
    /// separate checks are taken.
    fn uses_shared_check(&self, key: &CheckKey, host: &Option<String>) -> bool {
        let mut separate = 0;
        let timing = |key: &CheckKey| (key.timeout, key.interval, key.thresholds);
        let is_alike = |other: &CheckKey| timing(other) == timing(key);
        self.similar(key).filter(|(other, _)| is_alike(other)).any(|(other, check)| {
            if other.hosts == CheckedHosts::Further {
                return check.hosts.locked().get(host).is_some_and(|it| it.strong_count() > 0);
            }
            separate += usize::from(!check.is_host_given);
            separate >= SEPARATE_HOSTS
        })
    }

    fn start(
        &mut self,
        key: CheckKey,
        endpoint: &Endpoint,
        settings: &CheckSettings,
    ) -> Arc<TargetCheck> {
        let same_host = self.similar(&key).filter(|(other, _)| other.hosts == key.hosts);
        let claims = same_host.map(|(_, check)| check.claims.locked().inherited());
        let claims = claims.max_by_key(RoleClaims::updated).unwrap_or_default();
        let check = Arc::new(TargetCheck {
            endpoint: endpoint.clone(),
            health: ActiveHealth { host: None, ..settings.health.clone() },
            announces: settings.announces,
            is_host_given: settings.is_host_given,
            hosts: Mutex::default(),
            cell: ArcSwapOption::empty(),
            results: self.initial_results(&key),
            downtime: Mutex::default(),
            at_relays: Mutex::default(),
            claims: Mutex::new(claims),
            number: rand::random(),
            first_result: Notify::new(),
            hurried: Arc::default(),
        });

        // Register the check, and wake the prober.
        self.all.insert(key, Arc::downgrade(&check));
        self.new.push(Arc::downgrade(&check));
        self.added.notify_one();

        // Remove ended checks whenever the registry has doubled in size.
        if self.all.len() >= self.sweep_at {
            self.all.retain(|_, check| check.strong_count() > 0);
            self.new.retain(|check| check.strong_count() > 0);
            self.sweep_at = SWEEP_MIN.max(self.all.len() * 2);
        }

        check
    }

    /// The initial results of a new check, copied from the most similar check for the same host.
    ///
    /// If that check has another timeout, its results may not hold, so the first new result takes
    /// effect at once.
    ///
    /// A failure is never copied from a check for another host, which may fail for its own reasons.
    /// If such a check passes, it does show that the target has started.
    fn initial_results(&self, key: &CheckKey) -> ProbeResults {
        let same_host = self.similar(key).filter(|(other, _)| other.hosts == key.hosts);
        let difference =
            |other: &CheckKey| (other.timeout != key.timeout, other.interval != key.interval);
        let Some((other, check)) = same_host.min_by_key(|(other, _)| difference(other)) else {
            if self.is_name_down(key) {
                return ProbeResults { down: true.into(), ..ProbeResults::default() };
            }
            let has_passed = self.similar(key).any(|(_, check)| check.has_passed());
            return ProbeResults { unchecked: (!has_passed).into(), ..ProbeResults::default() };
        };

        let streak =
            if other.timeout == key.timeout { check.results.streak.load(Relaxed) } else { 0 };
        let down = check.is_down().into();
        let unchecked = check.is_unchecked().into();
        ProbeResults { down, unchecked, streak: streak.into(), ..ProbeResults::default() }
    }

    /// The initial results of one host in a shared check. If a similar check has found the target
    /// down for just this host, it stays down until the host's first result.
    fn initial_host_results(&self, key: &CheckKey, host: &Option<String>) -> ProbeResults {
        let is_down = key.hosts == CheckedHosts::Further
            && self.similar(key).any(|(_, check)| {
                let known = check.hosts.locked().get(host).and_then(Weak::upgrade);
                known.is_some_and(|it| it.own_results.down.load(Relaxed))
            });
        ProbeResults { down: is_down.into(), ..ProbeResults::default() }
    }

    /// The checks without a result.
    pub(crate) fn pending(&self) -> PendingChecks {
        let alive = self.all.values().filter_map(Weak::upgrade);
        PendingChecks(alive.filter(|check| check.results.streak.load(Acquire) == 0).collect())
    }

    /// The signal that is notified of each new check.
    pub(crate) fn added(&self) -> Arc<Notify> {
        self.added.clone()
    }

    /// Removes and returns the new checks, which the caller probes from now on.
    pub(crate) fn take_new(&mut self) -> Vec<Weak<TargetCheck>> {
        std::mem::take(&mut self.new)
    }

    /// Returns a row `(target, probe, passes)` for each target and probe. `passes` means that every
    /// check with this probe passes at one replica or more.
    pub(crate) fn verdicts(&self) -> Vec<(String, String, bool)> {
        let mut found: BTreeMap<_, BTreeMap<u64, bool>> = BTreeMap::new();
        let alive = self.all.values().filter_map(Weak::upgrade);
        for check in alive.filter(|check| check.endpoint.is_current()) {
            let series = (check.endpoint.address.clone(), check.health.probe.clone());
            let passes = found.entry(series).or_default();
            for host in check.hosts() {
                *passes.entry(host.id).or_default() |= !host.is_down() || host.has_other_role();
            }
        }

        let rows = found.into_iter().map(|((target, probe), passes)| {
            (target.to_string(), probe.to_string(), passes.into_values().all(|passes| passes))
        });
        rows.collect()
    }
}

/// The id of a check. Health reports carry it, so all nodes must compute the same one.
fn check_id(endpoint: &Endpoint, settings: &CheckSettings) -> u64 {
    let health = &settings.health;
    let options = &health.options;
    let (kind, subject) = match &health.probe {
        Probe::Http(path) => ("http", path.as_str()),
        Probe::Grpc(service) => ("grpc", service.as_str()),
        Probe::Tcp => ("tcp", ""),
    };

    let parts: [&str; 8] = [
        &endpoint.address.to_string(),
        kind,
        subject,
        health.host.as_deref().unwrap_or_default(),
        &millis(health.interval).to_string(),
        &millis(health.timeout).to_string(),
        endpoint.server_name.as_deref().unwrap_or_default(),
        if endpoint.http1_only { "http1" } else { "" },
    ];

    // Append only the options that are set, so that new options do not change existing ids.
    let mut text = parts.join("\n") + endpoint.trust.as_ref().map_or("", TargetTrust::as_str);
    text.extend(options.port.map(|port| format!("\nport {port}")));
    text.extend(options.scheme.map(|scheme| format!("\nscheme {}", scheme.as_str())));
    text.extend(options.statuses.iter().map(|(first, last)| format!("\nstatus {first}-{last}")));
    if settings.announces {
        text.push_str("\nproxy protocol");
    }
    text.extend(options.headers.iter().map(|(name, value)| format!("\nheader {name}: {value}")));
    if options.has_dialogue() {
        text.push_str(&format!("\nsend {}\nexpect {}", options.send, options.expect));
    }
    if options.selects_role {
        text.push_str("\nrole");
    }
    if options.is_exclusive() {
        text.push_str("\nexclusive");
    }
    if !options.expect_body.is_empty() {
        text.push_str(&format!("\nbody {}", options.expect_body));
    }
    if health.thresholds != Thresholds::default() {
        let Thresholds { fall, rise } = health.thresholds;
        text.push_str(&format!("\nfall {fall}\nrise {rise}"));
    }

    hash::identity(text.as_bytes())
}

/// How a rule checks a target with this priority and this TLS server name.
pub(crate) fn settings(
    rule: &Rule,
    priority: u8,
    server_name: Option<&str>,
) -> Option<CheckSettings> {
    let health = rule.health.check_of(priority)?;
    let host = match &health.probe {
        Probe::Tcp => None,
        _ => health.host.clone().or_else(|| request_host(rule, server_name)),
    };
    // A separate check port belongs to another service, so it receives no PROXY protocol header.
    let announces =
        health.options.port.is_none() && Passthrough::of(rule).is_some_and(|it| it.proxy_protocol);

    Some(CheckSettings {
        health: ActiveHealth { host, ..health.clone() },
        announces,
        is_host_given: health.host.is_some(),
        sends_target_host: rule.forwarding.sends_target_host && health.probe != Probe::Tcp,
    })
}

/// A digest of what the rule's checks ask, apart from their timing.
pub(crate) fn question(rule: &Rule) -> u64 {
    let asked = |CheckSettings { health, .. }| (health.probe, health.host, health.options);
    let by_priority = [0, 1].map(|priority| settings(rule, priority, None).map(asked));
    hash::identity(format!("{by_priority:?}").as_bytes())
}

/// The `Host` that the rule sends to a target with this TLS server name, if the rule determines it.
fn request_host(rule: &Rule, server_name: Option<&str>) -> Option<String> {
    // Conditional rewrites are ignored, because they apply only to some requests.
    let rewritten = rule.filters.iter().find_map(|filter| match filter {
        Filter::Rewrite(rewrite) => rewrite.host.clone(),
        _ => None,
    });
    if rule.forwarding.sends_target_host {
        return rewritten;
    }

    let exact = || {
        rule.named_hosts().iter().find_map(|host| match host {
            HostPattern::Exact(name) => Some(name.clone()),
            HostPattern::Suffix(_) => None,
        })
    };
    let server_name = server_name.filter(|name| *name != NAME_OF_HOST);
    rewritten.or_else(|| server_name.map(str::to_owned)).or_else(exact)
}

/// How many hosts of a target get their own check without being named in `health.active.host`.
const SEPARATE_HOSTS: usize = 4;
/// The minimum size of the registry at which ended checks are swept out.
const SWEEP_MIN: usize = 64;

#[cfg(test)]
mod tests;
