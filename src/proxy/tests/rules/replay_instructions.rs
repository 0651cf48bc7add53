//! A replay instruction is followed exactly or fails the request, and never reaches the client.

use serde_json::json;

use super::dispatch::{internal, is_from, named};
use super::replay::{post, start};
use crate::tests::test_proxy::{Origin, status};

#[test]
fn instance_after_comma_is_followed() {
    let [other, owner] = [(); 2].map(|()| Origin::start(named));
    let (mut logged, _local) = start(json!({}), &other);
    let in_order = json!({ "balance": { "policy": "first" } });
    let primary = internal(&[other.address, owner.address], in_order);
    assert!(logged.proxy.put("primary", primary).is_empty());

    let ask = format!("x-ask: app=primary,instance={}\r\n", owner.address);
    let response = post(&logged.proxy, &ask, "");

    assert!(is_from(&response, &owner), "{response}");
    assert!(other.is_left_alone());
}

#[test]
fn list_skips_unlisted_names_but_not_keys() {
    let primary = Origin::start(named);
    let (logged, _local) = start(json!({}), &primary);

    for (ask, expected) in [
        (r#"region="moon,primary""#, 200),
        (r#"region="primary,elsewhere=true""#, 502),
        ("region=primary,elsewhere=true", 502),
        ("region=primary, region=spare", 502),
    ] {
        let response = post(&logged.proxy, &format!("x-ask: {ask}\r\n"), "");

        assert_eq!(status(&response), expected, "{ask}");
        assert_eq!(primary.is_left_alone(), expected == 502, "{ask}");
    }
}
