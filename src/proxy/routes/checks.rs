//! The results of active health checks; `prober` sends the probes.
//!
//! Rules that check a target in the same way share one check. It lives as long as an active rule
//! uses it: the registry and the prober have weak references. A new check of a target starts with
//! the result of an existing one with the same probe, so that editing a rule does not reset it.
//!
//! A target that only another region reaches is not probed: its check follows that region's relays.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicI32};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use tokio::sync::Notify;
use tradewind_model::lock::Locked;
use tradewind_model::moment::{Moment, millis};
use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{
    ActiveHealth, Filter, HostPattern, Probe, Rule, Scheme, Target, TargetAddress,
};
use tradewind_routing::balance::{TargetCell, hash};
use tradewind_routing::readiness::Usability;

use crate::routes::probe_failure::ProbeFailure;
use crate::routes::relay_verdicts::RelayVerdicts;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::known_addresses::FailingCheck;

/// A health check of one target, and its results.
#[derive(Debug)]
pub(crate) struct Check {
    /// The same at every node that checks this target in this way. Health reports list it.
    pub(crate) id: u64,
    pub(crate) endpoint: Endpoint,
    pub(crate) health: ActiveHealth,
    /// The target, whose ejection ends when the check recovers.
    cell: ArcSwapOption<TargetCell>,
    results: Results,
    /// Of the last probe that failed.
    pub(super) last_failure: Mutex<Option<ProbeFailure>>,
    /// The addresses of the target, where it has several.
    addresses: Mutex<Vec<CheckedAddress>>,
    /// What relays say, if the target is in another region.
    relay_verdicts: Mutex<RelayVerdicts>,
    /// Notified of the first result.
    first_result: Notify,
}

/// What probes have found so far.
#[derive(Debug, Default)]
struct Results {
    down: AtomicBool,
    /// Consecutive results of a kind: positive for successes, negative for failures, 0 for none.
    streak: AtomicI32,
}

/// What probes of one address have found.
#[derive(Debug)]
struct CheckedAddress {
    ip: IpAddr,
    results: Results,
    /// While it is down.
    failing: Option<FailingCheck>,
}

/// The checks of all active rules.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    all: BTreeMap<Key, Weak<Check>>,
    /// Checks that the prober has not taken yet.
    new: Vec<Weak<Check>>,
    /// Notified of each new check.
    added: Arc<Notify>,
    sweep_at: usize,
}

/// Checks without a result.
pub struct Pending(Vec<Arc<Check>>);

/// Checks with the same key are shared: the address, the settings, the TLS server name, whether
/// the target is limited to HTTP/1.1, and its trusted CAs.
type Key = (Arc<TargetAddress>, ActiveHealth, Option<Arc<str>>, bool, Option<TargetTrust>);

impl Check {
    /// Whether the target gets no requests.
    pub(crate) fn is_down(&self) -> bool {
        self.results.down.load(Relaxed)
    }

    /// Why it is down, if this node probes it.
    pub(super) fn failure(&self) -> Option<ProbeFailure> {
        self.last_failure.locked().filter(|_| self.is_down())
    }

    /// What is known about the target at a node of this region. Unlike for requests, a target is usable
    /// only if a probe or a relay has shown that it is.
    pub(crate) fn usability(&self, region: &str, now: Moment) -> Usability {
        if self.is_down() {
            return Usability::Down;
        }
        let passes = if self.endpoint.address.is_reached_from(region) {
            self.results.streak.load(Acquire) != 0 && !self.is_down()
        } else {
            self.relay_verdicts().passes_anywhere(now)
        };
        if passes { Usability::Usable } else { Usability::Unknown }
    }

    /// Records the result of a probe; returns whether the target's state changed.
    pub(crate) fn record(&self, healthy: bool) -> bool {
        let is_first = self.results.streak.load(Relaxed) == 0;
        let changed = self.results.record(healthy);
        if is_first {
            self.first_result.notify_waiters();
        }
        changed
    }

    /// Tells target selection that the check passes, and whether it had failed until now.
    pub(crate) fn passed(&self, had_failed: bool, now: Moment) {
        if let Some(cell) = &*self.cell.load() {
            cell.passed_check(had_failed, now);
        }
    }

