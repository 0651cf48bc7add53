//! The limit of the memory, and which entries stay within it.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::*;

const MIB: u64 = 1 << 20;

fn sized(number: usize, length: usize) -> Page {
    Page { length, ..page(&format!("/{number:06}")) }
}

/// Requests a page; returns whether that was a hit.
fn serve(store: &CacheStore, page: &Page) -> bool {
    let is_hit = page.is_stored(store);
    if !is_hit {
        _ = page.fetch(store);
    }
    is_hit
}

/// The hit ratio of a warm cache whose memory is the size of a tenth of the objects, for requests
/// with a Zipf distribution of 0.9.
fn hit_ratio(objects: u32, length: usize, threads: u32) -> f64 {
    let probe = CacheStore::default();
    sized(0, length).fetch(&probe).unwrap();
    let store = CacheStore::new(probe.statistics().bytes * u64::from(objects / 10));
    let mut total = 0.0;
    let weights = (1..=objects).map(|rank| {
        total += f64::from(rank).powf(-0.9);
        total
    });
    let bounds: Vec<f64> = weights.collect();
    let requests = 4 * objects / threads;
    let run = |seed: u32| {
        let mut rng = ChaCha8Rng::seed_from_u64(seed.into());
        let hits = (0..requests).map(|_| {
            let drawn = rng.random::<f64>() * total;
            serve(&store, &sized(bounds.partition_point(|bound| *bound < drawn), length))
        });
        hits.map(u32::from).sum::<u32>()
    };
    let round = |first_seed: u32| {
        std::thread::scope(|scope| {
            let seeds = first_seed..first_seed + threads;
            let running: Vec<_> = seeds.map(|seed| scope.spawn(move || run(seed))).collect();
            running.into_iter().map(|thread| thread.join().unwrap()).sum::<u32>()
        })
    };
    round(0);
    f64::from(round(threads)) / f64::from(requests * threads)
}

#[test]
#[ignore = "nightly: needs an optimised build"]
fn nightly_cache_hit_ratio_reaches_66_percent_on_zipf_workload() {
    for (length, threads) in [(100 << 10, 2), (1 << 10, 1), (1 << 10, 8), (16 << 10, 8)] {
        let ratio = hit_ratio(100_000, length, threads);
        println!("{length} bytes, {threads} threads: {ratio:.4}");
        assert!(ratio >= 0.66, "{length} bytes, {threads} threads: {ratio}");
    }
}

#[test]
fn small_cache_has_better_hit_ratio_than_lru() {
    // LRU reaches 54 % with these numbers.
    let ratio = hit_ratio(5_000, 16 << 10, 4);
    assert!(ratio >= 0.57, "{ratio}");
}

#[test]
fn cache_fills_up_without_exceeding_memory_limit() {
    let store = CacheStore::new(8 * MIB);
    let mut fetched = 0;
    for number in 0.. {
        let length = [300, 5_000, 70_000, 1_000_000][number % 4] + number;
        sized(number, length).fetch(&store).unwrap();
        assert!(store.statistics().bytes <= 8 * MIB);
        fetched += length as u64;
        if fetched > 80 * MIB {
            break;
        }
    }
    let statistics = store.statistics();
    assert!(statistics.bytes > 6 * MIB && statistics.evictions > 0, "{statistics:?}");
    let largest = store.max_body();
    assert!(sized(0, largest).fetch(&store).is_ok());
    assert_eq!(sized(0, largest + 1).fetch(&store).err(), Some(Unstored::TooLarge));
}

#[test]
fn evicted_bodies_use_memory_until_readers_finish() {
    let store = CacheStore::new(8 * MIB);
    let fetch = |number| sized(number, 100_000).fetch(&store).map(|it| it.body().slice(..1));
    let held: Vec<_> = (0..800).filter_map(|number| fetch(number).ok()).collect();
    assert!((60..=83).contains(&held.len()), "{} bodies of 100 kB", held.len());
    assert!(store.statistics().evictions > 0 && store.statistics().bytes <= 8 * MIB);
    assert_eq!(fetch(800).err(), Some(Unstored::NoMemory));

    drop(held);
    assert!((0..800).all(|number| fetch(number).is_ok()));
    assert!(store.statistics().entries >= 65, "the room is back: {:?}", store.statistics());
}

#[test]
fn pending_fetches_cannot_evict_entire_cache() {
    let store = CacheStore::new(8 * MIB);
    for number in 0..500 {
        sized(number, 20_000).fetch(&store).unwrap();
    }
    let fetches: Vec<_> = (0..100).filter_map(|_| store.charge(100_000)).collect();
    assert!((55..=63).contains(&fetches.len()), "{}", fetches.len());
    let statistics = store.statistics();
    assert!(statistics.entries >= 80 && statistics.bytes <= 8 * MIB, "{statistics:?}");
}

#[test]
fn cache_shrinks_and_grows_with_its_memory_limit() {
    let store = CacheStore::new(8 * MIB);
    for allowed in [u64::MAX, 2 * MIB, 0, u64::MAX] {
        store.restrict(allowed);
        let limit = allowed.min(8 * MIB);
        assert!(store.statistics().bytes <= limit);
        for number in 0..500 {
            serve(&store, &sized(number, 20_000));
        }
        let statistics = store.statistics();
        assert_eq!(statistics.limit, limit);
        assert!((limit / 10 * 9..=limit).contains(&statistics.bytes), "{statistics:?}");
    }
    assert_eq!(page("/a").fetch(&CacheStore::new(0)).err(), Some(Unstored::NoMemory));
}

#[test]
fn flood_of_variants_does_not_evict_popular_entries() {
    let store = CacheStore::new(8 * MIB);
    // Running fetches have reduced the room, too.
    let _fetches = store.charge(2 << 20).unwrap();
    let popular: Vec<Page> = (0..100).map(|number| sized(number, 20_000)).collect();
    for page in popular.iter().chain(&popular) {
        serve(&store, page);
    }

    let tags: Vec<String> = (0..20).map(|number| format!("{number:0500}")).collect();
    let tags = tags.join(" ");
    for number in 0..1_500 {
        let page = sized(1_000 + number % 50, 20_000).with("surrogate-key", &tags);
        // Its keys are popular, but their other variants are not.
        serve(&store, &page.clone().variant(0));
        serve(&store, &page.variant(1 + number));
    }

    assert!(store.statistics().evictions > 1_000);
    assert!(popular.iter().all(|page| page.is_stored(&store)));
}

#[test]
fn bodies_of_unknown_length_use_at_most_half_of_cache() {
    let store = CacheStore::new(16 * MIB);
    let kept = sized(0, 1 << 20);
    kept.fetch(&store).unwrap();
    let begin = || {
        let mut charge = store.charge(16)?;
        charge.grow(1 << 20).then_some(charge)
    };
    let mut paused: Vec<_> = (0..40).filter_map(|_| begin()).collect();
    assert_eq!(paused.len(), 7);
    assert!(kept.is_stored(&store));
    assert!(sized(1, 1 << 20).fetch(&store).is_ok());

    // A body that is complete, or abandoned, makes room for the next one.
    let _complete = paused.pop().unwrap().into_body(vec![0; 1 << 20]);
    paused.pop();
    paused.extend((0..3).filter_map(|_| begin()));
    assert_eq!(paused.len(), 7);
}
