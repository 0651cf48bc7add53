//! Which problems of rules and targets are seen, when, and for how long.

use tradewind_model::protocol::follow::Hello;
use tradewind_model::reports::fault_locations::{
    Dimension, FaultLocation, ReplicaFault, ReplicaSet,
};
use tradewind_model::reports::outcome_counts::{
    DelegatedTraffic, Outcomes, RuleOutcomes, Symptom, TargetError,
};
use tradewind_model::reports::relay_problem::{RelayFault, RelayProblem};
use tradewind_model::reports::roles::{RoleState, RuleRole};
use tradewind_model::reports::rule_counts::{RuleCounter, RuleCounts};
use tradewind_model::reports::summary::{NodeDetails, TrafficSummary};
use tradewind_model::reports::traffic::{RuleTraffic, TargetTraffic};
use tradewind_model::rule::balance::{BalanceOptions, RegionName, RegionPreference};
use tradewind_model::rule::passthrough::{Carried, Passthrough};
use tradewind_model::rule::ports::NamedPort;
use tradewind_model::rule::{Action, Filter};
use tradewind_model::samples::{
    address, first_traffic, forwarding, hello, rule_traffic, with_details,
};

use super::*;
use crate::fleet::followers::Followers;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, Urgency};
use crate::fleet::problem_kind::ProblemKind;
use crate::problems::assessment::presentation::shown;
use crate::problems::assessment::{UrgencyContext, assess};
use crate::problems::relay_regions::RelayRegions;
use crate::problems::traffic_problems::traffic_problems;
use crate::refusals::changes::Versions;

/// The rule `shop` with one target per weight.
fn shop(weights: &[u32]) -> Rules {
    let rule = forwarding(weights);
    Rules::from([(RuleId::parse("shop").unwrap(), (Version::new(7).unwrap(), Arc::new(rule)))])
}

/// A second of ten requests, all to the target at `number`.
fn second(number: u32, failed: u64, state: TargetCondition) -> TrafficSummary {
    let attempts = Attempts { succeeded: 10 - failed, unconnected: failed, ..Attempts::default() };
    let requests = Requests { answered: 10, failed };
    let targets = vec![TargetTraffic { number, attempts, latencies: Latencies::default(), state }];
    let (rule, version) = (RuleId::parse("shop").unwrap(), Version::new(7));
    let failed_with = if failed > 0 { 502 } else { 0 };
    let rules = vec![rule_traffic(rule, RuleTraffic { version, requests, failed_with, targets })];
    TrafficSummary { total: requests, rules, ..TrafficSummary::default() }
}

fn at(seconds: u64) -> Moment {
    Moment::START + Duration::from_secs(seconds)
}

fn texts(traffic: &FleetTraffic, rules: &Rules, now: u64) -> Vec<String> {
    let overview = Overview::of_rules(traffic, rules, at(now));
    let problems = traffic_problems(&overview, traffic, rules, &Versions::new(), at(now));
    let reduced = Overview::for_problems(traffic, rules, at(now));
    assert_eq!(problems, traffic_problems(&reduced, traffic, rules, &Versions::new(), at(now)));
    shown(&problems).into_iter().filter(|it| it.part_of.is_none()).map(|it| it.text()).collect()
}