    /// Records what the probes of the target's addresses have found, if there are several; returns
    /// the addresses whose state changed, with the new one.
    pub(crate) fn record_addresses(&self, found: &[(IpAddr, bool)]) -> Vec<(IpAddr, bool)> {
        let mut known = self.addresses.locked();
        known.retain(|known| found.iter().any(|(ip, _)| *ip == known.ip));
        let mut changed = Vec::new();
        for &(ip, healthy) in found {
            let at = known.iter().position(|known| known.ip == ip).unwrap_or_else(|| {
                known.push(CheckedAddress { ip, results: Results::default(), failing: None });
                known.len() - 1
            });
            let address = &mut known[at];
            if address.results.record(healthy) {
                changed.push((ip, healthy));
                let entry = self.endpoint.learned.addresses.find(ip).filter(|_| !healthy);
                address.failing = entry.map(FailingCheck::of);
            }
        }
        changed
    }

    /// What relays say about this check.
    pub(crate) fn relay_verdicts(&self) -> MutexGuard<'_, RelayVerdicts> {
        self.relay_verdicts.locked()
    }

    /// Updates what relays say, and applies the result at once: they have waited for `THRESHOLD`.
    pub(crate) fn follow_relays(&self, now: Moment, update: impl FnOnce(&mut RelayVerdicts)) {
        let mut verdicts = self.relay_verdicts();
        update(&mut verdicts);
        let down = verdicts.is_down(now);
        let changed = self.results.down.swap(down, Relaxed) != down;
        let is_first = self.results.streak.swap(if down { -1 } else { 1 }, Release) == 0;
        drop(verdicts);
        if is_first {
            self.first_result.notify_waiters();
        }
        let (url, check) = (&self.endpoint.address, &self.health.probe);
        if changed && down {
            tracing::warn!(%url, %check, "the target fails its health check at its relays");
        } else if changed {
            self.passed(true, now);
            tracing::info!(%url, %check, "relays no longer report that the target is down");
        }
    }

    /// Waits for the first result.
    async fn has_result(&self) {
        let mut notified = pin!(self.first_result.notified());
        // Enabled before the check, so that no result is missed in between.
        notified.as_mut().enable();
        if self.results.streak.load(Acquire) == 0 {
            notified.await;
        }
    }
}

impl Results {
    /// Records a result; returns whether the state changed. The first result takes effect at once,
    /// later ones after `THRESHOLD` consecutive ones.
    fn record(&self, healthy: bool) -> bool {
        let before = self.streak.load(Relaxed);
        let now = match (healthy, before) {
            (true, 1..) => before.saturating_add(1),
            (false, ..=-1) => before.saturating_sub(1),
            (true, _) => 1,
            (false, _) => -1,
        };
        let decided = before == 0 || now.abs() >= THRESHOLD;
        let changed = decided && self.down.swap(!healthy, Relaxed) == healthy;
        // Stored after `down`, which a task that waits for the first result reads next.
        self.streak.store(now, Release);
        changed
    }
}

impl Checks {
    /// The check of one of a rule's targets, if the rule has active checks.
    pub(crate) fn of_rule(
        &mut self,
        rule: &Rule,
        target: &Target,
        endpoint: &Endpoint,
        cell: &TargetCell,
    ) -> Option<Arc<Check>> {
        let mut health = settings(rule, target.server_name.as_deref())?;
        health.host = health.host.map(|host| without_default_port(host, target.address.scheme));
        let check = self.find_or_start(endpoint, &health);
        check.cell.store(Some(Arc::new(cell.share())));
        Some(check)
    }

    /// Returns the existing check with these settings, or a new one.
    fn find_or_start(&mut self, endpoint: &Endpoint, health: &ActiveHealth) -> Arc<Check> {
        let Endpoint { address, server_name, http1_only, trust, .. } = endpoint;
        let key =
            (address.clone(), health.clone(), server_name.clone(), *http1_only, trust.clone());
        if let Some(check) = self.all.get(&key).and_then(Weak::upgrade) {
            return check;
        }
        let (down, streak) = self.initial_state(&key);
        let check = Arc::new(Check {
            id: check_id(&key),
            endpoint: endpoint.clone(),
            health: health.clone(),
            cell: ArcSwapOption::empty(),
            results: Results { down: AtomicBool::new(down), streak: AtomicI32::new(streak) },
            last_failure: Mutex::default(),
            addresses: Mutex::default(),
            relay_verdicts: Mutex::default(),
            first_result: Notify::new(),
        });
        self.all.insert(key, Arc::downgrade(&check));
        self.new.push(Arc::downgrade(&check));
        self.added.notify_one();
        if self.all.len() >= self.sweep_at {
            self.all.retain(|_, check| check.strong_count() > 0);
            self.new.retain(|check| check.strong_count() > 0);
            self.sweep_at = SWEEP_MIN.max(self.all.len() * 2);
        }
        check
    }

