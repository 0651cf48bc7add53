//! Passes the purges of `PURGE` requests from the traffic threads to the node, which issues them.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::purge::Purge;

use crate::transport::failure::{Quota, RequestFailure};

/// The rate limit for the purges of one rule at one node.
///
/// It is high enough for MediaWiki, which never retries a refused purge. Each of MediaWiki's eight
/// connections waits until its purge is issued in a batch, and there are 20 batches a second.
const QUOTA: Quota = Quota { count: 1_000, window: 5, wait: 5 };
/// The most `PURGE` requests that may wait in the queue.
const MAX_QUEUED: usize = 4_096;
/// How long a client waits for its purge to be issued. It is long enough for the node to give up on
/// its orchestrator and issue the purge itself.
const ISSUE_TIMEOUT: Duration = Duration::from_secs(20);

/// The purges of one request, whose client waits until they are issued.
pub struct ClientPurge {
    pub purges: Vec<Purge>,
    pub reply: oneshot::Sender<Result<(), RequestFailure>>,
}

/// The sending end of the purge queue, which the traffic threads use.
pub struct PurgeQueue {
    sender: mpsc::Sender<ClientPurge>,
    window: Mutex<QuotaWindow>,
}

/// The purges of each rule in the current window of `QUOTA`.
#[derive(Default)]
struct QuotaWindow {
    begun: Moment,
    counts: HashMap<RuleId, u32>,
}

impl PurgeQueue {
    /// Creates the queue, and the receiver for the node.
    pub fn new() -> (PurgeQueue, mpsc::Receiver<ClientPurge>) {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED);
        (PurgeQueue { sender, window: Mutex::default() }, receiver)
    }

    /// Counts a purge against the rule's quota. Fails if the quota is used up.
    pub(crate) fn admit(&self, rule: &RuleId, now: Moment) -> Result<(), RequestFailure> {
        let mut window = self.window.locked();
        if now.since(window.begun).as_secs() >= u64::from(QUOTA.window) {
            *window = QuotaWindow { begun: now, counts: HashMap::new() };
        }

        let count = window.counts.entry(rule.clone()).or_default();
        if *count == QUOTA.count {
            return Err(RequestFailure::Limited(QUOTA));
        }

        *count += 1;
        Ok(())
    }

    /// Waits until the purges are issued. The node issues them even if the client leaves.
    pub(crate) async fn issue(&self, purges: Vec<Purge>) -> Result<(), RequestFailure> {
        let (reply, issued) = oneshot::channel();
        self.sender
            .try_send(ClientPurge { purges, reply })
            .map_err(|_| RequestFailure::PurgeUnavailable)?;

        match timeout(ISSUE_TIMEOUT, issued).await {
            Ok(Ok(result)) => result,
            _ => Err(RequestFailure::PurgeUnavailable),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn purge_quota_applies_per_rule_and_window() {
        let (queue, _) = PurgeQueue::new();
        let [shop, bank] = ["shop", "bank"].map(|id| RuleId::parse(id).unwrap());
        for _ in 0..QUOTA.count {
            assert_eq!(queue.admit(&shop, Moment::START), Ok(()));
        }
        assert_eq!(queue.admit(&shop, Moment::START), Err(RequestFailure::Limited(QUOTA)));
        assert_eq!(queue.admit(&bank, Moment::START), Ok(()));
        assert_eq!(queue.admit(&shop, Moment::START + Duration::from_secs(5)), Ok(()));
    }
}
