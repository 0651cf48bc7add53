//! Computes the results of this node's `ready` rules, and whether a drain closes the node's
//! connections.
//!
//! The node's state and its region's drain are read for each check, so that they apply at once. The
//! health of the rules that a `ready` rule names has to be tracked over time. The control side
//! therefore calls `ReadinessWatch::update` a few times a second, at a cost of O(targets of those
//! rules).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Release};

use tradewind_matching::table::Table;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::Moment;
use tradewind_model::readiness::{NotReady, NotReadyCause};
use tradewind_model::rule::Action;

use crate::routes::active::{ActiveRoute, ActiveRule};
use crate::routes::checks::hysteresis::{Hysteresis, Usability};
use crate::routes::readiness_state::Readiness;

/// Tracks the health of the rules that `ready` rules name, and logs each change of readiness.
#[derive(Default)]
pub struct ReadinessWatch {
    required: BTreeMap<RuleId, Hysteresis>,
    /// The `ready` rules that answered 503 at the last update.
    not_ready: BTreeMap<RuleId, NotReady>,
}

impl Readiness {
    /// Why this `ready` rule of the table answers 503; `None` if it answers 200.
    pub(crate) fn answer(&self, table: &Table<ActiveRule>, rule: &ActiveRoute) -> Option<NotReady> {
        let not_ready = |cause, failed_rule| NotReady { rule: rule.id.clone(), cause, failed_rule };
        if self.is_region_drained(table) {
            return Some(not_ready(NotReadyCause::Drained, None));
        }
        if let Some(cause) = self.node_check.get().and_then(|check| check()) {
            return Some(not_ready(cause, None));
        }

        let is_starting = self.is_starting.load(Acquire);
        let failed = self.failed_rules.load();
        let is_failed = |id: &RuleId| {
            if !is_starting {
                return failed.contains(id);
            }
            // Before the first update, read the health checks directly. `Moment::START` will do as
            // the time, because no relay report can have expired yet.
            let best = table.route(id).and_then(|route| self.best_target(route, Moment::START));
            best.is_some_and(|best| best != Usability::Usable)
        };

        let failed_rule = required_rules(rule).iter().find(|&id| is_failed(id))?;
        Some(not_ready(NotReadyCause::NoTarget, Some(failed_rule.clone())))
    }

    /// Each `ready` rule of the table with its result.
    pub fn answers<'t>(
        &'t self,
        table: &'t Table<ActiveRule>,
    ) -> impl Iterator<Item = (&'t RuleId, Option<NotReady>)> {
        let rules = table.readiness_rules().filter(|route| route.is_ready_rule());
        rules.map(|route| (&route.id, self.answer(table, route)))
    }

    fn is_region_drained(&self, table: &Table<ActiveRule>) -> bool {
        let route = self.drain_rule.as_ref().and_then(|id| table.route(id));
        route.is_some_and(|route| match &route.rule.action {
            Action::Drain(drain) => drain.region.eq_ignore_ascii_case(&self.region),
            _ => false,
        })
    }

    /// The usability of the best target of a rule; `None` if the rule has no health checks.
    fn best_target(&self, route: &ActiveRoute, now: Moment) -> Option<Usability> {
        route.rule.health.active.as_ref()?;
        let upstreams = route.payload.upstreams.iter().filter(|upstream| upstream.weight > 0);
        let checks = upstreams.filter_map(|upstream| upstream.check.as_ref());
        let best = checks.map(|check| check.usability(&self.region, now)).max();
        Some(best.unwrap_or(Usability::Down))
    }
}

impl ReadinessWatch {
    /// Updates `readiness` from the health checks of the rules that `ready` rules name.
    pub fn update(&mut self, readiness: &Readiness, table: &Table<ActiveRule>, now: Moment) {
        self.update_failed_rules(readiness, table, now);

        let mut not_ready = BTreeMap::new();
        for (id, answer) in readiness.answers(table) {
            if self.not_ready.get(id) != answer.as_ref() {
                log_change(id, answer.as_ref());
            }
            not_ready.extend(answer.map(|answer| (id.clone(), answer)));
        }
        self.not_ready = not_ready;

        let mut causes = self.not_ready.values().map(|answer| answer.cause);
        let is_draining =
            causes.any(|cause| matches!(cause, NotReadyCause::Drained | NotReadyCause::Draining));
        readiness.set_draining(is_draining, now);
    }

    fn update_failed_rules(
        &mut self,
        readiness: &Readiness,
        table: &Table<ActiveRule>,
        now: Moment,
    ) {
        let named: BTreeSet<&RuleId> =
            table.readiness_rules().flat_map(|route| required_rules(route)).collect();
        let before = std::mem::take(&mut self.required);
        let is_starting = readiness.is_starting.load(Acquire);
        let unobserved = if is_starting { Hysteresis::starting() } else { Hysteresis::default() };

        // Update the health of each rule that a `ready` rule names.
        let mut failed = BTreeSet::new();
        for id in named {
            // A rule that is not active here, or has no health checks, does not affect readiness.
            let best = table.route(id).and_then(|route| readiness.best_target(route, now));
            let Some(best) = best else { continue };

            let mut hysteresis = before.get(id).copied().unwrap_or(unobserved);
            let has_failed = hysteresis.observe(best, now);
            if has_failed {
                failed.insert(id.clone());
            }
            self.required.insert(id.clone(), hysteresis);
        }

        if **readiness.failed_rules.load() != failed {
            readiness.failed_rules.store(Arc::new(failed));
        }

        // End the start-up phase once a `ready` rule exists. In that phase an unchecked rule is
        // considered failed, so a rule that is named later would take all nodes out of DNS until
        // its first check result.
        if is_starting && table.readiness_rules().any(|route| route.is_ready_rule()) {
            readiness.is_starting.store(false, Release);
        }
    }
}

/// The rules that a `ready` rule names; none for any other rule.
fn required_rules(route: &ActiveRoute) -> &[RuleId] {
    match &route.rule.action {
        Action::Ready(rules) => rules,
        _ => &[],
    }
}

fn log_change(rule: &RuleId, answer: Option<&NotReady>) {
    let Some(NotReady { cause, failed_rule, .. }) = answer else {
        return tracing::info!(%rule, "readiness rule is returning 200 again");
    };
    let failed_rule = failed_rule.as_ref().map(RuleId::as_str);
    tracing::warn!(%rule, cause = cause.as_str(), failed_rule, "readiness rule is returning 503");
}
