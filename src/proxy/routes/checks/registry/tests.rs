//! Which rules share a check, what a new check starts with, and how a shared one judges its hosts.

use std::cell::Cell;

use tradewind_model::rule::{Scheme, TargetAddress};
use tradewind_telemetry::clock::Clock;

use super::*;
use crate::routes::checks::rounds::{MAX_SEPARATE_PROBES, MAX_SHARED_PROBES, ProbeRound};
use crate::routes::health_report::FailingChecks;
use crate::routes::probe_failure::ProbeFailure;

impl Checks {
    fn check(&mut self, endpoint: &Endpoint, health: &ActiveHealth) -> Arc<HostCheck> {
        let health = health.clone();
        self.find_or_start(
            endpoint,
            &CheckSettings {
                health,
                announces: false,
                sends_target_host: false,
                is_host_given: false,
            },
            true,
        )
    }

    fn of_host(&mut self, port: u16, host: &str) -> Arc<HostCheck> {
        self.check(&endpoint(port), &ActiveHealth { host: Some(host.to_owned()), ..health("/") })
    }
}

fn endpoint(port: u16) -> Endpoint {
    let host = "10.0.0.1".to_string();
    let address = TargetAddress { scheme: Scheme::Http, host, port, via: None };
    Endpoint::new(Arc::new(address), None, false)
}

fn health(path: &str) -> ActiveHealth {
    let (interval, timeout) = (Duration::from_secs(10), Duration::from_secs(2));
    ActiveHealth {
        probe: Probe::Http(path.to_string()),
        interval,
        timeout,
        host: None,
        options: CheckOptions::default(),
        thresholds: Default::default(),
    }
}

#[test]
fn fall_and_rise_set_results_needed_for_change() {
    let mut checks = Checks::default();
    let thresholds = Thresholds { fall: 3, rise: 1 };
    let check = checks.check(&endpoint(1), &ActiveHealth { thresholds, ..health("/") });
    check.record(true);

    for result in [false, false, true, false, false] {
        assert!(!check.record(result));
    }
    assert!(check.record(false));
    assert!(check.is_down());

    assert!(check.record(true));
    assert!(!check.is_down());
}

#[test]
fn editing_thresholds_keeps_state_of_check() {
    let mut checks = Checks::default();
    let old = checks.check(&endpoint(1), &health("/"));
    old.record(false);

    let thresholds = Thresholds { fall: 1, rise: 5 };
    let new = checks.check(&endpoint(1), &ActiveHealth { thresholds, ..health("/") });

    assert!(new.is_down());
    assert_ne!(new.id, old.id);
}

#[test]
fn health_changes_after_two_results_except_on_first_probe() {
    let mut checks = Checks::default();
    let check = checks.check(&endpoint(1), &health("/"));
    assert!(!check.is_down(), "up until there is a result");
    assert!(check.record(false) && check.is_down());
    assert!(!check.record(true) && check.is_down(), "one may be chance");
    assert!(check.record(true) && !check.is_down());
    assert!(!check.record(false) && !check.is_down());
    assert!(!check.record(true) && !check.record(false) && !check.is_down());
    assert!(check.record(false) && check.is_down());
    assert!(!check.record(false) && check.is_down(), "no news");
    let other = checks.check(&endpoint(2), &health("/"));
    assert!(!other.record(true) && !other.is_down(), "healthy, as assumed");
}

#[test]
fn health_check_id_is_stable_across_nodes() {
    let check = Checks::default().check(&endpoint(1), &health("/"));
    let text = "http://10.0.0.1:1\nhttp\n/\n\n10000\n2000\n\n";
    assert_eq!(check.id, hash::identity(text.as_bytes()));
}

#[test]
fn edited_health_check_inherits_known_state() {
    let mut checks = Checks::default();
    let before = checks.check(&endpoint(1), &health("/"));
    before.record(false);
    let often = ActiveHealth { interval: Duration::from_secs(5), ..health("/") };
    let edited = checks.check(&endpoint(1), &often);
    assert!(edited.is_down(), "down until there are new results");
    assert!(!edited.record(true) && edited.is_down(), "one may still be chance");
    assert!(edited.record(true) && !edited.is_down());
    let patient = ActiveHealth { timeout: Duration::from_secs(9), ..health("/") };
    let patient = checks.check(&endpoint(1), &patient);
    assert!(patient.is_down(), "of the one that has the same interval");
    assert!(patient.record(true) && !patient.is_down(), "another timeout is another check");
    assert!(!checks.check(&endpoint(1), &health("/other")).is_down());
    assert!(!checks.check(&endpoint(2), &often).is_down());
    drop((before, edited, patient));
    assert!(!checks.check(&endpoint(1), &often).is_down(), "no check is left");
}