    /// The initial state of a new check: that of the most similar check with the same target and
    /// probe. With another timeout the result may differ: then the first one takes effect at once,
    /// as it does without a similar check.
    fn initial_state(&self, (address, health, name, http1_only, trust): &Key) -> (bool, i32) {
        let least = ActiveHealth {
            interval: Duration::ZERO,
            timeout: Duration::ZERO,
            probe: health.probe.clone(),
            host: None,
        };
        let others = self
            .all
            .range((address.clone(), least, None, false, None)..)
            .take_while(|((of, other, ..), _)| of == address && other.probe == health.probe)
            .filter(|((_, other, ..), _)| other.host == health.host)
            .filter(|((.., named, only, trusted), _)| {
                named == name && only == http1_only && trusted == trust
            })
            .filter_map(|(_, check)| check.upgrade());
        let difference = |check: &Arc<Check>| {
            let other = &check.health;
            (other.timeout != health.timeout, other.interval != health.interval)
        };
        others.min_by_key(difference).map_or((false, 0), |check| {
            let same = check.health.timeout == health.timeout;
            (check.is_down(), if same { check.results.streak.load(Relaxed) } else { 0 })
        })
    }

    /// The checks without a result.
    pub(crate) fn pending(&self) -> Pending {
        let alive = self.all.values().filter_map(Weak::upgrade);
        Pending(alive.filter(|check| check.results.streak.load(Acquire) == 0).collect())
    }

    /// Notified of each new check.
    pub(crate) fn added(&self) -> Arc<Notify> {
        self.added.clone()
    }

    /// Removes and returns the new checks, which the caller probes from now on.
    pub(crate) fn take_new(&mut self) -> Vec<Weak<Check>> {
        std::mem::take(&mut self.new)
    }

    /// Each target and probe, and whether the target is healthy for all checks with this probe.
    pub(crate) fn verdicts(&self) -> Vec<(String, String, bool)> {
        let alive = self.all.values().filter_map(Weak::upgrade);
        let verdict = |check: Arc<Check>| {
            let target = check.endpoint.address.to_string();
            (target, check.health.probe.to_string(), !check.is_down())
        };
        let mut verdicts: Vec<_> = alive.map(verdict).collect();
        // Checks that differ in interval, timeout or names are adjacent, and make one metric
        // series.
        verdicts.dedup_by(|next, kept| {
            let same = next.0 == kept.0 && next.1 == kept.1;
            kept.2 &= next.2 || !same;
            same
        });
        verdicts
    }
}

impl Pending {
    /// Waits for the first result of each check, for as long as a probe may take and `limit` at the
    /// most.
    pub async fn looked_at(self, limit: Duration) {
        let Some(longest) = self.0.iter().map(|check| check.health.timeout).max() else { return };
        let all = async {
            for check in &self.0 {
                check.has_result().await;
            }
        };
        // Later results take effect while there is traffic.
        let _ = tokio::time::timeout((longest + SLACK).min(limit), all).await;
    }
}

/// The id of the check with this key. Nodes of different releases have to compute the same one.
fn check_id((address, health, server_name, http1_only, trust): &Key) -> u64 {
    let (kind, subject) = match &health.probe {
        Probe::Http(path) => ("http", path.as_str()),
        Probe::Grpc(service) => ("grpc", service.as_str()),
        Probe::Tcp => ("tcp", ""),
    };
    let parts: [&str; 8] = [
        &address.to_string(),
        kind,
        subject,
        health.host.as_deref().unwrap_or_default(),
        &millis(health.interval).to_string(),
        &millis(health.timeout).to_string(),
        server_name.as_deref().unwrap_or_default(),
        if *http1_only { "http1" } else { "" },
    ];
    let text = parts.join("\n") + trust.as_ref().map_or("", TargetTrust::as_str);
    hash::identity(text.as_bytes())
}

