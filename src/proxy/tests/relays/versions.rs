//! Relays and nodes that use different versions of a rule.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use tradewind_model::ids::RuleId;

use super::requests::{address, first, only_from_sin, post, relay};
use crate::routes::relay_routes::GRACE_PERIOD;
use crate::tests::test_proxy::{Origin, closed_port, echo, eventually, ok, status};

#[test]
fn relay_serves_replaced_target_during_grace_period() {
    let (old, new) = (Origin::start(ok), Origin::start(ok));
    let mut relay = relay(only_from_sin(&[old.address]), &Arc::default());
    let behind = first(only_from_sin(&[old.address]), &[address(&relay)]);
    let ahead = first(only_from_sin(&[new.address]), &[address(&relay)]);
    relay.put("one", only_from_sin(&[new.address]));
    assert_eq!([status(&behind.get()), status(&ahead.get())], [200, 200]);
    old.next();
    relay.state.relay_routes().unwrap().expire(Instant::now() + GRACE_PERIOD);
    assert_eq!([status(&behind.get()), status(&ahead.get())], [502, 200]);
    assert!(old.is_left_alone());
}

#[test]
fn relay_applies_rule_version_of_sender() {
    let origin = Origin::start(echo);
    let limited = |bytes| {
        let mut rule = only_from_sin(&[origin.address]);
        rule.limits.max_request_body = Some(bytes);
        rule
    };
    let mut relay = relay(limited(2), &Arc::default());
    let proxy = first(limited(100), &[address(&relay)]);
    assert_ne!(status(&post(&proxy, "whole")), 200, "the relay has only the lower limit");
    let id = RuleId::parse("one").unwrap();
    relay.state.set_other_versions(&id, None, &[limited(3), limited(100), limited(4)]);
    assert!(post(&proxy, "whole").ends_with("\r\n\r\nwhole"));
}

#[test]
fn request_waits_longer_for_relay_after_rule_change() {
    let origin = Origin::start(echo);
    let rule = only_from_sin(&[origin.address]);
    let mut relay = relay(only_from_sin(&[closed_port()]), &Arc::default());
    let proxy = first(rule.clone(), &[address(&relay)]);
    std::thread::scope(|scope| {
        let asking = scope.spawn(|| post(&proxy, "whole"));
        eventually("the usual pauses are over", || relay.metrics.relayed.load(Relaxed) >= 3);
        relay.put("one", rule);
        assert!(asking.join().unwrap().ends_with("\r\n\r\nwhole"));
    });
}
