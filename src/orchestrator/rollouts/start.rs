//! Begins a rollout, by changing a write so that each rule keeps its old version beside the new
//! one.

use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::record::Body;
use tradewind_model::limits;
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::rollout::{Rollout, Scope, Stage, Unclear};
use tradewind_monitor::rollout::stages::next;
use tradewind_replication::commits::write::Write;
use tradewind_rules::documents::document::decode_rule_data;
use tradewind_rules::documents::rollout_proto::{StagedData, encode};

use super::placement::{Placed, RolloutPlacement, Unplaceable, place_rules};
use crate::fleet::state::FleetState;
use crate::indexes::rollout_settings::stages_for;
use crate::records::LedgerRecords;

/// How rules are to be rolled out.
#[derive(Clone, Debug)]
pub(crate) struct StagingRequest {
    /// Whether to roll out only the rules whose prefix has stages in the settings.
    pub(crate) by_prefix: bool,
    /// The stages of the rollout. If empty, the stages from the settings are used.
    pub(crate) stages: Vec<Stage>,
    pub(crate) stage_time: Duration,
    pub(crate) unclear: Unclear,
}

/// A write that begins a rollout.
pub(crate) struct RolloutPlan {
    pub(crate) write: Write,
    /// The name of the rollout, and its rules.
    pub(crate) started: Option<(String, Vec<RuleId>)>,
}

/// Why rules cannot be rolled out. Nothing was written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotStaged {
    #[error(
        "the old and new versions of rule {0} together exceed the rollout size limit; apply the \
         change in smaller steps or with --now"
    )]
    RuleTooLarge(RuleId),
    #[error(
        "a rollout can contain at most {most} rules, but this one has {0}; apply them in smaller \
         batches or with --now",
        most = limits::ROLLOUT_RULES
    )]
    TooManyRules(usize),
    #[error(transparent)]
    Unplaceable(#[from] Unplaceable),
}

/// Changes a write so that its rules begin the first stage of a rollout, based on the current
/// ledger.
pub(crate) fn plan(
    records: &LedgerRecords,
    fleet: &FleetState,
    write: &Write,
    request: &StagingRequest,
) -> Result<RolloutPlan, NotStaged> {
    // Decide which rules go into the new rollout.
    let ledger = &records.view().ledger;
    let settings = &records.rollouts.settings;
    let is_chosen = |id: &RuleId| !request.by_prefix || stages_for(settings, id).is_some();
    let running = records.rollouts.groups(ledger, records.clock.now());
    let mut rules = place_rules(ledger, &running, &write.intents, is_chosen)?;

    let new: Vec<&Placed> =
        rules.iter().filter(|rule| rule.placement == RolloutPlacement::New).collect();
    if new.len() > limits::ROLLOUT_RULES {
        return Err(NotStaged::TooManyRules(new.len()));
    }

    // Take the stages from the request, or else from the settings of the first chosen rule.
    let started: Vec<RuleId> = new.iter().map(|rule| rule.intent.id.clone()).collect();
    let first = started.iter().find(|id| is_chosen(id)).and_then(|id| stages_for(settings, id));
    let stages = match &request.stages[..] {
        [] => first.map_or_else(Stage::usual, <[Stage]>::to_vec),
        stages => stages.to_vec(),
    };

    let mut rollout = Rollout {
        id: name(write),
        next: bytes::Bytes::new(),
        stages,
        begun: 0,
        scope: Scope::default(),
        paused: false,
        stage_time: request.stage_time,
        unclear: request.unclear,
        began: records.clock.wall(),
        author: write.note.author().to_owned(),
        message: write.note.message().to_owned(),
    };

    // Begin the first stage, and embed the rollout in its rules.
    if !new.is_empty()
        && let Some(step) = next(&rollout, &fleet.members(&selectors(&new)))
    {
        rollout.begun = step.begun;
        rollout.scope = step.scope;
    }
    for rule in &mut rules {
        stage(ledger, rule, &rollout)?;
    }

    let write = Write {
        // A write that begins a rollout needs no id, because a repeat finds the rollout under way
        // and changes nothing.
        write_id: if started.is_empty() { write.write_id.clone() } else { None },
        intents: rules.into_iter().map(|rule| rule.intent).collect(),
        renamed: write.renamed.clone(),
        dry_run: write.dry_run,
        note: write.note.clone(),
        ..Write::default()
    };
    Ok(RolloutPlan { write, started: (!started.is_empty()).then_some((rollout.id, started)) })
}

/// Sets the body of a rule according to its placement. In a new rollout, the body holds both the
/// old and the new version.
fn stage(ledger: &Ledger, rule: &mut Placed, rollout: &Rollout) -> Result<(), NotStaged> {
    let Placed { intent, old, placement, .. } = rule;
    let live = ledger.record(&intent.id).filter(|record| !record.body.is_retired());
    match (placement, &intent.body, live) {
        (RolloutPlacement::Running(_), _, Some(held)) => intent.body = held.body.clone(),
        (RolloutPlacement::New, Body::Live(next), _) => {
            let rollout = Rollout { next: next.clone(), ..rollout.clone() };
            let data = encode(&StagedData { old: old.clone(), rollout });
            if data.len() > limits::RULE_BYTES {
                return Err(NotStaged::RuleTooLarge(intent.id.clone()));
            }

            intent.body = Body::Live(data);
            // The write must fail if the rule changes meanwhile, because the body embeds its old
            // version.
            let current = live.map_or(0, |record| record.version.get());
            intent.expected = intent.expected.or(Some(current));
        }
        _ => {}
    }
    Ok(())
}

/// The node selectors of the old and the new versions of these rules.
fn selectors(rules: &[&Placed]) -> Vec<NodeSelector> {
    let both = rules.iter().flat_map(|rule| rule.intent.body.data().into_iter().chain(&rule.old));
    both.filter_map(|data| Some(decode_rule_data(data).ok()?.nodes)).collect()
}

/// Generates a name for a rollout that is short enough to type.
fn name(write: &Write) -> String {
    let random = rand::random::<u64>().to_string();
    let seed = write.write_id.as_ref().map_or(random.as_str(), |id| id.as_str());
    format!("r{}", &blake3::hash(seed.as_bytes()).to_hex()[..8])
}