/// How a rule checks a target with this TLS server name.
pub(super) fn settings(rule: &Rule, server_name: Option<&str>) -> Option<ActiveHealth> {
    let health = rule.health.active.as_ref()?;
    let host = match &health.probe {
        Probe::Tcp => None,
        _ => health.host.clone().or_else(|| request_host(rule, server_name)),
    };
    Some(ActiveHealth { host, ..health.clone() })
}

/// The Host of the rule's requests to such a target, if the rule determines it.
fn request_host(rule: &Rule, server_name: Option<&str>) -> Option<String> {
    // One for some requests only says nothing about the others.
    let rewritten = rule.filters.iter().find_map(|filter| match filter {
        Filter::Rewrite(rewrite) => rewrite.host.clone(),
        _ => None,
    });
    let exact = || {
        rule.hosts.iter().find_map(|host| match host {
            HostPattern::Exact(name) => Some(name.clone()),
            HostPattern::Suffix(_) => None,
        })
    };
    rewritten.or_else(|| server_name.map(str::to_owned)).or_else(exact)
}

/// Removes a default port, as clients do: some servers compare the text with their virtual hosts.
fn without_default_port(host: String, scheme: Scheme) -> String {
    let port = if scheme == Scheme::Https { ":443" } else { ":80" };
    host.strip_suffix(port).map(str::to_owned).unwrap_or(host)
}

