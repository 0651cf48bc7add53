//! Finds the regions that this node's rules need but that it cannot reach through relays, and logs
//! changes.
//!
//! Cost: the rules are searched once after each change. Otherwise a summary reads the relays of the
//! regions in use, and one flag for each target there.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::relay_problem::{RelayFault, RelayName, RelayProblem, RelayStatus};
use tradewind_proxy::routes::active::{KnownTarget, Upstreams};
use tradewind_proxy::routes::sites::Routes;
use tradewind_proxy::upstream::relays::Relay;

use crate::traffic::relays::KnownRelays;

/// The time within which every relay is tried again after an outage of a region's targets. Until
/// then, a relay's failures may only be left over from that outage.
const RETRIAL_TIME: Duration = Duration::from_secs(100);

/// The state that decides whether this node can use the relays of other regions.
pub(crate) struct RelayAccess {
    /// The region of this node.
    pub(crate) region: String,
    pub(crate) relays: KnownRelays,
}

/// Tracks problems with relays across traffic summaries.
pub(crate) struct RelayProblems {
    access: RelayAccess,
    /// The routing table in which `targets` were found.
    searched: Weak<Routes>,
    /// The targets that this node reaches over relays only, by region, each with its rule.
    targets: BTreeMap<Arc<str>, Vec<(RuleId, Arc<KnownTarget>)>>,
    /// The regions that requests could not reach at the last update.
    blocked: BTreeMap<String, RelayFault>,
    /// For each region, the last time at which none of its relays could reach its targets.
    outages: BTreeMap<Arc<str>, Moment>,
}

impl RelayAccess {
    /// Returns the state of each relay of `region`, and of any detour that this node takes to the
    /// region.
    pub(crate) fn states(&self, region: &str) -> Vec<RelayStatus> {
        let state = |relay: &Arc<Relay>| RelayStatus {
            name: RelayName {
                node: match &relay.through {
                    Some(transit) => format!("{} through {}", relay.node, transit.node),
                    None => relay.node.to_string(),
                },
                address: relay.endpoint.address.authority(),
            },
            is_reachable: relay.is_reachable(),
            is_draining: relay.is_draining(),
        };

        let is_used = |it: &&Arc<Relay>| !it.is_detour() || it.is_taken() && it.is_reachable();
        self.relays.current().of_region(region).iter().filter(is_used).map(state).collect()
    }

    /// Returns the problem on the path to a rule's targets in another region, if there is one.
    pub(crate) fn problem(
        &self,
        region: &str,
        rule: &RuleId,
        is_refused: bool,
    ) -> Option<RelayProblem> {
        let relays = self.states(region);
        let has_certificate = self.relays.identity.as_ref().is_some_and(|it| it.server().is_some());
        let fault = RelayFault::of(has_certificate, &relays, is_refused)?;
        Some(RelayProblem::new(fault, region, rule, &relays))
    }
}

impl RelayProblems {
    pub(crate) fn new(access: RelayAccess) -> RelayProblems {
        RelayProblems {
            access,
            searched: Weak::new(),
            targets: BTreeMap::default(),
            blocked: BTreeMap::default(),
            outages: BTreeMap::default(),
        }
    }

    /// The current problems, the worst first.
    pub(crate) fn update(&mut self, routes: &Arc<Routes>, now: Moment) -> Vec<RelayProblem> {
        if self.searched.as_ptr() != Arc::as_ptr(routes) {
            self.search(routes);
        }

        let problems = self.targets.iter().filter_map(|(region, targets)| {
            let refused =
                targets.iter().find(|(_, target)| target.endpoint.learned.paths.is_refused(now));
            let (rule, _) = refused.or(targets.first())?;
            self.access.problem(region, rule, refused.is_some())
        });
        let mut problems: Vec<RelayProblem> = problems.collect();
        problems.sort_by_key(|problem| problem.fault);

        self.log_changes(&problems);
        problems
    }

