//! Purges, writes and sweeps, including during fetches.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use tradewind_model::ids::NodeId;
use tradewind_model::protocol::purge::{Purge, PurgeScope};
use tradewind_model::rule::HostPattern;

use super::*;
use crate::cache::policy::tags::Tags;
use crate::cache::store::purging::{MAX_RETAINED_BYTES, MAX_TABLE_BYTES};

fn tag(name: &str) -> Purge {
    let scope = PurgeScope::Tag(name.to_owned());
    Purge { hosts: Vec::new(), scope, soft: false, author: String::new(), rule_prefixes: vec![] }
}

fn tagged(name: &str) -> Page {
    page(&format!("/{name}")).with("cache-tag", name)
}

#[test]
fn purge_applies_immediately_and_survives_sweep() {
    let store = CacheStore::default();
    let pages = ["hard", "soft", "other"].map(tagged);
    for page in &pages {
        page.fetch(&store).unwrap();
    }

    store.apply(&[tag("hard"), Purge { soft: true, ..tag("soft") }], at(5));
    let states = || pages.each_ref().map(|page| page.freshness(&store));
    assert_eq!(states(), [None, Some(false), Some(true)]);

    store.sweep();
    store.apply(&[tag("unknown")], at(6));
    store.sweep();
    assert_eq!(states(), [None, Some(false), Some(true)]);
    assert_eq!((store.statistics().entries, store.statistics().purges), (2, 3));
    assert_eq!(store.unswept(), None);

    for page in &pages {
        page.fetch(&store).unwrap();
    }
    assert_eq!(states(), [Some(true); 3]);
}

#[test]
fn purge_applies_to_in_flight_fetches() {
    let store = CacheStore::default();
    let pages = ["hard", "soft", "other"].map(tagged);
    let tickets = pages.each_ref().map(|page| page.begin(&store));
    store.apply(&[tag("hard"), Purge { soft: true, ..tag("soft") }], at(5));
    store.sweep();
    for ((page, ticket), expected) in
        pages.iter().zip(&tickets).zip([None, Some(false), Some(true)])
    {
        let is_purged = store.is_purged(ticket, &page.terms(at(0)).tags, None);
        assert_eq!(is_purged, expected != Some(true), "{}", page.path);
        assert_eq!(page.finish(&store, ticket).is_ok(), expected.is_some(), "{}", page.path);
        assert_eq!(page.freshness(&store), expected, "{}", page.path);
    }
}

#[test]
fn revalidation_does_not_restore_purged_body() {
    let store = CacheStore::default();
    let old = tagged("a").fetch(&store).unwrap();
    store.apply(&[tag("a")], at(1));
    store.sweep();
    let untagged = page("/a");
    let (headers, terms) = (untagged.response.clone(), untagged.terms(at(2)));
    let renewed = store.refresh(&untagged.begin(&store), &old, headers, terms, None);
    assert_eq!(renewed.err(), Some(Unstored::Purged));
}

#[test]
fn clearing_cache_drops_entries_and_in_flight_fetches() {
    let store = CacheStore::default();
    page("/a").fetch(&store).unwrap();
    let ticket = page("/b").begin(&store);
    store.empty();
    assert!(!page("/a").is_stored(&store) && store.is_purged(&ticket, &Tags::default(), None));
    assert_eq!(page("/b").finish(&store, &ticket).err(), Some(Unstored::Purged));
    store.sweep();
    assert_eq!((store.statistics().bytes, store.statistics().emptied), (0, 1));
    page("/a").fetch(&store).unwrap();
    assert!(page("/a").is_stored(&store));
}

#[test]
fn revoking_parent_cache_drops_its_entries_even_if_revalidated() {
    let store = CacheStore::default();
    let [revoked, other] = ["p1", "p2"].map(|name| NodeId::parse(name).unwrap());
    for (page, parent) in [(page("/a"), &revoked), (page("/b"), &other)] {
        let new = NewEntry { parent: Some(parent.clone()), ..page.new_entry(&store).unwrap() };
        let ticket = page.begin(&store);
        let entry = store.insert(&ticket, page.key(), new, |_| true).unwrap();
        let terms = page.terms(at(1));
        store.refresh(&ticket, &entry, page.response, terms, Some(other.clone())).unwrap();
    }
    store.drop_delivered_by(&revoked);
    assert!(!page("/a").is_stored(&store) && page("/b").is_stored(&store));
}

