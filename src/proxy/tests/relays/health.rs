//! Health checks of targets behind relays, as a node of another region follows them.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use tradewind_balancer::role::InUse;
use tradewind_balancer::role::history::{CheckResult, RoleReport};
use tradewind_model::ids::RuleId;
use tradewind_model::network::Network;
use tradewind_model::rule::{ActiveHealth, Balance, Exclusivity, Probe, Rule};
use tradewind_rules::documents::document::rule_data_from_json;

use super::requests::{address, first, knowing, node, only_from_sin, post, relay};
use crate::routes::checks::HostCheck;
use crate::routes::probe_failure::ProbeFailure;
use crate::routes::prober::Prober;
use crate::routes::table::RoutesState;
use crate::tests::balance::replicas::{self, named};
use crate::tests::test_proxy::{
    Origin, Setup, TestProxy, closed_port, echo, eventually, field, forward, ok, status,
};
use crate::tests::upstream::roles::{DEAD, ERROR, PRIMARY, REPLICA, exclusive, observe};
use crate::upstream::relays::Relaying;
use crate::upstream::resolve::AddressPolicy;
use crate::upstream::tls::TargetTls;

const OFTEN: Duration = Duration::from_millis(200);
const RARELY: Duration = Duration::from_hours(1);

/// A rule without retries, whose targets in `sin` have a health check.
fn checked(origins: &[&Origin], balance: Balance, interval: Duration) -> Rule {
    let addresses: Vec<SocketAddr> = origins.iter().map(|origin| origin.address).collect();
    let mut rule = Rule { balance, ..only_from_sin(&addresses) };
    let (probe, timeout) = (Probe::Http("/health".to_owned()), Duration::from_secs(5));
    let check = ActiveHealth {
        probe,
        interval,
        timeout,
        host: None,
        options: Default::default(),
        thresholds: Default::default(),
    };
    rule.health.active = Some(Box::new(check));
    rule.retry.attempts = 1;
    rule
}

pub(crate) fn checks(proxy: &TestProxy) -> Vec<Arc<HostCheck>> {
    let routes = proxy.state.published().load_full();
    let route = routes.route(&RuleId::parse("one").unwrap()).unwrap();
    route.payload.upstreams.iter().map(|upstream| upstream.check.clone().unwrap()).collect()
}

/// Records results in place of the relay's prober.
pub(crate) fn set_health(relay: &TestProxy, target: usize, healthy: bool) {
    let check = &checks(relay)[target];
    check.record(healthy);
    check.record(healthy);
    relay.state.relay_routes().unwrap().failing.note(&check.check);
}

/// Hands the proxy's rules to a prober, which runs until the result is dropped.
pub(crate) fn start_prober(proxy: &mut TestProxy, relaying: Relaying) -> watch::Sender<()> {
    let (served, last_served) = watch::channel(());
    let state = std::mem::replace(&mut proxy.state, RoutesState::new(Arc::default()));
    let policy = AddressPolicy { loopback: Network::everywhere(), ..AddressPolicy::default() };
    let prober = Prober {
        routes: Arc::new(Mutex::new(state)),
        policy: Arc::new(policy),
        distance: None,
        target_tls: Arc::new(TargetTls::new(&[], None).unwrap()),
        clock: proxy.clock,
        relaying,
    };
    prober.start(last_served).unwrap();
    served
}

/// A node in `fra` that polls health reports.
struct PollingNode {
    proxy: TestProxy,
    checks: Vec<Arc<HostCheck>>,
    _prober: watch::Sender<()>,
}

impl PollingNode {
    fn start(rule: Rule, relays: &[SocketAddr]) -> PollingNode {
        PollingNode::polling_only(rule, relays, relays)
    }

    fn polling_only(rule: Rule, relays: &[SocketAddr], polled: &[SocketAddr]) -> PollingNode {
        let relaying = knowing(relays, &Arc::default());
        let mut proxy = TestProxy::set_up(rule, Setup { relaying, ..Setup::default() });
        let checks = checks(&proxy);
        let _prober = start_prober(&mut proxy, knowing(polled, &Arc::default()));
        PollingNode { proxy, checks, _prober }
    }

    fn wait_until_down(&self, wanted: &[bool]) {
        let down = || self.checks.iter().map(|check| check.is_down());
        eventually("the node follows its relays", || down().eq(wanted.iter().copied()));
    }
}

/// A rule with an exclusive role, whose targets are behind the relays of `sin`.
fn exclusive_in_sin(interval: &str, targets: impl IntoIterator<Item = SocketAddr>) -> Rule {
    let target = |it| json!({ "url": format!("http://{it}"), "region": "sin", "via": "region" });
    let mut data = exclusive(interval);
    data["targets"] = targets.into_iter().map(target).collect();
    rule_data_from_json("one", &data).unwrap().rule
}

fn relayed(relay: &TestProxy) -> u64 {
    relay.metrics.relayed.load(Relaxed)
}

