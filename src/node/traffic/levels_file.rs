//! Keeps the fill levels of rate limit buckets across restarts, in a file in the data directory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tradewind_control::messages::stream::usage_proto;
use tradewind_platform::storage::private_file;
use tradewind_proxy::phases::rate_limit::limiter::RateLimiter;
use tradewind_telemetry::clock::Clock;

/// The file that stores how full a node's rate limit buckets are.
pub(crate) struct LevelsFile {
    path: PathBuf,
    limiter: Arc<RateLimiter>,
    clock: Clock,
    /// Held while the file is written.
    writing: Arc<Mutex<()>>,
    /// Set while the data directory belongs to the next process.
    is_closed: AtomicBool,
}

impl LevelsFile {
    /// Restores the saved levels. A file that cannot be read does not keep the node from starting.
    pub(super) fn open(data: &Path, limiter: Arc<RateLimiter>, clock: Clock) -> LevelsFile {
        let path = data.join(FILE);
        let read = std::fs::read(&path)
            .and_then(|bytes| usage_proto::decode_levels(&bytes).map_err(io::Error::other));
        match read {
            Ok((levels, saved)) => {
                let age = Duration::from_millis(clock.wall().0.saturating_sub(saved.0));
                limiter.restore(&levels, age, clock.now());
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(
                path = %path.display(), %error,
                "failed to read the saved rate limit state; the file will be replaced"
            ),
        }

        LevelsFile { path, limiter, clock, writing: Arc::default(), is_closed: false.into() }
    }

    /// Saves the levels for the next process, and stops writing the file.
    pub(crate) async fn close(&self) {
        let was_closed = self.is_closed.swap(true, Relaxed);
        if !was_closed {
            // A disk that hangs must not hold up a hot restart or a shutdown.
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.save()).await;
        }
    }

    /// Resumes saving after a hot restart has failed.
    pub(crate) fn reopen(&self) {
        self.is_closed.store(false, Relaxed);
    }

    async fn save(&self) {
        let writing = self.writing.clone().lock_owned().await;

        let path = self.path.clone();
        let limiter = self.limiter.clone();
        let clock = self.clock;
        let write = move || {
            let _writing = writing;
            write_levels(&path, &limiter, clock);
        };

        // The task fails only while the runtime shuts down.
        let _ = tokio::task::spawn_blocking(write).await;
    }
}

/// Saves the levels until the node ends, so that a crash loses only the last interval.
pub(crate) async fn save_regularly(file: Arc<LevelsFile>, mut ended: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(SAVE_INTERVAL) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
        if !file.is_closed.load(Relaxed) {
            file.save().await;
        }
    }
}

/// Writes the current levels to `path`, or removes the file if there are none.
fn write_levels(path: &Path, limiter: &RateLimiter, clock: Clock) {
    let levels = limiter.levels(clock.now());
    let written = if levels.is_empty() {
        std::fs::remove_file(path)
    } else {
        private_file::replace(path, &usage_proto::encode_levels(&levels, clock.wall()))
    };

    if let Err(error) = written
        && error.kind() != io::ErrorKind::NotFound
    {
        let path = path.display();
        tracing::warn!(%path, %error, "failed to save the rate limit state");
    }
}

const FILE: &str = "rate-limits";
/// How often the levels are saved. The file has at most 6 MB, and exists only while some bucket
/// takes long to refill.
const SAVE_INTERVAL: Duration = Duration::from_secs(30);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use tradewind_model::moment::WallTime;
    use tradewind_model::rule::rate_limit::{BucketId, BucketLevel, RateLimit};

    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    fn level(id: u8, remaining: Duration) -> BucketLevel {
        let limit = RateLimit { count: 60, window: HOUR, burst: 60 };
        BucketLevel { bucket: BucketId([id; 16]), limit, is_shared: false, remaining }
    }

    fn restored(data: &Path) -> Vec<BucketLevel> {
        let file = LevelsFile::open(data, Arc::default(), Clock::new());
        file.limiter.levels(file.clock.now())
    }

    #[test]
    fn rate_limit_buckets_refill_while_node_is_down() {
        let data = tempfile::tempdir().unwrap();
        let half_an_hour_ago = WallTime(Clock::new().wall().0 - 1_800_000);
        let saved =
            usage_proto::encode_levels(&[level(1, HOUR), level(2, HOUR / 4)], half_an_hour_ago);
        std::fs::write(data.path().join(FILE), saved).unwrap();
        let [BucketLevel { remaining, .. }] = restored(data.path())[..] else {
            panic!("one is left")
        };
        assert!((HOUR / 3..=HOUR / 2).contains(&remaining), "{remaining:?}");
    }

    #[tokio::test]
    async fn corrupt_rate_limit_file_is_replaced_on_first_close() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(FILE), b"\xff\xff").unwrap();
        let file = LevelsFile::open(data.path(), Arc::default(), Clock::new());
        file.limiter.restore(&[level(1, HOUR)], Duration::ZERO, file.clock.now());
        file.close().await;
        file.limiter.restore(&[level(2, HOUR)], Duration::ZERO, file.clock.now());
        file.close().await;
        assert_eq!(restored(data.path()).len(), 1);
    }
}
