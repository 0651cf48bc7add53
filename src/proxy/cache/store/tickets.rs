//! Records the purge state at the start of a fetch, so that a purge during the fetch also covers
//! its response.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::urls::UrlVersion;
use crate::cache::policy::resource::Resource;
use crate::cache::policy::stamps::Stamp;
use crate::sharded::Sharded;

/// The state of purges and writes at the start of a fetch or revalidation. It shows later whether
/// the response has been invalidated meanwhile.
pub(crate) struct FetchTicket {
    pub(super) resource: Arc<Resource>,
    pub(super) version: UrlVersion,
    pub(super) follows_write: bool,
    pub(super) running: RunningFetch,
}

/// The number of running fetches, by the position in the sequence of purges at which they began.
#[derive(Default)]
pub(super) struct RunningFetches(Sharded<BTreeMap<Stamp, usize>>);

/// Keeps a fetch registered in `RunningFetches` until it is dropped.
pub(super) struct RunningFetch {
    stamp: Stamp,
    shard: u8,
    all: Arc<RunningFetches>,
}

impl FetchTicket {
    /// The number of purge batches that the node had applied when the fetch began.
    pub(crate) fn stamp(&self) -> Stamp {
        self.running.stamp
    }

    /// Whether an unsafe request, such as a POST, had invalidated the URL at this node before the
    /// fetch. A parent cache then has to revalidate its own entry.
    pub(crate) fn follows_write(&self) -> bool {
        self.follows_write
    }
}

impl RunningFetches {
    pub(super) fn begin(self: &Arc<Self>, stamp: Stamp) -> RunningFetch {
        let shard = rand::random();
        *self.0.lock(shard).entry(stamp).or_default() += 1;
        RunningFetch { stamp, shard, all: self.clone() }
    }

    /// The stamp of the oldest running fetch.
    pub(super) fn oldest(&self) -> Option<Stamp> {
        self.0.each().filter_map(|counts| counts.keys().next().copied()).min()
    }
}

impl Drop for RunningFetch {
    fn drop(&mut self) {
        let mut counts = self.all.0.lock(self.shard);
        if let Some(count) = counts.get_mut(&self.stamp) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.stamp);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_oldest_running_fetch_across_shards() {
        let all = Arc::<RunningFetches>::default();
        let running: Vec<_> = (0..200).map(|number| all.begin(Stamp(number / 2))).collect();
        for fetch in running {
            assert_eq!(all.oldest(), Some(fetch.stamp));
        }
        assert_eq!(all.oldest(), None);
    }
}
