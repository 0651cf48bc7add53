//! Evaluates every rollout several times a second, and writes its next stage when that is due.
//!
//! The controller writes like any client, on the condition that the rules have not changed since
//! the evaluation. Several orchestrators can therefore run it on the same ledger, and a person's
//! write always wins.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::ids::{NodeId, RuleId, WriteId};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Body;
use tradewind_model::moment::Moment;
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::rollout::Rollout;
use tradewind_monitor::rollout::decision::{Decision, Situation};
use tradewind_monitor::rollout::stages::{Member, Step};
use tradewind_monitor::rollout::stats::NodeStats;
use tradewind_replication::commits::write::{Intent, Write};
use tradewind_replication::commits::write_error::{FaultKind, WriteError};
use tradewind_rules::documents::rollout_proto::{StagedData, encode};

use super::status::{RunningRollout, documents, under_way};
use crate::command::DriverError;
use crate::fleet::state::FleetState;
use crate::indexes::staged_rules::{RolloutRules, RuleInRollout};
use crate::records::LedgerRecords;
use crate::store::history::OWN_AUTHOR;

/// Advances, pauses and reverts rollouts until the orchestrator stops.
pub(crate) async fn advance_rollouts(
    records: ErasedArc<LedgerRecords>,
    fleet: ErasedArc<FleetState>,
    stopping: CancellationToken,
) {
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // After a failed write, a rollout is skipped until the time in this map.
    let mut retry_at: BTreeMap<String, Moment> = BTreeMap::new();

    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = stopping.cancelled() => return,
        }

        // Evaluate all rollouts, and publish their status for the dashboard.
        let now = records.clock.now();
        retry_at.retain(|_, until| now < *until);
        let under_way = under_way(&records, &fleet, now).await;
        records.rollouts.set_documents(documents(&under_way));

        for RunningRollout { group, decision, lockout, .. } in under_way {
            let id = &group.rollout().id;
            if retry_at.contains_key(id) {
                continue;
            }

            // Pause a rollout that locks clients out. Otherwise carry out its decision.
            let write = match lockout {
                Some(why) if !group.rollout().paused => Some(pause(&group, &why)),
                _ => next_write(&group, decision),
            };
            let Some(write) = write else { continue };

            let message = write.note.message().to_owned();
            match records.write(write).await {
                Ok(_) => tracing::info!("{message}"),
                // A person or another orchestrator has changed the rules first. The next evaluation
                // sees their change.
                Err(error) if is_overtaken(&error) => {}
                Err(error) => {
                    tracing::warn!(rollout = %id, %error, "failed to advance the rollout to its next stage");
                    retry_at.insert(id.clone(), now + RETRY_DELAY);
                }
            }
        }
    }
}

/// Gathers the situation of a rollout, and the traffic stats per node for each of its rules.
pub(crate) fn situation(
    fleet: &FleetState,
    group: &RolloutRules,
    now: Moment,
) -> (Situation, Vec<Vec<NodeStats>>) {
    // Find the nodes at which the rules apply.
    let selectors: Vec<NodeSelector> =
        group.0.iter().flat_map(|staged| staged.nodes.clone()).collect();
    let members = fleet.members(&selectors);
    let rollout = group.rollout();

    // Look up the region of each node.
    let regions: BTreeMap<NodeId, String> = {
        let followers = fleet.followers();
        followers.iter().map(|one| (one.hello.node.clone(), one.hello.region.clone())).collect()
    };
    // Stats from a node that uses the wrong version for this stage are ignored.
    let region = |node: &NodeId, uses_new: bool| {
        let region = regions.get(node)?;
        (rollout.includes(node, region) == uses_new).then_some(region.as_str())
    };

    // Read the traffic stats of each rule.
    let (rules, nodes) = {
        let traffic = fleet.traffic();
        let stats = |one: &Arc<RuleInRollout>| {
            let (groups, nodes) = traffic.rollouts.by_node(&one.id, one.version, region);
            ((one.id.clone(), groups), nodes)
        };
        group.0.iter().map(stats).unzip()
    };

    let began = group.0.iter().map(|staged| staged.since).max().unwrap_or(now);
    let age = Duration::from_millis(fleet.clock.wall().0.saturating_sub(rollout.began.0));
    let rejected = rejected(fleet, group, &members);
    (Situation { elapsed: now.since(began), age, rules, members, rejected }, nodes)
}

