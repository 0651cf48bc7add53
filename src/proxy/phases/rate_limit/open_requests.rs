//! Counts the open requests of each client, for limits with `inFlight`.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex};

use tradewind_model::lock::Locked;
use tradewind_model::rule::rate_limit::BucketId;

/// The counts are split into shards, so that threads rarely wait for each other.
const SHARDS: usize = 16;

/// Only clients with an open request have an entry, so `--max-requests` bounds the size.
type Shard = Mutex<HashMap<BucketId, u32>>;

#[derive(Debug, Default)]
pub(super) struct OpenRequests([Arc<Shard>; SHARDS]);

/// Counts one request until it is dropped.
pub(super) struct Permit {
    shard: Arc<Shard>,
    client: BucketId,
}

impl OpenRequests {
    /// Counts a request of the client, unless it has `most` already.
    pub(super) fn open(&self, client: BucketId, most: u32) -> Option<Permit> {
        let shard = self.shard(client);
        let mut counts = shard.locked();
        let count = counts.entry(client).or_default();

        (*count < most).then(|| {
            *count += 1;
            Permit { shard: shard.clone(), client }
        })
    }

    pub(super) fn count(&self, client: BucketId) -> u32 {
        self.shard(client).locked().get(&client).copied().unwrap_or(0)
    }

    fn shard(&self, client: BucketId) -> &Arc<Shard> {
        &self.0[usize::from(client.0[0]) % SHARDS]
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.shard.locked().entry(self.client) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_is_forgotten_with_its_last_request() {
        let (open, client) = (OpenRequests::default(), BucketId([7; 16]));

        let permits = [(); 3].map(|()| open.open(client, 2));

        assert!(matches!(permits, [Some(_), Some(_), None]));
        drop(permits);
        assert!(open.shard(client).locked().is_empty());
    }
}