#[test]
fn node_learns_target_health_by_polling_relay() {
    static IS_HEALTHY: AtomicBool = AtomicBool::new(true);
    fn unsteady(_: &str, stream: &mut TcpStream) -> bool {
        let status = if IS_HEALTHY.load(Relaxed) { 203 } else { 503 };
        write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n").is_ok()
    }

    let (primary, backup) = (Origin::start(unsteady), Origin::start(echo));
    let rule = checked(&[&primary, &backup], Balance::First, OFTEN);
    let mut relay = relay(rule.clone(), &Arc::default());
    let _prober = start_prober(&mut relay, node("sin", &Arc::default()));
    let node = PollingNode::start(rule, &[address(&relay)]);

    IS_HEALTHY.store(false, Relaxed);
    node.wait_until_down(&[true, false]);
    assert_eq!(relayed(&relay), 0, "polls are not counted as requests");

    let body = "x".repeat(1 << 20);
    assert!(post(&node.proxy, &body).ends_with(&body));
    assert_eq!(relayed(&relay), 1);

    IS_HEALTHY.store(true, Relaxed);
    node.wait_until_down(&[false, false]);
    assert_eq!(status(&node.proxy.get()), 203);
}

#[test]
fn node_follows_exclusive_role_through_relay() {
    let (_, servers) = replicas::servers(&[named, named]);
    let rule = exclusive_in_sin("200ms", servers.iter().map(|it| it.address));
    let relay = relay(rule.clone(), &Arc::default());
    let node = PollingNode::start(rule, &[address(&relay)]);
    let wait_for_claims = |expected: [bool; 2]| {
        let claims =
            || node.checks.iter().map(|check| check.role_result().result == CheckResult::Pass);
        eventually("the node follows its relay", || claims().eq(expected));
    };

    observe(&relay, &[PRIMARY, REPLICA]);
    assert_eq!(replicas::at(&node.proxy.get()), 2);

    // The replica is promoted, while the old primary still passes its check.
    observe(&relay, &[PRIMARY, PRIMARY]);
    wait_for_claims([true, true]);
    assert_eq!(replicas::at(&node.proxy.get()), 3);

    // The old primary restarts.
    for failure in [DEAD, ERROR] {
        observe(&relay, &[failure, PRIMARY]);
        wait_for_claims([false, true]);
        observe(&relay, &[PRIMARY, PRIMARY]);
        wait_for_claims([true, true]);
        assert_eq!(replicas::at(&node.proxy.get()), 3);
    }

    observe(&relay, &[REPLICA, Err(ProbeFailure::Busy)]);
    node.wait_until_down(&[true, true]);
    eventually("the holder is only busy", || node.checks[1].is_busy());
}

#[test]
fn relay_reports_promotion_that_happens_during_its_hot_restart() {
    let rule = exclusive_in_sin("1h", [closed_port(), closed_port()]);
    let old = relay(rule.clone(), &Arc::default());
    observe(&old, &[PRIMARY, REPLICA]);

    let mut new = relay(forward(&[closed_port()]), &Arc::default());
    new.state.elections().restore(old.state.elections().snapshot());
    new.put("one", rule);
    observe(&new, &[PRIMARY, PRIMARY]);

    assert_eq!(checks(&new)[1].role_report(), RoleReport::Promoted);
}

#[test]
fn role_is_not_guessed_while_relay_reports_no_marks() {
    let mut data = exclusive("1h");
    let remote =
        json!({ "url": format!("http://{}", closed_port()), "region": "sin", "via": "region" });
    data["targets"] = json!([format!("http://{}", closed_port()), remote]);
    let mut stored = rule_data_from_json("one", &data).unwrap().rule;
    stored.health.active.as_mut().unwrap().options.exclusivity = Exclusivity::Unstated;
    let node = first(stored, &[closed_port()]);
    let in_use_after = |report, minutes: [u64; 2]| {
        for now in minutes.map(|it| node.clock.now() + Duration::from_mins(it)) {
            checks(&node)[1].record_reported_role(report, now, now);
        }
        node.state.elections().snapshot()["one"].in_use()
    };
    observe(&node, &[PRIMARY]);

    assert_eq!(in_use_after(Some(RoleReport::Shows(CheckResult::Unknown)), [1, 2]), InUse::Passing);
    assert_eq!(in_use_after(None, [3, 4]), InUse::Holder);
}

#[test]
fn relay_overrules_node_only_if_it_knows_another_holder() {
    for (exclusivity, at_relay, expected) in [
        (Exclusivity::Target, PRIMARY, 200),
        (Exclusivity::Target, DEAD, 503),
        (Exclusivity::Unstated, DEAD, 200),
    ] {
        let (_, servers) = replicas::servers(&[named, named]);
        let mut rule = exclusive_in_sin("1h", servers.iter().map(|it| it.address));
        rule.health.active.as_mut().unwrap().options.exclusivity = exclusivity;
        rule.forwarding.wait_for_target = Duration::ZERO;
        let relay = relay(rule.clone(), &Arc::default());
        let node = first(rule, &[address(&relay)]);

        observe(&node, &[DEAD, PRIMARY]);
        observe(&relay, &[PRIMARY, at_relay]);
        observe(&relay, &[PRIMARY, PRIMARY]);

        assert_eq!(status(&node.get()), expected, "{exclusivity:?}, {at_relay:?}");
        assert!(servers[0].is_left_alone());
    }
}