#[tokio::test(start_paused = true)]
async fn waits_only_for_first_health_check_results() {
    let mut checks = Checks::default();
    let waited = async |checks: &Checks, most| {
        let begun = tokio::time::Instant::now();
        checks.pending().wait_for_results(Duration::from_secs(most)).await;
        begun.elapsed().as_millis()
    };
    assert_eq!(waited(&checks, 60).await, 0, "there are none");
    let one = checks.check(&endpoint(1), &health("/"));
    assert_eq!(waited(&checks, 60).await, 3_000, "a probe may take two seconds");
    assert_eq!(waited(&checks, 1).await, 1_000);
    let (told, _) = tokio::join!(waited(&checks, 60), async { one.record(false) });
    assert_eq!(told, 0);
    assert_eq!(waited(&checks, 60).await, 0, "it is known already");
}

#[test]
fn health_check_uses_same_host_header_as_requests() {
    let host = |data: &str| {
        let text = format!("{{ id: a, data: {{ {data} }} }}");
        let rules = tradewind_rules::documents::document::rules_from_yaml_or_json(&text).unwrap();
        let rule = &rules[0].rule;
        let target = &rule.targets()[0];
        let endpoint =
            Endpoint::new(Arc::new(target.address.clone()), target.server_name.clone(), false);
        let check =
            Checks::default().of_rule(rule, 0, &endpoint, &TargetCell::new(None), true).unwrap();
        check.host.clone()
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
fn rules_with_same_settings_share_health_check() {
    let mut checks = Checks::default();
    let one = checks.check(&endpoint(1), &health("/a"));
    assert!(Arc::ptr_eq(&one, &checks.check(&endpoint(1), &health("/a"))));
    let _other = checks.check(&endpoint(1), &health("/b"));
    assert_eq!(checks.take_new().len(), 2);
    assert!(checks.take_new().is_empty());
    assert_eq!(checks.verdicts().len(), 2);

    let address = one.endpoint.address.clone();
    let named = checks.check(&Endpoint::new(address, Some("a".into()), false), &health("/a"));
    assert!(!Arc::ptr_eq(&one, &named), "the server name is a part of the key");
    named.record(false);
    let verdicts: Vec<_> = checks.verdicts().into_iter().map(|(_, _, well)| well).collect();
    let [a_is_healthy, b_is_healthy] = verdicts[..] else {
        panic!("checks with the same probe share one verdict: {verdicts:?}")
    };
    assert!(!a_is_healthy);
    assert!(b_is_healthy);

    drop(named);
    drop(one);
    assert_eq!(checks.verdicts().len(), 1);

    for port in 0..1_000 {
        drop(checks.check(&endpoint(port), &health("/a")));
    }
    assert!(checks.all.len() <= 2 * SWEEP_MIN && checks.new.len() <= 2 * SWEEP_MIN);
}

#[test]
fn hosts_beyond_first_four_share_one_health_check() {
    let mut checks = Checks::default();
    let hosts: Vec<_> =
        (0..150).map(|at| checks.of_host(1, &format!("shop{at}.example"))).collect();
    assert_eq!(checks.take_new().len(), SEPARATE_HOSTS + 1);
    hosts[3].record(false);
    assert_eq!(hosts.iter().filter(|host| host.is_down()).count(), 1);
    hosts[4].record(false);
    assert_eq!(hosts.iter().filter(|host| host.is_down()).count(), 147);
    let alone = Checks::default().of_host(1, "shop149.example");
    assert_eq!(hosts[149].id, alone.id, "a node that judges it separately means the same check");

    let health = ActiveHealth { host: Some("shop149.example".to_owned()), ..health("/") };
    let given =
        CheckSettings { health, announces: false, sends_target_host: false, is_host_given: true };
    assert!(!checks.find_or_start(&endpoint(1), &given, true).is_down());
    let remote = CheckSettings { sends_target_host: false, is_host_given: false, ..given };
    assert!(!checks.find_or_start(&endpoint(1), &remote, false).is_down(), "its relay decides");
}

#[test]
fn changing_check_host_carries_over_only_healthy_state() {
    let mut checks = Checks::default();
    let old = [1, 2].map(|port| checks.of_host(port, "old.example"));
    assert!(old.iter().all(|check| check.is_unchecked()));
    old[0].record(true);
    old[1].record(false);
    let [healthy, sick] = [1, 2].map(|port| checks.of_host(port, "new.example"));
    assert!(healthy.has_passed());
    assert!(sick.is_unchecked() && !sick.is_down(), "the old host may have been the fault");
    assert!(healthy.record(false) && healthy.is_down(), "the first result takes effect at once");
}

/// The hosts `00` to `39` at one target behind a relay. Those from `04` on share a check.
struct VirtualHosts {
    checks: Checks,
    hosts: Vec<Arc<HostCheck>>,
    round: ProbeRound,
}

impl VirtualHosts {
    const COUNT: usize = 40;

    fn new() -> VirtualHosts {
        let mut checks = Checks::default();
        let hosts = VirtualHosts::hosts(&mut checks, &health("/"));
        let round = ProbeRound {
            check: hosts[SEPARATE_HOSTS].check.clone(),
            number: 0,
            clock: Clock::new(),
        };
        VirtualHosts { checks, hosts, round }
    }

    fn hosts(checks: &mut Checks, health: &ActiveHealth) -> Vec<Arc<HostCheck>> {
        let address = TargetAddress { via: Some("sin".into()), ..(*endpoint(1).address).clone() };
        let endpoint = Endpoint::new(Arc::new(address), None, false);
        let of = |number| ActiveHealth { host: Some(format!("{number:02}")), ..health.clone() };
        (0..VirtualHosts::COUNT).map(|number| checks.check(&endpoint, &of(number))).collect()
    }

    /// Runs the shared check while these hosts fail. Returns the highest number of probes in a round.
    async fn run(&mut self, rounds: usize, failing: &[usize]) -> usize {
        let probes = Cell::new(0);
        let probe = async |host: &HostCheck| {
            probes.set(probes.get() + 1);
            let fails = failing.contains(&host.host.as_ref().unwrap().parse().unwrap());
            Some(if fails { Err(ProbeFailure::NotServing) } else { Ok(()) })
        };
        let mut most = 0;
        for _ in 0..rounds {
            self.round.number += 1;
            let separate = self.round.separate_hosts();
            self.round.run_shared(&probe).await;
            for host in separate {
                self.round.run_separate(&host, &probe).await;
            }
            most = most.max(probes.take());
        }
        most
    }

    fn down(&self) -> Vec<usize> {
        (0..VirtualHosts::COUNT).filter(|at| self.hosts[*at].is_down()).collect()
    }
}

#[tokio::test]
async fn shared_health_check_marks_only_failing_host_down() {
    let mut vhosts = VirtualHosts::new();
    assert_eq!(vhosts.run(VirtualHosts::COUNT, &[]).await, 1);
    vhosts.run(VirtualHosts::COUNT, &[20]).await;
    assert_eq!(vhosts.down(), [20]);
    assert_eq!(vhosts.hosts[20].failure(), Some(ProbeFailure::NotServing));
    assert!(!vhosts.checks.verdicts()[0].2);

    let failing = FailingChecks::default();
    failing.note(&vhosts.round.check);
    assert_eq!(failing.report().encode()[..], vhosts.hosts[20].id.to_be_bytes());

    let often = ActiveHealth { interval: Duration::from_secs(5), ..health("/") };
    let edited = VirtualHosts::hosts(&mut vhosts.checks, &often);
    assert!(edited[20].is_down() && !edited[21].is_down());

    assert_eq!(vhosts.run(2, &[]).await, 2);
    assert!(vhosts.down().is_empty() && failing.report().encode().is_empty());
    assert_eq!(vhosts.run(1, &[]).await, 1);
}

#[tokio::test]
async fn probes_stay_bounded_when_many_hosts_fail() {
    let mut vhosts = VirtualHosts::new();
    vhosts.run(VirtualHosts::COUNT, &[]).await;
    let failing = Vec::from_iter(10..35);
    for _ in 0..VirtualHosts::COUNT {
        assert!(vhosts.run(1, &failing).await <= MAX_SHARED_PROBES + MAX_SEPARATE_PROBES);
        assert!(vhosts.down().iter().all(|host| failing.contains(host)));
    }
    assert_eq!(vhosts.down(), failing);
    vhosts.run(2 * failing.len().div_ceil(MAX_SEPARATE_PROBES), &[]).await;
    assert!(vhosts.down().is_empty());
}

#[tokio::test]
async fn target_outage_affects_all_hosts_within_two_probe_rounds() {
    let mut vhosts = VirtualHosts::new();
    vhosts.run(1, &[]).await;
    let all = Vec::from_iter(SEPARATE_HOSTS..VirtualHosts::COUNT);
    vhosts.run(2, &all).await;
    assert_eq!(vhosts.down(), all);
    assert_eq!(vhosts.run(VirtualHosts::COUNT, &all).await, MAX_SHARED_PROBES);
    vhosts.run(2, &[]).await;
    assert!(vhosts.down().is_empty());
}
