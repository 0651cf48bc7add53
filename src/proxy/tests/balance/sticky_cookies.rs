//! Sticky cookies: their values, which targets they can select, and where new clients go.

use std::time::Duration;

use serde_json::json;
use tradewind_balancer::samples::{SUCCESS, ms};
use tradewind_balancer::sticky::{CookieKey, CookieValues, Visit};
use tradewind_model::ids::ClusterId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::balance::{SameSite, Sticky};
use tradewind_model::rule::{Scheme, TargetAddress};

use super::levels::Node;

fn address(port: u16, via: Option<&str>) -> TargetAddress {
    TargetAddress { scheme: Scheme::Http, host: "10.0.0.1".into(), port, via: via.map(Into::into) }
}

fn values(cluster: Option<u8>, addresses: &[TargetAddress]) -> CookieValues {
    let key = CookieKey::of(cluster.map(|byte| ClusterId([byte; 32])));
    CookieValues::new(&key, addresses.iter().map(|address| (address, None)))
}

fn settings(max_age: Option<Duration>) -> Sticky {
    Sticky { cookie: "at".into(), max_age, path: "/".into(), same_site: SameSite::Lax }
}

fn value(values: &CookieValues, index: usize) -> String {
    values.set_cookie(&settings(None), index, values.tag(index), false, WallTime(0))[3..27]
        .to_owned()
}

fn read(values: &CookieValues, cookies: &[&str], is_usable: fn(usize) -> bool) -> Visit {
    values.read(cookies.iter().map(|cookie| cookie.as_bytes()), is_usable).0
}

#[test]
fn sticky_cookie_depends_only_on_fleet_and_target_address() {
    let own = value(&values(Some(1), &[address(80, None)]), 0);
    assert_eq!(own, value(&values(Some(1), &[address(81, None), address(80, None)]), 1));
    let others = [(Some(2), None), (None, None), (Some(1), Some("fra"))];
    for (cluster, via) in others {
        assert_ne!(own, value(&values(cluster, &[address(80, via)]), 0));
    }
}

#[test]
fn first_usable_sticky_cookie_selects_target() {
    let values = values(None, &[80, 81, 82].map(|port| address(port, None)));
    let [a, b, c] = [0, 1, 2].map(|index| value(&values, index));
    assert_eq!(read(&values, &["x", &a, &c, &b], |index| index > 0).target, Some(2));
    assert_eq!(read(&values, &[&b, &a], |_| false).target, Some(1));
    let gone = read(&values, &[&"0".repeat(24)], |_| true);
    assert_eq!(gone, Visit { has_cookie: true, ..Visit::default() });
    let endings = ["0", ".", ".x", ".18446744073709551615"].map(|end| format!("{a}{end}"));
    for unreadable in endings.iter().map(String::as_str).chain(["", &a[1..], &"ü".repeat(12)]) {
        assert_eq!(read(&values, &[unreadable], |_| true), Visit::default(), "{unreadable}");
    }
}

#[test]
fn sticky_cookie_is_renewed_after_half_its_max_age() {
    let (values, hour) = (values(None, &[address(80, None)]), Duration::from_hours(1));
    let header =
        values.set_cookie(&settings(Some(hour)), 0, values.tag(0), true, WallTime(7_000_500));
    let (cookie, attributes) = header[3..].split_once("; ").unwrap();
    assert_eq!(attributes, "Max-Age=3600; Path=/; HttpOnly; SameSite=Lax; Secure");
    let visit = read(&values, &[cookie], |_| true);
    assert!(!visit.needs_renewal(hour, WallTime(8_799_999)));
    assert!(visit.needs_renewal(hour, WallTime(8_800_000)));
    assert!(read(&values, &[&value(&values, 0)], |_| true).needs_renewal(hour, WallTime(0)));
}

#[test]
fn sticky_cookie_overrides_region_preference_but_not_priority() {
    let targets = json!([
        { "region": "fra" },
        { "region": "ams", "weight": 5 },
        { "region": "fra", "leaving": true },
        { "region": "fra", "priority": 1 },
        { "region": "iad" },
        { "region": "fra", "weight": 0 },
    ]);
    let balance =
        json!({ "regions": [{ "use": [["own"], ["ams"]] }], "sticky": { "cookie": "a" } });
    let mut node = Node::new("fra", targets, &balance);
    let kept = |node: &Node| (0..6).filter(|index| node.keeps(*index)).collect::<Vec<_>>();

    assert_eq!(kept(&node), [0, 1, 2]);

    node.down[0] = true;
    assert_eq!(kept(&node), [1, 2]);

    node.eject(1);
    assert_eq!(kept(&node), [2, 3]);

    node.eject(2);
    node.eject(3);
    assert_eq!(kept(&node), [1, 2, 3], "no other target would be better");
}

#[test]
#[ignore = "slow"]
fn new_sessions_are_not_used_to_explore_distant_targets() {
    // The application takes so long that a far target might be faster.
    let took_ms = |target: usize| if target < 2 { 301.0 } else { 380.0 };
    let far_share = |balance, far: usize| {
        let mut node = Node::new("fra", vec![json!({}); 2 + far].into(), &balance);
        for (target, cell) in node.cells.iter().enumerate() {
            cell.observe_connect(ms(took_ms(target) - 300.0), node.now);
        }
        node.serve(50, took_ms);
        // Longer than the estimates of unused targets last.
        node.serve(5_000, took_ms)[2..].iter().sum::<usize>()
    };
    assert!(far_share(json!({}), 4) > 0, "without the cookie they are explored");
    for far in [4, 40] {
        assert_eq!(far_share(json!({ "sticky": { "cookie": "a" } }), far), 0);
    }
}

#[test]
fn new_sessions_use_distant_target_when_nearby_one_fails() {
    let targets = json!([{ "latencyHint": "1ms" }, { "latencyHint": "80ms" }]);
    let mut node = Node::new("fra", targets, &json!({ "sticky": { "cookie": "a" } }));
    assert_eq!(node.serve(20, |_| 2.0), [20, 0]);
    assert_eq!(node.pick(&[0]), Some(1));
    node.eject(0);
    assert_eq!(node.pick(&[]), Some(1));
    node.respond(1, 82.0, SUCCESS);
    node.now = node.now + Duration::from_secs(2);
    assert_eq!(node.serve(20, |_| 2.0), [20, 0]);
}
