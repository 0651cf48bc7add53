//! The tasks that look after the cache's store: one sweeps it after purges, and one shrinks it while
//! the node is short of memory.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tradewind_platform::ticks;
use tradewind_proxy::cache::store::CacheStore;
use tradewind_telemetry::clock::Clock;

use super::cache_pressure::CachePressure;
use super::limits::resident;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The poll interval while the cache is empty.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest pause between sweeps. Purged entries are unusable at once, so a sweep only frees memory.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a sweep, as a multiple of the sweep's duration. This limits sweeping to 2 % of a
/// core.
const PAUSE_FACTOR: u32 = 50;
/// A sweep starts without a pause once the purges that wait for it take this many bytes.
const URGENT_BYTES: usize = 4 << 20;

/// Sweeps and shrinks the cache until the last request has ended. `memory_limit` is the limit of
/// the whole process.
pub(crate) async fn run(
    store: Arc<CacheStore>,
    memory_limit: Option<u64>,
    clock: Clock,
    mut last_served: watch::Receiver<()>,
) {
    let watched_limit = if store.is_enabled() { memory_limit } else { None };
    let shrinking = async {
        if let Some(limit) = watched_limit {
            shrink(&store, limit, clock).await;
        }
    };

    tokio::select! {
        _ = async { tokio::join!(sweep(&store), shrinking) } => {}
        _ = last_served.changed() => {}
    }
}

async fn pause(store: &CacheStore) {
    ticks::sleep(if store.statistics().bytes == 0 { IDLE_INTERVAL } else { POLL_INTERVAL }).await;
}

async fn sweep(store: &Arc<CacheStore>) {
    let mut due = Instant::now();
    loop {
        pause(store).await;
        let began = Instant::now();
        if store.unswept().is_some_and(|size| size > URGENT_BYTES || began >= due) {
            in_background(store, CacheStore::sweep).await;
            due = Instant::now() + MIN_PAUSE.max(began.elapsed() * PAUSE_FACTOR);
        }
    }
}

async fn shrink(store: &Arc<CacheStore>, limit: u64, clock: Clock) {
    let configured = store.statistics().limit;
    let mut pressure = CachePressure::default();

    loop {
        pause(store).await;
        let before = store.statistics();
        // Skip an empty cache at its full limit, because there is nothing to shrink or to restore.
        if before.bytes == 0 && before.limit == configured {
            continue;
        }

        let Some(used) = resident() else { continue };
        let allowed = pressure.update(used, before.bytes, limit, clock.now()).min(configured);
        if allowed == before.limit {
            continue;
        }

        if before.limit == configured {
            tracing::warn!(
                used,
                limit,
                allowed,
                "shrinking the cache because memory is low; raise --max-memory or lower \
                 --cache-memory"
            );
        } else if allowed == configured {
            tracing::info!(used, limit, "restored the cache limit to --cache-memory");
        }
        in_background(store, move |store| store.restrict(allowed)).await;
    }
}

/// Runs slow work on a blocking thread, so that it does not delay the control tasks.
async fn in_background(store: &Arc<CacheStore>, work: impl FnOnce(&CacheStore) + Send + 'static) {
    let store = store.clone();
    // The task fails only if the runtime is shutting down.
    let _ = tokio::task::spawn_blocking(move || work(&store)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn purges_are_swept_until_shutdown() {
        let store = Arc::new(CacheStore::default());
        let (served, last_served) = watch::channel(());
        let task = tokio::spawn(run(store.clone(), None, Clock::new(), last_served));
        for _ in 0..3 {
            store.empty();
            assert!(store.unswept().is_some());
            let swept = async {
                while store.unswept().is_some() {
                    ticks::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::time::timeout(5 * MIN_PAUSE, swept).await.unwrap();
        }
        drop(served);
        task.await.unwrap();
    }
}
