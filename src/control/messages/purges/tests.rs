//! Requests are normalised or refused, and batches survive the wire with their signatures.

use serde_json::{Value, json};
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::purge::{PurgePositions, PurgeScope};
use tradewind_model::protocol::purge_batch::{NO_CLUSTER, PurgeUpdate};
use tradewind_model::rule::HostPattern;
use tradewind_replication::purges::issuer::{BatchSigner, Issuer};
use tradewind_replication::purges::logs::PurgeLogs;

use super::batch_proto::{decode_update, encode_update, parse_positions, positions_text};
use super::request::{InvalidPurge, PurgeRequest};
use super::response::list_json;

fn read(body: &Value) -> Result<PurgeRequest, InvalidPurge> {
    PurgeRequest::from_json(body.to_string().as_bytes())
}

#[test]
fn purge_urls_are_normalised() {
    for (url, host, path, query) in [
        ("HTTPS://Shop.Example.:8443/a", "shop.example", "/a", None),
        ("http://shop.example", "shop.example", "/", None),
        ("http://shop.example?a=/b#top", "shop.example", "/", Some("a=/b")),
        ("http://shop.example/%61/./b%3a/.?", "shop.example", "/a/b%3A/", None),
        ("http://shop.example/ü x?q=%61 ü", "shop.example", "/%C3%BC%20x", Some("q=%61%20%C3%BC")),
        ("http://[::1]:80//a", "[::1]", "//a", None),
        ("http://[::1]/a", "[::1]", "/a", None),
    ] {
        let purge = read(&json!({ "urls": [url] })).unwrap().purges.remove(0);
        let scope = PurgeScope::Url { path: path.to_owned(), query: query.map(str::to_owned) };
        assert_eq!((purge.hosts, purge.scope), (vec![HostPattern::Exact(host.into())], scope));
    }
}

#[test]
fn purge_prefixes_and_wildcard_host_are_normalised() {
    let request =
        read(&json!({ "hosts": ["a.example", "*"], "prefixes": ["/img/", "/"] })).unwrap();

    assert!(request.purges.iter().all(|purge| purge.hosts.is_empty()));
    let scopes: Vec<PurgeScope> = request.purges.into_iter().map(|purge| purge.scope).collect();
    assert_eq!(scopes, [PurgeScope::Prefix("/img".to_owned()), PurgeScope::All]);
}

#[test]
fn invalid_purge_request_is_rejected_with_reason() {
    let urls = |count: usize| json!({ "urls": vec!["http://a.example/"; count] });
    assert!(read(&urls(1_000)).is_ok());

    for (body, cause) in [
        (urls(1_001), "at most 1000"),
        (json!({}), "nothing to purge"),
        (json!({ "url": "http://a.example/" }), "unknown field `url`"),
        (json!({ "all": true }), "a host is required"),
        (json!({ "hosts": ["a.example"] }), "a host must be combined with"),
        (json!({ "hosts": ["a.example:80"], "all": true }), "must not include a port"),
        (json!({ "urls": ["a.example/a"] }), "must start with http://"),
        (json!({ "urls": ["http:///a"] }), "invalid host"),
        (json!({ "urls": ["http://a.example/img/*"] }), "wildcards are not supported"),
        (json!({ "urls": ["http://a.example/a/%2e%2e/b"] }), "segment"),
        (json!({ "hosts": ["*"], "prefixes": ["img"] }), "invalid prefix"),
        (json!({ "hosts": ["*"], "tags": [""] }), "invalid tag"),
        (json!({ "hosts": ["*"], "all": true, "timeoutMs": 25_001 }), "at most 25 seconds"),
    ] {
        let refusal = read(&body).unwrap_err().to_string();
        assert!(refusal.contains(cause), "{refusal}");
    }
}

#[test]
fn signed_purge_batch_round_trips() {
    let request = read(&json!({
        "urls": ["http://a.example/a?key=secret", "http://a.example/b"], "author": "anna",
        "hosts": ["*.b.example"], "prefixes": ["/img"], "tags": ["t"], "all": true, "wait": true,
    }));
    let request = request.unwrap();
    assert_eq!(PurgeRequest::from_message(request.forwarded()).as_ref(), Ok(&request));

    let key = PrivateKey::from_seed([1; 32]);
    let (mut issuer, mut logs) = (Issuer::new(7), PurgeLogs::default());
    issuer.submit(request.purges, true, ()).unwrap();
    let signer = BatchSigner { cluster: NO_CLUSTER, key: &key, certificate: None };
    logs.insert(issuer.seal(signer, &logs, Moment::START, WallTime(5)).unwrap().0);

    let batches = logs.page_after(&PurgePositions::default());
    let update = PurgeUpdate { batches, positions: Some(logs.positions().clone()) };
    let bytes = encode_update(&update);
    assert_eq!(decode_update(&bytes).as_ref(), Ok(&update));
    assert!(update.batches[0].is_self_signed());
    assert!(decode_update(&bytes[..bytes.len() / 2]).is_err());

    assert_eq!(parse_positions(&positions_text(logs.positions())), update.positions);
    assert_eq!((parse_positions(""), parse_positions("1:1")), (Some(Default::default()), None));

    let listed = json!(list_json(&logs, 2));
    assert_eq!((&listed[0]["value"], &listed[1]["value"]), (&json!("/b"), &json!("/a?...")));
    assert_eq!(listed.as_array().unwrap().len(), 2);
}
