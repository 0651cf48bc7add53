//! Rate limits that the fleet shares: what clients have used here and elsewhere.
//!
//! Invariant: each report counts once, whichever ways it takes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arc_swap::ArcSwap;

use crate::engine::usage::UsageGossip;
use crate::model::ids::NodeId;
use crate::model::rate_limit::{OthersUsage, UsageReport};
use crate::node::view::View;
use crate::proxy::phases::rate_limit::limiter::RateLimiter;
use crate::telemetry::clock::Clock;

/// What this node knows of shared limits.
#[derive(Clone)]
pub(crate) struct SharedLimits {
    pub(crate) node: NodeId,
    pub(crate) clock: Clock,
    pub(crate) limiter: Arc<RateLimiter>,
    gossip: Arc<Mutex<UsageGossip>>,
    pub(crate) view: Arc<ArcSwap<View>>,
}

impl SharedLimits {
    pub(crate) fn new(
        node: NodeId,
        clock: Clock,
        limiter: Arc<RateLimiter>,
        view: Arc<ArcSwap<View>>,
    ) -> SharedLimits {
        SharedLimits { node, clock, limiter, gossip: Arc::default(), view }
    }

    /// Takes reports of neighbours. What an orchestrator receives of them comes back from it;
    /// without one they count at once. Gives what a neighbour without an orchestrator has to know.
    pub(crate) fn heard(&self, reports: Vec<UsageReport>) -> Vec<UsageReport> {
        let follows = self.follows();
        let new: Vec<UsageReport> = {
            let mut gossip = self.gossip();
            reports.into_iter().filter(|report| gossip.heard(report)).collect()
        };
        if !new.is_empty() {
            self.limiter.used.notify_one();
        }
        if follows {
            return self.gossip().own();
        }
        let nodes = u32::try_from(self.view.load().neighbours.len() + 1).unwrap_or(u32::MAX);
        for UsageReport { usage, .. } in new {
            self.limiter.learn(&OthersUsage { nodes, usage }, self.clock.now());
        }
        Vec::new()
    }

    /// Takes what an orchestrator says of the other nodes.
    pub(crate) fn learn(&self, others: &OthersUsage) {
        self.limiter.learn(others, self.clock.now());
    }

    pub(crate) fn follows(&self) -> bool {
        self.view.load().orchestrator.is_some()
    }

    pub(crate) fn gossip(&self) -> MutexGuard<'_, UsageGossip> {
        self.gossip.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
