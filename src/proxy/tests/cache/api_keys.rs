//! Responses to requests with an API key that only the target checks.

use tradewind_model::protocol::purge::PurgeScope;

use super::fetches::purge;
use super::scripted::{CachingProxy, FRESH, STALE};

const ANNA: &str = "x-api-key: anna\r\n";
const BEN: &str = "x-api-key: ben\r\n";

#[test]
fn each_api_key_hits_its_own_entry() {
    let proxy = CachingProxy::start();
    let clients = [(ANNA, "anna"), (BEN, "ben"), ("", "anonymous")];

    for (headers, page) in clients {
        proxy.miss("GET /", headers, FRESH, page);
    }

    for (headers, page) in clients {
        assert_eq!(proxy.hit("GET /", headers).text(), page);
    }
}

#[test]
fn public_entry_is_served_to_every_api_key() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", ANNA, FRESH, "anna");
    proxy.miss("GET /", "", "cache-control: public, max-age=60\r\n", "public");

    assert_eq!(proxy.hit("GET /", BEN).text(), "public");
}

#[test]
fn concurrent_misses_collapse_for_each_api_key() {
    let proxy = CachingProxy::start();
    let first = proxy.send("GET /", ANNA);
    let pending = proxy.target.next();
    let [anna, ben, ben_again] = [ANNA, BEN, BEN].map(|headers| proxy.send("GET /", headers));
    proxy.await_in_flight(5);

    pending.respond(200, FRESH, "anna");
    let for_ben = proxy.target.next();
    assert_eq!(for_ben.field("x-api-key"), Some("ben"));
    for_ben.respond(200, FRESH, "ben");

    for (client, page) in [(first, "anna"), (anna, "anna"), (ben, "ben"), (ben_again, "ben")] {
        assert_eq!(client.reply().text(), page);
    }
    assert!(proxy.target.is_left_alone());
}

#[test]
fn stale_entry_of_other_api_key_is_not_used() {
    let proxy = CachingProxy::start();
    proxy.miss("GET /", ANNA, STALE, "anna");

    let client = proxy.send("GET /", BEN);
    let pending = proxy.target.next();
    assert_eq!(pending.field("if-none-match"), None);
    pending.respond(503, "", "busy");

    assert_eq!(client.reply().text(), "busy");
}

#[test]
fn purge_removes_entries_of_all_api_keys() {
    let proxy = CachingProxy::start();
    for headers in [ANNA, BEN] {
        proxy.miss("GET /", headers, FRESH, "old");
    }

    proxy.store.apply(&[purge(PurgeScope::All)], proxy.inner.clock.now());

    for headers in [ANNA, BEN] {
        assert_eq!(proxy.miss("GET /", headers, FRESH, "new").text(), "new");
    }
}
