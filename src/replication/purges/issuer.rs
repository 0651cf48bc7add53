//! Turns purges into the signed batches of one log.
//!
//! A purge that finds the issuer idle becomes a batch at once; later ones wait for the next batch. So a
//! fleet verifies at most 20 signatures a second for each log, however many purges there are.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::key::{PrivateKey, Signature};
use tradewind_model::ledger::overrides::AuthorCertificate;
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_model::protocol::purge::{LogId, Purge};
use tradewind_model::protocol::purge_batch::{
    MAX_BATCH_BYTES, MAX_PURGES, PurgeBatch, content_hash,
};

use super::logs::PurgeLogs;

/// The shortest time between two batches.
pub(crate) const BATCH_INTERVAL: Duration = Duration::from_millis(50);
/// The limit on the size of queued purges, which is about a second of full batches.
pub(crate) const MAX_QUEUED_BYTES: usize = 8 << 20;
/// How long a log may be idle before the issuer starts a new one. Other processes forget an idle
/// log after `LOG_RETENTION`, and would then see a gap before its next batch.
const MAX_IDLE_TIME: Duration = Duration::from_hours(7 * 24);

/// Writes this process's purge log. `R` identifies a request that waits for its batch.
#[derive(Debug)]
pub struct Issuer<R> {
    salt: u64,
    /// The log, number and time of the last batch.
    last: Option<(LogId, u64, WallTime)>,
    next_at: Moment,
    queue: VecDeque<Queued<R>>,
    queued_bytes: usize,
}

/// The identity with which batches are signed.
#[derive(Clone, Copy, Debug)]
pub struct BatchSigner<'a> {
    /// The id of the fleet.
    pub cluster: ClusterId,
    /// The cluster key, or the key of a node.
    pub key: &'a PrivateKey,
    /// The author certificate of a node.
    pub certificate: Option<&'a AuthorCertificate>,
}

/// Identifies the batch that contains the last purge of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The log that contains the batch.
    pub log: LogId,
    /// The number of the batch.
    pub number: u64,
}

#[derive(Debug)]
struct Queued<R> {
    purge: Purge,
    is_awaited: bool,
    /// The request that this purge completes. Set only on the last purge of a request.
    request: Option<R>,
}

impl<R> Issuer<R> {
    /// Opens a new log. `salt` must be random: a log id that is used twice loses purges.
    pub fn new(salt: u64) -> Issuer<R> {
        Issuer { salt, last: None, next_at: Moment::START, queue: VecDeque::new(), queued_bytes: 0 }
    }

    /// Queues the purges of one request.
    ///
    /// # Errors
    /// Returns the request, and queues nothing, if it has no purge or if too many purges wait.
    pub fn submit(&mut self, purges: Vec<Purge>, is_awaited: bool, request: R) -> Result<(), R> {
        let bytes: usize = purges.iter().map(Purge::size).sum();
        if purges.is_empty() || self.queued_bytes + bytes > MAX_QUEUED_BYTES {
            return Err(request);
        }

        self.queued_bytes += bytes;
        let queued = purges.into_iter().map(|purge| Queued { purge, is_awaited, request: None });
        self.queue.extend(queued);
        if let Some(last) = self.queue.back_mut() {
            last.request = Some(request);
        }
        Ok(())
    }

    /// Returns when the next batch is due, or `None` if no purge is queued.
    pub fn deadline(&self) -> Option<Moment> {
        (!self.queue.is_empty()).then_some(self.next_at)
    }

    /// Makes the next batch if it is due, and returns it with the requests that it completes. The caller
    /// inserts it into `logs`.
    pub fn seal(
        &mut self,
        signer: BatchSigner<'_>,
        logs: &PurgeLogs,
        now: Moment,
        time: WallTime,
    ) -> Option<(Arc<PurgeBatch>, Vec<R>)> {
        if now < self.deadline()? {
            return None;
        }
        self.next_at = now + BATCH_INTERVAL;

        // Take as many queued purges as fit into one batch.
        let mut purges = Vec::new();
        let mut requests = Vec::new();
        let mut bytes = 0;
        let mut is_awaited = false;
        while let Some(next) = self.queue.front()
            && purges.len() < MAX_PURGES
            && (purges.is_empty() || bytes + next.purge.size() <= MAX_BATCH_BYTES)
            && let Some(next) = self.queue.pop_front()
        {
            bytes += next.purge.size();
            is_awaited |= next.is_awaited;
            purges.push(next.purge);
            requests.extend(next.request);
        }
        self.queued_bytes -= bytes;

        // Number and sign the batch.
        let key = signer.key.public();
        let number = self.next_number(logs, time);
        let log = LogId::derive(&key, self.salt);
        self.last = Some((log, number, time));

        let batch = PurgeBatch {
            cluster: signer.cluster,
            log,
            salt: self.salt,
            number,
            time,
            is_awaited,
            content: content_hash(&purges),
            purges,
            key,
            certificate: signer.certificate.cloned(),
            signature: Signature([0; 64]),
        };
        Some((Arc::new(batch.sign(signer.key)), requests))
    }

    /// Drops the purges that wait, and returns their requests.
    pub(crate) fn abandon(&mut self) -> Vec<R> {
        self.queued_bytes = 0;
        self.queue.drain(..).filter_map(|queued| queued.request).collect()
    }

    /// Returns the number of the next batch. Starts a new log if this process has forgotten the
    /// current one, or if others may soon forget it.
    fn next_number(&mut self, logs: &PurgeLogs, time: WallTime) -> u64 {
        let Some((log, number, last_time)) = self.last else { return 1 };
        let is_recent = time.0.saturating_sub(last_time.0) < millis(MAX_IDLE_TIME);
        if is_recent && logs.positions().get(log) == number {
            return number + 1;
        }

        self.salt = self.salt.wrapping_add(1);
        1
    }
}

impl From<&PurgeBatch> for Receipt {
    fn from(batch: &PurgeBatch) -> Receipt {
        Receipt { log: batch.log, number: batch.number }
    }
}
