//! The targets of an active rule, including those that come from its pools.

use std::sync::Arc;

use tradewind_balancer::hash::quick;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::pool::PoolName;
use tradewind_model::rule::{Rule, Target};

use crate::routes::active::ActiveRoute;

/// Access to all targets of an [`ActiveRoute`]. The route's `rule` field lacks the targets of
/// pools, because several rules share them.
pub trait RouteTargets {
    /// A rule that lists all of this route's targets, including those from pools. Use only its
    /// targets and their origins: the other settings may belong to another rule that shares the
    /// target list.
    fn joined(&self) -> &Rule;

    /// The target of the upstream with this index.
    fn target(&self, index: usize) -> &Target;

    /// The pool of the upstream at `index` and the rule that added it, if it comes from a pool.
    fn added_by(&self, index: usize) -> Option<&(PoolName, RuleId)>;

    /// The number that identifies the target of the upstream at `index` in traffic summaries.
    fn reported_index(&self, index: usize) -> u32;

    /// The route's own rule, including the targets of its pools. This copies the rule if it uses
    /// pools.
    fn rule_with_targets(&self) -> Arc<Rule>;
}

impl RouteTargets for ActiveRoute {
    fn joined(&self) -> &Rule {
        self.payload.upstreams.list().and_then(|list| list.joined.as_deref()).unwrap_or(&self.rule)
    }

    fn target(&self, index: usize) -> &Target {
        &self.joined().targets()[self.payload.upstreams.target_index(index)]
    }

    fn added_by(&self, index: usize) -> Option<&(PoolName, RuleId)> {
        self.joined().added_by(self.payload.upstreams.target_index(index))
    }

    fn reported_index(&self, index: usize) -> u32 {
        self.joined().number_of(self.payload.upstreams.target_index(index))
    }

    fn rule_with_targets(&self) -> Arc<Rule> {
        let joined = self.payload.upstreams.list().and_then(|list| list.joined.as_deref());
        let Some(Rule { action, pools, .. }) = joined else { return self.rule.clone() };
        Arc::new(Rule { action: action.clone(), pools: pools.clone(), ..Rule::clone(&self.rule) })
    }
}

/// The number by which the balancer knows a region.
pub(crate) fn region_hash(region: &str) -> u32 {
    quick(region.to_lowercase().as_bytes())
}