#[test]
fn invalidation_drops_all_variants_of_one_url() {
    let store = CacheStore::default();
    let pages = [page("/a").variant(0), page("/a").variant(1), page("/b")];
    for page in &pages {
        page.fetch(&store).unwrap();
    }
    let running = pages[0].begin(&store);

    store.invalidate(HOST, "/a", None);
    store.invalidate(HOST, "/b", Some("other"));

    assert!(!pages[0].is_stored(&store), "first variant");
    assert!(!pages[1].is_stored(&store), "second variant");
    assert!(pages[2].is_stored(&store), "the query string differs");
    assert_eq!(pages[0].finish(&store, &running).err(), Some(Unstored::Purged));
    assert!(!running.follows_write() && pages[0].begin(&store).follows_write());

    pages[0].fetch(&store).unwrap();
    assert!(pages[0].is_stored(&store) && !pages[0].begin(&store).follows_write());
}

#[test]
fn old_entries_are_stale_only_while_node_is_isolated() {
    let store = CacheStore::default();
    page("/a").fetch(&store).unwrap();
    let is_fresh = |now| page("/a").find_at(&store, now).unwrap().freshness.is_fresh(now);
    store.set_alone(true);
    assert!(is_fresh(at(60)) && !is_fresh(at(61)));
    store.set_alone(false);
    assert!(is_fresh(at(61)));
}

#[test]
fn continuous_purges_do_not_grow_memory() {
    let store = CacheStore::default();
    page("/kept").fetch(&store).unwrap();
    let mut sizes = Vec::new();
    for second in 100..160 {
        for number in 100..200 {
            let name = format!("{second}-{number}");
            tagged(&name).fetch(&store).unwrap();
            store.apply(&[tag(&name)], at(second));
        }
        sizes.push((store.statistics().bytes, store.unswept().unwrap()));
        store.sweep();
    }
    assert!(sizes.iter().all(|size| *size == sizes[0]), "{sizes:?}");
    assert!(page("/kept").is_stored(&store));
    assert_eq!((store.statistics().entries, store.statistics().emptied), (1, 0));
}

#[test]
fn purge_table_stays_bounded_when_fetch_or_sweep_stalls() {
    let store = CacheStore::default();
    page("/kept").fetch(&store).unwrap();
    let endless = page("/a").begin(&store);
    let large = |number: usize| [tag(&format!("{number}{}", "x".repeat(1 << 20)))];
    for number in 0..40 {
        store.apply(&large(number), at(0));
        store.sweep();
        assert!(store.unswept().unwrap_or(0) <= MAX_RETAINED_BYTES);
    }
    assert_eq!(page("/a").finish(&store, &endless).err(), Some(Unstored::Purged));
    assert!(page("/kept").is_stored(&store));
    for number in 0..40 {
        store.apply(&large(number), at(0));
        assert!(store.unswept().unwrap() <= MAX_TABLE_BYTES);
    }
    assert!(!page("/kept").is_stored(&store));
}

#[test]
fn purge_table_overflow_spares_other_hosts_and_rules() {
    let of_host = Purge { hosts: vec![HostPattern::Exact("other.example".to_owned())], ..tag("") };
    let of_rules = Purge { rule_prefixes: vec!["other-".to_owned()], ..tag("") };
    for limited in [of_host, of_rules] {
        let store = CacheStore::default();
        tagged("kept").fetch(&store).unwrap();
        tagged("purged").fetch(&store).unwrap();
        store.apply(&[tag("purged")], at(0));
        for number in 0..40 {
            let scope = PurgeScope::Tag(format!("{number}{}", "x".repeat(1 << 20)));
            store.apply(&[Purge { scope, ..limited.clone() }], at(0));
            assert!(store.unswept().unwrap() <= MAX_TABLE_BYTES);
        }
        assert!(tagged("kept").is_stored(&store));
        assert!(!tagged("purged").is_stored(&store));
    }
}

#[test]
fn concurrent_readers_never_see_purged_entry() {
    const PURGES: usize = 2_000;
    let store = CacheStore::default();
    // The target's version is the length of the body.
    let (published, purged) = (AtomicUsize::new(0), AtomicUsize::new(0));

    let serve = || {
        while purged.load(SeqCst) < PURGES {
            let oldest = purged.load(SeqCst);
            if let Some(found) = tagged("a").find_at(&store, at(0)) {
                assert!(found.entry.body().len() >= oldest);
                continue;
            }
            let ticket = tagged("a").begin(&store);
            let response = Page { length: published.load(SeqCst), ..tagged("a") };
            std::thread::yield_now();
            _ = response.finish(&store, &ticket);
        }
    };

    std::thread::scope(|threads| {
        threads.spawn(serve);
        threads.spawn(serve);
        for version in 1..=PURGES {
            published.store(version, SeqCst);
            store.apply(&[tag("a")], at(0));
            purged.store(version, SeqCst);
            store.sweep();
        }
    });
}