/// Consecutive results that change the state of a target; a single one may be chance.
const THRESHOLD: i32 = 2;
/// Time for starting a probe and recording its result on a busy machine.
const SLACK: Duration = Duration::from_secs(1);
/// Checks below which the registry is never swept.
const SWEEP_MIN: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(port: u16) -> Endpoint {
        let host = "10.0.0.1".to_string();
        let address = TargetAddress { scheme: Scheme::Http, host, port, via: None };
        Endpoint::new(Arc::new(address), None, false)
    }

    fn health(path: &str) -> ActiveHealth {
        let (interval, timeout) = (Duration::from_secs(10), Duration::from_secs(2));
        ActiveHealth { probe: Probe::Http(path.to_string()), interval, timeout, host: None }
    }

    #[test]
    fn the_first_result_takes_effect_at_once_and_later_ones_after_two() {
        let mut checks = Checks::default();
        let check = checks.find_or_start(&endpoint(1), &health("/"));
        assert!(!check.is_down(), "up until there is a result");
        assert!(check.record(false) && check.is_down());
        assert!(!check.record(true) && check.is_down(), "one may be chance");
        assert!(check.record(true) && !check.is_down());
        assert!(!check.record(false) && !check.is_down());
        assert!(!check.record(true) && !check.record(false) && !check.is_down());
        assert!(check.record(false) && check.is_down());
        assert!(!check.record(false) && check.is_down(), "no news");
        let other = checks.find_or_start(&endpoint(2), &health("/"));
        assert!(!other.record(true) && !other.is_down(), "healthy, as assumed");
    }

    #[test]
    fn the_id_of_a_check_is_part_of_the_protocol_between_nodes() {
        let check = Checks::default().find_or_start(&endpoint(1), &health("/"));
        let text = "http://10.0.0.1:1\nhttp\n/\n\n10000\n2000\n\n";
        assert_eq!(check.id, hash::identity(text.as_bytes()));
    }

    #[test]
    fn an_edited_check_starts_with_the_known_state() {
        let mut checks = Checks::default();
        let before = checks.find_or_start(&endpoint(1), &health("/"));
        before.record(false);
        let often = ActiveHealth { interval: Duration::from_secs(5), ..health("/") };
        let edited = checks.find_or_start(&endpoint(1), &often);
        assert!(edited.is_down(), "down until there are new results");
        assert!(!edited.record(true) && edited.is_down(), "one may still be chance");
        assert!(edited.record(true) && !edited.is_down());
        let patient = ActiveHealth { timeout: Duration::from_secs(9), ..health("/") };
        let patient = checks.find_or_start(&endpoint(1), &patient);
        assert!(patient.is_down(), "of the one that has the same interval");
        assert!(patient.record(true) && !patient.is_down(), "another timeout is another check");
        assert!(!checks.find_or_start(&endpoint(1), &health("/other")).is_down());
        assert!(!checks.find_or_start(&endpoint(2), &often).is_down());
        drop((before, edited, patient));
        assert!(!checks.find_or_start(&endpoint(1), &often).is_down(), "no check is left");
    }

    #[tokio::test(start_paused = true)]
    async fn only_first_results_are_awaited() {
        let mut checks = Checks::default();
        let waited = async |checks: &Checks, most| {
            let begun = tokio::time::Instant::now();
            checks.pending().looked_at(Duration::from_secs(most)).await;
            begun.elapsed().as_millis()
        };
        assert_eq!(waited(&checks, 60).await, 0, "there are none");
        let one = checks.find_or_start(&endpoint(1), &health("/"));
        assert_eq!(waited(&checks, 60).await, 3_000, "a probe may take two seconds");
        assert_eq!(waited(&checks, 1).await, 1_000);
        let (told, _) = tokio::join!(waited(&checks, 60), async { one.record(false) });
        assert_eq!(told, 0);
        assert_eq!(waited(&checks, 60).await, 0, "it is known already");
    }

    #[test]
    fn a_check_uses_the_host_of_requests() {
        let host = |data: &str| {
            let text = format!("{{ id: a, data: {{ {data} }} }}");
            let rules = tradewind_rules::wire::document::rules_from_yaml_or_json(&text).unwrap();
            let rule = &rules[0].rule;
            let target = &rule.targets()[0];
            let endpoint = Endpoint::new(Arc::new(target.address.clone()), None, false);
            let check =
                Checks::default().of_rule(rule, target, &endpoint, &TargetCell::new(None)).unwrap();
            check.health.host.clone()
        };
        let active = "health: { active: { path: / } }";
        let targets = "targets: [{ url: 'https://10.0.0.1', serverName: shop.internal }]";
        let plain = "targets: [{ url: 'http://10.0.0.1' }]";
        let matching = "match: { hosts: ['*.example', shop.example] }";
        let rewrite = "filters: [{ rewrite: { host: 'shop.internal:80' } }]";
        for (data, wanted) in [
            (format!("{plain}, {active}"), None),
            (format!("{plain}, {active}, {matching}"), Some("shop.example")),
            (format!("{targets}, {active}, {matching}"), Some("shop.internal")),
            (format!("{plain}, {active}, {matching}, {rewrite}"), Some("shop.internal")),
            (format!("{targets}, {active}, {rewrite}"), Some("shop.internal:80")),
            (
                format!("{plain}, health: {{ active: {{ path: /, host: 'b:81' }} }}, {rewrite}"),
                Some("b:81"),
            ),
            (format!("{plain}, health: {{ active: {{ tcp: true }} }}, {matching}"), None),
        ] {
            assert_eq!(host(&data).as_deref(), wanted, "{data}");
        }
    }

    #[test]
    fn rules_with_the_same_settings_share_a_check_until_the_last_is_gone() {
        let mut checks = Checks::default();
        let one = checks.find_or_start(&endpoint(1), &health("/a"));
        assert!(Arc::ptr_eq(&one, &checks.find_or_start(&endpoint(1), &health("/a"))));
        let _other = checks.find_or_start(&endpoint(1), &health("/b"));
        assert_eq!(checks.take_new().len(), 2);
        assert!(checks.take_new().is_empty());
        assert_eq!(checks.verdicts().len(), 2);
        let address = one.endpoint.address.clone();
        let named =
            checks.find_or_start(&Endpoint::new(address, Some("a".into()), false), &health("/a"));
        assert!(!Arc::ptr_eq(&one, &named), "the server name is a part of the key");
        named.record(false);
        let told: Vec<bool> = checks.verdicts().into_iter().map(|(_, _, well)| well).collect();
        assert_eq!(told, [false, true], "one for all checks with the same probe");
        drop(named);
        drop(one);
        assert_eq!(checks.verdicts().len(), 1);
        for port in 0..1_000 {
            drop(checks.find_or_start(&endpoint(port), &health("/a")));
        }
        assert!(checks.all.len() <= 2 * SWEEP_MIN && checks.new.len() <= 2 * SWEEP_MIN);
    }
}
