//! Which paths and which other targets a comparison probe tests.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rand::seq::SliceRandom;
use tradewind_balancer::plan::{MAX_FAILED_RELAYS, MAX_TARGETS_PER_LOCALITY};

use super::tester::{TestedPaths, Tester, Via};
use crate::routes::active::ActiveRoute;
use crate::routes::route_targets::RouteTargets;
use crate::upstream::shared_tests::{Test, TestResult};

const MAX_ALTERNATIVES: usize = 8;

impl Tester {
    /// Chooses a few targets to compare with the silent target `suspect`, the most promising first.
    /// Only targets that `wanted` accepts are considered.
    pub(crate) fn alternatives(
        &self,
        suspect: usize,
        wanted: impl Fn(usize) -> bool,
    ) -> Vec<usize> {
        // Collect the other usable targets.
        let upstreams = &self.route.payload.upstreams;
        let among = match self.paths {
            TestedPaths::Direct => upstreams.replicas_of(suspect),
            _ => 0..upstreams.len(),
        };
        let is_usable = |index: usize| {
            (upstreams[index].weight > 0 || self.paths != TestedPaths::OfClients)
                && !upstreams[index].is_down()
        };
        let mut others: Vec<usize> = among
            .filter(|index| *index != suspect && is_usable(*index) && wanted(*index))
            .collect();

        // Sort them by preference, and break ties at random.
        let cells = self.route.payload.cells();
        let now = self.worker.clock.now();
        others.shuffle(&mut *self.worker.rng.borrow_mut());
        others.sort_by_cached_key(|index| {
            let other = upstreams[*index].candidate(&cells);
            let is_sibling = upstreams[*index].known.identity == upstreams[suspect].known.identity;
            (upstreams.level(*index), other.is_out_of_service(), other.cell.hangs(now), is_sibling)
        });

        // Take the best, but only a few from each level and region, which often fail together.
        let kind = |index: usize| (upstreams.level(index), &self.route.target(index).region);
        let mut chosen: Vec<usize> = Vec::new();
        for other in others {
            let alike = chosen.iter().filter(|it| kind(**it) == kind(other)).count();
            if alike < MAX_TARGETS_PER_LOCALITY && chosen.len() < MAX_ALTERNATIVES {
                chosen.push(other);
            }
        }
        chosen
    }

    /// Switches the tester to `route`, and returns whether any of a few usable `targets` passes a
    /// test. Tests up to `max_age` old are reused.
    pub(crate) async fn finds_any_target(
        &mut self,
        route: &Arc<ActiveRoute>,
        targets: Range<usize>,
        max_age: Duration,
    ) -> bool {
        self.route = route.clone();
        let upstreams = &route.payload.upstreams;
        self.hurry_checks(targets.clone());

        let cells = route.payload.cells();
        let mut usable: Vec<usize> = targets
            .filter(|index| {
                upstreams[*index].weight > 0 && !upstreams[*index].candidate(&cells).down
            })
            .collect();
        usable.shuffle(&mut *self.worker.rng.borrow_mut());

        let start = |target: &usize| self.start_all(*target, &self.paths_to(*target), max_age);
        let tests: Vec<_> = usable.iter().take(MAX_ALTERNATIVES).flat_map(start).collect();
        Test::first_answer(&tests).await.is_some()
    }

    /// Brings forward the next health check of a few failing `targets`, because requests are
    /// waiting for them.
    pub(super) fn hurry_checks(&self, targets: Range<usize>) {
        let mut failing: Vec<usize> =
            targets.filter(|target| self.upstream(*target).is_down()).collect();
        failing.shuffle(&mut *self.worker.rng.borrow_mut());

        for target in failing.into_iter().take(MAX_ALTERNATIVES) {
            let Some(check) = &self.upstream(target).check else { continue };
            check.hurry();

            // Also test the target through a relay. The test makes the relay repeat its own health
            // check early, and passes only once that check passes.
            let Some(relay) = self.paths_to(target).into_iter().flatten().next() else { continue };
            let test = self.start(target, &Some(relay.clone()), Duration::ZERO);
            let check = check.clone();
            let clock = self.worker.clock;
            tokio::task::spawn_local(async move {
                if test.result().await == TestResult::Passed {
                    check.apply_reports(&[(&relay, false)], clock.now());
                }
            });
        }
    }

    /// Lists the paths to a target, the best first. Relays that have failed their probe are
    /// included, because they may have recovered.
    pub(crate) fn paths_to(&self, target: usize) -> Vec<Via> {
        let endpoint = self.endpoint(target);
        let relaying = &self.worker.relaying;
        let is_elsewhere = relaying.remote_region(&endpoint.address).is_some();
        let has_relays = match self.paths {
            TestedPaths::OfClients => is_elsewhere || endpoint.fallback.is_some(),
            TestedPaths::Direct => false,
            TestedPaths::OfOtherNodes => true,
        };

        let mut paths = if is_elsewhere { Vec::new() } else { vec![None] };
        if has_relays && let Some(region) = endpoint.relay_region() {
            let table = relaying.relays.load();
            let ordered = table.in_order(region, self.worker.turn);
            let relays = ordered.iter().filter(|it| !it.is_detour()).take(MAX_FAILED_RELAYS);
            let detours = ordered.iter().filter(|it| it.is_detour() && it.is_reachable());
            paths.extend(relays.chain(detours).map(|relay| Some((*relay).clone())));
        }
        paths
    }
}
