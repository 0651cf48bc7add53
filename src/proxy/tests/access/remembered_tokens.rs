//! A JWT whose signature has been verified before is still checked against the keys and the rule.

use std::sync::Arc;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::auth_proxy::AuthProxy;
use super::claim_items::{signing_key, token};
use crate::jwt::key_set::KeySet;
use crate::routes::auth_sources::NewSource;
use crate::routes::source::Publisher;

fn filter(audience: &str) -> Value {
    json!({ "jwt": { "keysFile": "keys.json", "tokenHeader": "x-token", "audience": [audience] } })
}

fn publish(publisher: &Publisher<KeySet>, key: &Ed25519KeyPair) {
    let public = URL_SAFE_NO_PAD.encode(key.public_key());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": public }] });
    publisher.publish(Some(Arc::new(KeySet::read(keys.to_string().as_bytes()).unwrap())), None);
}

/// Returns a proxy that has accepted the returned token.
fn start() -> (AuthProxy, Publisher<KeySet>, String) {
    let mut proxy = AuthProxy::start(&[]);
    let mut sources = proxy.inner.state.auth_sources().subscribe();
    proxy.set_filters(&[filter("shop")]);
    let Ok(NewSource::Keys(_, publisher)) = sources.try_recv() else { panic!("no keys needed") };
    publish(&publisher, &signing_key());

    let token = token(json!({ "aud": "shop" }));
    for _ in 0..2 {
        assert_eq!(proxy.status("GET /", &token), 200);
    }
    (proxy, publisher, token)
}

#[test]
fn withdrawn_key_stops_working_immediately() {
    let (proxy, publisher, token) = start();

    publish(&publisher, &Ed25519KeyPair::from_seed_unchecked(&[8; 32]).unwrap());
    assert_eq!(proxy.status("GET /", &token), 401);

    publisher.publish(None, None);
    assert_eq!(proxy.status("GET /", &token), 503);
}

#[test]
fn remembered_token_must_satisfy_the_current_rule() {
    let (mut proxy, _publisher, token) = start();

    proxy.set_filters(&[filter("blog")]);

    assert_eq!(proxy.status("GET /", &token), 401);
}

#[test]
fn remembered_token_with_another_signature_is_refused() {
    let (proxy, _publisher, accepted) = start();
    let other = token(json!({ "aud": "blog" }));

    let (message, _) = accepted.rsplit_once('.').unwrap();
    let (_, signature) = other.rsplit_once('.').unwrap();

    assert_eq!(proxy.status("GET /", &format!("{message}.{signature}")), 401);
}