/// Returns the first new rule version that a node in the rollout could not activate, with the node
/// and the reason.
fn rejected(
    fleet: &FleetState,
    group: &RolloutRules,
    members: &[Member],
) -> Vec<(NodeId, RuleId, String)> {
    let rollout = group.rollout();
    let followers = fleet.followers();
    let included = members.iter().filter(|one| rollout.includes(&one.node, &one.region));
    let reports =
        included.filter_map(|one| followers.get(&one.node)?.report.as_ref().zip(Some(one)));

    let rejected = reports.flat_map(|(report, member)| {
        let of_group = report.rejected.iter().filter(|rejected| {
            let held =
                |one: &Arc<RuleInRollout>| one.id == rejected.id && one.version == rejected.version;
            group.0.iter().any(held)
        });
        of_group.map(|one| (member.node.clone(), one.id.clone(), one.why.clone()))
    });
    rejected.take(1).collect()
}

/// Returns the write that carries out a decision, or `None` if the rollout waits.
fn next_write(group: &RolloutRules, decision: Decision) -> Option<Write> {
    let Rollout { id, author, message, .. } = group.rollout();
    let why = if message.is_empty() { String::new() } else { format!(": {message}") };
    Some(match decision {
        Decision::Wait(_) | Decision::Unclear(_) => return None,
        Decision::Advance(step) => {
            let next = advanced(group.rollout(), &step);
            let stage = next.stage().unwrap_or_default();
            let text = format!("rollout {id}, stage {}: {stage}{why}", step.begun);
            let note = CommitNote::new(author, &text);
            write(group, note, |staged| with_rollout(staged, |rollout| advanced(rollout, &step)))
        }
        Decision::Complete => {
            let note = CommitNote::new(author, &format!("rollout {id} completed{why}"));
            write(group, note, |staged| Body::Live(staged.data.rollout.next.clone()))
        }
        Decision::Revert(reason) => {
            let note = CommitNote::new(OWN_AUTHOR, &format!("rollout {id} reverted: {reason}"));
            write(group, note, old_body)
        }
    })
}

fn pause(group: &RolloutRules, why: &str) -> Write {
    let note = CommitNote::new(OWN_AUTHOR, why);
    write(group, note, |staged| {
        with_rollout(staged, |rollout| Rollout { paused: true, ..rollout.clone() })
    })
}

fn advanced(rollout: &Rollout, step: &Step) -> Rollout {
    let Step { begun, scope } = step.clone();
    Rollout { begun, scope, ..rollout.clone() }
}

/// Encodes a staged rule with `change` applied to its rollout.
pub(crate) fn with_rollout(staged: &RuleInRollout, change: impl Fn(&Rollout) -> Rollout) -> Body {
    let StagedData { old, rollout } = &staged.data;
    Body::Live(encode(&StagedData { old: old.clone(), rollout: change(rollout) }))
}

/// The body that the rule had before the rollout.
pub(crate) fn old_body(staged: &RuleInRollout) -> Body {
    staged.data.old.clone().map_or(Body::Retired, Body::Live)
}

/// Builds a write of all rules of a rollout, on the condition that none has changed. Orchestrators
/// that reach the same decision derive the same write id.
pub(crate) fn write(
    group: &RolloutRules,
    note: CommitNote,
    body: impl Fn(&RuleInRollout) -> Body,
) -> Write {
    let intents: Vec<Intent> = group
        .0
        .iter()
        .map(|staged| Intent {
            id: staged.id.clone(),
            body: body(staged),
            expected: Some(staged.version.get()),
            version: None,
        })
        .collect();

    let mut hasher = blake3::Hasher::new();
    for (intent, staged) in intents.iter().zip(&group.0) {
        hasher.update(format!("{} {}\n", staged.id, staged.version.get()).as_bytes());
        hasher.update(intent.body.data().map_or(&[], |data| data));
    }
    let write_id = WriteId::parse(&format!("rollout-{}", &hasher.finalize().to_hex()[..32]));

    // Force the write, which skips the check that all nodes understand the rules. That was checked
    // when the rollout began. A node with a lower format that has joined since must not block a
    // revert, or new protection at the other nodes.
    let note = note.forced(true);
    Write { write_id, intents, note, ..Write::default() }
}

/// Whether a rule has changed since the decision.
fn is_overtaken(error: &DriverError) -> bool {
    match error {
        DriverError::Write(WriteError::Faults(faults)) => {
            faults.iter().any(|one| matches!(one.kind, FaultKind::Mismatch { .. }))
        }
        DriverError::Write(WriteError::OtherWrite(_)) => true,
        _ => false,
    }
}

/// How often the rollouts are evaluated.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a rollout waits after a refused write, for example while the orchestrator is fenced.
const RETRY_DELAY: Duration = Duration::from_secs(5);
