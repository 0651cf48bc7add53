//! The released functions agree with those of the engine.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::compat::rule::Rule;
use tradewind_model::compat::rule_parts::{Action, Target};
use tradewind_model::ids::{NodeId, Revision};
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::follow::Hello;
use tradewind_model::reports::traffic::{
    Figures, Requests, RolloutFigures, RuleTraffic, TrafficSummary,
};
use tradewind_model::rule::outline::{Outline, RuleChange};
use tradewind_model::rule::rollout::{Rollout, Scope, Stage, Unclear};
use tradewind_model::samples::{forwarding, hello, id, node, s, version};

use super::formats::check_formats;
use super::problem::Problem;
use super::problems::traffic_problems;
use super::rollout::{decide, judge, slower, worse};
use super::rules::Rules;
use crate::fleet::followers::Followers;
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{Finding, NextStep};
use crate::fleet::problem_kind::ProblemKind;
use crate::rollout::comparison::Verdict;
use crate::rollout::decision::{Decision, Situation};
use crate::rollout::stats::{Groups, RolloutTraffic};
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::overview::Overview;

#[test]
fn legacy_problem_preserves_fields_of_finding() {
    let next = NextStep::advise("if this is unintended", "tradewind rollback 7 --yes");
    let found =
        Finding::new(Severity::Error, ProblemKind::RuleFails, "shop fails".to_owned(), next);
    let found = found.with_node(node()).with_region("fra".to_owned()).with_rule(id("shop"));
    let found = Finding {
        target: Some("http://10.0.0.1".to_owned()),
        revision: Some(Revision(7)),
        ..found.with_since(s(3))
    };
    let problem = Problem::of(found.clone());
    assert_eq!(problem.command(), found.command);
    assert_eq!(problem.line(), found.line());
    assert_eq!(problem.to_finding(), Finding { command: None, ..found });
}

#[test]
fn legacy_traffic_summaries_reveal_failing_rule() {
    let rules = Rules::from([(id("shop"), (version(1), Arc::new(released_rule())))]);
    let mut traffic = FleetTraffic::default();

    for second in 0..40 {
        let requests = Requests { answered: 10, failed: if second < 30 { 0 } else { 10 } };
        let rule = RuleTraffic {
            rule: id("shop"),
            version: Some(version(1)),
            requests,
            failed_with: 502,
            targets: Vec::new(),
        };
        let summary = TrafficSummary { total: requests, rules: vec![rule], ..Default::default() };

        traffic.heard(&node(), "fra", &summary, s(second));
        if second < 30 {
            assert_eq!(traffic.failing_since(&id("shop")), None);
        }
    }

    let problems =
        traffic_problems(&Overview::new(&traffic, &rules, s(40)), &traffic, &rules, s(40));

    assert_eq!((problems[0].kind, problems[0].since), ("rule_fails", Some(s(30))));
    assert_eq!(traffic.failing_since(&id("shop")), Some(s(30)));
    assert_eq!(traffic.latest_rules(s(40))[&id("shop")], Requests { answered: 20, failed: 20 });
}

fn released_rule() -> Rule {
    Rule {
        hosts: Vec::new(),
        alternatives: Vec::new(),
        filters: Vec::new(),
        action: Action::Forward(vec![Target::from_current(&forwarding(&[1]).targets()[0])]),
        balance: Default::default(),
        balance_options: None,
        timeouts: Default::default(),
        retry: Default::default(),
        health: Default::default(),
        limits: Default::default(),
        buffering: Default::default(),
        nodes: Default::default(),
        home: None,
        pools: None,
        given: None,
    }
}

/// The sums of five nodes with 100 requests each. The first ones use the new version, with these failures.
fn groups(failures: &[u64]) -> Groups {
    let figures =
        |failed| Figures { requests: Requests { answered: 100, failed }, ..Figures::default() };
    let mut traffic = RolloutTraffic::default();
    for number in 0..5 {
        let failed = failures.get(number).copied();
        let rollout = RolloutFigures {
            rule: id("shop"),
            version: version(2),
            uses_new: failed.is_some(),
            now: figures(failed.unwrap_or(0)),
            before: figures(0),
            waiting: 0,
        };
        let summary =
            TrafficSummary { rollouts: vec![rollout], takes_rollouts: true, ..Default::default() };
        traffic.heard(&NodeId::parse(&format!("n{number}")).unwrap(), &summary, s(1));
    }
    traffic.of(&id("shop"), version(2))
}

#[test]
fn legacy_rollout_check_ignores_single_failing_node() {
    let why = worse(&groups(&[50, 50, 50])).unwrap();
    assert!(why.starts_with("50.0 % of "), "{why}");
    for good in [groups(&[0, 0, 0]), groups(&[100, 0, 0])] {
        assert_eq!((judge(&good, 1, true), slower(&good)), (Verdict::Fine, None));
    }
}

#[test]
fn paused_legacy_rollout_reverts_on_high_error_rate() {
    let rollout = Rollout {
        id: "r1".to_owned(),
        next: bytes::Bytes::new(),
        stages: Stage::usual(),
        begun: 1,
        scope: Scope::default(),
        paused: true,
        stage_time: Duration::from_secs(60),
        unclear: Unclear::Wait,
        began: WallTime(0),
        author: String::new(),
        message: String::new(),
    };
    let with = |failed| {
        let rules = vec![(id("shop"), groups(&[failed]))];
        decide(&rollout, &Situation { rules, ..Situation::default() })
    };

    assert_eq!(with(0), Decision::Wait("paused".to_owned()));
    assert!(matches!(with(50), Decision::Revert(_)));
}

#[test]
fn cache_rule_is_rejected_while_node_lacks_support() {
    let check = |has_cache, rule_format| {
        let mut followers = Followers::default();
        followers.hello(Hello { rule_format, ..hello("n1") }, s(0)).unwrap();
        let after = Some(Outline { has_cache, format: 6, ..Outline::default() });
        check_formats(&RuleChange { id: id("a"), before: None, after }, &followers)
    };
    let refusal = check(true, 5).unwrap_err().to_string();
    assert!(refusal.starts_with("rule a has a cache filter, and cannot be activated on n1"));
    assert_eq!([check(true, 6), check(false, 5)], [Ok(()), Ok(())]);
}
