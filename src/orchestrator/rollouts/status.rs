//! A rollout as people see it: for `rollout status` and for the dashboard.

use tradewind_control::messages::fleet::document::changes::RolloutEntry;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::moment::Moment;
use tradewind_model::rule::rollout::RolloutState;
use tradewind_monitor::rollout::decision::{Decision, Situation, decide};

use super::controller::situation;
use super::lockout;
use crate::fleet::state::FleetState;
use crate::indexes::staged_rules::RolloutRules;
use crate::records::LedgerRecords;

/// A rollout under way.
pub(crate) struct RunningRollout {
    pub(crate) group: RolloutRules,
    pub(crate) situation: Situation,
    /// The next action for the rollout.
    pub(super) decision: Decision,
    /// Why the rollout needs the decision of a person.
    pub(super) lockout: Option<String>,
    /// The number of connected nodes that use the new version.
    pub(crate) included: usize,
}

impl RunningRollout {
    pub(crate) fn state(&self) -> RolloutState {
        if self.group.rollout().paused { RolloutState::Paused } else { RolloutState::Running }
    }

    /// Whether the rollout waits because the evidence is inconclusive.
    pub(crate) fn is_unclear(&self) -> bool {
        matches!(self.decision, Decision::Unclear(_))
    }

    /// Describes what the rollout waits for, or what happens next.
    pub(crate) fn detail(&self) -> String {
        match &self.decision {
            Decision::Wait(what) | Decision::Unclear(what) => what.clone(),
            Decision::Advance(_) => "starting the next stage".to_owned(),
            Decision::Complete => "completing the rollout".to_owned(),
            Decision::Revert(why) => format!("rolling back: {why}"),
        }
    }
}

pub(crate) async fn under_way(
    records: &ErasedArc<LedgerRecords>,
    fleet: &ErasedArc<FleetState>,
    now: Moment,
) -> Vec<RunningRollout> {
    let groups = records.rollouts_under_way();
    if groups.is_empty() {
        return Vec::new();
    }

    // Evaluate on a blocking thread, because reading the traffic may block.
    let records = records.clone();
    let fleet = fleet.clone();
    let read =
        move || groups.into_iter().map(|group| status_of(group, &records, &fleet, now)).collect();
    tokio::task::spawn_blocking(read).await.unwrap_or_default()
}

fn status_of(
    group: RolloutRules,
    records: &LedgerRecords,
    fleet: &FleetState,
    now: Moment,
) -> RunningRollout {
    let (situation, nodes) = situation(fleet, &group, now);
    let rollout = group.rollout();
    let mut decision = decide(rollout, &situation, &nodes);

    let lockout = lockout::reason(records, &group, &nodes);
    if let Some(why) = &lockout {
        let id = &rollout.id;
        decision = Decision::Unclear(format!(
            "{why}; run `tradewind rollout resume {id}` if this is intended, otherwise `tradewind \
             rollout abort {id}`"
        ));
    }

    let members = situation.members.iter();
    let included = members.filter(|one| rollout.includes(&one.node, &one.region)).count();
    RunningRollout { group, situation, decision, lockout, included }
}

/// The rollouts for the fleet document.
pub(super) fn documents(under_way: &[RunningRollout]) -> Vec<RolloutEntry> {
    under_way.iter().take(MAX_LISTED_ROLLOUTS).map(rollout_entry).collect()
}

fn rollout_entry(status: &RunningRollout) -> RolloutEntry {
    let rollout = status.group.rollout();
    let rules = status.group.0.iter().take(MAX_LISTED_RULES).map(|staged| staged.id.to_string());
    RolloutEntry {
        id: rollout.id.clone(),
        rules: rules.collect(),
        rules_total: status.group.0.len(),
        state: status.state().into(),
        stage: rollout.stage(),
        stage_number: rollout.begun,
        stages: rollout.stages.len(),
        nodes_new: status.included,
        nodes: status.situation.members.len(),
        detail: status.detail(),
        unclear: status.is_unclear(),
        began: rollout.began.0,
        author: rollout.author.clone(),
    }
}

const MAX_LISTED_ROLLOUTS: usize = 50;
const MAX_LISTED_RULES: usize = 20;