#[test]
fn all_balancing_policies_skip_unhealthy_targets_behind_relay() {
    let policies = [Balance::First, Balance::RoundRobin, Balance::LeastRequests, Balance::Latency];
    for balance in policies {
        let origins = [(); 5].map(|()| Origin::start(echo));
        let rule = checked(&origins.each_ref(), balance.clone(), RARELY);
        let relay = relay(rule.clone(), &Arc::default());
        (0..3).for_each(|target| set_health(&relay, target, false));
        // Without a prober, the node has only the refusals to go by.
        let proxy = first(rule, &[address(&relay)]);
        for _ in 0..20 {
            assert!(post(&proxy, "whole").ends_with("\r\n\r\nwhole"), "{balance:?}");
        }
        assert!(origins[..3].iter().all(Origin::is_left_alone));
        assert!(relayed(&relay) <= 23, "{balance:?}: each target is refused once at the most");
        assert!(!proxy.shown().contains("outcome=\"connect_error\""), "{}", proxy.shown());
        assert!(proxy.state.ejected(proxy.clock.now()).is_empty());
    }
}

#[test]
fn returns_503_when_all_targets_behind_relay_are_down() {
    let origins = [(); 2].map(|()| Origin::start(ok));
    let rule = checked(&origins.each_ref(), Balance::RoundRobin, RARELY);
    let relay = relay(rule.clone(), &Arc::default());
    (0..2).for_each(|target| set_health(&relay, target, false));
    let proxy = first(rule, &[address(&relay)]);
    for _ in 0..3 {
        let response = proxy.get();
        assert_eq!(status(&response), 503, "{response}");
        assert!(field(&response, "proxy-status").unwrap().ends_with("destination_unavailable"));
        assert_eq!(relayed(&relay), 2, "only the first request asks the relay");
    }
}

#[test]
fn refused_request_moves_to_relay_where_target_is_healthy() {
    for failing in 0..2 {
        let origin = Origin::start(echo);
        let rule = checked(&[&origin], Balance::First, RARELY);
        let relays = [(); 2].map(|()| relay(rule.clone(), &Arc::default()));
        set_health(&relays[failing], 0, false);
        let proxy = first(rule, &relays.each_ref().map(address));
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| assert!(post(&proxy, "whole").ends_with("\r\n\r\nwhole")));
            }
        });
        let refused = relayed(&relays[failing]);
        assert_eq!(status(&proxy.get()), 200);
        assert_eq!((relayed(&relays[failing]), relayed(&relays[1 - failing])), (refused, 9));
    }
}

#[test]
fn health_reports_steer_requests_to_relay_with_healthy_target() {
    let origin = Origin::start(ok);
    let rule = checked(&[&origin], Balance::First, OFTEN);
    let relays = [(); 6].map(|()| relay(rule.clone(), &Arc::default()));
    relays.iter().for_each(|relay| set_health(relay, 0, false));
    let node = PollingNode::start(rule, &relays.each_ref().map(address));
    for passing in &relays {
        node.wait_until_down(&[true]);
        set_health(passing, 0, true);
        node.wait_until_down(&[false]);
        assert_eq!(status(&node.proxy.get()), 200);
        set_health(passing, 0, false);
    }
    assert_eq!(relays.each_ref().map(relayed), [1; 6], "no relay has refused a request");
}

#[test]
fn target_refused_by_relay_recovers_without_health_reports() {
    let (primary, backup) = (Origin::start(ok), Origin::start(echo));
    let rule = checked(&[&primary, &backup], Balance::First, OFTEN);
    let relay = relay(rule.clone(), &Arc::default());
    set_health(&relay, 0, false);
    let node = PollingNode::polling_only(rule, &[address(&relay)], &[]);
    assert!(post(&node.proxy, "whole").ends_with("\r\n\r\nwhole"));
    set_health(&relay, 0, true);
    node.wait_until_down(&[false, false]);
    assert!(node.proxy.get().ends_with("\r\n\r\nok"));
}

#[test]
fn relay_refusal_is_connect_error_without_health_check() {
    let (primary, backup) = (Origin::start(ok), Origin::start(echo));
    let relay = relay(checked(&[&primary, &backup], Balance::First, RARELY), &Arc::default());
    set_health(&relay, 0, false);
    let rule =
        Rule { balance: Balance::First, ..only_from_sin(&[primary.address, backup.address]) };
    let proxy = first(rule, &[address(&relay)]);
    assert!(post(&proxy, "whole").ends_with("\r\n\r\nwhole"));
    assert!(proxy.shown().contains("outcome=\"connect_error\"} 1"), "{}", proxy.shown());
}
