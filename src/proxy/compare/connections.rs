//! Compares the path of a silent connection with the other paths and targets that its rule
//! currently has.

use std::rc::{self, Rc};
use std::sync::{Arc, Weak};

use tradewind_balancer::FailoverCost;
use tradewind_balancer::evidence::ComparisonResult;
use tradewind_model::ids::RuleId;

use super::tester::{TestQuestion, TestedPaths, Tester, Via};
use crate::exchange::Exchange;
use crate::exchange::worker::Worker;
use crate::routes::active::ActiveRoute;
use crate::upstream::relays::Relay;
use crate::upstream::silence::{Comparing, ConnectionWatch, OtherWays, WaysKey};

/// The rule, target and path of a connection, for a later comparison probe. The references are
/// weak, because an idle connection must not keep a rule and its health checks alive.
struct WaysOfRule {
    worker: rc::Weak<Worker>,
    rule: RuleId,
    route: Weak<ActiveRoute>,
    replica_identity: u64,
    via: Via,
    paths: TestedPaths,
}

/// Records the rule, target and path for which a connection is being used.
#[inline]
pub(crate) fn record_use(
    watch: &ConnectionWatch,
    exchange: &Exchange,
    route: &Arc<ActiveRoute>,
    target: usize,
    via: Option<&Arc<Relay>>,
) {
    let key = WaysKey {
        route: Arc::as_ptr(route).addr(),
        relay: via.map_or(0, |relay| Arc::as_ptr(relay).addr()),
        target,
        is_for_node: exchange.client.node().is_some(),
    };

    watch.set_ways(key, || {
        Box::new(WaysOfRule {
            worker: Rc::downgrade(&exchange.worker),
            rule: route.id.clone(),
            route: Arc::downgrade(route),
            replica_identity: route.payload.upstreams[target].known.replica_identity,
            via: via.cloned(),
            paths: if key.is_for_node { TestedPaths::OfOtherNodes } else { TestedPaths::OfClients },
        })
    });
}

impl WaysOfRule {
    /// Returns a tester and the target's current index, or `None` if the rule no longer has the
    /// target.
    fn find_target(&self) -> Option<(Tester, usize)> {
        let worker = self.worker.upgrade()?;
        // Fall back to the remembered rule, because a relay also serves rules that are not in its
        // own route table.
        let route =
            worker.routes.load().route(&self.rule).cloned().or_else(|| self.route.upgrade())?;
        let target = route
            .payload
            .upstreams
            .iter()
            .position(|it| it.known.replica_identity == self.replica_identity)?;

        let tester = Tester {
            worker,
            route,
            question: TestQuestion::Connects,
            host: None,
            paths: self.paths,
        };
        Some((tester, target))
    }
}

impl OtherWays for WaysOfRule {
    fn compare(&self) -> Comparing {
        let Some((tester, target)) = self.find_target() else {
            return ComparisonResult::Untestable.compare();
        };

        let via = self.via.clone();
        Box::pin(async move {
            tester
                .compare(target, &via, &tester.alternatives(target, |_| true), FailoverCost::Moving)
                .await
        })
    }
}