#[test]
fn reports_dead_target_within_three_seconds_until_it_recovers() {
    let (rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
    let node = NodeId::parse("fra1").unwrap();

    for now in 0..60 {
        let (failed, state) = match now {
            30 => (5, TargetCondition::Ejected),
            31..40 => (10, TargetCondition::Ejected),
            _ => (0, TargetCondition::Used),
        };
        traffic.add_summary(&node, "fra", &second(0, failed, state), at(now));

        let texts = texts(&traffic, &rules, now);
        let cause = "http://10.1.0.10:8080 refuses connections";
        match now {
            32..40 => {
                assert!(texts[0].starts_with("shop: ") && texts[0].ends_with(cause), "{texts:?}");
                assert!(texts[0].contains(" requests fail with 502; "), "{texts:?}");
                assert_eq!(texts.len(), 1, "{texts:?}");
            }
            0..30 | 45.. => assert!(texts.is_empty(), "after {now} s: {texts:?}"),
            _ => {}
        }
    }
}

#[test]
fn partly_reachable_target_is_not_blamed() {
    let (rules, mut traffic) = (shop(&[1, 1, 0]), FleetTraffic::default());
    let [fra, iad] = ["fra1", "iad1"].map(|name| NodeId::parse(name).unwrap());
    for now in 0..20 {
        traffic.add_summary(&fra, "fra", &second(0, 0, TargetCondition::Used), at(now));
        traffic.add_summary(&iad, "iad", &second(0, 2, TargetCondition::Ejected), at(now));
    }
    let overview = Overview::of_rules(&traffic, &rules, at(20));
    let states: Vec<&str> =
        overview.targets.values().map(|one| one.state.kind().as_str()).collect();
    assert_eq!(states, ["ejected", "ok", "draining"]);
    let flow = &overview.flows[&("fra".to_owned(), address(8_080))];
    assert_eq!(flow.0.succeeded, 100);
    let [text] = &texts(&traffic, &rules, 20)[..] else { panic!("not one problem") };
    assert!(
        text.ends_with("; only at node iad1; http://10.1.0.10:8080 is out of rotation at iad1"),
        "{text}"
    );
}

#[test]
fn idle_rule_does_not_overwrite_state_of_shared_target() {
    let (mut rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
    let (other, node) = (RuleId::parse("other").unwrap(), NodeId::parse("fra1").unwrap());
    rules.insert(other.clone(), rules.values().next().unwrap().clone());
    let mut summary = second(0, 10, TargetCondition::Ejected);
    let mut idle = first_traffic(&mut summary).clone();
    idle.requests = Requests::default();
    idle.targets[0].attempts = Attempts::default();
    summary.rules.push(rule_traffic(other, idle));
    traffic.add_summary(&node, "fra", &summary, at(1));
    let overview = Overview::of_rules(&traffic, &rules, at(2));
    let how = Failure::Refusal;
    assert_eq!(overview.targets[&address(8_080)].state, TargetState::Unreachable { how });
}

#[test]
fn ignores_target_stats_from_other_rule_version() {
    let (mut rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
    let node = NodeId::parse("fra1").unwrap();
    traffic.add_summary(&node, "fra", &second(0, 10, TargetCondition::Ejected), at(1));
    rules.values_mut().for_each(|(version, _)| *version = Version::new(8).unwrap());
    let overview = Overview::of_rules(&traffic, &rules, at(2));
    assert!(overview.flows.is_empty());
    assert_eq!(overview.targets[&address(8_080)].state, TargetState::Used);
}

/// The rule `shop` with a target behind the relays of `sin`, whose requests have failed for three
/// seconds at these nodes. A node's region is its name without the digit.
fn failing_behind_relays(nodes: &[&str]) -> (Rules, FleetTraffic) {
    let (mut rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
    for (_, rule) in rules.values_mut() {
        let Action::Forward(targets) = &mut Arc::make_mut(rule).action else { panic!("no target") };
        targets[0].address.via = Some("sin".into());
    }
    for now in 0..3 {
        for node in nodes {
            let summary = second(0, 10, TargetCondition::Ejected);
            traffic.add_summary(&NodeId::parse(node).unwrap(), &node[..3], &summary, at(now));
        }
    }
    (rules, traffic)
}

#[test]
fn target_is_not_blamed_when_relays_are_unreachable() {
    for (nodes, is_blamed) in [(&["fra1"][..], false), (&["fra1", "sin1"], true)] {
        let (rules, mut traffic) = failing_behind_relays(nodes);
        let rule = RuleId::parse("shop").unwrap();
        let relay_problems = vec![RelayProblem::new(RelayFault::Unreachable, "sin", &rule, &[])];
        let summary = TrafficSummary { relay_problems, ..TrafficSummary::default() };
        traffic.add_summary(&NodeId::parse("fra2").unwrap(), "fra", &summary, at(2));
        let texts = texts(&traffic, &rules, 3);
        assert!(texts.len() == 1 && texts[0].contains("through relays"), "{texts:?}");
        assert_eq!(texts[0].contains("10.1.0.10"), is_blamed, "{texts:?}");
    }
}

#[test]
fn suspects_lost_relay_when_nodes_blame_target() {
    let cases = [(&["fra1"][..], true, true), (&["fra1"], false, false), (&["sin2"], true, false)];
    for (nodes, is_relay_lost, is_suspected) in cases {
        let (rules, traffic) = failing_behind_relays(nodes);
        let (mut followers, relay) = (Followers::default(), NodeId::parse("sin1").unwrap());
        let (region, relay_address) = ("sin".to_owned(), "10.2.0.5:7600".to_owned());
        followers.hello(Hello { region, relay_address, ..hello("sin1") }, at(0));
        if is_relay_lost {
            let stream = followers.get(&relay).unwrap().stream.unwrap();
            followers.gone(&relay, stream, at(0));
        }
        let overview = Overview::of_rules(&traffic, &rules, at(3));
        let mut problems = traffic_problems(&overview, &traffic, &rules, &Versions::new(), at(3));
        let regions = RelayRegions { followers: &followers, closest: |_, _| None };
        regions.correct_blame(&overview, &mut problems);
        assert_eq!(
            problems[0].next.starts_with("restart sin1 first"),
            is_suspected,
            "{problems:?}"
        );
    }
}

#[test]
fn warns_when_standby_is_used_or_region_lacks_targets() {
    let rules = |from: &str, used: &str| {
        let mut rules = shop(&[1, 1]);
        let rule = Arc::make_mut(&mut rules.values_mut().next().unwrap().1);
        let Action::Forward(targets) = &mut rule.action else { panic!("{rule:?}") };
        targets[1].priority = 1;
        "ams".clone_into(&mut targets[1].region);
        let steps = vec![vec![RegionName::of(used)]];
        let regions = vec![RegionPreference { from: vec![from.to_owned()], steps }];
        rule.balance_options = Some(Box::new(BalanceOptions { regions, ..Default::default() }));
        rules
    };

    let on_standby = "shop: requests are sent to standby target http://10.1.0.10:8081 (priority 1)";
    for (from, used, number, failed, expected) in [
        ("fra", "any", 0, 0, None),
        ("fra", "any", 1, 0, Some(on_standby)),
        ("fra", "ams", 1, 0, None),
        ("ams", "any", 9, 10, Some("shop: the nodes in fra return 503 because no entry")),
    ] {
        let (mut traffic, node) = (FleetTraffic::default(), NodeId::parse("fra1").unwrap());
        for now in 0..5 {
            traffic.add_summary(
                &node,
                "fra",
                &second(number, failed, TargetCondition::Used),
                at(now),
            );
        }

        let texts = texts(&traffic, &rules(from, used), 5);
        match expected {
            Some(text) => assert!(texts.iter().any(|it| it.starts_with(text)), "{texts:?}"),
            None => assert!(texts.is_empty(), "{used}: {texts:?}"),
        }
    }
}

#[test]
fn failing_target_is_listed_before_failed_health_check() {
    for (failing, unchecked) in [(0, 1), (1, 0)] {
        let (rules, mut traffic) = (shop(&[1, 1]), FleetTraffic::default());
        let mut summary = second(failing, 10, TargetCondition::Ejected);
        let state = TargetCondition::Down;
        first_traffic(&mut summary).targets.push(TargetTraffic {
            number: unchecked,
            attempts: Default::default(),
            latencies: Default::default(),
            state,
        });
        (0..5).for_each(|now| {
            traffic.add_summary(&NodeId::parse("a").unwrap(), "", &summary, at(now))
        });
        let text = texts(&traffic, &rules, 5).remove(0);
        assert!(text.contains("refuses connections; ") && text.ends_with("health check"), "{text}");
    }
}

#[test]
fn problem_text_does_not_depend_on_busiest_rule() {
    for requests in [9, 11] {
        let (mut rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
        let mut summary = second(0, 10, TargetCondition::Ejected);
        let rule = RuleId::parse("wiki").unwrap();
        rules.insert(rule.clone(), rules.values().next().unwrap().clone());
        let requests = Requests { answered: requests, failed: requests };
        let other =
            RuleTraffic { requests, failed_with: 503, ..first_traffic(&mut summary).clone() };
        summary.rules.push(rule_traffic(rule, other));
        (0..5).for_each(|now| {
            traffic.add_summary(&NodeId::parse("a").unwrap(), "", &summary, at(now))
        });
        let text = texts(&traffic, &rules, 5).remove(0);
        assert!(text.contains("fail with 502 or fail with 503; "), "{text}");
    }
}

#[test]
fn handshake_error_mentions_passthrough_only_when_configured() {
    for passes in [true, false] {
        let (mut rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
        let filter = Passthrough {
            answers_postgres: false,
            carried: Carried::Tls,
            alpn: Vec::new(),
            proxy_protocol: false,
        };
        let (_, rule) = rules.values_mut().next().unwrap();
        Arc::make_mut(rule).filters.extend(passes.then(|| Filter::Other(Arc::new(filter))));

        let target_errors = vec![(address(8_080).to_string(), TargetError::Handshake)];
        let details = NodeDetails { target_errors, ..NodeDetails::default() };
        let (node, summary) =
            (NodeId::parse("a").unwrap(), second(0, 10, TargetCondition::Ejected));
        (0..5).for_each(|now| {
            traffic.add_summary(&node, "", &with_details(&summary, &details), at(now))
        });

        let text = texts(&traffic, &rules, 5).remove(0);
        assert!(text.contains("fails the TLS handshake"), "{text}");
        assert_eq!(text.contains("ssl-passthrough"), passes, "{text}");
    }
}

#[test]
fn target_problem_includes_last_error() {
    for (failed, error, expected) in [
        (10, TargetError::Certificate, "8080 has a certificate that is expired"),
        (10, TargetError::ConnectTimeout, "8080 does not accept connections in time"),
        (0, TargetError::NameGone, "8080 has a name that no longer resolves in DNS"),
        (0, TargetError::Stalled, "8080: has answered no request for much longer than usual"),
    ] {
        let (rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
        let state = if failed > 0 { TargetCondition::Ejected } else { TargetCondition::Used };
        let target_errors = vec![(address(8_080).to_string(), error)];
        let details = NodeDetails { target_errors, ..NodeDetails::default() };

        for now in 0..5 {
            let (node, summary) = (NodeId::parse("a").unwrap(), second(0, failed, state));
            traffic.add_summary(&node, "", &with_details(&summary, &details), at(now));
        }

        let text = texts(&traffic, &rules, 5).remove(0);
        assert!(
            text.contains(expected) && text.ends_with("it is a target of shop in region fra"),
            "{text}"
        );
        assert_eq!(texts(&traffic, &rules, 20), [""; 0], "nodes no longer report it");
    }
}

#[test]
fn vanished_name_is_error_only_while_requests_fail() {
    for (failed, state, severity) in [
        (0, TargetCondition::Used, Severity::Warning),
        (10, TargetCondition::Ejected, Severity::Error),
    ] {
        let (rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
        let node = NodeId::parse("a").unwrap();
        let target_errors = vec![(address(8_080).to_string(), TargetError::NameGone)];
        let details = NodeDetails { target_errors, ..NodeDetails::default() };
        for now in 0..5 {
            traffic.add_summary(
                &node,
                "",
                &with_details(&second(0, failed, state), &details),
                at(now),
            );
        }

        let overview = Overview::for_problems(&traffic, &rules, at(5));
        let problems = traffic_problems(&overview, &traffic, &rules, &Versions::new(), at(5));

        let found = problems.iter().find(|it| it.kind == ProblemKind::TargetNameGone);
        assert_eq!(found.map(|it| it.severity), Some(severity), "{problems:?}");
    }
}

/// The urgent problems after a minute in which a fetch of `shop` stalls every `gap` seconds from
/// second 3 on, with the second in which each first appears.
fn pages_for_stalled_fetches(gap: u64, responds_every: Option<u64>) -> Vec<(ProblemKind, u64)> {
    let (rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
    let node = NodeId::parse("fra1").unwrap();
    let mut pages: Vec<(ProblemKind, u64)> = Vec::new();

    for now in 0..60 {
        let mut summary = second(0, 0, TargetCondition::Used);
        if now > 0 && responds_every.is_none_or(|every| now % every != 0) {
            first_traffic(&mut summary).targets.clear();
        }
        let mut outcomes = RuleOutcomes::default();
        outcomes.events[RuleCounter::StalledFetches] = u64::from(now >= 3 && (now - 3) % gap == 0);
        summary.rules[0].outcomes = Some(outcomes);
        summary.details = Some(NodeDetails::default());
        traffic.add_summary(&node, "fra", &summary, at(now));

        let now_at = at(now);
        let overview = Overview::for_problems(&traffic, &rules, now_at);
        let mut found = traffic_problems(&overview, &traffic, &rules, &Versions::new(), now_at);
        let maintenance = &BTreeSet::new();
        let context = UrgencyContext { traffic: &traffic, rules: &rules, maintenance, now: now_at };
        assess(&mut found, &context);

        for finding in found.iter().filter(|it| it.urgency == Urgency::High && it.has_lasted) {
            if pages.iter().all(|(kind, _)| *kind != finding.kind) {
                pages.push((finding.kind, now));
            }
        }
    }
    pages
}

#[test]
fn target_that_hangs_behind_cache_is_urgent_before_its_requests_time_out() {
    assert_eq!(pages_for_stalled_fetches(1, None), [(ProblemKind::TargetUnreachable, 23)]);
    assert_eq!(pages_for_stalled_fetches(8, None), [(ProblemKind::TargetUnreachable, 51)]);
}

#[test]
fn slow_target_behind_cache_is_not_urgent() {
    for seconds in [5, 15] {
        assert_eq!(pages_for_stalled_fetches(1, Some(seconds)), [], "{seconds} s");
    }
}

#[test]
fn planned_downtime_is_not_an_error_while_other_targets_serve() {
    for (weights, is_announced, kind) in [
        ([1, 1], true, "target_out_of_service"),
        ([1, 1], false, "target_unreachable"),
        ([1, 0], true, "target_unreachable"),
    ] {
        let (rules, mut traffic) = (shop(&weights), FleetTraffic::default());
        let mut summary = second(0, 0, TargetCondition::Down);
        first_traffic(&mut summary).requests = Requests::default();
        first_traffic(&mut summary).targets[0].attempts = Attempts::default();
        let planned_downtimes = Vec::from_iter(is_announced.then(|| address(8_080).to_string()));
        let details = NodeDetails { planned_downtimes, ..NodeDetails::default() };
        traffic.add_summary(
            &NodeId::parse("a").unwrap(),
            "",
            &with_details(&summary, &details),
            at(100),
        );
        let overview = Overview::of_rules(&traffic, &rules, at(109));
        let found = traffic_problems(&overview, &traffic, &rules, &Versions::new(), at(109));
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.kind.as_str())), [kind]);
    }
}

#[test]
fn partitioned_node_cannot_mark_target_unreachable() {
    for (failing, state) in [(&[0, 1][..], "ejected"), (&[1], "unreachable")] {
        let (rules, mut traffic) = (shop(&[1, 1]), FleetTraffic::default());
        let mut cut_off = second(1, 10, TargetCondition::Ejected);
        first_traffic(&mut cut_off).targets = failing
            .iter()
            .map(|at| {
                first_traffic(&mut second(*at, 10, TargetCondition::Ejected)).targets.remove(0)
            })
            .collect();
        for now in 0..10 {
            for (node, summary) in [("a", &second(0, 0, TargetCondition::Used)), ("b", &cut_off)] {
                traffic.add_summary(&NodeId::parse(node).unwrap(), "", summary, at(now));
            }
        }
        assert_eq!(
            Overview::of_rules(&traffic, &rules, at(10)).targets[&address(8_081)]
                .state
                .kind()
                .as_str(),
            state
        );
    }
}

#[test]
fn reports_dead_replicas_until_they_recover() {
    let (rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
    let mut report = |fault| {
        let replicas = vec![([10, 2, 0, 1].into(), fault), ([10, 2, 0, 2].into(), None)];
        let replicas = vec![ReplicaSet { url: address(8_080).to_string(), replicas }];
        let details = NodeDetails { replicas, ..NodeDetails::default() };
        traffic.add_summary(
            &NodeId::parse("a").unwrap(),
            "",
            &with_details(&TrafficSummary::default(), &details),
            at(1),
        );
        texts(&traffic, &rules, 2).concat()
    };

    assert!(
        report(Some(ReplicaFault::Down))
            .contains("has 1 of 2 replicas out of rotation at a: 10.2.0.1;")
    );
    assert_eq!(report(None), "");
}

#[test]
fn latency_baseline_of_slow_rule_survives_restart() {
    let (rules, mut before) = (shop(&[1]), FleetTraffic::default());
    respond_in(&mut before, 0..100, 20);
    respond_in(&mut before, 100..130, 3_000);
    for (ms, is_slow) in [(3_000, true), (20, false)] {
        let mut after = FleetTraffic::default();
        after.resume(&before.baselines(at(130)), at(1));
        respond_in(&mut after, 3..20, ms);
        assert_eq!(texts(&after, &rules, 20).concat().contains("are slow"), is_slow);
        assert_eq!(after.baselines(at(20)).len(), usize::from(is_slow));
    }
}

#[test]
fn reports_node_while_it_needs_relay_fallback() {
    let (rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
    for is_taken in [true, false] {
        let fallbacks = Vec::from_iter(is_taken.then(|| address(8_080).to_string()));
        let details = NodeDetails { fallbacks, ..NodeDetails::default() };
        traffic.add_summary(
            &NodeId::parse("a").unwrap(),
            "",
            &with_details(&TrafficSummary::default(), &details),
            at(1),
        );
        assert_eq!(
            texts(&traffic, &rules, 2).concat().contains("only through relays from a;"),
            is_taken
        );
    }
}

#[test]
fn lasting_role_conflict_is_an_error_only_without_holder() {
    let rules = shop(&[1, 1]);
    let claimants = [8_080, 8_081].map(|port| address(port).to_string());

    for (holders, severity) in [(1, Severity::Warning), (0, Severity::Error)] {
        let role = RuleRole {
            rule: RuleId::parse("shop").unwrap(),
            state: RoleState::Contested,
            holders: claimants[..holders].to_vec(),
            rivals: claimants[holders..].to_vec(),
            down_holder: if holders == 0 { "tcp://down:1".to_owned() } else { String::new() },
        };
        let details = NodeDetails { roles: vec![role], ..NodeDetails::default() };
        let node = NodeId::parse("a").unwrap();
        let mut traffic = FleetTraffic::default();

        let [early, found] = [at(1), at(4)].map(|now| {
            traffic.add_summary(
                &node,
                "",
                &with_details(&TrafficSummary::default(), &details),
                now,
            );
            let overview = Overview::for_problems(&traffic, &rules, now);
            traffic_problems(&overview, &traffic, &rules, &Versions::new(), now)
        });

        assert_eq!((early.len(), found.len()), (0, 1));
        assert_eq!(found[0].kind, ProblemKind::RoleConflict);
        assert_eq!(found[0].severity, severity);
        assert_eq!(found[0].text().contains("its holder tcp://down:1 is down"), holders == 0);
        assert!(claimants.iter().all(|url| found[0].text().contains(url)));
    }
}

#[test]
fn overflow_to_standby_is_only_noted_after_ten_minutes() {
    let mut rule = forwarding(&[1, 1]);
    let Action::Forward(targets) = &mut rule.action else { unreachable!() };
    targets[1].priority = 1;
    let id = RuleId::parse("shop").unwrap();
    let rules = Rules::from([(id.clone(), (Version::new(7).unwrap(), Arc::new(rule)))]);
    let mut traffic = FleetTraffic::default();
    let mut send_to_standby = |seconds: std::ops::Range<u64>, overflows: u64| {
        let mut events = RuleCounts::default();
        events[RuleCounter::Overflows] = overflows;
        let outcomes = Outcomes { requests: 10, ..Outcomes::default() };
        let of_rule = RuleOutcomes { outcomes, ended: 10, events, ..RuleOutcomes::default() };
        let mut summary = second(1, 0, TargetCondition::Used);
        summary.rule_mut(&id).outcomes = Some(of_rule);
        summary.details = Some(NodeDetails { total: outcomes, ..NodeDetails::default() });
        for now in seconds.clone() {
            traffic.add_summary(&NodeId::parse("a").unwrap(), "", &summary, at(now));
        }
        texts(&traffic, &rules, seconds.end).concat()
    };

    assert_eq!(send_to_standby(0..590, 10), "");
    assert!(send_to_standby(590..610, 10).contains("keep overflowing"));

    let without_overflow = send_to_standby(610..680, 0);
    assert!(without_overflow.contains("sent to standby"));
    assert!(!without_overflow.contains("overflowing"));
}

#[test]
fn public_rule_shows_cell_failures_without_a_second_problem() {
    let (rules, mut traffic, id) =
        (shop(&[1]), FleetTraffic::default(), RuleId::parse("shop").unwrap());
    let mut delegated =
        DelegatedTraffic { outcomes: Outcomes::from_counts(&[10, 5]), ..Default::default() };
    delegated.latencies.add(Latencies::bucket(Duration::from_millis(30)), 5);
    let outcomes = Outcomes::from_counts(&[10]);
    let mut summary = second(0, 0, TargetCondition::Used);
    let delegated = Some(Box::new(delegated));
    summary.rule_mut(&id).outcomes =
        Some(RuleOutcomes { outcomes, ended: 10, delegated, ..RuleOutcomes::default() });
    summary.details = Some(NodeDetails::default());

    (0..30)
        .for_each(|now| traffic.add_summary(&NodeId::parse("a").unwrap(), "", &summary, at(now)));

    let (requests, latencies) =
        Overview::of_rules(&traffic, &rules, at(30)).rules[&id].of_clients();
    assert_eq!((requests, latencies.count()), (Requests { answered: 100, failed: 50 }, 50));
    assert_eq!(texts(&traffic, &rules, 30), [""; 0]);
}

#[test]
fn unlisted_cell_is_reported_instead_of_its_node() {
    let (rules, mut traffic, id) =
        (shop(&[1]), FleetTraffic::default(), RuleId::parse("shop").unwrap());
    let location = |dimension, value: &str| FaultLocation {
        symptom: Symptom::Failed,
        dimension,
        value: value.to_owned(),
        is_mostly_bad: true,
    };

    for (now, (node, failed)) in (0..30).flat_map(|now| [(now, ("fra1", 5)), (now, ("iad1", 0))]) {
        let mut summary = second(0, 0, TargetCondition::Used);
        let rule = summary.rule_mut(&id);
        let outcomes = Outcomes::from_counts(&[10, failed]);
        rule.outcomes = Some(RuleOutcomes { outcomes, ended: 10, ..RuleOutcomes::default() });
        rule.fault_locations = (failed > 0).then(|| {
            vec![location(Dimension::Status, "503"), location(Dimension::Unlisted, "eu2")]
        });
        summary.details = Some(NodeDetails::default());
        traffic.add_summary(&NodeId::parse(node).unwrap(), "", &summary, at(now));
    }

    let [text] = &texts(&traffic, &rules, 30)[..] else { panic!("expected one problem") };
    assert!(text.ends_with("requests fail with 503; dispatch.rules does not list eu2"), "{text}");
}

/// Adds these seconds of ten requests to the only target, which take this long.
fn respond_in(traffic: &mut FleetTraffic, seconds: std::ops::Range<u64>, ms: u64) {
    let mut summary = second(0, 0, TargetCondition::Used);
    first_traffic(&mut summary).targets[0]
        .latencies
        .add(Latencies::bucket(Duration::from_millis(ms)), 10);
    let node = NodeId::parse("a").unwrap();
    seconds.for_each(|now| traffic.add_summary(&node, "", &summary, at(now)));
}

#[test]
fn latency_baseline_does_not_drift_during_slowdown() {
    let (rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
    respond_in(&mut traffic, 0..300, 100);
    respond_in(&mut traffic, 300..2_000, 4_000);
    let found = texts(&traffic, &rules, 2_000);
    let expected =
        "shop: all requests are slow (3670 ms, usually 115 ms); http://10.1.0.10:8080 slow";
    assert!(found.len() == 1 && found[0].starts_with(expected), "{found:?}");
    respond_in(&mut traffic, 2_000..2_030, 100);
    assert_eq!(texts(&traffic, &rules, 2_030), [""; 0]);
}

#[test]
fn reports_stopped_traffic_only_if_it_was_steady() {
    for (seconds, expected) in
        [(300, &["shop: traffic has stopped (previously 10.0 requests/s)"][..]), (30, &[])]
    {
        let (rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
        respond_in(&mut traffic, 0..seconds, 100);
        assert_eq!(texts(&traffic, &rules, seconds + 60), expected);
    }
}

#[test]
fn tcp_rule_reports_failed_connections_without_status_code() {
    let (mut rules, mut traffic) = (shop(&[1]), FleetTraffic::default());
    let tcp = Passthrough {
        answers_postgres: false,
        carried: Carried::Tcp,
        alpn: Vec::new(),
        proxy_protocol: false,
    };
    let (_, rule) = rules.values_mut().next().unwrap();
    Arc::make_mut(rule).filters.push(Filter::Other(Arc::new(tcp)));
    let node = NodeId::parse("fra1").unwrap();
    for now in 0..10 {
        traffic.add_summary(&node, "fra", &second(0, 10, TargetCondition::Ejected), at(now));
    }
    let texts = texts(&traffic, &rules, 9);
    assert!(texts[0].starts_with("shop: all connections fail; "), "{texts:?}");
}

#[test]
fn losing_last_target_is_urgent_outside_maintenance() {
    let mut summary = second(0, 0, TargetCondition::Down);
    first_traffic(&mut summary).targets[0].attempts = Attempts::default();
    let mut traffic = FleetTraffic::default();
    (0..30).for_each(|now| {
        traffic.add_summary(&NodeId::parse("fra1").unwrap(), "fra", &summary, at(now))
    });

    for (weights, host, expected) in [
        (&[1][..], "other.example", (Severity::Error, Urgency::High)),
        (&[1, 1], "other.example", (Severity::Error, Urgency::Low)),
        (&[1], "*", (Severity::Warning, Urgency::Low)),
    ] {
        let rules = &shop(weights);
        let now = at(30);
        let mut found = traffic_problems(
            &Overview::of_rules(&traffic, rules, now),
            &traffic,
            rules,
            &Versions::new(),
            now,
        );
        assess(
            &mut found,
            &UrgencyContext {
                traffic: &traffic,
                rules,
                maintenance: &[host.to_owned()].into(),
                now,
            },
        );
        assert_eq!((found[0].severity, found[0].urgency), expected, "{found:?}");
    }
}

#[test]
fn cpu_starved_node_is_reported_only_when_latency_rises() {
    for (lacks_cpu, later_ms, expected) in [
        (true, 150, Some("fra1 is short of CPU")),
        (false, 150, Some("http://10.")),
        (true, 5, None),
    ] {
        let mut traffic = FleetTraffic::default();
        let details = NodeDetails { lacks_cpu, ..NodeDetails::default() };

        for now in 0..90 {
            let mut summary = second(0, 0, TargetCondition::Used);
            let latency = Duration::from_millis(if now < 60 { 5 } else { later_ms });
            first_traffic(&mut summary).targets[0].latencies.add(Latencies::bucket(latency), 10);
            traffic.add_summary(
                &NodeId::parse("fra1").unwrap(),
                "fra",
                &with_details(&summary, &details),
                at(now),
            );
        }

        let length = expected.map_or(0, str::len);
        assert_eq!(texts(&traffic, &shop(&[1]), 90).last().map(|it| &it[..length]), expected);
    }
}

/// Three rules with one target. `report` returns the failures and the milliseconds of a rule in a second.
fn of_shared_target(seconds: u64, report: impl Fn(&str, u64) -> Option<(u64, u64)>) -> Vec<String> {
    let rule = shop(&[1]).pop_first().unwrap().1;
    let rules =
        Rules::from(["a", "b", "quiet"].map(|id| (RuleId::parse(id).unwrap(), rule.clone())));
    let mut traffic = FleetTraffic::default();
    for now in 0..seconds {
        for id in rules.keys() {
            let Some((failed, ms)) = report(id.as_str(), now) else { continue };
            let mut summary = second(0, failed, TargetCondition::Used);
            summary.rules[0].id = id.clone();
            first_traffic(&mut summary).targets[0]
                .latencies
                .add(Latencies::bucket(Duration::from_millis(ms)), 10 - failed);
            traffic.add_summary(&NodeId::parse("fra1").unwrap(), "fra", &summary, at(now));
        }
    }
    texts(&traffic, &rules, seconds)
}

#[test]
fn quiet_rule_recovers_when_shared_target_recovers() {
    for (of_others, problems) in [(10, 0), (0, 1)] {
        let found = of_shared_target(80, |id, now| match id {
            "quiet" => [30, 55].contains(&now).then_some((10, 1)),
            _ => Some((if (30..60).contains(&now) { of_others } else { 0 }, 1)),
        });
        assert_eq!(found.len(), problems, "{found:?}");
    }
}

#[test]
fn shared_target_is_slow_only_if_most_rules_agree() {
    for (slow, problems) in [(&["quiet"][..], 0), (&["a", "b"], 1)] {
        let found = of_shared_target(90, |id, now| {
            Some((0, if now > 60 && slow.contains(&id) { 150 } else { 1 }))
        });
        assert_eq!(found.len(), problems, "{found:?}");
    }
}

#[test]
fn dead_node_is_urgent_unless_its_traffic_fails_over() {
    let [dead, other] = ["a", "b"].map(|name| NodeId::parse(name).unwrap());
    let summary = |answered| TrafficSummary {
        window: Duration::from_secs(1),
        total: Requests { answered, failed: 0 },
        ..TrafficSummary::default()
    };
    for (had, gained, expected) in [
        (10, 0, Urgency::High),
        (10, 10, Urgency::Low),
        (10, 20, Urgency::High),
        (0, 0, Urgency::Low),
    ] {
        let mut traffic = FleetTraffic::default();
        for now in 0..122 {
            traffic.add_summary(
                &other,
                "",
                &summary(if now < 100 { 10 } else { 10 + gained }),
                at(now),
            );
            if now < 100 {
                traffic.add_summary(&dead, "", &summary(had), at(now));
            }
        }

        let gone = Finding::new(Severity::Error, ProblemKind::NodeGone, String::new(), "");
        let mut found = [gone.with_node(dead.clone()).with_since(at(100))];
        assess(
            &mut found,
            &UrgencyContext {
                traffic: &traffic,
                rules: &Rules::new(),
                maintenance: &BTreeSet::new(),
                now: at(122),
            },
        );
        assert_eq!(found[0].urgency, expected, "{had} {gained}");
    }
}

#[test]
fn target_health_ignores_nodes_without_matching_port() {
    let mut rules = shop(&[1]);
    let (_, rule) = rules.values_mut().next().unwrap();
    Arc::make_mut(rule).ports = vec!["db".to_owned()];

    let mut down = second(0, 0, TargetCondition::Down);
    first_traffic(&mut down).targets[0].attempts = Attempts::default();
    let no_check_fails = NodeDetails { lists_all_checks: true, ..NodeDetails::default() };
    let [fra, iad] = ["fra1", "iad1"].map(|name| NodeId::parse(name).unwrap());

    for (port, expected) in [("db=0.0.0.0:5432", "ejected"), ("ssh=0.0.0.0:22", "unreachable")] {
        let mut traffic = FleetTraffic::default();
        for now in 0..=20 {
            traffic.add_summary(&fra, "fra", &down, at(now));
            traffic.add_summary(
                &iad,
                "iad",
                &with_details(&TrafficSummary::default(), &no_check_fails),
                at(now),
            );
            traffic.set_ports(&iad, &[NamedPort::parse(port).unwrap()]);
        }
        let overview = Overview::of_rules(&traffic, &rules, at(20));
        assert_eq!(overview.targets[&address(8_080)].state.kind().as_str(), expected);
    }
}
