//! Rate limits and `dispatch` read the items of a copied claim, not the text of its header.

use std::sync::Arc;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::auth_proxy::{ANNA, AuthProxy, forward_auth};
use crate::jwt::key_set::KeySet;
use crate::routes::auth_sources::NewSource;
use crate::tests::downstream::passthrough::rule;
use crate::tests::test_proxy::{Origin, field, ok};

/// Starts a proxy whose rule has `filters`, and whose site copies these claims from a token.
pub(super) fn start(copied: &Value, filters: &[Value]) -> AuthProxy {
    let mut proxy = AuthProxy::start(filters);
    let mut sources = proxy.inner.state.auth_sources().subscribe();
    proxy.set_site(&[json!({ "jwt": {
        "keysFile": "keys.json", "tokenHeader": "x-token", "copyClaims": copied,
    } })]);

    let Ok(NewSource::Keys(_, publisher)) = sources.try_recv() else { panic!("no keys needed") };
    let public = URL_SAFE_NO_PAD.encode(signing_key().public_key());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": public }] });
    publisher.publish(Some(Arc::new(KeySet::read(keys.to_string().as_bytes()).unwrap())), None);
    proxy
}

pub(super) fn signing_key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

/// The header line of a token with these claims.
pub(super) fn token(mut claims: Value) -> String {
    claims["exp"] = json!(4_102_444_800_u64);
    let parts = [json!({ "alg": "EdDSA" }), claims];
    let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = URL_SAFE_NO_PAD.encode(signing_key().sign(message.as_bytes()));
    format!("x-token: {message}.{signature}\r\n")
}

/// Adds the internal rule `cell`, and returns its target.
fn add_cell(proxy: &mut AuthProxy) -> Origin {
    let cell = Origin::start(ok);
    let targets = [format!("http://{}", cell.address)];
    let data = json!({ "internal": { "from": ["one"] }, "targets": targets });
    assert!(proxy.inner.put("cell", rule(&data)).is_empty());
    cell
}

#[test]
fn only_for_exempts_only_tokens_with_another_plan() {
    let limit = json!({ "rateLimit": {
        "rate": "1/day", "key": { "identity": "x-user" }, "onlyFor": { "x-plan": "free" },
    } });
    let proxy = start(&json!({ "sub": "x-user", "plan": "x-plan", "scope": "x-plan" }), &[limit]);

    for (name, plan, expected) in [
        ("plan", json!([]), 429),
        ("plan", json!([""]), 429),
        ("plan", json!({ "name": "pro" }), 429),
        ("plan", json!(["beta", "free"]), 429),
        ("plan", json!("beta, free"), 429),
        ("scope", json!("openid free"), 429),
        ("scope", json!(" "), 429),
        ("scope", json!("openid freelancer"), 200),
        ("plan", json!("not free"), 200),
        ("plan", json!(["pro"]), 200),
    ] {
        let token = token(json!({ "sub": format!("{name} {plan}"), name: plan }));

        assert_eq!(proxy.status("GET /", &token), 200, "{name}: {plan}");
        assert_eq!(proxy.status("GET /", &token), expected, "{name}: {plan}");
    }
}

#[test]
fn tokens_with_the_same_items_share_a_quota() {
    let limit = json!({ "rateLimit": { "rate": "1/day", "key": { "identity": "x-org" } } });
    let proxy = start(&json!({ "org": "x-org" }), &[limit]);

    for (first, second) in [
        (json!("a"), json!(["a"])),
        (json!(["a", "b"]), json!(["b", "a"])),
        (json!(null), json!([])),
    ] {
        assert_eq!(proxy.status("GET /", &token(json!({ "org": first }))), 200, "{first}");
        assert_eq!(proxy.status("GET /", &token(json!({ "org": second }))), 429, "{second}");
    }
}

#[test]
fn dispatch_needs_a_claim_with_a_single_item() {
    let dispatch =
        json!({ "dispatch": { "by": { "identity": "x-org" }, "rules": { "a": "cell" } } });
    let mut proxy = start(&json!({ "org": "x-org" }), &[dispatch]);
    let cell = add_cell(&mut proxy);

    assert_eq!(proxy.status("GET /", &token(json!({ "org": ["a"] }))), 200);
    assert_eq!(field(&cell.next().1, "x-org"), Some(r#"["a"]"#));

    for org in [json!(["a", "b"]), json!({ "a": {} }), json!("a\n")] {
        assert_eq!(proxy.status("GET /", &token(json!({ "org": org }))), 403, "{org}");
    }
    assert!(cell.is_left_alone());
    assert!(proxy.target.is_left_alone());

    proxy.forwarded("GET /", &token(json!({ "org": [] })));
}

#[test]
fn claim_does_not_replace_the_items_of_an_earlier_method() {
    let rules = json!({ "anna@example.com": "cell" });
    let mut proxy = start(
        &json!({ "sub": "remote-user" }),
        &[
            forward_auth(json!({ "copyHeaders": ["remote-user"] })),
            json!({ "dispatch": { "by": { "identity": "remote-user" }, "rules": rules } }),
        ],
    );
    let cell = add_cell(&mut proxy);

    let credentials = format!("{ANNA}{}", token(json!({ "sub": "bob" })));

    assert_eq!(proxy.status("GET /", &credentials), 200);
    assert_eq!(field(&cell.next().1, "remote-user"), Some("anna@example.com"));
}
