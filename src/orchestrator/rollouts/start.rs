//! The first stage: turns a write of rules into one that keeps their old versions beside the new.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::engine::rollout::stages::next;
use crate::engine::write::{Intent, Write};
use crate::model::ids::RuleId;
use crate::model::ledger::Ledger;
use crate::model::limits;
use crate::model::record::Body;
use crate::model::rollout::{Rollout, Scope, Stage, Unclear};
use crate::model::rule::NodeSelector;
use crate::orchestrator::fleet::state::FleetState;
use crate::orchestrator::indexes::rollout_settings::stages_for;
use crate::orchestrator::records::Records;
use crate::wire::rules::document::decode_rule_data;
use crate::wire::rules::rollout_proto::{StagedData, decode, encode, rollout_of};

/// How rules are to be rolled out.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    /// Only those of which the settings say so.
    pub(crate) by_prefix: bool,
    /// Empty for those of the settings.
    pub(crate) stages: Vec<Stage>,
    pub(crate) stage_time: Duration,
    pub(crate) unclear: Unclear,
}

/// A write that begins a rollout.
pub(crate) struct Plan {
    pub(crate) write: Write,
    /// The name of the rollout, and its rules.
    pub(crate) started: Option<(String, Vec<RuleId>)>,
}

/// Why rules cannot be rolled out.
#[derive(Debug)]
pub(crate) enum TooLarge {
    /// Both versions of this rule together.
    Rule(RuleId),
    /// So many rules.
    Rollout(usize),
}

/// The write with the rules in their first stage, as the ledger stands now.
pub(crate) fn plan(
    records: &Records,
    fleet: &FleetState,
    write: &Write,
    request: &Request,
) -> Result<Plan, TooLarge> {
    let view = records.view();
    let settings = &records.rollouts.settings;
    let chosen = |intent: &&Intent| {
        let is_set = || stages_for(settings, &intent.id).is_some();
        !intent.body.is_retired() && (!request.by_prefix || is_set())
    };
    let mut write = write.clone();
    let chosen: BTreeSet<RuleId> =
        write.intents.iter().filter(chosen).map(|intent| intent.id.clone()).collect();
    if chosen.is_empty() {
        return Ok(Plan { write, started: None });
    }
    // Rules that stay as they are say nothing about the stages.
    let new = write.intents.iter().filter(|intent| chosen.contains(&intent.id));
    let new: Vec<&Intent> = new.filter(|intent| is_new(&view.ledger, intent)).collect();
    let first = new.first().and_then(|first| stages_for(settings, &first.id));
    let stages = match &request.stages[..] {
        [] => first.map_or_else(Stage::usual, <[Stage]>::to_vec),
        stages => stages.to_vec(),
    };
    let mut rollout = Rollout {
        id: name(&write),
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
    let members = fleet.members(&selectors(&view.ledger, &new));
    if let Some(step) = next(&rollout, &members) {
        (rollout.begun, rollout.scope) = (step.begun, step.scope);
    }
    let mut started = Vec::new();
    for intent in write.intents.iter_mut().filter(|intent| chosen.contains(&intent.id)) {
        if stage(&view.ledger, intent, &rollout)? {
            started.push(intent.id.clone());
        }
    }
    if started.len() > limits::ROLLOUT_RULES {
        return Err(TooLarge::Rollout(started.len()));
    }
    if !started.is_empty() {
        // A repeat finds the rollout under way, and changes nothing.
        write.write_id = None;
    }
    Ok(Plan { write, started: (!started.is_empty()).then_some((rollout.id, started)) })
}

/// Puts the old version beside the new one; nothing to do where both are the same.
fn stage(ledger: &Ledger, intent: &mut Intent, rollout: &Rollout) -> Result<bool, TooLarge> {
    let Body::Live(next) = &intent.body else { return Ok(false) };
    let live = ledger.record(&intent.id).filter(|record| !record.body.is_retired());
    let held = live.and_then(|record| record.body.data());
    let staged = held.and_then(|data| decode(data).ok().flatten());
    if staged.as_ref().is_some_and(|staged| staged.rollout.next == *next) {
        intent.body = Body::Live(held.cloned().unwrap_or_default());
        return Ok(false);
    }
    let old = staged.map_or_else(|| held.cloned(), |staged| staged.old);
    if old.as_ref() == Some(next) {
        return Ok(false);
    }
    let data =
        encode(&StagedData { old, rollout: Rollout { next: next.clone(), ..rollout.clone() } });
    if data.len() > limits::RULE_BYTES {
        return Err(TooLarge::Rule(intent.id.clone()));
    }
    intent.body = Body::Live(data);
    // The old version must be the one that is beside the new one.
    intent.expected = intent.expected.or(Some(live.map_or(0, |record| record.version.get())));
    Ok(true)
}

/// Whether a rule gets another version than it has, or is about to have.
fn is_new(ledger: &Ledger, intent: &Intent) -> bool {
    let held = ledger.record(&intent.id).and_then(|record| record.body.data());
    let staged = held.and_then(rollout_of);
    staged.map_or(held != intent.body.data(), |rollout| Some(&rollout.next) != intent.body.data())
}

/// The nodes that the old or the new versions of these rules are for.
fn selectors(ledger: &Ledger, intents: &[&Intent]) -> Vec<NodeSelector> {
    let old = |intent: &&Intent| {
        let held = ledger.record(&intent.id)?.body.data()?;
        decode(held).ok()?.map_or_else(|| Some(held.clone()), |staged| staged.old)
    };
    let new = intents.iter().filter_map(|intent| intent.body.data().cloned());
    let both = new.chain(intents.iter().filter_map(old));
    both.filter_map(|data| Some(decode_rule_data(&data).ok()?.nodes)).collect()
}

/// Short enough to be typed.
fn name(write: &Write) -> String {
    let random = rand::random::<u64>().to_string();
    let seed = write.write_id.as_ref().map_or(random.as_str(), |id| id.as_str());
    format!("r{}", &blake3::hash(seed.as_bytes()).to_hex()[..8])
}
