//! Large responses, which are stored in slices.

use std::io::Write;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::json;
use tradewind_model::protocol::purge::PurgeScope;

use super::fetches::purge;
use super::scripted::{CachingProxy, PendingRequest, Reply, Target};
use crate::cache::store::CacheStore;
use crate::tests::test_proxy::Setup;

const MIB: usize = 1 << 20;
const LENGTH: usize = 3 * MIB + 500;

/// What a file server has, and the ranges that it was asked for.
#[derive(Default)]
struct File {
    version: u8,
    length: usize,
    /// A request that begins here gets a 503, unless it asks for all the rest.
    fails_at: Option<usize>,
    ranges: Vec<Range<usize>>,
    /// Its ETag is weak, all versions have one date, and ranges are not announced.
    is_weak: bool,
    /// A request that begins here or later gets the whole file.
    ignores_ranges_from: Option<usize>,
}

/// The bytes show their version and their offset. A user has a private version.
fn content(version: u8, bytes: Range<usize>) -> Vec<u8> {
    let cycle: Vec<u8> = (bytes.start..).take(251).map(|at| (at % 251) as u8 ^ version).collect();
    cycle.repeat(bytes.len() / 251 + 1)[..bytes.len()].to_vec()
}

const PRIVATE: u8 = 255;