    /// Returns the name and region of each relay that is cut off from its targets. Such a relay
    /// fails at every target that other relays can reach.
    pub(crate) fn cut_off_relays(&mut self, now: Moment) -> Vec<(String, String)> {
        let all = self.access.relays.current();
        self.outages.retain(|_, at| now.since(*at) < RETRIAL_TIME);

        let mut found = Vec::new();
        for (region, targets) in &self.targets {
            // Find the working targets that at least one relay reaches.
            let relays =
                all.of_region(region).iter().filter(|it| !it.is_detour() && it.is_reachable());
            let fails = |relay: &Relay, target: &KnownTarget| {
                target.endpoint.learned.paths.fails(relay.path, now)
            };
            let reached = targets.iter().map(|(_, target)| target).filter(|target| {
                target.cell.is_sampled(now)
                    && !target.cell.is_failing()
                    && relays.clone().any(|relay| !fails(relay, target))
            });

            // Blame no relay while no target is reached, or shortly after such an outage.
            if reached.clone().next().is_none() {
                let has_failures = targets
                    .iter()
                    .any(|(_, target)| relays.clone().any(|relay| fails(relay, target)));
                if has_failures {
                    self.outages.insert(region.clone(), now);
                }
                continue;
            }
            if self.outages.contains_key(region) {
                continue;
            }

            // Report the relays that fail at all of the reached targets.
            let cut_off =
                relays.clone().filter(|relay| reached.clone().all(|target| fails(relay, target)));
            found.extend(cut_off.map(|relay| (relay.node.to_string(), region.to_string())));
        }
        found
    }

    /// Whether the target's health is unknown, because requests to it already fail at the relays.
    pub(crate) fn hides(&self, target: &KnownTarget) -> bool {
        let Some(region) = target.endpoint.address.via.as_deref() else { return false };
        // A refusal does not block the whole region, because relays that refuse one target may
        // still serve others.
        let is_blocked = self.blocked.get(region).is_some_and(|it| *it != RelayFault::Refused);
        is_blocked || target.endpoint.learned.paths.is_blocked()
    }

    fn search(&mut self, routes: &Arc<Routes>) {
        self.searched = Arc::downgrade(routes);
        self.targets.clear();

        for route in routes.routes() {
            if matches!(&route.payload.upstreams, Upstreams::Many(list, _) if !list.has_relayed) {
                continue;
            }

            for upstream in route.payload.upstreams.iter().filter(|it| it.weight > 0) {
                let via = upstream.known.endpoint.address.via.as_ref();
                if let Some(region) = via.filter(|via| ***via != *self.access.region) {
                    let target = (route.id.clone(), upstream.known.clone());
                    self.targets.entry(region.clone()).or_default().push(target);
                }
            }
        }
    }

    fn log_changes(&mut self, problems: &[RelayProblem]) {
        let mut before = std::mem::take(&mut self.blocked);
        for problem in problems.iter().filter(|problem| problem.fault.blocks_requests()) {
            let RelayProblem { fault, region, rule, .. } = problem;
            if before.remove(region) != Some(*fault) {
                let cause = problem.cause();
                let next = next_step(problem, self.access.relays.identity.is_some());
                tracing::warn!(
                    %region, %rule, %cause, %next,
                    "targets in a region are unreachable through its relays"
                );
            }
            self.blocked.insert(region.clone(), *fault);
        }

        for region in before.keys() {
            tracing::info!(%region, "relay connectivity to a region has recovered");
        }
    }
}

/// Returns the advice for the operator. If a node has joined but has no certificate, it needs an
/// orchestrator to certify it.
fn next_step(problem: &RelayProblem, has_joined: bool) -> String {
    if has_joined && problem.fault == RelayFault::NoCertificate {
        return "start an orchestrator; this node is provisional until an orchestrator issues its \
                certificate"
            .into();
    }
    problem.next_step()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_certificate_advice_depends_on_join_state() {
        let rule = RuleId::parse("shop").unwrap();
        let advice =
            |fault, has_joined| next_step(&RelayProblem::new(fault, "sin", &rule, &[]), has_joined);
        assert!(advice(RelayFault::NoCertificate, true).starts_with("start an orchestrator"));
        assert!(advice(RelayFault::NoCertificate, false).contains("--join TOKEN"));
        assert!(advice(RelayFault::NoRelay, true).contains("--relay-listen"));
    }
}
