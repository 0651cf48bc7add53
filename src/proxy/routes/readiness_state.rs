//! The state besides the route table that `ready` rules depend on. `readiness` computes their
//! results.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};

use arc_swap::ArcSwap;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::readiness::{NotReadyCause, drain_rule_id};

/// The value of `Readiness::draining_since` while there is no drain.
const NOT_DRAINING: u64 = u64::MAX;

/// Returns why `/readyz` fails, or `None` if it succeeds.
type NodeCheck = Box<dyn Fn() -> Option<NotReadyCause> + Send + Sync>;

/// The readiness of this node, shared by all snapshots of its route table.
pub struct Readiness {
    pub(super) region: String,
    pub(super) drain_rule: Option<RuleId>,
    pub(super) node_check: OnceLock<NodeCheck>,
    /// The rules that a `ready` rule names and that are currently considered failed.
    pub(super) failed_rules: ArcSwap<BTreeSet<RuleId>>,
    /// Whether the node is starting. This ends once `failed_rules` has been computed for a `ready`
    /// rule.
    pub(super) is_starting: AtomicBool,
    /// The `Moment`, in nanoseconds, at which a `ready` rule began to answer 503 because of a
    /// drain.
    draining_since: AtomicU64,
}

impl Readiness {
    pub(super) fn new(region: &str) -> Readiness {
        Readiness {
            region: region.to_owned(),
            drain_rule: drain_rule_id(region),
            node_check: OnceLock::new(),
            failed_rules: ArcSwap::default(),
            is_starting: AtomicBool::new(false),
            draining_since: AtomicU64::new(NOT_DRAINING),
        }
    }

    /// Sets the function that says why `/readyz` fails. Call it once, before the first request.
    pub fn set_node_check(
        &self,
        check: impl Fn() -> Option<NotReadyCause> + Send + Sync + 'static,
    ) {
        self.node_check.get_or_init(|| Box::new(check));
    }

    /// Begins the start-up phase: a rule that the first `ready` rules name is considered failed
    /// until one of its targets is usable.
    ///
    /// Call this before the first request, but not in a hot restart, where the node already has
    /// clients.
    pub fn set_starting(&self) {
        self.is_starting.store(true, Release);
    }

    /// Since when a `ready` rule answers 503 because the node or its region is drained.
    #[inline]
    pub(crate) fn draining_since(&self) -> Option<Moment> {
        let nanos = self.draining_since.load(Relaxed);
        (nanos != NOT_DRAINING).then(|| Moment::from_nanos(nanos))
    }

    /// Records whether a `ready` rule currently reports a drain. The value is written only when it
    /// changes, because every response reads it.
    pub(super) fn set_draining(&self, is_draining: bool, now: Moment) {
        if is_draining != self.draining_since().is_some() {
            let since = if is_draining { now.as_nanos() } else { NOT_DRAINING };
            self.draining_since.store(since, Relaxed);
        }
    }
}
