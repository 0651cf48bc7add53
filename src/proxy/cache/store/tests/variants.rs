//! The entries of one key, their codings, and the marks of keys without entries.

use tradewind_rules::filters::Coding;

use super::*;
use crate::cache::store::contents::MAX_VARIANTS;

#[test]
fn variant_limit_evicts_unused_variants_first() {
    let store = CacheStore::default();
    let variant = |number| page("/a").variant(number);
    variant(0).fetch(&store).unwrap();
    assert!(variant(0).is_stored(&store));
    for number in 1..100 {
        variant(number).fetch(&store).unwrap();
        assert_eq!(store.entries_of(&variant(0).key()).len(), MAX_VARIANTS.min(number + 1));
    }
    let stored: Vec<usize> = (0..100).filter(|it| variant(*it).is_stored(&store)).collect();
    assert_eq!(stored, [0].into_iter().chain(69..100).collect::<Vec<_>>());
    let miss = |page: Page| store.peek(&page.key(), &page.request(), at(0), |_| true);
    assert!(matches!(miss(variant(1)), CacheLookup::VaryMiss));
    assert!(matches!(miss(page("/b")), CacheLookup::UriMiss));
}

#[test]
fn different_target_sets_get_separate_cache_entries() {
    let store = CacheStore::default();
    let (stable, canary) = (page("/a"), Page { port: 81, length: 7, ..page("/a") });
    stable.fetch(&store).unwrap();
    assert!(!canary.is_stored(&store));
    for page in [&canary, &stable, &canary, &stable] {
        page.fetch(&store).unwrap();
    }
    assert_eq!(store.statistics().entries, 2);
    let length = |page: &Page| page.find_at(&store, at(0)).unwrap().entry.body().len();
    assert_eq!([length(&stable), length(&canary)], [100, 7]);
}

#[test]
fn authorised_request_only_hits_shareable_entries() {
    let store = CacheStore::default();
    let mut authorized = page("/a");
    authorized.request.insert("authorization", "x".parse().unwrap());
    page("/a").fetch(&store).unwrap();
    assert!(!authorized.is_stored(&store));
    page("/a").with("cache-control", "s-maxage=60").fetch(&store).unwrap();
    assert!(authorized.is_stored(&store));
}

#[tokio::test]
async fn cached_body_is_compressed_once_and_survives_revalidation() {
    let store = CacheStore::default();
    let page = page("/a");
    let entry = page.fetch(&store).unwrap();
    let plain = store.statistics().bytes;
    assert_eq!(store.code_once(&entry, Coding::Gzip, async { None }).await, None);
    let slow = async {
        tokio::task::yield_now().await;
        Some(vec![1; 5_000])
    };
    let (first, second) = tokio::join!(
        store.code_once(&entry, Coding::Gzip, slow),
        store.code_once(&entry, Coding::Gzip, async { Some(vec![2; 9]) }),
    );
    assert_eq!([first.unwrap().len(), second.unwrap().len()], [5_000, 5_000]);
    let coded = store.statistics().bytes;
    assert!(coded >= plain + 5_000);

    let (headers, terms) = (page.response.clone(), page.terms(at(2_000)));
    let renewed = store.refresh(&page.begin(&store), &entry, headers, terms, None).unwrap();
    drop(entry);
    assert!(renewed.coded(Coding::Gzip).is_some() && renewed.coded(Coding::Zstd).is_none());
    assert!(page.find_at(&store, at(2_001)).unwrap().freshness.is_fresh(at(2_001)));
    assert_eq!((store.statistics().entries, store.statistics().bytes), (1, coded));
    store.remove(&renewed);
    drop(renewed);
    assert_eq!((store.statistics().entries, store.statistics().bytes), (0, 0));
}

#[test]
fn uncacheable_marker_applies_per_credential_type_for_two_minutes() {
    let store = CacheStore::default();
    let key = page("/a").key();
    let marked = |credentials, second| store.is_unstorable(&key, credentials, at(second));
    store.mark_unstorable(key, Credentials::Cookie, Unstored::Credentials, at(0));
    store.mark_unstorable(key, Credentials::None, Unstored::RequestNoStore, at(1));
    assert_eq!(marked(Credentials::Authenticated, 119), Some(Unstored::Credentials));
    assert_eq!(marked(Credentials::Cookie, 120), None);
    assert_eq!(marked(Credentials::None, 1), None, "one client does not mark a key for all");
    assert_eq!(store.last_unstored(&key), Some((Unstored::RequestNoStore, at(1))));

    store.mark_unstorable(key, Credentials::None, Unstored::Private, at(2));
    assert_eq!(marked(Credentials::None, 3), Some(Unstored::Private));
    page("/a").fetch(&store).unwrap();
    assert!(marked(Credentials::None, 3).is_none() && marked(Credentials::Cookie, 3).is_some());
    page("/a").with("cache-control", "s-maxage=60").fetch(&store).unwrap();
    assert_eq!(store.last_unstored(&key), None);
}
