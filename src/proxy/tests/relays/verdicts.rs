//! What the reports and refusals of relays mean for a health check, and for how long.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tradewind_balancer::TargetCell;
use tradewind_model::moment::Moment;
use tradewind_model::rule::Scheme;

use crate::routes::checks::hysteresis::Usability;
use crate::routes::checks::{Checks, HostCheck};
use crate::tests::balance::replicas::rule;
use crate::upstream::endpoint::Endpoint;
use crate::upstream::relays::Relay;

pub(super) fn unconnected_relays() -> [Arc<Relay>; 2] {
    [1, 2].map(|port| {
        let endpoint = Endpoint::for_test(Scheme::Https, "127.0.0.1", port);
        Arc::new(Relay::new("sin".into(), endpoint, ([127, 0, 0, 1], port).into()))
    })
}

/// The check of a target in another region, with an interval of two seconds.
fn check() -> Arc<HostCheck> {
    let health =
        json!({ "health": { "active": { "path": "/", "interval": "2s", "timeout": "1s" } } });
    let rule = rule(1, json!({ "region": "sin", "via": "region" }), health);
    let endpoint = Endpoint::new(Arc::new(rule.targets()[0].address.clone()), None, false);
    Checks::default().of_rule(&rule, 0, &endpoint, &TargetCell::new(None), false).unwrap()
}

fn at(seconds: u64) -> Moment {
    Moment::START + Duration::from_secs(seconds)
}

/// Whether the target is down after a round in which no relay has responded.
fn is_down_at(check: &HostCheck, now: Moment) -> bool {
    check.apply_reports(&[], now);
    check.is_down()
}

#[test]
fn target_is_down_only_while_all_relays_report_failure() {
    let check = check();
    let [one, other] = unconnected_relays();

    for (one_fails, other_fails) in
        [(true, true), (true, false), (true, true), (false, true), (false, false)]
    {
        check.apply_reports(&[(&one, one_fails), (&other, other_fails)], at(0));

        assert_eq!(check.is_down(), one_fails && other_fails);
        assert_eq!(check.fails_at(&one, at(0)), one_fails);
        assert_eq!(check.fails_at(&other, at(0)), other_fails);
    }

    check.apply_reports(&[(&one, true)], at(0));
    assert!(check.is_down(), "a relay without a report has no vote");
    assert!(is_down_at(&check, at(14)));
    assert!(!is_down_at(&check, at(15)));
}

#[test]
fn health_check_passes_only_while_some_relay_reports_success() {
    let check = check();
    let relays = unconnected_relays();
    let passes = |now| check.usability("fra", now) == Usability::Usable;
    assert!(!passes(at(0)));
    for fails in [true, false] {
        check.apply_reports(&[(&relays[0], true), (&relays[1], fails)], at(0));
        assert_eq!(passes(at(0)), !fails);
    }
    assert!(!passes(at(15)));
    check.apply_reports(&[], at(0));
    assert!(!passes(at(0)), "no relay responds");
}

#[test]
fn relay_refusal_expires_after_interval_or_next_report() {
    let check = check();
    let [relay, _] = unconnected_relays();
    check.refused_by(&relay, at(0));
    assert!(check.failing_relays(at(1)) == [relay.address] && !check.is_down());

    check.refused_by_all_relays(at(0));
    assert!(is_down_at(&check, at(1)));
    assert!(!is_down_at(&check, at(2)) && !check.fails_at(&relay, at(2)));

    check.apply_reports(&[(&relay, false)], at(0));
    assert!(!check.is_down() && !check.fails_at(&relay, at(0)));
}
