//! When each target last answered, and which nodes have failed at it since.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::moment::Moment;
use tradewind_model::reports::traffic::{Attempts, TargetCondition, TrafficSummary};

use super::fleet_traffic::{FLOWS, Refused, TargetPlace, WINDOW};
use crate::times::TIMES;

/// A target that answered a node within this time is in use.
const ANSWERED: Duration = Duration::from_millis(1_250);
/// So many nodes that fail at a target are believed.
const MAX_WITNESSES: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct TargetEvidence(BTreeMap<TargetPlace, Evidence>);

/// Whether a target answered, as the last summaries say.
#[derive(Clone, Debug, Default)]
struct Evidence {
    answered: Option<Moment>,
    // Nothing but failures since, and when the last of them was heard.
    refused: Option<(Refused, Moment)>,
    // The nodes that have had those failures; at most `MAX_WITNESSES`.
    witnesses: BTreeSet<NodeId>,
    // When a request or a health check last failed. An ejection alone outlasts its cause.
    confirmed: Option<Moment>,
}

impl TargetEvidence {
    pub(super) fn add(&mut self, node: &NodeId, summary: &TrafficSummary, now: Moment) {
        for rule in &summary.rules {
            for target in &rule.targets {
                let target_key = TargetPlace::of(rule, target);
                if self.0.len() >= FLOWS && !self.0.contains_key(&target_key) {
                    continue;
                }
                let Evidence { answered, refused, witnesses, confirmed } =
                    self.0.entry(target_key).or_default();
                // In the second in which it ends, a target answers first: the state is the last word.
                if target.state == TargetCondition::Used && target.attempts.succeeded > 0 {
                    (*answered, *refused) = (Some(now), None);
                    witnesses.clear();
                } else if target.state != TargetCondition::Used || target.attempts.total() > 0 {
                    let (attempts, state) = (Attempts::default(), target.state);
                    let new = Refused { since: now, attempts, state };
                    let (held, last) = refused.get_or_insert((new, now));
                    held.attempts.add(target.attempts);
                    (held.state, *last) = (target.state, now);
                    if target.attempts.total() > 0 || target.state == TargetCondition::Down {
                        *confirmed = Some(now);
                    }
                    if witnesses.len() < MAX_WITNESSES {
                        witnesses.insert(node.clone());
                    }
                }
            }
        }
    }

    pub(super) fn forget_old(&mut self, now: Moment) {
        let is_current = |of: &Evidence| {
            let last = of.refused.map(|(_, last)| last).max(of.answered);
            last.is_some_and(|last| now.since(last) < TIMES.traffic_retention)
        };
        self.0.retain(|_, of| is_current(of));
    }

    pub(super) fn refused(&self, now: Moment) -> impl Iterator<Item = (&TargetPlace, Refused)> {
        self.0.iter().filter_map(move |(target_key, of)| {
            let (refused, last) = of.refused?;
            // Others may reach it: they say so once a second.
            let is_answered = of.answered.is_some_and(|at| now.since(at) < ANSWERED);
            (!is_answered && now.since(last) < WINDOW).then_some((target_key, refused))
        })
    }

    /// The indexes of the targets at which a rule has had attempts lately.
    pub(super) fn tried_targets(&self, id: &RuleId) -> impl Iterator<Item = u32> {
        let from = self.0.range(TargetPlace { rule: id.clone(), version: None, place: 0 }..);
        from.take_while(move |(key, _)| key.rule == *id).map(|(key, _)| key.place)
    }

    pub(super) fn last_failure(&self, target: &TargetPlace) -> Option<Moment> {
        self.0.get(target)?.confirmed
    }

    pub(super) fn last_answer(&self, target: &TargetPlace) -> Option<Moment> {
        self.0.get(target)?.answered
    }

    /// The nodes that have failed at a target since its last answer, if they are few.
    pub(super) fn witnesses(&self, target: &TargetPlace) -> Option<&BTreeSet<NodeId>> {
        Some(&self.0.get(target)?.witnesses).filter(|all| all.len() < MAX_WITNESSES)
    }
}