fn answer(mut pending: PendingRequest, file: &Mutex<File>) {
    let range: Option<Range<usize>> = pending.field("range").and_then(|text| {
        let (first, last) = text.strip_prefix("bytes=")?.split_once('-')?;
        Some(first.parse().ok()?..last.parse::<usize>().ok()? + 1)
    });
    let ignored_from = file.lock().unwrap().ignores_ranges_from;
    let range = range.filter(|it| ignored_from.is_none_or(|first| it.start < first));
    let (version, length) = {
        let mut file = file.lock().unwrap();
        file.ranges.extend(range.clone());
        if range.as_ref().is_some_and(|it| Some(it.start) == file.fails_at && it.end < file.length)
        {
            return pending.respond(503, "", "busy");
        }
        (pending.field("authorization").map_or(file.version, |_| PRIVATE), file.length)
    };
    // Each API key has its own content, although the validator is the same.
    let key: u8 = pending.field("x-api-key").map_or(0, |key| key.parse().unwrap());
    let status = range.as_ref().map_or("200 OK".to_owned(), |it| {
        format!("206 Part\r\ncontent-range: bytes {}-{}/{length}", it.start, it.end - 1)
    });
    let body = content(version ^ key, range.unwrap_or(0..length));
    let validator = if file.lock().unwrap().is_weak {
        "last-modified: Mon, 01 Sep 2025 10:00:00 GMT\r\netag: W/"
    } else {
        "accept-ranges: bytes\r\netag: "
    };
    let date = httpdate::fmt_http_date(std::time::SystemTime::now());
    let fields =
        format!("date: {date}\r\nconnection: close\r\ncache-control: max-age=600\r\n{validator}");
    let head = format!(
        "HTTP/1.1 {status}\r\n{fields}\"{version}\"\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    // The proxy may want only the head.
    let _ = pending.stream.write_all(&[head.into_bytes(), body].concat());
}

/// A cache of 16 MiB, whose largest entry has 2 MiB.
fn start(length: usize) -> (CachingProxy, Arc<Mutex<File>>) {
    let setup = Setup { cache_store: Arc::new(CacheStore::new(16 << 20)), ..Setup::default() };
    let mut proxy = CachingProxy::set_up(&json!({}), setup);
    let file = Arc::new(Mutex::new(File { length, ..File::default() }));
    let (target, shared) = (std::mem::replace(&mut proxy.target, Target::start()), file.clone());
    std::thread::spawn(move || {
        for pending in target.requests {
            let file = shared.clone();
            std::thread::spawn(move || answer(pending, &file));
        }
    });
    (proxy, file)
}

fn get(proxy: &CachingProxy, bytes: &Range<usize>, headers: &str) -> Reply {
    proxy
        .send("GET /", &format!("range: bytes={}-{}\r\n{headers}", bytes.start, bytes.end - 1))
        .reply()
}

#[test]
fn range_request_fetches_only_missing_slices() {
    let (proxy, file) = start(LENGTH);
    let fetched = || file.lock().unwrap().ranges.len();
    for (bytes, slices) in
        [(LENGTH - 9..LENGTH, 1), (MIB - 5..MIB + 5, 3), (7..MIB + 99, 3), (0..LENGTH, 4)]
    {
        assert!(get(&proxy, &bytes, "").body == content(0, bytes.clone()), "{bytes:?}");
        proxy.await_in_flight(0);
        assert_eq!(fetched(), slices, "{bytes:?}");
    }
    assert!(proxy.hit("GET /", "").body == content(0, 0..LENGTH));
    assert_eq!(proxy.hit("HEAD /", "").field("content-length"), Some(&*LENGTH.to_string()));
    assert_eq!(proxy.hit("GET /", "if-none-match: \"0\"\r\n").status(), 304);
    assert_eq!((get(&proxy, &(LENGTH..LENGTH + 1), "").status(), fetched()), (416, 4));
    proxy.store.apply(&[purge(PurgeScope::All)], proxy.inner.clock.now());
    proxy.store.sweep();
    assert_eq!(proxy.store.statistics().entries, 0);
}

#[test]
fn slices_are_not_shared_between_api_keys() {
    let (proxy, _file) = start(LENGTH);

    for bytes in [MIB - 5..MIB + 5, 0..LENGTH] {
        for (headers, key) in [("x-api-key: 1\r\n", 1), ("x-api-key: 2\r\n", 2), ("", 0)] {
            assert!(get(&proxy, &bytes, headers).body == content(key, bytes.clone()), "{key}");
        }
    }
}

#[test]
fn file_larger_than_half_of_cache_is_not_stored() {
    let ((proxy, file), bytes) = (start(8 * MIB + 1), 5 * MIB..5 * MIB + 9);
    assert_eq!(get(&proxy, &bytes, "").body, content(0, bytes.clone()));
    assert_eq!(
        (&file.lock().unwrap().ranges[..], proxy.store.statistics().entries),
        (&[bytes][..], 0)
    );
}

#[test]
#[ignore = "slow"]
fn sliced_response_never_mixes_or_leaks_versions() {
    for seed in 0..12 {
        let ((proxy, file), mut rng) = (start(LENGTH), ChaCha8Rng::seed_from_u64(seed));
        file.lock().unwrap().is_weak = seed % 2 == 1;
        let (mut oldest, mut newest) = (0, 0);

        for step in 0..12 {
            if rng.random_ratio(1, 4) {
                newest += 1;
                file.lock().unwrap().version = newest;
                if rng.random() {
                    proxy.store.apply(&[purge(PurgeScope::All)], proxy.inner.clock.now());
                    oldest = newest;
                }
            }

            let (start, is_user) = (rng.random_range(0..LENGTH), rng.random_ratio(1, 5));
            let bytes = start..rng.random_range(start + 1..=LENGTH);
            let reply =
                get(&proxy, &bytes, if is_user { "authorization: Bearer anna\r\n" } else { "" });

            let version: u8 =
                reply.field("etag").unwrap().trim_matches(['W', '/', '"']).parse().unwrap();
            let allowed = if is_user { PRIVATE..=PRIVATE } else { oldest..=newest };
            assert!(allowed.contains(&version), "seed {seed}, step {step}: version {version}");
            assert!(
                content(version, bytes.clone()).starts_with(&reply.body),
                "seed {seed}, step {step}"
            );
            assert!(
                reply.body.len() == bytes.len() || version < newest,
                "seed {seed}, step {step}"
            );
        }
    }
}

#[test]
fn first_download_caches_all_slices() {
    let (proxy, file) = start(LENGTH);
    for reply in [proxy.send("GET /", "").reply(), proxy.hit("GET /", "")] {
        assert!(reply.body == content(0, 0..LENGTH));
    }
    assert!(file.lock().unwrap().ranges.is_empty());
}

#[test]
fn download_completes_when_slices_change_or_fail() {
    for (version, fails_at, headers) in
        [(1, None, ""), (0, Some(2 * MIB), ""), (0, None, "cookie: a=1\r\n")]
    {
        let (proxy, file) = start(LENGTH);
        get(&proxy, &(0..9), "");
        proxy.await_in_flight(0);
        *file.lock().unwrap() = File { version, fails_at, length: LENGTH, ..File::default() };
        assert!(
            proxy.send("GET /", headers).reply().body == content(version, 0..LENGTH),
            "{fails_at:?} {headers}"
        );
        assert!(fails_at.is_some() || file.lock().unwrap().ranges.len() == 1);
    }
}

#[test]
fn large_file_with_weak_etag_is_cached() {
    let (proxy, file) = start(LENGTH);
    file.lock().unwrap().is_weak = true;
    assert!(get(&proxy, &(1..LENGTH), "").body == content(0, 1..LENGTH));
    proxy.await_in_flight(0);
    assert!(proxy.hit("GET /", "").body == content(0, 0..LENGTH));
}

#[test]
fn download_completes_when_target_ignores_ranges() {
    let (proxy, file) = start(LENGTH);
    *file.lock().unwrap() =
        File { length: LENGTH, is_weak: true, ignores_ranges_from: Some(0), ..File::default() };
    let part = get(&proxy, &(MIB..MIB + 9), "");
    assert!(part.body == content(0, if part.status() == 206 { MIB..MIB + 9 } else { 0..LENGTH }));
    assert!(proxy.send("GET /", "").reply().body == content(0, 0..LENGTH));
}

#[test]
fn download_completes_when_target_ignores_later_ranges() {
    let (proxy, file) = start(LENGTH);
    file.lock().unwrap().ignores_ranges_from = Some(2 * MIB);
    get(&proxy, &(0..9), "");
    proxy.await_in_flight(0);
    assert!(proxy.send("GET /", "").reply().body == content(0, 0..LENGTH));
}
